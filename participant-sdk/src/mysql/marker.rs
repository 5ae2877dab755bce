//! The marker table: the only evidence of how a branch ended.
//!
//! MySQL has no function that tells how a transaction ended. So each branch inserts a row as its last statement, which
//! commits or vanishes with its work. It also holds the outcome of transactions with a single branch (`sql/register.rs`).
//!
//! | the branch is | a locking read finds |
//! |---|---|
//! | committed | its row |
//! | rolled back | nothing |
//! | open, prepared, or about to end | a lock: ask again |
//!
//! A plain SELECT would find nothing in the third case too (seen).
//!
//! The tables are in the service's own database, so that a restored dump has the markers of its data.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::id::{BranchId, Gid, PreparedName};
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_timers::sdk::FORGET_EVERY;
use sqlx::mysql::MySqlRow;
use sqlx::{MySqlConnection, MySqlPool};
use tokio::time::timeout;
use uuid::Uuid;

use super::begin::{let_go, restore, settings_kept};
use super::guards;
use super::server::{MysqlServer, ServerKind};
use super::sql::{
    self, DEADLOCK, EXISTS, LOCKED, OUT_OF_RANGE, Splice, Sql, abort_reason, column, count, is_lost, is_on,
    number, send,
};
use super::state::{MysqlDatabase, Open};
use crate::participant::enlister::Enlister;
use crate::participant::hook_error::HookError;
use crate::sql::database::Local as _;
use crate::sql::errors::unsettled;
use crate::sql::limits::bounded;
use crate::sql::register::{self, Register, oldest_kept};

/// Creates the tables. Can be repeated.
pub(super) const INSTALL: &str = "\
CREATE TABLE IF NOT EXISTS pactum_marker (
    gid         BINARY(16)      NOT NULL,
    incarnation BINARY(16)      NOT NULL,
    branch      BINARY(8)       NOT NULL,
    -- Whether the branch committed. 0 was written by whoever asked before it could.
    committed   BOOLEAN         NOT NULL,
    -- Tells apart two branches that were prepared under one name.
    execution   BIGINT UNSIGNED NOT NULL,
    -- The connection that prepared the branch. It means nothing once the branch has committed.
    owner       BIGINT UNSIGNED NOT NULL,
    written     DATETIME        NOT NULL,
    PRIMARY KEY (gid, incarnation, branch)
) ENGINE = InnoDB;

-- One row: nothing is written at or under the floor, and nothing can be known there.
CREATE TABLE IF NOT EXISTS pactum_marker_floor (
    one         BOOLEAN         NOT NULL PRIMARY KEY,
    floor       BINARY(16)      NOT NULL,
    -- Tells this database from others.
    identity    BINARY(16)      NOT NULL
) ENGINE = InnoDB;

SET @pactum_identity = UNHEX(REPLACE(UUID(), '-', ''));

INSERT IGNORE INTO pactum_marker_floor (one, floor, identity)
VALUES (1, x'00000000000000000000000000000000', @pactum_identity);
";

/// Rows that one transaction deletes.
const DELETE_BATCH: u32 = 200;

/// Creates the marker tables.
pub(super) async fn install(pool: &MySqlPool) -> Result<(), HookError> {
    let installed = bounded(async {
        let mut session = pool.acquire().await?;
        send(&mut session, Sql::default().text(INSTALL)).await
    });
    let doing =
        "creating the marker tables (run the statements of `install_sql` as an owner of the database)";
    installed.await.map(drop).map_err(|error| unsettled(doing, &error))
}

pub(super) fn table(sql: Sql, server: &MysqlServer) -> Sql {
    sql.splice(&server.database).text(".pactum_marker")
}

pub(super) fn floor_table(sql: Sql, server: &MysqlServer) -> Sql {
    table(sql, server).text("_floor")
}

/// The primary key of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MarkerKey {
    gid: Uuid,
    incarnation: Uuid,
    branch: BranchId,
}

impl From<&PreparedName> for MarkerKey {
    fn from(name: &PreparedName) -> Self {
        Self { gid: *name.id.gid.as_uuid(), incarnation: *name.id.incarnation.as_uuid(), branch: name.branch }
    }
}

impl MarkerKey {
    /// Selects [`Self::read`]'s columns.
    pub(super) const COLUMNS: &str = "HEX(gid), HEX(incarnation), LOWER(HEX(branch))";

    pub(super) fn read(row: &MySqlRow) -> Result<Self, sqlx::Error> {
        let unreadable = || sqlx::Error::Protocol(String::from("a key of the marker table cannot be read"));
        let uuid = |index| column(row, index)?.and_then(|hex| hex.parse().ok()).ok_or_else(unreadable);
        let branch = column(row, 2)?.and_then(|hex| hex.parse().ok()).ok_or_else(unreadable)?;
        Ok(Self { gid: uuid(0)?, incarnation: uuid(1)?, branch })
    }

    fn values(self, sql: Sql) -> Sql {
        sql.text("x'")
            .splice(&self.gid.simple())
            .text("', x'")
            .splice(&self.incarnation.simple())
            .text("', x'")
            .splice(&self.branch)
            .text("'")
    }

    /// Whether this is how the server shows the key of a locked row: `0x…, 0x…, 0x…`
    pub(super) fn is_lock_data(self, text: &str) -> bool {
        let Self { gid, incarnation, branch } = self;
        text.eq_ignore_ascii_case(&format!("0x{}, 0x{}, 0x{branch}", gid.simple(), incarnation.simple()))
    }

    /// A condition that selects its row, and locks no other.
    pub(super) fn condition(self, sql: Sql) -> Sql {
        sql.text("(gid = x'")
            .splice(&self.gid.simple())
            .text("' AND incarnation = x'")
            .splice(&self.incarnation.simple())
            .text("' AND branch = x'")
            .splice(&self.branch)
            .text("')")
    }
}

/// Selects the markers with these keys, also of branches that are still prepared. A row has [`MarkerKey::COLUMNS`], the execution, the owner,
/// and the age in seconds.
pub(super) fn select_uncommitted(server: &MysqlServer, keys: &[MarkerKey]) -> Sql {
    // Only this isolation level shows the rows of prepared branches without waiting.
    let sql = Sql::default()
        .text("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; SELECT ")
        .text(MarkerKey::COLUMNS);
    let sql = sql.text(", execution, owner, TIMESTAMPDIFF(SECOND, written, UTC_TIMESTAMP()) FROM ");
    let sql = table(sql, server).text(" WHERE committed AND (false");
    keys.iter().fold(sql, |sql, key| key.condition(sql.text(" OR "))).text(")")
}

/// Inserts the marker of a branch that is about to be prepared or committed. Fails if there is one.
pub(super) fn insert(sql: Sql, server: &MysqlServer, name: &PreparedName, execution: u64) -> Sql {
    insert_for(sql, server, name, execution, &"CONNECTION_ID()")
}

/// The same with the number of the session.
pub(crate) fn insert_for(
    sql: Sql,
    server: &MysqlServer,
    name: &PreparedName,
    execution: u64,
    owner: &dyn Splice,
) -> Sql {
    let sql = MarkerKey::from(name).values(table(sql.text("INSERT INTO "), server).text(" VALUES ("));
    sql.text(", 1, ").splice(&execution).text(", ").splice(owner).text(", UTC_TIMESTAMP())")
}

/// The two messages of a commit that reaches the disk, and leaves nothing. The server would not force one without a write.
pub(super) fn trial_commit(server: &MysqlServer) -> [Sql; 2] {
    let key = MarkerKey { gid: Uuid::now_v7(), incarnation: Uuid::nil(), branch: BranchId::new(1) };
    let insert = table(Sql::default().text("START TRANSACTION; INSERT INTO "), server).text(" VALUES (");
    let delete = table(Sql::default().text("DELETE FROM "), server).text(" WHERE ");
    [
        key.values(insert).text(", 0, 0, 0, UTC_TIMESTAMP())"),
        key.condition(delete).text("; COMMIT AND NO CHAIN; DO RELEASE_LOCK('pactum-probe')"),
    ]
}

/// Fails at or under the floor, with [`OUT_OF_RANGE`] in every SQL mode. Otherwise it keeps the floor from being raised
/// until the transaction ends.
fn above_floor(sql: Sql, server: &MysqlServer, gid: Gid) -> Sql {
    let sql = sql.text("SELECT 18446744073709551615 + COALESCE((SELECT floor >= x'");
    let sql = sql.splice(&gid.as_uuid().simple()).text("' FROM ");
    floor_table(sql, server).text(" LOCK IN SHARE MODE), 1)")
}

/// A write that takes the branch's row to the disk. InnoDB shows a row before it is there, and the log is written in order.
/// It changes `owner`, which means nothing any more.
pub(super) fn make_durable(server: &MysqlServer, name: &PreparedName) -> Sql {
    let sql = table(Sql::default().text("UPDATE "), server).text(" SET owner = owner + 1 WHERE ");
    MarkerKey::from(name).condition(sql)
}

/// The row of a branch that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) committed: bool,
    pub(super) execution: u64,
}

impl Marker {
    /// The statement of [`stands`].
    pub(super) fn select(sql: Sql, server: &MysqlServer, name: &PreparedName) -> Sql {
        let sql = table(sql.text("SELECT committed, execution FROM "), server).text(" WHERE ");
        MarkerKey::from(name).condition(sql).text(" LOCK IN SHARE MODE")
    }

    pub(super) fn read(rows: &[MySqlRow]) -> Result<Option<Self>, sqlx::Error> {
        rows.last().map(|row| Ok(Self { committed: is_on(row, 0)?, execution: count(row, 1)? })).transpose()
    }
}

/// The branch's row, if there is one.
///
/// # Errors
/// [`LOCKED`] or [`DEADLOCK`] if the branch has not ended.
pub(super) async fn stands(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    name: &PreparedName,
) -> Result<Option<Marker>, sqlx::Error> {
    Marker::read(&send(session, Marker::select(Sql::default(), server, name)).await?)
}

/// Whether the error means that the branch's row is locked.
pub(super) fn is_locked(error: &sqlx::Error) -> bool {
    matches!(number(error), Some(LOCKED | DEADLOCK))
}

impl Register for MysqlDatabase {
    async fn commit_open(&self, name: &PreparedName, open: Open) -> Result<(), AbortReason> {
        let mut local = open.local;
        let server = Arc::clone(&local.server);
        let sql = settings_kept(guards::on_primary(Sql::default()).text("SELECT "), server.kind).text("; ");
        // See `checks.rs`: with its binary log, MariaDB can forget such a commit.
        let sql = match server.kind {
            ServerKind::MariaDb => sql.text("SELECT 18446744073709551615 + @@log_bin; "),
            ServerKind::Mysql => sql,
        };
        let sql = above_floor(sql, &server, name.id.gid).text("; ");
        let sql = insert(sql, &server, name, 0).text("; XA END ").splice(&local.xid);
        let sql = sql.text("; XA COMMIT ").splice(&local.xid).text(" ONE PHASE; ");
        let committed =
            bounded(send(local.connection(), restore(sql, server.kind))).await.map_err(guards::explain);
        let kept = committed.and_then(|rows| is_on(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0));
        match kept {
            Ok(true) => {
                self.cancelling.over().await;
                let_go(local.into_connection());
            }
            Ok(false) => local.close(),
            Err(error) => {
                let reason = match number(&error) {
                    Some(OUT_OF_RANGE) => AbortReason::new(
                        AbortKind::LocalFailure,
                        "the server was restarted with a binary log: from the next attachment on, its transactions take \
                         two phases",
                    ),
                    _ => abort_reason("one-phase commit failed", &error),
                };
                if is_lost(&error) {
                    local.close();
                } else {
                    local.roll_back().await;
                }
                return Err(reason);
            }
        }
        Ok(())
    }

    async fn record_committed(&self, name: &PreparedName) -> bool {
        let (Ok(server), Ok(mut control)) = (self.server().await, self.control().await) else { return false };
        let sql = above_floor(Sql::default().text("START TRANSACTION; "), &server, name.id.gid).text("; ");
        let sql = insert(sql, &server, name, 0).text("; COMMIT");
        let written = bounded(send(control.session(), sql)).await.is_ok();
        // Otherwise the session may be inside a transaction.
        if written {
            control.answered();
        }
        written
    }

    async fn settle(&self, name: &PreparedName) -> RegisterAnswer {
        let (Ok(server), Ok(mut control)) = (self.server().await, self.control().await) else {
            return RegisterAnswer::Unknown;
        };
        match bounded(ask(control.session(), &server, name)).await {
            Ok(answer) => {
                control.answered();
                answer
            }
            Err(error) if is_locked(&error) => {
                // The session is inside a transaction.
                if bounded(send(control.session(), Sql::default().text("ROLLBACK"))).await.is_ok() {
                    control.answered();
                }
                RegisterAnswer::Unknown
            }
            Err(error) => {
                tracing::warn!(branch = %name, %error, "the marker could not be read");
                RegisterAnswer::Unknown
            }
        }
    }
}

/// Inserts *aborted* unless there is a marker, then reads the marker.
async fn ask(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    name: &PreparedName,
) -> Result<RegisterAnswer, sqlx::Error> {
    let sql = above_floor(Sql::default().text("START TRANSACTION; "), server, name.id.gid).text("; ");
    // IGNORE leaves a marker as it is. It waits for one that is not committed yet.
    let sql = table(sql.text("INSERT IGNORE INTO "), server).text(" VALUES (");
    let sql = MarkerKey::from(name).values(sql).text(", 0, 0, 0, UTC_TIMESTAMP()); COMMIT");
    let forgotten = match sql::answers(session, sql).await {
        Ok(answers) if answers.changed > 0 => return Ok(register::aborted()),
        Ok(_) => false,
        Err(error) if number(&error) == Some(OUT_OF_RANGE) => {
            send(session, Sql::default().text("ROLLBACK")).await?;
            true
        }
        Err(error) => return Err(error),
    };
    let stands = stands(session, server, name).await?;
    if stands.is_some() {
        send(session, make_durable(server, name)).await?;
    }
    Ok(match stands {
        Some(Marker { committed: true, .. }) => RegisterAnswer::Committed,
        Some(_) => register::aborted(),
        None if forgotten => RegisterAnswer::Forgotten,
        None => RegisterAnswer::Unknown,
    })
}

/// The reason of a no vote, if the branch's marker could not be inserted because there is one.
pub(super) fn taken(error: &sqlx::Error) -> Option<&'static str> {
    (number(error) == Some(EXISTS)).then_some(
        "the branch cannot be prepared: its outcome was fixed before, by a first execution or by a question for it",
    )
}

/// Makes the evidence that the vote carries.
pub(crate) fn evidence(execution: u64, anchor: &Anchor) -> Evidence {
    Evidence::new(execution.to_string(), anchor.to_string())
}

/// Which database a branch was prepared in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Anchor {
    /// Drawn when the marker tables were created. Replicas and restored dumps have the same.
    pub(super) identity: String,
    /// Differs between a primary and its replicas: `server_uuid` at MySQL. MariaDB has only the configured `server_id`;
    /// its `server_uid` changes with the port.
    pub(super) server: String,
}

/// An expression for the text of the server's [`Anchor`].
pub(crate) fn anchor(sql: Sql, server: &MysqlServer) -> Sql {
    let sql = sql.text("(SELECT CONCAT(LOWER(HEX(identity)), '/', ").text(match server.kind {
        ServerKind::MariaDb => "@@server_id",
        ServerKind::Mysql => "@@server_uuid",
    });
    floor_table(sql.text(") FROM "), server).text(")")
}

pub(super) const MISSING: &str = "the tables pactum_marker and pactum_marker_floor are missing or empty, perhaps through a tool for \
     migrations: restore them with their rows, or restart to create new ones, which cannot prove how earlier branches have ended";

impl Anchor {
    /// Reads the text of [`anchor`].
    pub(super) fn read(row: &MySqlRow, index: usize) -> Result<Self, sqlx::Error> {
        Self::required(column(row, index)?.as_deref())
    }

    pub(crate) fn required(text: Option<&str>) -> Result<Self, sqlx::Error> {
        text.and_then(Self::parse).ok_or_else(|| sqlx::Error::Protocol(String::from(MISSING)))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (identity, server) = text.split_once('/')?;
        // See `Evidence::without_writes`.
        let server = server.strip_prefix('+').unwrap_or(server);
        let is_plain = |text: &str| {
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        };
        (identity.len() == 32 && is_plain(identity) && is_plain(server))
            .then(|| Self { identity: identity.to_owned(), server: server.to_owned() })
    }
}

impl fmt::Display for Anchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.identity, self.server)
    }
}

/// Raises the floor to `gid`, then deletes the markers below it, oldest first. Returns the number of deleted
/// rows.
pub(super) async fn forget_up_to(inner: &MysqlDatabase, gid: Gid) -> Result<u64, HookError> {
    let server = inner.server().await?;
    let mut control = inner.control().await?;
    let floor = gid.as_uuid().simple();
    let sql = floor_table(Sql::default().text("UPDATE "), &server).text(" SET floor = x'").splice(&floor);
    let sql = sql.text("' WHERE floor < x'").splice(&floor).text("'");
    bounded(send(control.session(), sql))
        .await
        .map_err(|error| unsettled("raising the marker floor", &error))?;
    let mut deleted = 0;
    loop {
        let batch = bounded(delete_some(control.session(), &server)).await;
        match batch.map_err(|error| unsettled("deleting forgotten markers", &error))? {
            0 => break,
            some => deleted += some,
        }
    }
    control.answered();
    Ok(deleted)
}

/// Deletes the old markers until the participant stops. No branch should stay in doubt for as long as they are kept.
pub(super) async fn forget_regularly(inner: Weak<MysqlDatabase>, enlister: Enlister) {
    const KEPT: Duration = Duration::from_hours(7 * 24);
    while timeout(FORGET_EVERY.get(), enlister.stopped()).await.is_err()
        && let Some(inner) = inner.upgrade()
    {
        if let Err(error) = forget_up_to(&inner, oldest_kept(KEPT)).await {
            tracing::warn!(resource = %inner.name, %error, "old rows of pactum_marker could not be deleted");
        }
    }
}

/// Deletes the oldest markers below the floor, and returns how many. A DELETE by condition would wait for branches that
/// are still prepared, so the committed rows are selected first.
async fn delete_some(session: &mut MySqlConnection, server: &MysqlServer) -> Result<u64, sqlx::Error> {
    let sql = table(Sql::default().text("SELECT ").text(MarkerKey::COLUMNS).text(" FROM "), server);
    let sql = floor_table(sql.text(" WHERE gid <= (SELECT floor FROM "), server);
    let rows = send(session, sql.text(") ORDER BY gid LIMIT ").splice(&DELETE_BATCH)).await?;
    if rows.is_empty() {
        return Ok(0);
    }
    // One statement for each, since one for all could read, and so lock, the whole table.
    let mut sql = Sql::default().text("START TRANSACTION; ");
    for row in &rows {
        sql = table(sql.text("DELETE FROM "), server).text(" WHERE ");
        sql = MarkerKey::read(row)?.condition(sql).text("; ");
    }
    Ok(sql::answers(session, sql.text("COMMIT")).await?.changed)
}
