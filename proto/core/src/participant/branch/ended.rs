//! What is kept of an ended branch: only what is needed to answer repeated and late messages, since
//! far more branches are remembered than are open.

use std::num::NonZeroU64;
use std::sync::Arc;

use super::sessions::Sessions;
use super::{End, HeldBranch, State};
use crate::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use crate::participant::{BranchKey, Command};
use crate::time::Timestamp;
use crate::vote::Evidence;

/// A branch that has ended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::participant) struct EndedBranch {
    pub(in crate::participant) gid: Gid,
    branch: BranchId,
    at: Timestamp,
    /// Its execution, if that is a number, as it is for databases. The evidence in `common` is then blank.
    execution: Option<NonZeroU64>,
    common: Arc<Common>,
}

/// The part that is usually equal for many branches, so that they can share it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Common {
    incarnation: Incarnation,
    resource: ResourceName,
    instance: InstanceId,
    marker: bool,
    end: End,
    decided: Option<Evidence>,
}

impl Common {
    fn evidence(&mut self) -> impl Iterator<Item = &mut Evidence> {
        let of_end = match &mut self.end {
            End::Outcome { evidence, .. } => evidence.as_mut(),
            End::Refused(_) | End::ReadOnly | End::Register(_) => None,
        };
        self.decided.iter_mut().chain(of_end)
    }

    /// Blanks the evidence if all of it names one number, and returns that. The anchor is not needed any more: this
    /// evidence is only compared by its execution, and never given to a hook.
    fn take_execution(&mut self) -> Option<NonZeroU64> {
        let number = as_number(self.evidence().next()?)?;
        if self.evidence().any(|evidence| as_number(evidence) != Some(number)) {
            return None;
        }
        for evidence in self.evidence() {
            *evidence = Evidence::default();
        }
        Some(number)
    }
}

/// The execution as a number, if that prints as the same text. `07` is another execution than `7`.
fn as_number(evidence: &Evidence) -> Option<NonZeroU64> {
    if evidence.execution.starts_with(['0', '+']) { None } else { evidence.execution.parse().ok() }
}

impl EndedBranch {
    /// What is kept of a branch that has ended `at` this time. It shares what it can with one of the `others`.
    pub(in crate::participant) fn new<'a>(
        held: HeldBranch,
        at: Timestamp,
        mut others: impl Iterator<Item = &'a Self>,
    ) -> Self {
        // The step that ended it has answered all sessions.
        debug_assert!(
            [&held.awaiting_vote, &held.awaiting_end, &held.awaiting_register]
                .into_iter()
                .all(Sessions::is_empty)
        );
        let HeldBranch { id, branch, state, decided, .. } = held;
        let State::Ended(end) = state else { unreachable!("{id} has ended") };
        let Branch { id: branch, resource, instance, marker } = branch;
        let mut common = Common { incarnation: id.incarnation, resource, instance, marker, end, decided };
        let execution = common.take_execution();
        // An execution that remains in it makes it unique, so a search would be in vain.
        let is_unique = common.evidence().any(|evidence| !evidence.execution.is_empty());
        let equal = if is_unique { None } else { others.find(|other| *other.common == common) };
        let common = equal.map_or_else(|| Arc::new(common), |other| Arc::clone(&other.common));
        Self { gid: id.gid, branch, at, execution, common }
    }

    pub(in crate::participant) fn key(&self) -> BranchKey {
        let id = TransactionId { incarnation: self.common.incarnation, gid: self.gid };
        BranchKey { id, branch: self.branch }
    }

    fn branch(&self) -> Branch {
        let Common { ref resource, instance, marker, .. } = *self.common;
        Branch { id: self.branch, resource: resource.clone(), instance, marker }
    }

    /// The branch as it was at its end, to take one more step.
    pub(in crate::participant) fn to_held(&self) -> HeldBranch {
        let mut common = Common::clone(&self.common);
        if let Some(number) = self.execution {
            for evidence in common.evidence() {
                evidence.execution = number.to_string().into();
            }
        }
        HeldBranch {
            state: State::Ended(common.end),
            decided: common.decided,
            ended_at: Some(self.at),
            ..HeldBranch::unknown(self.key().id, self.branch())
        }
    }

    /// The order that lets the resource forget the branch, too.
    pub(in crate::participant) fn forget(self) -> Command {
        Command::Forget { branch: self.branch(), id: self.key().id }
    }
}
