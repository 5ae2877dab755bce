//! The decision log of one embedded coordinator, in a SQLite file.
//!
//! * **One process.** The file is locked as long as the [`SqliteLog`] exists. An operating-system lock on `<file>.lock`
//!   also covers the moments in which the file is reopened. SQLite's exclusive mode keeps out programs that ignore that
//!   lock. Both locks end with the process.
//! * **Forced.** The write-ahead log runs with `synchronous = FULL`, which is set and read back: a commit returns after
//!   the data is on disk.
//! * **An error on COMMIT is unknown.** The connection is dropped. The next use reopens the file, checkpoints the
//!   write-ahead log and makes a forced write (a *barrier*) before anything is read. Otherwise a record that a failed
//!   flush left only in the page cache could be taken for durable.
//! * **Rewinds are noticed.** `generation.rs` notices a file that was replaced by an older copy, and `moving.rs` a
//!   copy at another path; `doubt.rs` handles both.
//! * **A file whose log was moved to PostgreSQL is refused** (`departure.rs`).
//!
//! All statements share one connection, since SQLite allows only one writer. Each piece of work runs in its own task,
//! so a caller that is cancelled does not interrupt it. End records and prepare records are forced as well: there are
//! only a few small writes a second.

mod audit;
pub(crate) mod departure;
mod doubt;
mod file;
mod generation;
mod heartbeat;
mod listing;
mod moving;
mod notes;
mod rows;
mod sql;
mod values;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Gid, Incarnation, TransactionId};
use pactum_core::outcome::LookUpResult;
use pactum_core::proof::History;
use parking_lot::Mutex;
use sqlx::Connection as _;
use sqlx::sqlite::{SqliteConnection, SqliteRow};
use uuid::Uuid;

use self::file::{connect, lock, run_migrations};
use self::values::{Statement, database, gids_text, heuristics_text, json, millis, now, undecided_text};
use self::writer::SqliteWriter;
use super::notes::{NoteChanges, Notes};
pub use super::schema::Migrated;
use super::{
    Access, AuditDraft, AuditEntry, AuditPage, CLEARED_MAX, DecisionLog, DecisionLogError, DecisionWriter,
    FinishUpdate, HeuristicRecord, Hold, ListPage, LogProbe, LogStatus, LogView, NumberedCommit, Release,
    StoredHeuristic, StoredTransaction, UNDECIDED_KEPT, UndecidedRecord, codec, whole_gids,
};
use crate::row::{self, Row};
use crate::task::{self, Answer, Work};

/// The decision log in a SQLite file.
#[derive(Debug)]
pub struct SqliteLog {
    cluster: Cluster,
    inner: Arc<Inner>,
    /// Why the log seems to have gone back in time. It is kept here if the file is open only for reading, so that the
    /// doubt cannot be stored.
    unrecorded: Option<String>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// `None` after an error, until the next use reopens the file.
    connection: tokio::sync::Mutex<Option<SqliteConnection>>,
    /// The incarnations that this process started.
    own: Mutex<BTreeSet<Incarnation>>,
    generation_advanced: Mutex<Instant>,
    /// Batches of decisions wait at this lock while the log is held.
    gate: tokio::sync::RwLock<()>,
    /// Never read: closing the file releases the lock.
    _lock: File,
}

/// Creates the log at `path` if there is none, and upgrades its schema. Repeatable.
///
/// # Errors
/// As [`SqliteLog::open`].
pub async fn migrate(path: &Path) -> Result<Migrated, DecisionLogError> {
    migrate_boxed(path).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn migrate_boxed(path: &Path) -> BoxFuture<'_, Result<Migrated, DecisionLogError>> {
    Box::pin(async move {
        let _lock = lock(path).await?;
        let mut connection = connect(path).await?;
        let migrated = run_migrations(&mut connection).await?;
        // If no migration was needed, nothing has shown yet that the disk accepts writes and that the tables still
        // exist.
        writer::try_write(&mut connection).await?;
        connection.close().await.map_err(database)?;
        Ok(migrated)
    })
}

/// Checks that this program could serve the log at `path`, and changes nothing. A file that is in use passes.
///
/// # Errors
/// It is missing or no database, is newer than this program, or its log was moved.
pub fn check(path: &Path) -> BoxFuture<'_, Result<(), DecisionLogError>> {
    Box::pin(async move {
        let Some(applied) = file::applied(path).await? else { return Ok(()) };
        crate::schema::needed(&crate::schema::sqlite(), &applied, Access::Serve).map(drop)
    })
}

impl SqliteLog {
    /// Opens the log. Creates the file, but not its directory, if there is none.
    ///
    /// # Errors
    /// Another process uses it ([`DecisionLogError::InUse`]); it does not keep `synchronous = FULL`, or is an empty
    /// file in the place of another log ([`DecisionLogError::Refused`]); it is newer than this program
    /// ([`DecisionLogError::SchemaNotReady`]); or the file cannot be used.
    pub async fn open(path: &Path) -> Result<Self, DecisionLogError> {
        Self::open_for(path, Access::Serve).await
    }

    /// As [`open`](Self::open), for a given kind of access.
    ///
    /// # Errors
    /// As [`open`](Self::open); or there is no log, and `access` does not allow making one.
    pub async fn open_for(path: &Path, access: Access) -> Result<Self, DecisionLogError> {
        Self::open_boxed(path, access).await
    }

    /// Not `async`, so that the future is compiled here and not in each crate that awaits it.
    fn open_boxed(path: &Path, access: Access) -> BoxFuture<'_, Result<Self, DecisionLogError>> {
        Box::pin(async move {
            if access != Access::Serve {
                file::check_existing(path, access).await?;
            }
            let lock = lock(path).await?;
            let mut connection = connect(path).await?;
            let unrecorded = if access == Access::Read {
                generation::went_back(&mut connection, path)
                    .await?
                    .or(moving::moved(&mut connection, path).await?)
            } else {
                run_migrations(&mut connection).await?;
                generation::advance(&mut connection, path).await?;
                moving::arrive(&mut connection, path).await?;
                notes::create(&mut connection).await?;
                heartbeat::create(&mut connection).await?;
                None
            };
            let cluster: String = sqlx::query_scalar("SELECT cluster FROM log_state")
                .fetch_one(&mut connection)
                .await
                .map_err(database)?;
            let cluster = Cluster::new(&cluster)
                .map_err(|error| DecisionLogError::SchemaNotReady { problem: error.to_string() })?;
            let inner = Inner {
                path: path.to_owned(),
                connection: tokio::sync::Mutex::new(Some(connection)),
                own: Mutex::default(),
                generation_advanced: Mutex::new(Instant::now()),
                gate: tokio::sync::RwLock::default(),
                _lock: lock,
            };
            Ok(Self { cluster, inner: Arc::new(inner), unrecorded })
        })
    }
}

impl Inner {
    /// Runs `work` on the connection to its end, even if the caller is cancelled. After an error the connection is
    /// dropped, since its state is unknown.
    async fn run<T, W>(self: &Arc<Self>, work: W) -> Result<T, DecisionLogError>
    where
        T: Send + 'static,
        W: for<'a> FnOnce(&'a mut SqliteConnection) -> BoxFuture<'a, Result<T, DecisionLogError>>
            + Send
            + 'static,
    {
        task::run(work, |work| Box::pin(Arc::clone(self).with_connection(work))).await
    }

    /// Runs one statement, and converts each of its rows with `read`.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        statement: Statement,
        read: fn(&SqliteRow) -> Result<T, DecisionLogError>,
    ) -> Result<Vec<T>, DecisionLogError> {
        self.run(move |connection| {
            Box::pin(async move {
                statement.fetch_all(connection).await.map_err(database)?.iter().map(read).collect()
            })
        })
        .await
    }

    /// Runs statements in order, each in a transaction of its own. Returns how many rows the last one has changed.
    async fn execute(self: &Arc<Self>, statements: Vec<Statement>) -> Result<u64, DecisionLogError> {
        self.run(move |connection| Box::pin(execute(connection, statements))).await
    }

    /// Runs statements in order, all in one transaction.
    async fn execute_atomically(
        self: &Arc<Self>,
        statements: Vec<Statement>,
    ) -> Result<(), DecisionLogError> {
        self.run(move |connection| {
            Box::pin(async move {
                let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
                execute(&mut tx, statements).await?;
                tx.commit().await.map_err(database)
            })
        })
        .await
    }

    async fn with_connection(self: Arc<Self>, work: Work<SqliteConnection>) -> Answer {
        let mut slot = self.connection.lock().await;
        // The slot stays empty during the work, so that a panic drops the connection too.
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => self.reopen().await?,
        };
        let result = work(&mut connection).await;
        if result.is_ok() {
            *slot = Some(connection);
        } else if let Err(error) = connection.close().await {
            tracing::warn!(%error, "a connection to the decision log did not close well");
        }
        result
    }

    /// Reopens the file after an error, and forces a write before anything is read.
    async fn reopen(&self) -> Result<SqliteConnection, DecisionLogError> {
        let mut connection = connect(&self.path).await?;
        sqlx::query(sql::BARRIER).execute(&mut connection).await.map_err(database)?;
        Ok(connection)
    }
}

async fn execute(
    connection: &mut SqliteConnection,
    statements: Vec<Statement>,
) -> Result<u64, DecisionLogError> {
    let mut changed = 0;
    for statement in statements {
        changed = statement.execute(&mut *connection).await.map_err(database)?.rows_affected();
    }
    Ok(changed)
}

/// The statement that deletes old prepare records of coordinators that have ended.
fn delete_undecided_of_the_dead() -> Statement {
    sqlx::query(sql::DELETE_UNDECIDED_OF_THE_DEAD).bind(now().saturating_sub(millis(UNDECIDED_KEPT)))
}

#[async_trait]
impl DecisionLog for SqliteLog {
    fn kind(&self) -> &'static str {
        "sqlite"
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    async fn start_incarnation(&self, address: &str) -> Result<Incarnation, DecisionLogError> {
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        let address = address.replace('\0', "");
        self.inner.own.lock().insert(incarnation);
        let start = sqlx::query(sql::START).bind(incarnation.to_string()).bind(address).bind(now());
        self.inner
            .execute(vec![start, sqlx::query(sql::BEAT).bind(incarnation.to_string()).bind(now())])
            .await?;
        Ok(incarnation)
    }

    async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError> {
        let this = Arc::clone(&self.inner);
        self.inner.run(move |connection| Box::pin(heartbeat::beat(connection, this, incarnation))).await
    }

    async fn end_incarnation(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        // The time is read when the connection is free, so that ends and doubts are stored in the order of their times.
        let end = sqlx::query(sql::END).bind(incarnation.to_string());
        self.inner.run(move |connection| Box::pin(execute(connection, vec![end.bind(now())]))).await.map(drop)
    }

    async fn hold<'a>(&'a self) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
        crate::hold::at_gate(self, &self.inner.gate).await
    }

    async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError> {
        // Reopens the file after an error.
        self.inner.run(|connection| Box::pin(writer::try_write(connection))).await?;
        Ok(Box::new(SqliteWriter::new(Arc::clone(&self.inner))))
    }

    async fn look_up(&self, gids: &[Gid]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        let asked = gids.to_vec();
        self.inner
            .run(move |connection| {
                Box::pin(async move {
                    let statement = sqlx::query(sql::READ).bind(gids_text(&asked)).bind("").bind("[]");
                    let found = statement.fetch_all(connection).await.map_err(database)?;
                    let floor = found.first().ok_or_else(rows::no_state)?.gid("floor")?;
                    let records = row::records(&found)?;
                    Ok(asked.iter().map(|gid| row::look_up(&records, floor, *gid)).collect())
                })
            })
            .await
    }

    async fn unrecovered_incarnations(&self) -> Result<Vec<Incarnation>, DecisionLogError> {
        self.inner.read(sqlx::query(sql::UNRECOVERED), |row| row.incarnation("id")).await
    }

    async fn unfinished_commits(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Vec<NumberedCommit>, DecisionLogError> {
        let after = i64::try_from(after.unwrap_or(0)).unwrap_or(i64::MAX);
        let page =
            sqlx::query(sql::UNFINISHED).bind(incarnation.to_string()).bind(after).bind(i64::from(limit));
        self.inner.read(page, Row::commit).await
    }

    async fn mark_recovered(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        let mark = sqlx::query(sql::MARK_RECOVERED).bind(incarnation.to_string()).bind(now());
        self.inner.execute(vec![mark, delete_undecided_of_the_dead()]).await.map(drop)
    }

    async fn record_finished(&self, update: &FinishUpdate) -> Result<(), DecisionLogError> {
        let (marked, mark) = update.mark.unwrap_or((Incarnation::NIL, 0));
        let mark = i64::try_from(mark).unwrap_or(i64::MAX);
        let added: Vec<(String, String)> =
            update.add_stragglers.iter().map(|id| (id.gid.to_string(), id.incarnation.to_string())).collect();
        let statements = vec![
            sqlx::query(sql::MARK).bind(marked.to_string()).bind(mark),
            sqlx::query(sql::LIST_STRAGGLERS).bind(json(&added)),
            sqlx::query(sql::UNLIST_STRAGGLERS).bind(gids_text(&update.remove_stragglers)),
        ];
        self.inner.execute_atomically(statements).await
    }

    async fn notes(&self) -> Result<Option<Notes>, DecisionLogError> {
        self.inner.run(|connection| Box::pin(notes::read(connection))).await
    }

    async fn write_notes(&self, changes: &NoteChanges) -> Result<(), DecisionLogError> {
        let changes = changes.clone();
        self.inner.run(move |connection| Box::pin(notes::write(connection, changes))).await
    }

    async fn record_undecided(
        &self,
        add: &[UndecidedRecord],
        remove: &[Gid],
    ) -> Result<(), DecisionLogError> {
        let add = sqlx::query(sql::KEEP_UNDECIDED).bind(undecided_text(add)).bind(codec::FORMAT);
        let remove = sqlx::query(sql::DROP_UNDECIDED).bind(gids_text(remove));
        self.inner.execute_atomically(vec![add, remove]).await
    }

    async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        self.inner.read(sqlx::query(sql::HEURISTICS_OF).bind(gids_text(gids)), Row::heuristic).await
    }

    async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError> {
        let record = sqlx::query(sql::RECORD_HEURISTICS).bind(heuristics_text(heuristics)).bind(now());
        self.inner.execute(vec![record]).await.map(drop)
    }

    async fn raise_floor(&self, to: Gid) -> Result<Gid, DecisionLogError> {
        self.inner
            .run(move |connection| {
                Box::pin(async move {
                    let statement = sqlx::query(sql::RAISE_FLOOR).bind(to.to_string());
                    statement.execute(&mut *connection).await.map_err(database)?;
                    let row = sqlx::query("SELECT floor FROM log_state").fetch_one(connection).await;
                    row.map_err(database)?.gid("floor")
                })
            })
            .await
    }

    async fn delete_below_floor(&self, limit: u32) -> Result<u64, DecisionLogError> {
        let statements = vec![
            sqlx::query(sql::DELETE_UNDECIDED_BELOW_FLOOR).bind(i64::from(limit)),
            delete_undecided_of_the_dead(),
            sqlx::query(sql::DELETE_EMPTY_STRAGGLERS),
            sqlx::query(sql::DELETE_BELOW_FLOOR).bind(i64::from(limit)),
        ];
        self.inner.execute(statements).await
    }

    async fn newest_older_than(&self, age: Duration) -> Result<Option<Gid>, DecisionLogError> {
        let old = now().saturating_sub(millis(age));
        let newest = Gid::last_of(u64::try_from(old).unwrap_or(0)).to_string();
        let statement = sqlx::query(sql::NEWEST_OLDER_THAN).bind(old).bind(newest);
        Ok(self.inner.read(statement, |row| row.gid("gid")).await?.pop())
    }

    async fn list(&self, page: &ListPage) -> Result<Vec<StoredTransaction>, DecisionLogError> {
        let page = page.clone();
        self.inner.run(move |connection| Box::pin(crate::listing::list(connection, page))).await
    }

    async fn status(&self) -> Result<LogStatus, DecisionLogError> {
        let cluster = self.cluster.clone();
        let mut status =
            self.inner.run(move |connection| Box::pin(doubt::status(connection, cluster))).await?;
        if let Some(why) = &self.unrecorded {
            status.doubt(why);
        }
        Ok(status)
    }

    async fn probe(&self) -> Result<LogProbe, DecisionLogError> {
        self.inner
            .run(|connection| {
                Box::pin(async move {
                    let begun = Instant::now();
                    writer::try_write(connection).await?;
                    // The log uses this machine's clock.
                    Ok(LogProbe { write: Some(begun.elapsed()), clock_difference_microseconds: 0 })
                })
            })
            .await
    }

    async fn release(&self, which: Release, reason: &str) -> Result<u64, DecisionLogError> {
        let reason = reason.to_owned();
        self.inner.run(move |connection| Box::pin(doubt::release(connection, which, reason))).await
    }

    async fn doubt_all(&self, reason: &str) -> Result<(), DecisionLogError> {
        let reason = reason.to_owned();
        self.inner.run(move |connection| Box::pin(doubt::doubt_all(connection, reason))).await
    }

    async fn fork(&self, reason: &str) -> Result<Cluster, DecisionLogError> {
        let (from, reason) = (self.cluster.clone(), reason.to_owned());
        self.inner.run(move |connection| Box::pin(moving::fork(connection, from, reason))).await
    }

    async fn histories(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        if self.unrecorded.is_some() {
            return Ok(incarnations.iter().map(|id| (*id, History::Doubted)).collect());
        }
        let asked = incarnations.iter().copied().collect();
        let (stored, events) =
            self.inner.run(move |connection| Box::pin(doubt::stored(connection, asked))).await?;
        Ok(stored.into_iter().map(|stored| stored.history(&events)).collect())
    }

    async fn lost_heartbeats(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let ids = ids.to_vec();
        self.inner.run(move |connection| Box::pin(doubt::lost_heartbeats(connection, ids))).await
    }

    async fn doubt_lost_heartbeats(&self, ids: &[TransactionId]) -> Result<(), DecisionLogError> {
        let ids = ids.to_vec();
        self.inner.run(move |connection| Box::pin(doubt::doubt_lost_heartbeats(connection, ids))).await
    }

    async fn doubted_of(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
        if self.unrecorded.is_some() {
            return Ok(incarnations.iter().copied().collect());
        }
        let asked: Vec<String> = incarnations.iter().map(Incarnation::to_string).collect();
        let statement = sqlx::query(sql::DOUBTED_OF).bind(json(&asked));
        Ok(self.inner.read(statement, |row| row.incarnation("id")).await?.into_iter().collect())
    }

    async fn list_heuristics(
        &self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
        let before = before.map(|gid| gid.to_string());
        let statement = sqlx::query(sql::LIST_HEURISTICS).bind(before).bind(i64::from(limit) + 1);
        Ok(whole_gids(self.inner.read(statement, Row::stored_heuristic).await?, limit))
    }

    async fn forget_heuristics(&self, gid: Gid) -> Result<u64, DecisionLogError> {
        self.inner.execute(vec![sqlx::query(sql::FORGET_HEURISTICS).bind(gid.to_string())]).await
    }

    async fn clear_agreeing_heuristics(&self) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        let statement = sqlx::query(sql::CLEAR_AGREEING_HEURISTICS).bind(i64::from(CLEARED_MAX));
        self.inner.read(statement, Row::heuristic).await
    }

    async fn append_audit(&self, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        let draft = super::audit::storable(draft)?;
        self.inner.run(move |connection| Box::pin(audit::append(connection, draft))).await
    }

    async fn audit(&self, page: AuditPage, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.inner.read(audit::page(page, limit), Row::audit_entry).await
    }

    async fn unended_audits(&self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.inner.read(audit::unended(), Row::audit_entry).await
    }
}
