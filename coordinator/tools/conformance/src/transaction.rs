//! A transaction as a rule plays it: one method for each step, which sends a message and waits for the answer.

use std::time::Duration;

use pactum_core::id::{Branch, BranchId, Cluster, Gid, PreparedName, TransactionId};
use pactum_proto::headers;
use pactum_proto::v1;
use pactum_proto::v1::BranchOutcome;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::vote::Vote;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::Site;
use crate::database::Prepared;
use crate::journal::{Entry, Event};
use crate::problem::{Checked, Problem, broken, expect};
use crate::stage::Stage;
use crate::words;
use crate::work::{self, Done};

/// How long to wait before a message is repeated. The real coordinator is quicker, but then an answer to the first
/// message could be taken for one to a later message.
const REPEAT_AFTER: Duration = Duration::from_secs(3);

/// The time that a transaction has, unless a rule needs less.
pub(crate) const TIME: Duration = Duration::from_mins(5);

/// A transaction of one of the coordinators.
#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    pub(crate) stage: &'a Stage,
    pub(crate) id: TransactionId,
    /// Where its story begins in the journal.
    start: usize,
}

/// The answer to Commit or Abort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Finished(BranchOutcome),
    Failed(String),
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Finished(outcome) => write!(f, "Finished {}", words::outcome(*outcome)),
            Self::Failed(why) => write!(f, "Failed: {why}"),
        }
    }
}

impl<'a> Transaction<'a> {
    /// Begins a transaction of the first coordinator.
    pub(crate) fn begin(stage: &'a Stage) -> Self {
        Self::begin_at(stage, Site::First)
    }

    pub(crate) fn begin_at(stage: &'a Stage, site: Site) -> Self {
        let incarnation = stage.cluster.shared().incarnation(site);
        let id = TransactionId { incarnation, gid: Gid::from_uuid(Uuid::now_v7()) };
        stage.opened(&id.into(), None);
        Self { stage, id, start: stage.journal().len() }
    }

    /// The header for its work.
    pub(crate) fn context(&self) -> String {
        self.context_for(TIME)
    }

    pub(crate) fn context_for(&self, left: Duration) -> String {
        headers::format_context(&self.id, left)
    }

    /// Notes something for the report.
    pub(crate) fn did(&self, what: impl Into<String>) {
        self.stage.journal().did(Some(self.id.gid), what);
    }

    // ---- work ----------------------------------------------------------------------------------

    /// Does the work, and returns the branch that enlisted.
    pub(crate) async fn work(&self) -> Checked<v1::Branch> {
        self.work_for(TIME).await
    }

    /// The same for a rule about the open local transaction. A gateway has prepared it at its client's COMMIT.
    pub(crate) async fn open_work(&self) -> Checked<v1::Branch> {
        let branch = self.work().await?;
        if self.is_prepared(&self.name(&branch)?).await? {
            return Err(Problem::NotChecked(
                "the branch is prepared when its work has ended, and has no session".into(),
            ));
        }
        Ok(branch)
    }

    /// Whether the database lists the branch as prepared.
    pub(crate) async fn is_prepared(&self, name: &PreparedName) -> Checked<bool> {
        let name = name.to_string();
        Ok(self.stage.database()?.prepared().await?.iter().any(|prepared| prepared.name == name))
    }

    pub(crate) async fn work_for(&self, left: Duration) -> Checked<v1::Branch> {
        let done = self.run(&self.stage.work, left).await?;
        let branch = self.must_enlist().await?;
        expect(!done.refused, "the work succeeds", done.output).map_err(|problem| problem.of("enlist"))?;
        Ok(branch)
    }

    /// The branch that has enlisted during the work. There must be one.
    pub(crate) async fn must_enlist(&self) -> Checked<v1::Branch> {
        let branch = self.enlisted().await;
        let missing = || broken("an Enlist during the work", "there was none");
        branch.map_or_else(missing, Ok).map_err(|problem| problem.of("enlist"))
    }

    /// Runs a command that does work.
    pub(crate) async fn run(&self, command: &str, left: Duration) -> Checked<Done> {
        self.did("the work runs");
        match work::run(command, &self.context_for(left), self.stage.patience * 2).await {
            Ok(done) => {
                self.did("the work has ended");
                Ok(done)
            }
            Err(error) => broken("the work ends", error).map_err(|problem: Problem| problem.of("enlist")),
        }
    }

    /// The branch that has enlisted. The message may still be on its way when the work has ended.
    pub(crate) async fn enlisted(&self) -> Option<v1::Branch> {
        let pick =
            |message: &Message| if let Message::Enlist(it) = message { it.branch.clone() } else { None };
        let (_, (_, branch)) = self.hear(self.start, Duration::from_millis(300), pick).await?;
        self.stage.opened(&self.id.into(), Some(&branch));
        Some(branch)
    }

    /// A branch that another process would have enlisted.
    pub(crate) async fn foreign_branch(&self) -> Checked<v1::Branch> {
        let resource = self.stage.resource(Site::First).await?;
        let branch = v1::Branch {
            id: rand::random(),
            resource: resource.resource,
            instance: rand::random::<u128>().to_be_bytes().to_vec(),
            marker: resource.marker,
        };
        self.stage.opened(&self.id.into(), Some(&branch));
        Ok(branch)
    }

    /// The name under which a branch must be prepared.
    pub(crate) fn name(&self, branch: &v1::Branch) -> Checked<PreparedName> {
        let cluster = Cluster::new(self.stage.cluster.name());
        let cluster = cluster.map_err(|error| Problem::NotChecked(error.to_string()))?;
        Ok(PreparedName { cluster, id: self.id, branch: BranchId::new(branch.id) })
    }

    /// The name that the session of a branch's work must have.
    pub(crate) fn application_name(&self, branch: &v1::Branch) -> String {
        format!("pactum {} {}", self.id.gid.as_uuid().simple(), BranchId::new(branch.id))
    }

    /// Prepares an empty transaction as another process of the service would, with its role. Returns the xid.
    pub(crate) async fn prepare_elsewhere(&self, name: &PreparedName) -> Checked<String> {
        let xid = self.stage.database()?.prepare(&self.stage.habits().await?.owner, name).await?;
        self.did(format!("another process prepares transaction {xid} as {name}"));
        Ok(xid)
    }

    // ---- messages ------------------------------------------------------------------------------

    /// Waits for the first message about this transaction from `from` on that `pick` takes. Returns the number of the
    /// next entry in the journal, and the coordinator that got the message.
    pub(crate) async fn hear<T>(
        &self,
        from: usize,
        within: Duration,
        mut pick: impl FnMut(&Message) -> Option<T>,
    ) -> Option<(usize, (Site, T))> {
        let pick = |entry: &Entry| match &entry.event {
            Event::Heard { message, site } if entry.gid == Some(self.id.gid) => {
                pick(message).map(|picked| (*site, picked))
            }
            Event::Heard { .. }
            | Event::Attached(_)
            | Event::Detached(_)
            | Event::Did(_)
            | Event::Complaint(_) => None,
        };
        self.stage.journal().find(from, within, pick).await
    }

    /// The same, for messages to this coordinator only.
    async fn hear_at<T>(
        &self,
        site: Site,
        mut from: usize,
        within: Duration,
        pick: impl Fn(&Message) -> Option<T>,
    ) -> Option<T> {
        let until = Instant::now() + within;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let (next, (heard_at, picked)) = self.hear(from, left, &pick).await?;
            if heard_at == site {
                return Some(picked);
            }
            from = next;
        }
    }

    /// Answers questions about this transaction from now on.
    pub(crate) fn answer(&self, answer: Answer) {
        self.stage.cluster.shared().answer(self.id.gid, answer);
    }

    /// Sends a message.
    pub(crate) async fn send(&self, site: Site, branch: &v1::Branch, message: ToParticipant) -> Checked {
        if let Ok(branch) = Branch::try_from(branch.clone()) {
            self.stage.cluster.shared().know(self.id.gid, &branch);
        }
        let stream = self.stage.attached_to(site).await?;
        stream.send(self.stage.journal(), Some(self.id.gid), vec![message]).await;
        Ok(())
    }

    /// Sends a message, and repeats it until there is an answer.
    async fn ask<T>(
        &self,
        site: Site,
        branch: &v1::Branch,
        message: ToParticipant,
        pick: impl Fn(&Message) -> Option<T>,
    ) -> Checked<T> {
        let (from, until) = (self.stage.journal().len(), Instant::now() + self.stage.patience);
        let mut repeated = false;
        loop {
            self.send(site, branch, message.clone()).await?;
            let within = REPEAT_AFTER.min(until.saturating_duration_since(Instant::now()));
            if let Some(answer) = self.hear_at(site, from, within, &pick).await {
                if repeated {
                    // For the answers to the other repetitions, which are not for the next message.
                    sleep(Duration::from_secs(1)).await;
                }
                return Ok(answer);
            }
            repeated = true;
            if Instant::now() >= until {
                let within = pactum_terminal::table::age(self.stage.patience);
                return broken("an answer", format!("there was none within {within}"));
            }
        }
    }

    // ---- phase 1 -------------------------------------------------------------------------------

    pub(crate) fn prepare_message(&self, branch: &v1::Branch) -> v1::Prepare {
        v1::Prepare { id: Some(self.id.into()), branch: Some(branch.clone()), ..v1::Prepare::default() }
    }

    /// Asks for the vote.
    pub(crate) async fn prepare(&self, branch: &v1::Branch) -> Checked<Vote> {
        self.prepare_with(branch, self.prepare_message(branch)).await
    }

    pub(crate) async fn prepare_with(&self, branch: &v1::Branch, message: v1::Prepare) -> Checked<Vote> {
        self.ask(Site::First, branch, ToParticipant::Prepare(message), vote_of).await
    }

    /// Asks for the vote, which must be yes.
    pub(crate) async fn yes(&self, branch: &v1::Branch) -> Checked<v1::Evidence> {
        match self.prepare(branch).await {
            Ok(Vote::Commit(evidence)) => Ok(evidence),
            Ok(vote @ (Vote::Abort(_) | Vote::ReadOnly(_))) => broken("a yes", words::vote(&vote)),
            Err(problem) => Err(problem),
        }
        .map_err(|problem| problem.of("yes-vote"))
    }

    /// Asks for the vote, which must be no.
    pub(crate) async fn no(&self, branch: &v1::Branch) -> Checked {
        let vote = self.prepare(branch).await?;
        expect(matches!(vote, Vote::Abort(_)), "a no", words::vote(&vote))
    }

    /// The transaction that is prepared for a yes.
    pub(crate) async fn prepared(&self, evidence: &v1::Evidence) -> Checked<Prepared> {
        let prepared = self.stage.database()?.prepared().await?;
        // `pg_prepared_xacts` has the lower half of the xid.
        let low = evidence.execution.parse::<u64>().ok().map(|xid| xid & u64::from(u32::MAX));
        let gid = self.id.gid.as_uuid().simple().to_string();
        let is_it =
            |prepared: &Prepared| Some(u64::from(prepared.xid)) == low || prepared.name.contains(&gid);
        let found = prepared.into_iter().find(is_it);
        found.map_or_else(
            || {
                let seen = format!("pg_prepared_xacts has no transaction {}", evidence.execution);
                broken("a branch that voted yes is prepared", seen)
                    .map_err(|problem: Problem| problem.of("yes-is-prepared"))
            },
            Ok,
        )
    }

    // ---- phase 2 -------------------------------------------------------------------------------

    pub(crate) fn commit_message(&self, branch: &v1::Branch, evidence: &v1::Evidence) -> ToParticipant {
        let (id, branch) = (Some(self.id.into()), Some(branch.clone()));
        ToParticipant::Commit(v1::Commit { id, branch, evidence: Some(evidence.clone()) })
    }

    /// Sends Commit, and returns the first answer.
    pub(crate) async fn commit(&self, branch: &v1::Branch, evidence: &v1::Evidence) -> Checked<Ended> {
        self.end(Site::First, branch, self.commit_message(branch, evidence)).await
    }

    pub(crate) fn abort_message(&self, branch: &v1::Branch) -> ToParticipant {
        ToParticipant::Abort(v1::Abort { id: Some(self.id.into()), branch: Some(branch.clone()) })
    }

    async fn end(&self, site: Site, branch: &v1::Branch, message: ToParticipant) -> Checked<Ended> {
        let ended = self.ask(site, branch, message, ended_of).await?;
        if matches!(ended, Ended::Finished(_)) {
            self.stage.closed(self.id.gid);
        }
        Ok(ended)
    }

    /// Sends Commit until the branch has ended. It must be committed.
    pub(crate) async fn committed(&self, branch: &v1::Branch, evidence: &v1::Evidence) -> Checked {
        let message = self.commit_message(branch, evidence);
        self.ends(branch, message, BranchOutcome::Committed).await.map_err(|problem| problem.of("commit"))
    }

    /// Sends Abort until the branch has ended. It must be aborted.
    pub(crate) async fn aborted(&self, branch: &v1::Branch) -> Checked {
        let ended = self.ends(branch, self.abort_message(branch), BranchOutcome::Aborted).await;
        ended.map_err(|problem| problem.of("abort"))
    }

    /// Sends a decision until the branch has ended, as the coordinator does after Failed.
    pub(crate) async fn ends(
        &self,
        branch: &v1::Branch,
        message: ToParticipant,
        expected: BranchOutcome,
    ) -> Checked {
        self.ends_at(Site::First, branch, message, expected).await
    }

    pub(crate) async fn ends_at(
        &self,
        site: Site,
        branch: &v1::Branch,
        message: ToParticipant,
        expected: BranchOutcome,
    ) -> Checked {
        let until = Instant::now() + self.stage.patience;
        loop {
            let ended = self.end(site, branch, message.clone()).await?;
            if matches!(ended, Ended::Failed(_)) && Instant::now() < until {
                sleep(Duration::from_millis(300)).await;
                continue;
            }
            return expect(ended == Ended::Finished(expected), Ended::Finished(expected), ended);
        }
    }
}

/// The vote in a message.
pub(crate) fn vote_of(message: &Message) -> Option<Vote> {
    if let Message::Vote(vote) = message { vote.vote.clone() } else { None }
}

/// The answer to Commit or Abort in a message.
pub(crate) fn ended_of(message: &Message) -> Option<Ended> {
    if let Message::Finished(finished) = message {
        Some(Ended::Finished(finished.outcome()))
    } else if let Message::Failed(failed) = message {
        Some(Ended::Failed(failed.message.clone()))
    } else {
        None
    }
}
