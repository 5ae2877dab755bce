//! The decision log: the outcome of each global transaction is written here, once.
//!
//! [`DecisionLog`] says what is true after a crash before and after each call. It is implemented by [`postgres`],
//! `sqlite` and [`memory`]; all pass the tests in `tests/log-contract`. The [`writer`] groups commits. The
//! [`finisher`] writes end records. The module `sqlite` needs the feature of that name.
//!
//! What every implementation guarantees:
//! * **Write once.** There is at most one record per gid, and it never changes (law 1).
//! * **Fence.** Commits of an incarnation that was ended are refused. Any coordinator may propose an abort (law 4).
//! * **Floor.** At or below the floor nothing is written, and every answer is *forgotten* (law 7).
//! * **Unknown.** If an answer was lost, the result is [`ProposalResult::Unknown`], never a guess (law 5).
//! * **Doubt.** A log that went back in time may lack records. An incarnation that may have lost some is *in doubt*: a
//!   missing record then proves nothing about its transactions (B4, B5). See below.
//! * **Known durable.** Before a record of another process is returned, this process makes a synchronous write (B6).
//!   One such write serves a whole batch.
//!
//! The log does not know votes, sessions or participants.
//!
//! # A log that went back in time
//! After a restore from a backup, or the promotion of a standby that lagged, the newest records of the log are missing.
//! * An incarnation whose *end* is still recorded has lost no commit, since each was written before the end.
//! * Every other incarnation is ended and put in doubt, in one transaction, before the log is used. It is **ended**
//!   because aborts may be lost too: its coordinator could otherwise commit what another one had reported as aborted.
//!   The coordinator takes a new incarnation at once; undecided transactions of the old one abort.
//! * **In doubt** means that a missing record does not prove an abort. To close such a transaction writes nothing and
//!   returns [`ProposalResult::Doubted`]. Its branches stay prepared.
//! * A running coordinator lifts the doubt of its own incarnation if the log still has every write that was
//!   acknowledged to it. Otherwise an operator must do it.
//! * An incarnation without a row (its start was lost) is in doubt as well, once the log has gone back.
//! * A copy of the log's disk looks like the original. It is noticed by the [`heartbeats`] that gids name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use pactum_core::id::{Branch, Cluster, Gid, Incarnation, TransactionId};
use pactum_core::outcome::{DecisionRecord, Details, LookUpResult, ProposalResult};
use pactum_core::proof::History;
use pactum_core::snapshot::Standing;
use pactum_guards::last_branch::LastBranches;

/// The decision log, as the coordinator uses it.
///
/// To write another one, begin with the first group of methods and [`DecisionWriter`]: with them a coordinator commits.
/// The second group finishes commits after a crash and keeps the log small. The others serve operators.
/// The contract suite in `tests/log-contract` tests all of them.
#[async_trait]
pub trait DecisionLog: Debug + Send + Sync + 'static {
    // ---- Incarnations and decisions ----

    /// `postgres`, `sqlite` or `memory`.
    fn kind(&self) -> &'static str;

    /// Whether the log is on one server, whose storage was declared durable (`pactum.durable_storage`). For operators.
    fn is_declared_durable(&self) -> bool {
        false
    }

    /// The name of the cluster: all coordinators on this log. Generated when the log was created.
    fn cluster(&self) -> &Cluster;

    /// Where the log is, for operators; empty if that is not known.
    fn location(&self) -> String {
        self.servers().into_iter().map(|server| server.address).collect::<Vec<_>>().join(",")
    }

    /// The servers of a log that is on several. The default is for all others, which have none to tell apart.
    fn servers(&self) -> Vec<ServerState> {
        Vec::new()
    }

    /// The addresses of those [`servers`](Self::servers) that share one PostgreSQL server with another, and so fail
    /// together.
    fn servers_together(&self) -> Vec<String> {
        Vec::new()
    }

    /// Names two hosts of the log's address that both take writes, for operators.
    fn rival_primaries(&self) -> Option<String> {
        None
    }

    /// Starts a new incarnation, whose commits are accepted from then on. Durable on return. A crash before that may
    /// leave an unused row, which is harmless.
    ///
    /// # Errors
    /// After an error at most an unused row was written.
    async fn start_incarnation(&self, address: &str) -> Result<Incarnation, DecisionLogError>;

    /// Stores a heartbeat of `incarnation` and reads the state of the log. It waits for no standby, with one exception: if
    /// `incarnation` is in doubt because the log went back in time, this looks for all writes that were acknowledged to
    /// this process. If none is missing, the doubt is lifted, durably on return. Otherwise it stays, and an ERROR names
    /// what is missing.
    ///
    /// # Errors
    /// After an error the heartbeat may or may not have been counted, the doubt may or may not have been lifted.
    async fn heartbeat(&self, incarnation: Incarnation) -> Result<LogView, DecisionLogError>;

    /// Ends an incarnation. After the return none of its commits is written any more, not even by a statement that had
    /// started before. Repeatable. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been ended.
    async fn end_incarnation(&self, incarnation: Incarnation) -> Result<(), DecisionLogError>;

    /// Opens a writer on a new connection, after checking the connection's settings.
    ///
    /// # Errors
    /// No connection, or settings under which an acknowledged commit could be lost.
    async fn open_writer(&self) -> Result<Box<dyn DecisionWriter>, DecisionLogError>;

    /// Lets the branches in this log's own database write their commit records. The default allows none to.
    #[doc(hidden)]
    fn use_last_branches(&self, branches: LastBranches) {
        drop(branches);
    }

    /// What it has got by [`use_last_branches`](Self::use_last_branches).
    #[doc(hidden)]
    fn last_branches(&self) -> Option<&LastBranches> {
        None
    }

    /// Gives a commit to its [last branch](DecisionRecord::last_branch), which writes it in its own transaction, under the
    /// same fence and floor as a [`DecisionWriter`]. After any result but [`ProposalResult::Won`] that branch may be gone,
    /// so the commit must not be proposed again. The default is for a log that allows no last branch.
    async fn write_in_branch(&self, proposal: &Proposal) -> ProposalResult {
        let _ = proposal;
        ProposalResult::Unknown
    }

    /// Reads the record of each gid, in the order of `gids`. Known durable. If a record cannot be read, its result is
    /// [`LookUpResult::Unknown`], and an ERROR is logged (B10).
    ///
    /// # Errors
    /// The log could not be read.
    async fn look_up(&self, gids: &[Gid]) -> Result<Vec<LookUpResult>, DecisionLogError>;

    /// As [`look_up`](Self::look_up), if the owners are known. A log on several servers can then tell more often that
    /// there is no record. The default ignores the owners.
    ///
    /// # Errors
    /// The log could not be read.
    async fn look_up_owned(&self, ids: &[TransactionId]) -> Result<Vec<LookUpResult>, DecisionLogError> {
        let gids: Vec<Gid> = ids.iter().map(|id| id.gid).collect();
        self.look_up(&gids).await
    }

    /// Which of these incarnations are in doubt, or have no row in a log that went back in time. A missing record of
    /// theirs proves nothing.
    ///
    /// # Errors
    /// The log could not be read.
    async fn doubted_of(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeSet<Incarnation>, DecisionLogError>;

    /// Whether the log has all commits of each of these incarnations. The default knows only of doubts that last: a log that
    /// keeps it can call a lost commit aborted after a [release](Self::release).
    ///
    /// # Errors
    /// The log could not be read.
    async fn histories(
        &self,
        incarnations: &[Incarnation],
    ) -> Result<BTreeMap<Incarnation, History>, DecisionLogError> {
        let doubted = self.doubted_of(incarnations).await?;
        let history = |id| if doubted.contains(id) { History::Doubted } else { History::Whole };
        Ok(incarnations.iter().map(|id| (*id, history(id))).collect())
    }

    // ---- Snapshots ----

    /// Waits for the writes that are under way, and makes later ones wait, whoever sends them. Heartbeats and end records go on.
    /// If this process stands still, others can write again after [`HOLD_MAX`].
    ///
    /// # Errors
    /// [`DecisionLogError::Refused`]: the log is in doubt, or cannot be held, which is the default.
    async fn hold<'a>(&'a self) -> Result<Box<dyn Hold + 'a>, DecisionLogError> {
        Err(DecisionLogError::Refused {
            setting: "the log",
            found: "of a kind that cannot hold commits back".into(),
            remedy: "keep it in PostgreSQL or SQLite",
        })
    }

    /// Whether each of these transactions has a commit now. Decides nothing. The answer need not be durable.
    ///
    /// # Errors
    /// The log could not be read.
    async fn standings(&self, ids: &[TransactionId]) -> Result<Vec<Standing>, DecisionLogError> {
        let found = self.look_up_owned(ids).await?;
        let doubted = self.doubted_of(&ids.iter().map(|id| id.incarnation).collect::<Vec<_>>()).await?;
        Ok(ids
            .iter()
            .zip(&found)
            .map(|(id, found)| hold::standing(found, doubted.contains(&id.incarnation)))
            .collect())
    }

    // ---- Recovery and clean-up ----

    /// Incarnations that may have unfinished commits: those that ended and are not marked as recovered; those that are
    /// marked but have stragglers, since the coordinator that drives these may have died (if not, it skips them); and
    /// owners of commits that have no row, which count as ended.
    ///
    /// # Errors
    /// The log could not be read.
    async fn unrecovered_incarnations(&self) -> Result<Vec<Incarnation>, DecisionLogError>;

    /// Up to `limit` unfinished commits of `incarnation` with numbers above `after`, in order of their numbers. Known
    /// durable. Only an empty result means that there are no more.
    ///
    /// # Errors
    /// The log could not be read. A row that cannot be read is an error, never skipped (B10).
    async fn unfinished_commits(
        &self,
        incarnation: Incarnation,
        after: Option<u64>,
        limit: u32,
    ) -> Result<Vec<NumberedCommit>, DecisionLogError>;

    /// Marks an ended incarnation as recovered: its only unfinished commits are those listed as stragglers. Lazy: a
    /// crash may lose the mark, and the recovery is then repeated.
    ///
    /// # Errors
    /// After an error it may or may not have been marked.
    async fn mark_recovered(&self, incarnation: Incarnation) -> Result<(), DecisionLogError>;

    /// Writes end records, atomically. Lazy, since losing them never affects correctness. Only a list of stragglers
    /// without a mark is durable on return: [`mark_recovered`](Self::mark_recovered) relies on it.
    ///
    /// # Errors
    /// After an error either all of it was written or nothing.
    async fn record_finished(&self, update: &FinishUpdate) -> Result<(), DecisionLogError>;

    /// Checks transactions that a participant was told are committed. If one has no record and lies above the floor,
    /// the log went back in time. This then does the same as [`doubt_all`](Self::doubt_all), also puts the owners of
    /// the missing records in doubt if they had ended, and stores the reason. This happens once per owner, so that a
    /// repeated report does not undo an operator's release. Returns the transactions that caused it. Durable on return.
    ///
    /// The default does nothing.
    ///
    /// # Errors
    /// After an error it may or may not have been done. Ask again.
    async fn hear_committed(
        &self,
        told: &[TransactionId],
        by: &str,
    ) -> Result<Vec<TransactionId>, DecisionLogError> {
        let (_, _) = (told, by);
        Ok(Vec::new())
    }

    /// Those of these transactions whose gid names a [heartbeat](heartbeats) that the log lacks, unless that loss is recorded
    /// already. The default is for a log that tells no [`LogView::heartbeat`].
    ///
    /// # Errors
    /// The log could not be read.
    async fn lost_heartbeats(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let _ = ids;
        Ok(BTreeSet::new())
    }

    /// Does the same as [`doubt_all`](Self::doubt_all), and also puts the owners of these
    /// [lost heartbeats](Self::lost_heartbeats) in doubt. Repeatable. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been done.
    async fn doubt_lost_heartbeats(&self, ids: &[TransactionId]) -> Result<(), DecisionLogError> {
        let _ = ids;
        Ok(())
    }

    /// How far the floor may be raised for a retention of `age`: the greatest gid such that every record up to it was
    /// written at least `age` ago, by the log's clock. The time inside the gid must be as old, so that a gid from the
    /// future cannot move the floor there. `None` if there is none above the floor. One call reads a bounded number of
    /// records; call again after raising the floor.
    ///
    /// # Errors
    /// The log could not be read.
    async fn newest_older_than(&self, age: Duration) -> Result<Option<Gid>, DecisionLogError>;

    /// Raises the floor to `to` and returns the floor. It stays as it is if it is higher already, or if a commit at or
    /// below `to` is unfinished and not listed as a straggler. Waits for statements that tested the old floor. Durable
    /// on return.
    ///
    /// # Errors
    /// After an error it may or may not have been raised.
    async fn raise_floor(&self, to: Gid) -> Result<Gid, DecisionLogError>;

    /// Deletes up to `limit` records at or below the floor, and returns how many. Keeps stragglers, and transactions
    /// with heuristic outcomes, which an operator has yet to see. Also deletes stragglers there without a record, and
    /// prepare records of coordinators that ended long ago. Lazy.
    ///
    /// # Errors
    /// After an error some may have been deleted, which is harmless.
    async fn delete_below_floor(&self, limit: u32) -> Result<u64, DecisionLogError>;

    // ---- What operators see ----

    /// The state of the log, for operators.
    ///
    /// # Errors
    /// The log could not be read.
    async fn status(&self) -> Result<LogStatus, DecisionLogError>;

    /// One page of the stored transactions, newest gid first. For operators only: the rows are not known to be durable.
    ///
    /// # Errors
    /// The log could not be read.
    async fn list(&self, page: &ListPage) -> Result<Vec<StoredTransaction>, DecisionLogError>;

    /// Adds and removes prepare records. Lazy, as [`record_finished`](Self::record_finished).
    ///
    /// # Errors
    /// After an error either all of it was written or nothing.
    async fn record_undecided(&self, add: &[UndecidedRecord], remove: &[Gid])
    -> Result<(), DecisionLogError>;

    /// Reads all [notes]. `None` if this log keeps none, which is the default, or if this role may not use them.
    ///
    /// # Errors
    /// The log could not be read.
    async fn notes(&self) -> Result<Option<notes::Notes>, DecisionLogError> {
        Ok(None)
    }

    /// Writes notes, if this log keeps any. Lazy, as [`record_finished`](Self::record_finished).
    ///
    /// # Errors
    /// After an error some may have been written.
    async fn write_notes(&self, changes: &notes::NoteChanges) -> Result<(), DecisionLogError> {
        let _ = changes;
        Ok(())
    }

    /// Stores heuristic outcomes. They are kept below the floor too, until an operator forgets them. Repeatable; a
    /// later outcome of the same branch replaces the earlier one. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been kept.
    async fn record_heuristics(&self, heuristics: &[HeuristicRecord]) -> Result<(), DecisionLogError>;

    /// The stored heuristic outcomes of these transactions.
    ///
    /// # Errors
    /// The log could not be read.
    async fn heuristics(&self, gids: &[Gid]) -> Result<Vec<HeuristicRecord>, DecisionLogError>;

    /// Up to `limit` heuristic outcomes of gids below `before`, newest gid first. A page holds all outcomes of a gid or
    /// none. Only if the first gid has more than `limit`, the page holds a part of them;
    /// [`heuristics`](Self::heuristics) returns all.
    ///
    /// # Errors
    /// The log could not be read. One that cannot be read is an error, never skipped.
    async fn list_heuristics(
        &self,
        before: Option<Gid>,
        limit: u32,
    ) -> Result<Vec<StoredHeuristic>, DecisionLogError>;

    /// The incarnations in doubt, without those whose rows are missing: see [`LogStatus::absent_doubted`].
    ///
    /// # Errors
    /// The log could not be read.
    async fn doubts(&self) -> Result<Vec<DoubtedIncarnation>, DecisionLogError> {
        let status = self.status().await?;
        let doubted = status.incarnations.into_iter().filter(|seen| seen.doubted);
        Ok(doubted
            .map(|seen| DoubtedIncarnation { incarnation: seen.incarnation, address: seen.address })
            .collect())
    }

    /// Those of these transactions whose owner is in doubt, and whose commit a minority of the log's servers still holds.
    /// Such a commit is no decision until [`release`](Self::release) makes it one. The default is for a log on one server.
    ///
    /// # Errors
    /// The log could not be read.
    async fn surviving_commits(
        &self,
        ids: &[TransactionId],
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let _ = ids;
        Ok(BTreeSet::new())
    }

    /// The records of these gids that some of the log's servers hold, but too few of those that answer. A look-up settles
    /// such a record by writing, so it answers *unknown* in a log that is opened for [reading](Access::Read). Empty in all
    /// other logs.
    ///
    /// # Errors
    /// The log could not be read.
    async fn unsettled(&self, gids: &[Gid]) -> Result<Vec<DecisionRecord>, DecisionLogError> {
        let _ = gids;
        Ok(Vec::new())
    }

    /// Up to `limit` entries of the audit.
    ///
    /// # Errors
    /// Any; nothing is known. An entry that cannot be read is an error, never skipped.
    async fn audit(&self, page: AuditPage, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError>;

    /// As [`audit`](Self::audit), for readers that must not miss an entry. The default is for a log on one server.
    ///
    /// # Errors
    /// As [`audit`](Self::audit); or one of the log's servers does not answer.
    async fn whole_audit(&self, after: u64, limit: u32) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.audit(AuditPage::After(after), limit).await
    }

    /// Acts that were begun and have no end, although their coordinator's incarnation has ended or has no row. The
    /// coordinator died, or was taken for dead and may still write the end. Oldest first, at most 100. Acts of a
    /// command without a coordinator are left out, since the command may still be running. Known durable.
    ///
    /// # Errors
    /// The log could not be read. An entry that cannot be read is an error, never skipped.
    async fn unended_audits(&self) -> Result<Vec<AuditEntry>, DecisionLogError>;

    /// Measures a forced write, into the same table and with the same rights as a decision, and reads the log's clock.
    /// For operators; no decision depends on it (law 6). Leaves nothing behind. The default is for a log in this
    /// process, which uses the same clock.
    ///
    /// # Errors
    /// After an error nothing that matters has changed.
    async fn probe(&self) -> Result<LogProbe, DecisionLogError> {
        Ok(LogProbe { write: None, clock_difference_microseconds: 0 })
    }

    // ---- What operators change ----

    /// For an operator who knows that the log went back in time where it could not notice this itself. Ends every live
    /// incarnation and puts it in doubt. Running coordinators vouch for theirs at the next heartbeat and take new ones.
    /// After the return no abort is written for a transaction of a doubted incarnation, not even by a statement that
    /// had started before. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been done.
    async fn doubt_all(&self, reason: &str) -> Result<(), DecisionLogError>;

    /// Lifts doubts, for an operator who knows that no commit of these incarnations is missing, or has settled by hand
    /// what is. After the return their undecided transactions may be aborted again. `reason` is stored for people.
    /// Returns how many doubts were lifted, including those of incarnations without a row. Repeatable. Durable on
    /// return. Their [surviving commits](Self::surviving_commits) become decisions first.
    ///
    /// # Errors
    /// After an error it may or may not have been done.
    async fn release(&self, which: Release, reason: &str) -> Result<u64, DecisionLogError>;

    /// The [surviving commits](Self::surviving_commits) that this release would carry out: those that are not known to be
    /// finished. The default is for a log on one server.
    ///
    /// # Errors
    /// One of the log's servers could not be read.
    async fn commits_of_release(&self, which: Release) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        let _ = which;
        Ok(BTreeSet::new())
    }

    /// Makes a copy of a log a cluster of its own, and returns the new name. Its doubts are lifted, and its unfinished
    /// commits are left to the original. Branches with the old name are then those of another cluster. Open the log again
    /// to use it. Durable on return.
    ///
    /// # Errors
    /// [`DecisionLogError::Refused`]: it fails [`LogStatus::check_fork`], or is of a kind that cannot be
    /// forked, which is the default. After any other error it may or may not have been done.
    async fn fork(&self, reason: &str) -> Result<Cluster, DecisionLogError> {
        let _ = reason;
        Err(DecisionLogError::Refused {
            setting: "the log",
            found: "not on one server or in a file".into(),
            remedy: "give the copied system empty databases as its log; they get a new cluster name",
        })
    }

    /// Deletes the heuristic outcomes of a transaction, after an operator has seen them. Returns how many there were.
    /// Repeatable. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been done.
    async fn forget_heuristics(&self, gid: Gid) -> Result<u64, DecisionLogError>;

    /// Deletes heuristic outcomes that agree with the decision: a branch was ended by hand, and the decision was the
    /// same. A mixed or unknown outcome never agrees. Deletes at most 1000 and returns them; call again until there are
    /// none. Durable on return.
    ///
    /// # Errors
    /// After an error it may or may not have been done.
    async fn clear_agreeing_heuristics(&self) -> Result<Vec<HeuristicRecord>, DecisionLogError>;

    /// Adds an entry to the audit, and returns it with its number and hash. Numbers are unique and without gaps, also
    /// with concurrent writers. Durable on return, on synchronous standbys too. A NUL in a text is stored as U+FFFD,
    /// since PostgreSQL cannot store it.
    ///
    /// # Errors
    /// [`DecisionLogError::Refused`]: the entry is not valid (see [`AuditDraft`]), and nothing happened. Any other: it
    /// may or may not have been added. Adding it again may store it twice, which is harmless; not adding it again may
    /// lose it.
    async fn append_audit(&self, draft: &AuditDraft) -> Result<AuditEntry, DecisionLogError>;
}

/// A connection that writes decisions. One task owns it and is never cancelled, since a cancelled write leaves the
/// connection in an unknown state.
#[async_trait]
pub trait DecisionWriter: Debug + Send {
    /// Writes each record whose gid has none yet, all with one force, and returns the results in the same order.
    /// [`ProposalResult::Won`] is durable. Commits are written only while `incarnation` is live, aborts only while the
    /// transaction's owner is not in doubt. A gid that is refused does not fail the others. If a gid comes twice, the
    /// first proposal is written, and the second one loses against it.
    ///
    /// An invalid proposal (a commit without a number or of another incarnation, an abort that names branches) is
    /// logged as an ERROR and answered unknown. It does not fail the others.
    ///
    /// After any [`ProposalResult::Unknown`] drop this writer, open another one, and propose again. If a statement of
    /// the old connection still runs, the unique key makes the new one wait for it.
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult>;

    /// Checks that the connection works and the log accepts writes, before a decision needs it. Called about once a
    /// second while there is nothing to write; every ten seconds it makes a forced write. Leaves nothing behind.
    ///
    /// # Errors
    /// The connection or the log does not work: drop the writer and open another one.
    async fn check(&mut self) -> Result<(), DecisionLogError> {
        Ok(())
    }

    /// Why the last write or check failed, for people.
    fn problem(&self) -> Option<WriterProblem> {
        None
    }
}

/// Why a writer can no longer be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterProblem {
    /// The reason, for people.
    pub text: String,
    /// The log is reachable but refuses writes (full, read-only, shutting down). Other connections will fail too.
    pub refuses_writes: bool,
}

/// A record to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The record.
    pub record: DecisionRecord,
    /// The number of the commit within its incarnation, from 1; 0 for an abort. Each attempt at one gid uses the same
    /// number.
    pub number: u64,
}

/// The state of the log at a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogView {
    /// Whether our own incarnation is still live.
    pub live: bool,
    /// Every incarnation that has not been ended, our own included.
    pub incarnations: Vec<IncarnationView>,
    /// The floor.
    pub floor: Gid,
    /// How many incarnations are in doubt. If their coordinators do not vouch for them soon, an operator is needed.
    pub doubted: u64,
    /// How the log is replicated; `None` for a log in a single file.
    pub replication: Option<Replication>,
    /// The time by the log's clock.
    pub clock: SystemTime,
    /// The durable value of this [heartbeat](heartbeats): about that time, in milliseconds. `None` if the log stores none.
    pub heartbeat: Option<u64>,
}

/// A live incarnation, as the log shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncarnationView {
    /// Its id.
    pub incarnation: Incarnation,
    /// A number that each of its heartbeats raises. A coordinator that sees no new one for a lease, by its own clock, may end the
    /// incarnation.
    pub beats: u64,
    /// The address at which its coordinator serves.
    pub address: String,
}

/// A commit with its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberedCommit {
    /// The number that it was proposed with.
    pub number: u64,
    /// The record.
    pub record: DecisionRecord,
}

/// End records, written together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishUpdate {
    /// Every commit of this incarnation up to this number is finished, except for the stragglers.
    pub mark: Option<(Incarnation, u64)>,
    /// Unfinished commits at or below a mark.
    pub add_stragglers: Vec<TransactionId>,
    /// Former stragglers that are finished now.
    pub remove_stragglers: Vec<Gid>,
}

/// A prepare record: what is known of a transaction that stays undecided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedRecord {
    /// The transaction.
    pub id: TransactionId,
    /// Its branches so far.
    pub branches: Vec<Branch>,
    /// What the application said.
    pub details: Details,
    /// Its age when the record was made.
    pub age: Duration,
}

/// Why a call to the log failed.
#[derive(Debug, thiserror::Error)]
pub enum DecisionLogError {
    /// A setting under which an acknowledged commit could be lost, or an unsupported version. Nothing happened; an
    /// operator must act.
    #[error("{setting} is {found}: {remedy}")]
    Refused {
        /// The setting, as its database names it.
        setting: &'static str,
        /// What was found.
        found: String,
        /// What to do.
        remedy: &'static str,
    },
    /// The log's schema is missing or of another version, and this role may not change it.
    #[error("{}{problem}", ServerState::NOT_READY)]
    SchemaNotReady {
        /// What is wrong with it and, after a semicolon, what to do.
        problem: String,
    },
    /// Another process holds an embedded log.
    #[error("the log {path} is in use by another process")]
    InUse {
        /// Its file.
        path: String,
    },
    /// A stored record cannot be read. It is never skipped (B10).
    #[error("the record of {gid} cannot be read: {problem}")]
    Corrupt {
        /// The transaction, as stored.
        gid: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The database returned an error, or its answer was lost.
    #[error("the log did not answer")]
    Database(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// How long prepare records are kept after their coordinator has ended and others have taken over its work. Operators
/// can look at them that long.
const UNDECIDED_KEPT: Duration = Duration::from_hours(1);

/// The most heuristic outcomes that one call clears.
const CLEARED_MAX: u32 = 1000;

mod access;
pub mod audit;
mod batch;
#[doc(hidden)]
pub mod causes;
mod codec;
#[cfg(feature = "bench")]
pub mod columns;
mod config_error;
mod copy;
pub mod finisher;
pub mod heartbeats;
mod heuristic;
mod history;
mod hold;
mod listing;
pub mod log_url;
pub mod majority;
pub mod memory;
pub mod notes;
pub mod postgres;
#[cfg(feature = "sqlite")]
pub mod relocation;
mod row;
mod schema;
pub mod snapshots;
#[cfg(feature = "sqlite")]
pub mod sqlite;
mod status;
#[cfg(feature = "sqlite")]
mod tables;
mod task;
mod unfinished;
pub mod writer;

pub use access::Access;
pub use audit::{AuditDraft, AuditEntry, AuditHash, AuditKind, AuditPage};
pub use config_error::ConfigError;
pub use heuristic::HeuristicRecord;
pub use hold::{HOLD_MAX, Hold};
pub use listing::{ListPage, StoredHeuristic, StoredState, StoredTransaction};
use listing::{page_filter, whole_gids};
pub use schema::{schema_version, schema_version_of_several};
pub use status::{
    DoubtedIncarnation, IncarnationStatus, LogEvent, LogEventKind, LogProbe, LogStatus, Release, Replication,
    SURVIVES, ServerIdentity, ServerState, standbys_required, waits_for_release,
};
pub use unfinished::{proofs_of, unfinished_of};
