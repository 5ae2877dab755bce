//! Finds the branches of a commit that keep their locks only because of the commit order. An operator can unblock them.

use pactum_core::commit_order::{CommitOrder, Nesting};
use pactum_core::id::{Branch, BranchId};
use pactum_proto::v1;

use super::find::Found;
use super::show;
use crate::decision_log::StoredState;

/// What a database has said about a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::admin) enum InDatabase {
    Prepared,
    Ended,
    Unknown,
}

/// A branch that waits for others to commit.
#[derive(Clone, Debug)]
pub(in crate::admin) struct Blocked {
    pub(in crate::admin) branch: Branch,
    /// Not empty.
    awaited: Vec<Branch>,
}

impl Blocked {
    /// `None` if this branch waits for no other.
    pub(in crate::admin) fn new(
        found: &Found,
        branch: &Branch,
        said: impl Fn(&Branch) -> InDatabase,
    ) -> Option<Self> {
        let unfinished = |id: BranchId| match (&found.open, found.stored.as_ref().map(|stored| &stored.state))
        {
            // The coordinator waits for the acknowledgement, even if the database shows the commit already.
            (Some(open), _) => {
                let view = open.branches.iter().find(|view| view.branch.id == id)?;
                view.outcome.is_none().then_some(&view.branch)
            }
            (None, Some(StoredState::Decided { record, .. })) => {
                Some(&record.branch(id)?.branch).filter(|branch| said(branch) != InDatabase::Ended)
            }
            (None, _) => None,
        };
        if show::state(found) != v1::TransactionState::Committing {
            return None;
        }
        let branch = unfinished(branch.id)?.clone();
        let inside = Nesting::of(found.details()?).inside(branch.id);
        let awaited: Vec<Branch> =
            inside.filter(|id| !found.is_last_branch(*id)).filter_map(unfinished).cloned().collect();
        (!awaited.is_empty()).then_some(Self { branch, awaited })
    }

    /// The one to offer: the innermost that can commit. Those around it then follow in their order. A branch is passed over if
    /// its database is silent, or if it was unblocked before and has not committed. One that waits for its own resource comes
    /// last, since an earlier write could then replace a later one.
    pub(in crate::admin) fn innermost(found: &Found, said: impl Fn(&Branch) -> InDatabase) -> Option<Self> {
        let was_told = |branch: &Branch| {
            let mut views = found.open.iter().flat_map(|open| &open.branches);
            views.any(|view| view.branch.id == branch.id && view.attempts > 0)
        };
        let left = found.branches().filter(|branch| said(branch) != InDatabase::Ended);
        left.filter_map(|branch| Self::new(found, branch, &said)).min_by_key(|blocked| {
            let is_silent = said(&blocked.branch) == InDatabase::Unknown;
            let waits_for_own = blocked.awaited.iter().any(|inner| inner.resource == blocked.branch.resource);
            (waits_for_own, is_silent, was_told(&blocked.branch), blocked.awaited.len())
        })
    }

    /// The resources that it waits for.
    pub(in crate::admin) fn awaited(&self) -> String {
        let mut names: Vec<&str> = self.awaited.iter().map(|inner| inner.resource.as_str()).collect();
        names.dedup();
        names.join(" and ")
    }

    pub(in crate::admin) fn risk(&self) -> String {
        format!(
            "until the commit reaches {}, other transactions can read the old rows there, and lose an update",
            self.awaited()
        )
    }
}

/// What the report in a shown transaction says about a branch.
pub(in crate::admin) fn reported(shown: &v1::Transaction, branch: &Branch) -> InDatabase {
    use v1::BranchPresence::{Aborted, Committed, Prepared};
    let is_it =
        |status: &&v1::BranchStatus| status.branch.as_ref().is_some_and(|it| it.id == branch.id.number());
    let finding =
        shown.branches.iter().find(is_it).and_then(|status| status.report.as_ref()?.finding.as_ref());
    match finding.map(v1::BranchFinding::presence) {
        Some(Prepared) => InDatabase::Prepared,
        Some(Committed | Aborted) => InDatabase::Ended,
        Some(_) | None => InDatabase::Unknown,
    }
}

/// The step that names the branch to unblock. If the databases were not asked, only the driving coordinator knows it.
pub(in crate::admin) fn step(
    found: &Found,
    shown: &v1::Transaction,
    is_examined: bool,
) -> Option<v1::TransactionStep> {
    if !is_examined && found.open.is_none() {
        return None;
    }
    let blocked = Blocked::innermost(found, |branch| reported(shown, branch))?;
    Some(v1::TransactionStep {
        at: shown.age,
        step: CommitOrder::BLOCKED_STEP.to_owned(),
        branch: blocked.branch.id.number(),
        detail: format!(
            "waits for {}. Without its locks, other transactions can read old rows there, and lose an update",
            blocked.awaited()
        ),
    })
}
