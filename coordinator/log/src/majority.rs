//! The decision log on several PostgreSQL servers that know nothing of each other. A majority of them is enough.
//!
//! ```text
//!                         ┌─▶ server 1: row    a row is a vote
//!  commit, ballot 0 ──────┼─▶ server 2: row    two equal ones of three are the decision
//!  (one round trip)       └─▶ server 3: away
//! ```
//!
//! Each transaction is decided by Paxos (`pactum_core::majority`). The owner inserts its commit on all servers at once
//! (`writer.rs`). Everybody else, and whatever a crash left unclear, *closes* the transaction (`closing.rs`). There is no
//! leader, so nothing has to be elected when a server fails.
//!
//! Each server is a [`PostgresLog`] with some statements more (`postgres/member/votes.rs`). It answers for itself only:
//!
//! * **A server that lost something has no vote** on the incarnations that it had known or may have known. It went back
//!   in time, or was replaced by an empty one. Its records still count, since they say what it accepted once. When these
//!   incarnations have ended, it copies their decisions and gets a vote again (`healing.rs`, `copying.rs`).
//! * **A database votes at one address only.** Each new connection is checked for that (`postgres/member/seat.rs`).
//! * **The start of an incarnation is sent to a server at most once.** Otherwise a server that lost it would get its vote
//!   back. One that was away gets it when it returns (`owners.rs`).
//! * **Whatever says who has ended, or is in doubt, needs a majority** of the answers (`merging.rs`).
//! * **If no majority votes**, a commit that some server still has waits for an operator (`surviving.rs`, `releasing.rs`).
//! * **Finish marks** go to every server. One that misses some gets the sum of them later (`finishing.rs`).
//! * **The floor** is raised only while all servers answer. So nothing is forgotten while one is away.
//! * **Heuristic outcomes and the audit** are on a majority, too (`heuristics.rs`, `auditing.rs`).

mod auditing;
mod closing;
mod copying;
mod finishing;
mod founding;
mod growing;
mod healing;
mod health;
mod heuristics;
mod holding;
mod merging;
mod operators;
mod owners;
mod recovering;
mod releasing;
mod server;
mod surviving;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Gid, Incarnation, TransactionId};
use pactum_core::majority::{Reading, read};
use pactum_core::outcome::{DecisionRecord, LookUpResult};
use pactum_core::proof::History;
use pactum_core::snapshot::Standing;
use pactum_timers::majority::{EVERY_ANSWER, NEEDED_ANSWER, SETTLING};

pub use self::founding::servers_together;
pub use self::growing::found;
use self::healing::Healing;
use self::merging::by_transaction;
use self::owners::Owners;
use self::server::{Servers, Told};
use self::writer::MajorityWriter;
use super::notes::{self, NoteChanges, Notes};
use super::postgres::{PostgresLog, PostgresLogOptions};
use super::{
    Access, AuditDraft, AuditEntry, AuditPage, DecisionLog, DecisionLogError, DecisionWriter, FinishUpdate,
    HeuristicRecord, Hold, ListPage, LogProbe, LogStatus, LogView, NumberedCommit, Release, ServerState,
    StoredHeuristic, StoredTransaction, UndecidedRecord,
};
use crate::postgres::member::votes::{Asked, Vote};

/// The decision log on several servers.
#[derive(Debug)]
pub struct MajorityLog {
    servers: Arc<Servers>,
    owners: Owners,
    healing: Healing,
    cluster: Cluster,
}

impl MajorityLog {
    /// Connects to the servers. The first time all of them must answer, and later a majority.
    ///
    /// # Errors
    /// Too few servers answer; or one of them belongs to another log, or is given twice.
    pub async fn open(servers: Vec<PostgresLogOptions>) -> Result<Self, DecisionLogError> {
        Self::open_boxed(servers).await
    }

    /// Not `async`, so that the future is compiled here and not in each crate that awaits it.
    fn open_boxed(servers: Vec<PostgresLogOptions>) -> BoxFuture<'static, Result<Self, DecisionLogError>> {
        Box::pin(async move {
            let servers = Arc::new(Servers::new(servers)?);
            let cluster = founding::open(&servers).await?;
            Ok(Self { servers, owners: Owners::default(), healing: Healing::default(), cluster })
        })
    }

    /// What the servers hold of each transaction, one list of votes for each.
    async fn votes(&self, asked: Vec<Asked>) -> Result<Vec<Vec<Vote>>, DecisionLogError> {
        let count = asked.len();
        let servers = self.servers.count();
        let ask = move |server: Arc<PostgresLog>, _| {
            let asked = asked.clone();
            async move { server.votes(asked).await }
        };
        let is_clear = |votes: &[Told<Vec<Option<Vote>>>]| {
            (0..count).all(|place| {
                let answers: Vec<_> = votes
                    .iter()
                    .filter_map(|told| Some(told.answer.get(place)?.as_ref()?.above_floor()))
                    .collect();
                !matches!(read(servers, &answers), Reading::Silent | Reading::Unclear | Reading::Doubted)
            })
        };
        // A reader cannot settle what stays unclear.
        let settling =
            if self.servers.access() == Access::Read { NEEDED_ANSWER.get() } else { SETTLING.get() };
        let told = self.servers.read(ask, || Some(vec![Some(Vote::NONE); count]), is_clear, settling).await?;
        Ok(by_transaction(count, told.into_iter().map(|told| told.answer)))
    }

    /// Whether enough servers vote on each transaction to tell that it has a record, or none.
    async fn are_clear(&self, ids: &[TransactionId]) -> Result<Vec<bool>, DecisionLogError> {
        let votes = self.votes(ids.iter().map(|id| (id.gid, Some(id.incarnation))).collect()).await?;
        let is_clear = |votes: &Vec<Vote>| {
            let answers: Vec<_> = votes.iter().map(Vote::above_floor).collect();
            matches!(read(self.servers.count(), &answers), Reading::Stands(_) | Reading::NoRecord)
        };
        Ok(votes.iter().map(is_clear).collect())
    }

    /// The decision on each transaction, as far as it is known.
    async fn read(&self, asked: Vec<Asked>) -> Result<Vec<LookUpResult>, DecisionLogError> {
        let gids: Vec<Gid> = asked.iter().map(|(gid, _)| *gid).collect();
        let (mut results, mut unclear) = (Vec::with_capacity(gids.len()), Vec::new());
        for votes in self.votes(asked).await? {
            let answers: Vec<_> = votes.iter().map(Vote::above_floor).collect();
            results.push(match read(self.servers.count(), &answers) {
                Reading::Stands(proposal) => LookUpResult::Stands(Box::new(proposal.record.clone())),
                // In doubt nothing is proved, but closing the transaction shows that.
                Reading::NoRecord | Reading::Doubted => LookUpResult::NoRecord,
                Reading::Forgotten => LookUpResult::Forgotten,
                Reading::Silent => LookUpResult::Unknown,
                // Its owner died while it wrote, or a server that holds it is away.
                Reading::Unclear => {
                    unclear.extend(closing::held(&answers));
                    LookUpResult::Unknown
                }
            });
        }
        // If the owner was not named, every server has answered as if it had a vote.
        let surviving = surviving::among(&self.servers, &unclear).await?;
        unclear.retain(|id| !surviving.contains(id) && self.servers.access() != Access::Read);
        let surviving: BTreeSet<Gid> = surviving.iter().map(|id| id.gid).collect();
        let settled = closing::settle(&self.servers, unclear).await;
        for (gid, result) in gids.iter().zip(&mut results) {
            if surviving.contains(gid) {
                *result = LookUpResult::NoRecord;
            } else if let (LookUpResult::Unknown, Some(Some(record))) = (&result, settled.get(gid)) {
                *result = LookUpResult::Stands(Box::new(record.clone()));
            }
        }
        Ok(results)
    }
}

#[async_trait]
impl DecisionLog for MajorityLog {
    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn servers(&self) -> Vec<ServerState> {
        self.servers.states()
    }

    fn servers_together(&self) -> Vec<String> {
        self.servers
            .all()
            .iter()
            .filter(|server| server.seat.shares_its_server())
            .map(ToString::to_string)
            .collect()
    }

    async fn start_incarnation(&self, address: &str) -> Result<Incarnation, DecisionLogError> {
        self.owners.start(&self.servers, address).await
    }

    async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError> {
        finishing::catch_up(&self.servers);
        self.owners.introduce(&self.servers).await;
        let voters = self.owners.voters(incarnation);
        let beat =
            move |server: Arc<PostgresLog>, _| async move { server.heartbeat(incarnation).await.map(Some) };
        let told = self.servers.read(beat, || Some(None), |_| true, NEEDED_ANSWER.get()).await?;
        let told: Vec<_> = told
            .into_iter()
            .filter_map(|Told { place, answer }| Some(Told { place, answer: answer? }))
            .collect();
        let live = merging::live(&told);
        let mut view = merging::views(self.servers.count(), incarnation, told);
        self.servers.note_live(&live);
        if view.doubted > 0 {
            let doubted = self.doubts().await?;
            view.doubted = doubted.len() as u64;
        }
        // Another incarnation has the votes of all servers. This one is missing that of a server which lost its start.
        if view.live && self.owners.lost_a_vote(incarnation, &voters, &live) {
            self.end_incarnation(incarnation).await?;
            view.live = false;
            view.incarnations.retain(|seen| seen.incarnation != incarnation);
        }
        if !view.live {
            self.owners.forget(incarnation);
        }
        self.healing.look(&self.servers, incarnation, &view);
        Ok(view)
    }

    async fn end_incarnation(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        self.servers
            .ask(move |server, _| async move { server.end_for_ever(incarnation).await })
            .await
            .map(drop)
    }

    async fn hold<'a>(&'a self) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
        holding::hold(&self.servers).await
    }

    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError> {
        holding::standings(&self.servers, ids.into()).await
    }

    async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError> {
        Ok(Box::new(MajorityWriter::open(&self.servers).await?))
    }

    async fn look_up(&self, gids: &[Gid]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        self.read(gids.iter().map(|gid| (*gid, None)).collect()).await
    }

    async fn look_up_owned(&self, ids: &[TransactionId]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        self.read(ids.iter().map(|id| (id.gid, Some(id.incarnation))).collect()).await
    }

    async fn lost_heartbeats(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        surviving::lost_heartbeats(&self.servers, ids.to_vec()).await
    }

    async fn doubt_lost_heartbeats(&self, ids: &[TransactionId]) -> Result<(), DecisionLogError> {
        let ids = ids.to_vec();
        let doubt = move |log: Arc<PostgresLog>, _| {
            let ids = ids.clone();
            async move { log.doubt_lost_heartbeats(&ids).await }
        };
        self.servers.ask_patiently(doubt).await.map(drop)
    }

    async fn histories(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        surviving::histories(&self.servers, incarnations.to_vec()).await
    }

    async fn doubted_of(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeSet<Incarnation>, DecisionLogError> {
        surviving::doubted_of(&self.servers, incarnations.to_vec()).await
    }

    async fn surviving_commits(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        surviving::among(&self.servers, ids).await
    }

    async fn unsettled(&self, gids: &[Gid]) -> Result<Vec<DecisionRecord>, DecisionLogError> {
        if gids.is_empty() || self.servers.access() != Access::Read {
            return Ok(Vec::new());
        }
        let votes = self.votes(gids.iter().map(|gid| (*gid, None)).collect()).await?;
        let unsettled = |votes: &Vec<Vote>| {
            let answers: Vec<_> = votes.iter().map(Vote::above_floor).collect();
            let (_, newest) = answers
                .iter()
                .filter_map(|answer| answer.holds.as_ref())
                .max_by_key(|(ballot, _)| *ballot)?;
            (read(self.servers.count(), &answers) == Reading::Unclear).then(|| newest.record.clone())
        };
        Ok(votes.iter().filter_map(unsettled).collect())
    }

    async fn unrecovered_incarnations(&self) -> Result<Vec<Incarnation>, DecisionLogError> {
        recovering::incarnations(&self.servers).await
    }

    async fn unfinished_commits(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Vec<NumberedCommit>, DecisionLogError> {
        recovering::commits(&self.servers, incarnation, after, limit).await
    }

    async fn mark_recovered(&self, incarnation: Incarnation) -> Result<(), DecisionLogError> {
        finishing::mark_recovered(&self.servers, incarnation).await
    }

    async fn record_finished(&self, update: &FinishUpdate) -> Result<(), DecisionLogError> {
        finishing::record(&self.servers, update).await
    }

    async fn hear_committed(
        &self,
        told: &[TransactionId],
        by: &str,
    ) -> Result<Vec<TransactionId>, DecisionLogError> {
        operators::hear_committed(self, told, by).await
    }

    async fn newest_older_than(&self, age: Duration) -> Result<Option<Gid>, DecisionLogError> {
        let told =
            self.servers.ask_all(move |server| async move { server.newest_older_than(age).await }).await?;
        Ok(told.into_iter().min().flatten())
    }

    async fn raise_floor(&self, to: Gid) -> Result<Gid, DecisionLogError> {
        // First all of them look, so that none forgets what another one still needs.
        let barred = self.servers.ask_all(move |server| async move { server.bars_floor(to).await }).await?;
        let to = if barred.contains(&true) { Gid::NIL } else { to };
        let floors = self.servers.ask_all(move |server| async move { server.raise_floor(to).await }).await?;
        Ok(floors.into_iter().min().unwrap_or(Gid::NIL))
    }

    async fn delete_below_floor(&self, limit: u32) -> Result<u64, DecisionLogError> {
        let told =
            self.servers.ask(move |server, _| async move { server.delete_below_floor(limit).await }).await?;
        Ok(told.into_iter().map(|told| told.answer).max().unwrap_or(0))
    }

    async fn status(&self) -> Result<LogStatus, DecisionLogError> {
        // If the first answers differ in what is in doubt, the slower servers decide that.
        let agree = |told: &[Told<Option<LogStatus>>]| {
            let doubted = |told: &Told<Option<LogStatus>>| told.answer.as_ref().map(merging::doubted);
            told.iter().all(|other| doubted(other) == doubted(&told[0]))
        };
        let ask = |server: Arc<PostgresLog>, _| async move { server.status().await.map(Some) };
        let told = match self.servers.access() {
            Access::Serve => self.servers.read(ask, || None, agree, NEEDED_ANSWER.get()).await?,
            // A command has no heartbeats that would tell how each server is.
            Access::Change | Access::Read => {
                self.servers.read(ask, || Some(None), |_| false, EVERY_ANSWER.get()).await?
            }
        };
        let told = merging::with_empty(told);
        let live = |status: &LogStatus| {
            status.incarnations.iter().filter(|seen| seen.live).map(|seen| seen.incarnation).collect()
        };
        let live: Vec<_> = told.iter().map(|told| (told.place, live(&told.answer))).collect();
        self.servers.note_live(&live);
        if told.len() == self.servers.count() {
            self.healing.look_once(&self.servers).await;
        }
        Ok(merging::status(&self.servers, self.cluster.clone(), told))
    }

    async fn list(&self, page: &ListPage) -> Result<Vec<StoredTransaction>, DecisionLogError> {
        operators::list(&self.servers, page).await
    }

    async fn notes(&self) -> Result<Option<Notes>, DecisionLogError> {
        let ask = |server: Arc<PostgresLog>, _| async move { server.notes().await };
        Ok(notes::newest(server::answers(self.servers.ask(ask).await?)))
    }

    async fn write_notes(&self, changes: &NoteChanges) -> Result<(), DecisionLogError> {
        let changes = changes.clone();
        let ask = move |server: Arc<PostgresLog>, _| {
            let changes = changes.clone();
            async move { server.write_notes(&changes).await }
        };
        self.servers.ask(ask).await.map(drop)
    }

    async fn record_undecided(
        &self,
        add: &[UndecidedRecord],
        remove: &[Gid],
    ) -> Result<(), DecisionLogError> {
        let update = (add.to_vec(), remove.to_vec());
        let ask = move |server: Arc<PostgresLog>, _| {
            let (add, remove) = update.clone();
            async move { server.record_undecided(&add, &remove).await }
        };
        self.servers.ask(ask).await.map(drop)
    }

    async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError> {
        let heuristics = heuristics.to_vec();
        let ask = move |server: Arc<PostgresLog>, _| {
            let heuristics = heuristics.clone();
            async move { server.record_heuristics(&heuristics).await }
        };
        self.servers.ask_patiently(ask).await.map(drop)
    }

    async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        heuristics::of(&self.servers, gids).await
    }

    async fn list_heuristics(
        &self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
        heuristics::page(&self.servers, before, limit).await
    }

    async fn audit(&self, page: AuditPage, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        auditing::page(&self.servers, page, limit).await
    }

    async fn whole_audit(&self, after: u64, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        auditing::whole(&self.servers, after, limit).await
    }

    async fn unended_audits(&self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        auditing::unended(&self.servers).await
    }

    async fn probe(&self) -> Result<LogProbe, DecisionLogError> {
        operators::probe(&self.servers).await
    }

    async fn doubt_all(&self, reason: &str) -> Result<(), DecisionLogError> {
        let reason = reason.to_owned();
        let ask = move |server: Arc<PostgresLog>| {
            let reason = reason.clone();
            async move { server.doubt_all(&reason).await }
        };
        self.servers.ask_all(ask).await.map(drop)
    }

    async fn release(&self, which: Release, reason: &str) -> Result<u64, DecisionLogError> {
        releasing::release(&self.servers, which, reason).await
    }

    async fn commits_of_release(&self, which: Release) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        releasing::commits(&self.servers, which).await
    }

    async fn forget_heuristics(&self, gid: Gid) -> Result<u64, DecisionLogError> {
        heuristics::forget(&self.servers, gid).await
    }

    async fn clear_agreeing_heuristics(&self) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
        heuristics::clear_agreeing(&self.servers).await
    }

    async fn append_audit(&self, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        auditing::append(&self.servers, draft).await
    }
}
