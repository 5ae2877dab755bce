//! Unblock: an operator lets a branch commit before those that it waits for, to free its locks.
//!
//! It is requested as an overrule with commit, but overrules only the commit order. The branch gets the ordinary decision, so
//! this works with every participant, and leaves no heuristic outcome.

use std::time::Duration;

use pactum_core::id::{Branch, Gid};
use pactum_core::outcome::{BranchOutcome, DecisionRecord};
use pactum_proto::error::ErrorCode;
use pactum_timers::coordinator::UNBLOCK_CONFIRMED;
use tokio::time::{sleep, timeout};

use super::super::Admin;
use super::gather::{SeenBranch, SeenPresence, Subject};
use super::plan::{Work, in_database, named};
use super::{ActionRefusal, End, Proposal};
use crate::admin::inspect::blocked::{Blocked, reported};
use crate::shard::{Input, Inspect, Selection};

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What unblocking would do. `None` if the branch waits for no other.
pub(super) fn propose(subject: &Subject, seen: &SeenBranch) -> Option<Proposal> {
    let record = subject.record.clone()?;
    let blocked = Blocked::new(&subject.found, &seen.branch, |branch| reported(&subject.shown, branch))?;
    let awaited = blocked.awaited();
    let title = format!("Unblock {} of {}: commit it before {awaited}", named(seen), subject.name());
    if matches!(seen.presence, SeenPresence::Committed | SeenPresence::Aborted) {
        return Some(Proposal::refused(title, ErrorCode::BranchNotPrepared, in_database(seen)));
    }
    if let SeenPresence::Silent(why) = &seen.presence {
        let message = format!(
            "{} may still be locked, and its participant cannot commit it: {why}. If its database runs, use `pactum branch \
             finish {} --database URL --log URL --out-of-order --reason TEXT`. But {}",
            seen.branch.resource,
            subject.gid(),
            blocked.risk()
        );
        return Some(Proposal::refused(title, ErrorCode::ParticipantSilent, message));
    }
    let steps = vec![
        format!("commit {} now, and then the branches that wait for it; this frees their locks", named(seen)),
        format!("go on sending the commit to {awaited}, so that the transaction stays all or nothing"),
    ];
    let work = Ok(Work::Unblock { record: Box::new(record), branch: seen.branch.clone() });
    Some(Proposal { title, steps, risk: blocked.risk(), heuristic: subject.heuristic(), work })
}

impl Admin {
    /// Gives the branch its turn, and waits until it has ended.
    pub(super) async fn unblock(&self, record: Box<DecisionRecord>, branch: &Branch) -> End {
        let gid = record.id.gid;
        self.shards.send_all(vec![(gid, Input::Unblock(record, branch.id))]).await;
        let name = format!("branch {} at {}", branch.id, branch.resource);
        if timeout(UNBLOCK_CONFIRMED.get(), self.confirms(gid, branch)).await == Ok(true) {
            return End::Done(format!("{name} is unblocked, and its locks are free"));
        }
        let why = format!(
            "{name} was told to commit, and has not confirmed it. `pactum tx show {gid}` says why, and \
             `pactum tx unblock {gid}` goes on with the next branch that waits"
        );
        End::Failed(ActionRefusal::new(ErrorCode::OutcomeUnknown, why))
    }

    /// Waits until the branch has ended. False if it has not committed, or if the coordinator stops.
    async fn confirms(&self, gid: Gid, branch: &Branch) -> bool {
        while let Ok(open) =
            self.shards.inspect(|reply| Inspect::Transactions(Selection::One(gid), reply)).await
        {
            let mut views = open.iter().flatten().flat_map(|open| &open.branches);
            match views.find(|view| view.branch.id == branch.id).map(|view| &view.outcome) {
                Some(None) => sleep(LOOK_EVERY).await,
                Some(Some(outcome)) => return *outcome == BranchOutcome::Committed,
                // The whole transaction has ended.
                None => return true,
            }
        }
        false
    }
}
