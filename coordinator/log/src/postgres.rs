//! The decision log in PostgreSQL, shared by any number of coordinators.
//!
//! * [`PostgresLog::open`] checks the server, and upgrades the schema if it may. [`DecisionLog::open_writer`] opens
//!   writers; `writer.rs` has the statement that writes decisions.
//! * A branch in the log's own database may write its commit record itself (`last_branch.rs`).
//! * Every new connection is checked (`connections/session.rs`). An answer with a WARNING is not a success (`connections/answer.rs`).
//! * A log that went back in time is noticed before it is used (`history/adoption.rs`, `history/ledger.rs`). `history/doubt.rs` lifts the
//!   doubts that follow.
//! * The log may move between several hosts (`connections/hosts.rs`).
//! * Forced and lazy statements use separate connections. Finish marks and prepare records run with
//!   `synchronous_commit = off`, so they cost no flush and delay no decision. Heartbeats use the same connections, and wait for the disk.
//! * An idle coordinator holds two connections: a lazy one for heartbeats, and a forced one that its periodic work and its
//!   writers share (`connections/control.rs`, `borrowing.rs`).
//! * To raise the floor or end an incarnation, the table is first locked in EXCLUSIVE mode. Last branches rely on that. It also
//!   queues, and so waits only for the batches that are already running. Their row locks could block an UPDATE for ever.
//!   It never queues behind maintenance (`connections/locks.rs`).
//!
//! The log does not know votes, sessions or participants.

mod borrowing;
pub(crate) mod connections;
mod heartbeat;
pub(crate) mod history;
pub(crate) mod hold;
mod last_branch;
pub(crate) mod member;
mod migration;
mod operators;
pub(crate) mod options;
mod reading;
mod rows;
mod sql;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Gid, Incarnation, TransactionId};
use pactum_core::outcome::{LookUpResult, ProposalResult};
use pactum_core::proof::History;
use pactum_core::snapshot::Standing;
use pactum_guards::last_branch::LastBranches;
use sqlx::postgres::PgConnectOptions;
use uuid::Uuid;

use self::borrowing::BorrowingWriter;
pub use self::connections::address::{AddressError, connect_options};
use self::connections::answer::SessionError;
use self::connections::control::Control;
pub use self::connections::credentials::Credentials;
use self::connections::locks::Exclusive;
use self::connections::session::{Commits, Session, SharedState};
use self::history::ledger::Ledger;
pub use self::history::restoring::{Restored, is_unused_since_restore, settle_restored};
use self::migration::not_ready_if_denied;
pub(super) use self::migration::{Inspected, inspect, make_member};
pub use self::migration::{migrate, migrate_as_member};
pub use self::options::PostgresLogOptions;
use super::notes::{NoteChanges, Notes};
use super::row::Row;
pub use super::schema::Migrated;
use super::{
    Access, AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, DecisionWriter, FinishUpdate,
    HeuristicRecord, Hold, ListPage, LogProbe, LogStatus, LogView, NumberedCommit, Proposal, Release,
    StoredHeuristic, StoredTransaction, UndecidedRecord, listing, whole_gids,
};

/// The decision log in PostgreSQL.
#[derive(Debug)]
pub struct PostgresLog {
    server: Arc<SharedState>,
    cluster: Cluster,
    is_declared_durable: bool,
    forced: Arc<Control>,
    lazy: Arc<Control>,
    /// For listings, which may take seconds and must not delay heartbeats.
    listings: Arc<Control>,
    last_branches: OnceLock<LastBranches>,
}

impl PostgresLog {
    /// Connects, checks the server, and upgrades the schema if this role may.
    ///
    /// # Errors
    /// No connection; settings under which an acknowledged commit could be lost ([`DecisionLogError::Refused`]); a
    /// schema that is missing, old or newer than this program ([`DecisionLogError::SchemaNotReady`]).
    pub async fn open(options: PostgresLogOptions) -> Result<Self, DecisionLogError> {
        Self::open_boxed(options).await
    }

    /// Not `async`, so that the future is compiled here and not in each crate that awaits it.
    fn open_boxed(options: PostgresLogOptions) -> BoxFuture<'static, Result<Self, DecisionLogError>> {
        Box::pin(Self::connect(options))
    }

    async fn connect(options: PostgresLogOptions) -> Result<Self, DecisionLogError> {
        let PostgresLogOptions { mut hosts, answer_limit, standbys_min, access, seat } = options;
        let is_member = seat.is_some();
        let [forced, lazy] = match access {
            Access::Serve | Access::Change => [Commits::Forced, Commits::Lazy],
            Access::Read => [Commits::Never; 2],
        };
        hosts.survey = hosts.survey().await;
        let (ledger, is_short, is_pooled) =
            (Ledger::new(seat, hosts.survey.clone()), AtomicBool::default(), AtomicBool::default());
        let known = &ledger;
        let connect = async |options: PgConnectOptions| {
            connections::pooler::check(&options).await?;
            let mut session = Session::connect(&options, forced, answer_limit).await?;
            known.check(session.server().await?)?;
            Ok((session, options))
        };
        let (mut session, primary) = hosts.first(connect).await?;
        let server = Arc::new(SharedState {
            hosts,
            limit: answer_limit,
            standbys_min,
            is_member,
            ledger,
            is_short,
            is_pooled,
        });
        server.check_standbys(&session)?;
        migration::prepare(&mut session, primary, access, is_member).await?;
        session.is_member = is_member;
        session.identify(&server.ledger).await?;
        if session.required == 0 && access == Access::Serve && !is_member {
            tracing::warn!(
                "commits of the decision log wait for no standby: a failover may lose some, which is noticed and then needs an operator; set synchronous_standby_names to a quorum, as ANY 1 (a, b)"
            );
        }
        let cluster: Option<String> = sqlx::query_scalar("SELECT cluster FROM pactum.log_state")
            .fetch_optional(&mut session.connection)
            .await
            .map_err(not_ready_if_denied)?;
        let cluster = Cluster::new(&cluster.ok_or_else(rows::no_state)?)
            .map_err(|error| DecisionLogError::SchemaNotReady { problem: error.to_string() })?;
        Ok(Self {
            forced: Control::new(&server, forced),
            lazy: Control::new(&server, lazy),
            listings: Control::new(&server, lazy),
            last_branches: OnceLock::new(),
            is_declared_durable: session.is_declared_durable,
            server,
            cluster,
        })
    }
}

/// Gids in the database's type.
fn uuids<'a>(gids: impl IntoIterator<Item = &'a Gid>) -> Vec<Uuid> {
    gids.into_iter().map(|gid| *gid.as_uuid()).collect()
}

/// Incarnations in the database's type.
fn incarnation_uuids(incarnations: &[Incarnation]) -> Vec<Uuid> {
    incarnations.iter().map(|incarnation| *incarnation.as_uuid()).collect()
}

#[async_trait]
impl DecisionLog for PostgresLog {
    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn is_declared_durable(&self) -> bool {
        self.is_declared_durable
    }

    fn location(&self) -> String {
        self.server.hosts.to_string()
    }

    fn rival_primaries(&self) -> Option<String> {
        self.server.hosts.survey.as_ref()?.rivals()
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    async fn start_incarnation(&self, address: &str) -> Result<Incarnation, DecisionLogError> {
        let incarnation = Uuid::now_v7();
        let address = address.replace('\0', "");
        let server = Arc::clone(&self.server);
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    let era = session.era.ok_or(SessionError::Outdated)?;
                    session.begin_forced().await?;
                    session.run(sqlx::query(sql::START).bind(incarnation).bind(address)).await?;
                    session.execute("COMMIT").await?;
                    let incarnation = Incarnation::from_uuid(incarnation);
                    if !server.ledger.started(incarnation, era) {
                        return Err(SessionError::Outdated.into());
                    }
                    Ok(incarnation)
                })
            })
            .await
    }

    async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError> {
        self.lazy.close_unused(1);
        self.forced.close_unused(1);
        self.listings.close_unused(0);
        let server = Arc::clone(&self.server);
        let beat =
            self.lazy.run(move |session| Box::pin(heartbeat::beat(session, server, incarnation))).await;
        if let Some(branches) = self.last_branches.get() {
            let live = beat.as_ref().ok().filter(|(view, _)| view.live);
            branches.open(live.map(|(_, place)| (incarnation, place.clone())));
        }
        beat.map(|(view, _)| view)
    }

    async fn end_incarnation(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    session.begin_exclusive(Exclusive::Incarnations).await?;
                    session.run(sqlx::query(sql::END).bind(*incarnation.as_uuid())).await?;
                    // If another process had ended it before, this makes sure that its write is durable.
                    session.barrier().await?;
                    session.execute("COMMIT").await?;
                    Ok(())
                })
            })
            .await
    }

    async fn hold<'a>(&'a self) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
        hold::on(1, vec![self.turn().await?]).await
    }

    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError> {
        hold::standings(&self.lazy, ids).await
    }

    async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError> {
        Ok(Box::new(BorrowingWriter::open(&self.server, &self.forced).await?))
    }

    fn use_last_branches(&self, branches: LastBranches) {
        self.last_branches.get_or_init(|| branches);
    }

    fn last_branches(&self) -> Option<&LastBranches> {
        self.last_branches.get()
    }

    async fn write_in_branch(&self, proposal: &Proposal) -> ProposalResult {
        let Some(branches) = self.last_branches.get() else { return ProposalResult::Unknown };
        last_branch::write(&self.server, branches, proposal).await
    }

    async fn look_up(&self, gids: &[Gid]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        let (asked, server) = (gids.to_vec(), Arc::clone(&self.server));
        self.forced.run(move |session| Box::pin(reading::look_up(session, server, asked))).await
    }

    async fn unrecovered_incarnations(&self) -> Result<Vec<Incarnation>, DecisionLogError> {
        let _turn = self.forced.turn().await;
        let found = self.forced.values(sqlx::query(sql::UNRECOVERED)).await?;
        Ok(found.into_iter().map(Incarnation::from_uuid).collect())
    }

    async fn unfinished_commits(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Vec<NumberedCommit>, DecisionLogError> {
        // The column cannot hold greater numbers, so no commit has one.
        let after = i64::try_from(after.unwrap_or(0)).unwrap_or(i64::MAX);
        self.forced
            .run(move |session| Box::pin(reading::unfinished(session, incarnation, after, limit)))
            .await
    }

    async fn mark_recovered(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        self.lazy
            .run(move |session| {
                Box::pin(async move {
                    session.run(sqlx::query(sql::MARK_RECOVERED).bind(*incarnation.as_uuid())).await?;
                    operators::undecided::delete_of_the_dead(session).await
                })
            })
            .await
    }

    async fn record_finished(&self, update: &FinishUpdate) -> Result<(), DecisionLogError> {
        let (marked, mark) = update.mark.unwrap_or((Incarnation::NIL, 0));
        let mark = i64::try_from(mark).unwrap_or(i64::MAX);
        // A straggler that is removed in the same update has finished.
        let removed: BTreeSet<Gid> = update.remove_stragglers.iter().copied().collect();
        let added: BTreeSet<_> =
            update.add_stragglers.iter().filter(|id| !removed.contains(&id.gid)).collect();
        let added_gids = uuids(added.iter().map(|id| &id.gid));
        let owners: Vec<Uuid> = added.iter().map(|id| *id.incarnation.as_uuid()).collect();
        // A list without a mark comes from a recovery. The incarnation is marked as recovered later, over a connection
        // that may not notice a crash of the server in between. So the list must be durable first.
        let is_forced = update.mark.is_none() && !added.is_empty();
        let control = if is_forced { &self.forced } else { &self.lazy };
        control
            .run(move |session| {
                Box::pin(async move {
                    let statement = sqlx::query(sql::RECORD_FINISHED)
                        .bind(*marked.as_uuid())
                        .bind(mark)
                        .bind(added_gids)
                        .bind(owners)
                        .bind(uuids(&removed));
                    session.run(statement).await?;
                    if is_forced {
                        session.barrier().await?;
                    }
                    Ok(())
                })
            })
            .await
    }

    async fn notes(&self) -> Result<Option<Notes>, DecisionLogError> {
        self.lazy.run(|session| Box::pin(session.notes())).await
    }

    async fn write_notes(&self, changes: &NoteChanges) -> Result<(), DecisionLogError> {
        let changes = changes.clone();
        self.lazy.run(move |session| Box::pin(session.write_notes(changes))).await
    }

    async fn record_undecided(
        &self,
        add: &[UndecidedRecord],
        remove: &[Gid],
    ) -> Result<(), DecisionLogError> {
        let statement = operators::undecided::update(add, remove);
        self.lazy
            .run(move |session| Box::pin(async move { Ok(session.run(statement).await.map(drop)?) }))
            .await
    }

    async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        self.lazy.read(sqlx::query(sql::HEURISTICS_OF).bind(uuids(gids)), Row::heuristic).await
    }

    async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError> {
        let by_branch: BTreeMap<_, _> =
            heuristics.iter().map(|record| ((record.id.gid, record.branch.id), record.clone())).collect();
        let records: Vec<HeuristicRecord> = by_branch.into_values().collect();
        self.forced
            .run(move |session| Box::pin(async move { session.record_heuristics(&records).await }))
            .await
    }

    async fn raise_floor(&self, to: Gid) -> Result<Gid, DecisionLogError> {
        let _turn = self.forced.turn().await;
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    // Looks for commits without an incarnation row before the lock, because this scans all rows up to
                    // the new floor. No such commit can be added meanwhile, since the fence needs the row.
                    let statement = sqlx::query(sql::HAS_UNOWNED_COMMIT).bind(*to.as_uuid());
                    let barred = session.value::<bool>(statement).await?;
                    session.begin_exclusive(Exclusive::State).await?;
                    session.run(sqlx::query(sql::RAISE_FLOOR).bind(*to.as_uuid()).bind(barred)).await?;
                    let floor =
                        session.values(sqlx::query("SELECT floor FROM pactum.log_state")).await?.pop();
                    // If another process had raised it before, this makes sure that its write is durable.
                    session.barrier().await?;
                    session.execute("COMMIT").await?;
                    Ok(Gid::from_uuid(floor.ok_or_else(rows::no_state)?))
                })
            })
            .await
    }

    async fn delete_below_floor(&self, limit: u32) -> Result<u64, DecisionLogError> {
        // It could be lazy, but would then take the heartbeat's connection.
        let _turn = self.forced.turn().await;
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    let statement = sqlx::query(sql::DELETE_BELOW_FLOOR).bind(i64::from(limit));
                    let deleted = session.value::<i64>(statement).await?;
                    operators::undecided::delete_of_the_dead(session).await?;
                    Ok(deleted.unsigned_abs())
                })
            })
            .await
    }

    async fn newest_older_than(&self, age: Duration) -> Result<Option<Gid>, DecisionLogError> {
        let _turn = self.forced.turn().await;
        let found = self.forced.values(sqlx::query(sql::NEWEST_OLDER_THAN).bind(age.as_secs_f64())).await?;
        Ok(found.into_iter().next().map(Gid::from_uuid))
    }

    async fn list(&self, page: &ListPage) -> Result<Vec<StoredTransaction>, DecisionLogError> {
        let page = page.clone();
        self.listings.run(move |session| Box::pin(listing::list(session, page))).await
    }

    async fn status(&self) -> Result<LogStatus, DecisionLogError> {
        let cluster = self.cluster.clone();
        let mut status = self.listings.run(move |session| Box::pin(session.status(cluster))).await?;
        if let Some(why) = self.server.ledger.unrecorded() {
            status.doubt(&why);
        }
        Ok(status)
    }

    async fn probe(&self) -> Result<LogProbe, DecisionLogError> {
        self.forced.run(|session| Box::pin(session.probe())).await
    }

    async fn release(&self, which: Release, reason: &str) -> Result<u64, DecisionLogError> {
        let reason = reason.to_owned();
        self.forced.run(move |session| Box::pin(async move { session.release(which, &reason).await })).await
    }

    async fn doubt_all(&self, reason: &str) -> Result<(), DecisionLogError> {
        let (server, reason) = (Arc::clone(&self.server), reason.to_owned());
        self.forced
            .run(move |session| Box::pin(async move { session.doubt_all(&server.ledger, &reason).await }))
            .await
    }

    async fn fork(&self, reason: &str) -> Result<Cluster, DecisionLogError> {
        let (from, reason) = (self.cluster.clone(), reason.to_owned());
        self.forced.run(move |session| Box::pin(async move { session.fork(&from, &reason).await })).await
    }

    async fn hear_committed(
        &self,
        told: &[TransactionId],
        by: &str,
    ) -> Result<Vec<TransactionId>, DecisionLogError> {
        let (server, told, by) = (Arc::clone(&self.server), told.to_vec(), by.to_owned());
        self.forced
            .run(move |session| {
                Box::pin(async move { session.hear_committed(&server.ledger, &told, &by).await })
            })
            .await
    }

    async fn lost_heartbeats(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let ids = ids.to_vec();
        self.forced.run(move |session| Box::pin(async move { session.lost_heartbeats(&ids).await })).await
    }

    async fn doubt_lost_heartbeats(&self, ids: &[TransactionId]) -> Result<(), DecisionLogError> {
        let (server, ids) = (Arc::clone(&self.server), ids.to_vec());
        self.forced
            .run(move |session| {
                Box::pin(async move { session.doubt_lost_heartbeats(&server.ledger, &ids).await })
            })
            .await
    }

    async fn histories(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        if self.server.ledger.unrecorded().is_some() {
            return Ok(incarnations.iter().map(|id| (*id, History::Doubted)).collect());
        }
        let asked = incarnation_uuids(incarnations);
        self.forced.run(move |session| Box::pin(session.histories(asked))).await
    }

    async fn doubted_of(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
        if self.server.ledger.unrecorded().is_some() {
            return Ok(incarnations.iter().copied().collect());
        }
        let statement = sqlx::query(sql::DOUBTED_OF).bind(incarnation_uuids(incarnations));
        Ok(self.forced.values(statement).await?.into_iter().map(Incarnation::from_uuid).collect())
    }

    async fn list_heuristics(
        &self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
        let before = before.map(|gid| *gid.as_uuid());
        let statement = sqlx::query(sql::LIST_HEURISTICS).bind(before).bind(i64::from(limit) + 1);
        Ok(whole_gids(self.listings.read(statement, Row::stored_heuristic).await?, limit))
    }

    async fn forget_heuristics(&self, gid: Gid) -> Result<u64, DecisionLogError> {
        self.forced.run(move |session| Box::pin(session.forget_heuristics(gid))).await
    }

    async fn clear_agreeing_heuristics(&self) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        let _turn = self.forced.turn().await;
        self.forced.run(|session| Box::pin(session.clear_agreeing_heuristics())).await
    }

    async fn append_audit(&self, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        let draft = super::audit::storable(draft)?;
        self.forced.run(move |session| Box::pin(session.append_audit(draft))).await
    }

    async fn audit(&self, page: AuditPage, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.listings.run(move |session| Box::pin(session.audit(page, limit))).await
    }

    async fn unended_audits(&self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let _turn = self.forced.turn().await;
        self.forced.run(|session| Box::pin(session.unended_audits())).await
    }
}
