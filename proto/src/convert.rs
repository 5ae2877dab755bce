//! Converts values between the wire and the core.
//!
//! Outgoing values convert by `From`. Incoming values convert by `TryFrom`, which checks lengths, alphabets, and
//! that no enum is `*_UNSPECIFIED`. An error names the field, for `INVALID_ARGUMENT`. Whole requests are converted
//! by the services that take them.

use pactum_core::commit_order::CommitOrder;
use pactum_core::coordinator::{RegisterAnswer, TransactionOutcome, Wait};
use pactum_core::id::{
    Branch, BranchId, Gid, Incarnation, InstanceId, NameError, ResourceName, TransactionId,
};
use pactum_core::outcome::{BranchOutcome, Details, HeuristicOutcome};
use pactum_core::spelling;
use pactum_core::vote::{AbortCause, AbortKind, AbortReason, Evidence, Vote};

use crate::{limits, v1};

/// A value from the wire that does not have the form of its field. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct ConvertError {
    /// The field's path, for example `branch.resource`.
    pub field: String,
    /// What is wrong with it, and what is needed.
    pub problem: String,
}

impl ConvertError {
    /// An error of one field.
    pub fn new(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }

    /// The same error, with the name of the outer message before the field.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        Self { field: format!("{outer}.{}", self.field), ..self }
    }

    fn name(field: &str, error: &NameError) -> Self {
        Self::new(field, error.to_string())
    }

    fn unspecified(field: &str) -> Self {
        Self::new(field, "it is required")
    }
}

fn text(field: &str, given: &str, bytes_max: usize) -> Result<(), ConvertError> {
    if given.len() > bytes_max {
        return Err(ConvertError::new(field, format!("at most {bytes_max} bytes are allowed")));
    }
    if given.contains('\0') {
        return Err(ConvertError::new(field, "zero bytes are not allowed"));
    }
    Ok(())
}

// ---- names ------------------------------------------------------------------------------------

impl From<TransactionId> for v1::TransactionId {
    fn from(id: TransactionId) -> Self {
        Self {
            incarnation: id.incarnation.as_uuid().as_bytes().to_vec(),
            gid: id.gid.as_uuid().as_bytes().to_vec(),
        }
    }
}

impl TryFrom<v1::TransactionId> for TransactionId {
    type Error = ConvertError;

    fn try_from(id: v1::TransactionId) -> Result<Self, ConvertError> {
        let incarnation = Incarnation::from_slice(&id.incarnation)
            .map_err(|error| ConvertError::name("id.incarnation", &error))?;
        let gid = Gid::from_slice(&id.gid).map_err(|error| ConvertError::name("id.gid", &error))?;
        if gid.is_nil() {
            return Err(ConvertError::new("id.gid", "the nil UUID is not allowed"));
        }
        Ok(Self { incarnation, gid })
    }
}

impl From<Branch> for v1::Branch {
    fn from(branch: Branch) -> Self {
        let instance =
            if branch.instance.is_nil() { Vec::new() } else { branch.instance.as_uuid().as_bytes().to_vec() };
        Self {
            id: branch.id.number(),
            resource: branch.resource.as_str().to_owned(),
            instance,
            marker: branch.marker,
        }
    }
}

/// An empty instance becomes [`InstanceId::NIL`]. Code that needs an instance checks for that.
impl TryFrom<v1::Branch> for Branch {
    type Error = ConvertError;

    fn try_from(branch: v1::Branch) -> Result<Self, ConvertError> {
        let resource = ResourceName::new(&branch.resource)
            .map_err(|error| ConvertError::name("branch.resource", &error))?;
        let instance = if branch.instance.is_empty() {
            InstanceId::NIL
        } else {
            InstanceId::from_slice(&branch.instance)
                .map_err(|error| ConvertError::name("branch.instance", &error))?
        };
        Ok(Self { id: BranchId::new(branch.id), resource, instance, marker: branch.marker })
    }
}

// ---- votes ------------------------------------------------------------------------------------

impl From<Evidence> for v1::Evidence {
    fn from(evidence: Evidence) -> Self {
        Self {
            execution: evidence.execution.as_ref().to_owned(),
            anchor: evidence.anchor.as_ref().to_owned(),
        }
    }
}

impl TryFrom<v1::Evidence> for Evidence {
    type Error = ConvertError;

    fn try_from(evidence: v1::Evidence) -> Result<Self, ConvertError> {
        text("evidence.execution", &evidence.execution, Self::BYTES_MAX)?;
        text("evidence.anchor", &evidence.anchor, Self::BYTES_MAX)?;
        if evidence.execution.is_empty() {
            return Err(ConvertError::unspecified("evidence.execution"));
        }
        Ok(Self::new(evidence.execution, evidence.anchor))
    }
}

impl From<AbortKind> for v1::AbortKind {
    fn from(kind: AbortKind) -> Self {
        match kind {
            AbortKind::Requested => Self::Requested,
            AbortKind::VotedNo => Self::VotedNo,
            AbortKind::LocalFailure => Self::LocalFailure,
            AbortKind::LockTimeout => Self::LockTimeout,
            AbortKind::Deadline => Self::Deadline,
            AbortKind::NotAttached => Self::NotAttached,
            AbortKind::BranchSetDiffers => Self::BranchSetDiffers,
            AbortKind::Resolved => Self::Resolved,
            AbortKind::OwnerEnded => Self::OwnerEnded,
            AbortKind::LogRefused => Self::LogRefused,
        }
    }
}

impl TryFrom<v1::AbortKind> for AbortKind {
    type Error = ConvertError;

    fn try_from(kind: v1::AbortKind) -> Result<Self, ConvertError> {
        Ok(match kind {
            v1::AbortKind::Unspecified => return Err(ConvertError::unspecified("reason.kind")),
            v1::AbortKind::Requested => Self::Requested,
            v1::AbortKind::VotedNo => Self::VotedNo,
            v1::AbortKind::LocalFailure => Self::LocalFailure,
            v1::AbortKind::LockTimeout | v1::AbortKind::Deadlock => Self::LockTimeout,
            v1::AbortKind::Deadline => Self::Deadline,
            v1::AbortKind::NotAttached => Self::NotAttached,
            v1::AbortKind::BranchSetDiffers => Self::BranchSetDiffers,
            v1::AbortKind::Resolved => Self::Resolved,
            v1::AbortKind::OwnerEnded => Self::OwnerEnded,
            v1::AbortKind::LogRefused => Self::LogRefused,
        })
    }
}

/// Each cause without data of its own: its value on the wire, and its `exact_kind`.
const CAUSES: [(AbortCause<'static>, v1::AbortCause, i32); 6] = [
    (AbortCause::Deadlock, v1::AbortCause::Deadlock, v1::AbortKind::Deadlock as i32),
    (AbortCause::DeadlockWithItself, v1::AbortCause::DeadlockWithItself, v1::AbortKind::Deadlock as i32),
    (AbortCause::Withdrawn, v1::AbortCause::Withdrawn, v1::AbortCause::Withdrawn as i32),
    (AbortCause::LoneCommit, v1::AbortCause::LoneCommit, v1::AbortCause::LoneCommit as i32),
    (
        AbortCause::SuspectedLoneCommit,
        v1::AbortCause::SuspectedLoneCommit,
        v1::AbortCause::SuspectedLoneCommit as i32,
    ),
    (AbortCause::Outage, v1::AbortCause::Outage, 0),
];

impl From<AbortReason> for v1::AbortReason {
    fn from(reason: AbortReason) -> Self {
        let mut sent = Self {
            kind: v1::AbortKind::from(reason.kind).into(),
            message: reason.message.as_ref().to_owned(),
            cause: v1::AbortCause::None.into(),
            ..Self::default()
        };
        if let Some(AbortCause::Statement { sqlstate, constraint }) = reason.cause() {
            sent.set_cause(v1::AbortCause::Statement);
            (sent.sqlstate, sent.constraint) =
                (sqlstate.to_owned(), constraint.unwrap_or_default().to_owned());
        } else if let Some((_, cause, exact_kind)) =
            CAUSES.into_iter().find(|(it, ..)| Some(*it) == reason.cause())
        {
            (sent.cause, sent.exact_kind) = (cause.into(), exact_kind);
        }
        sent
    }
}

impl v1::AbortReason {
    /// The closest kind that this version knows.
    pub fn closest_kind(&self) -> v1::AbortKind {
        let exact = self.exact_kind();
        if exact == v1::AbortKind::Unspecified { self.kind() } else { exact }
    }
}

/// A message that is too long is cut, not refused, because it may contain the text of another program. Its words
/// count only if it states no cause that is known here.
impl TryFrom<v1::AbortReason> for AbortReason {
    type Error = ConvertError;

    fn try_from(reason: v1::AbortReason) -> Result<Self, ConvertError> {
        let kind = v1::AbortKind::try_from(reason.kind)
            .map_err(|unknown| ConvertError::new("reason.kind", unknown.to_string()))?;
        let kind = kind.try_into()?;
        let message = reason.message.replace('\0', "");
        let constraint = reason.constraint.replace('\0', "");
        let constraint = &constraint[..constraint.floor_char_boundary(spelling::CONSTRAINT_BYTES_MAX)];
        let mut stated = [reason.cause, reason.exact_kind]
            .into_iter()
            .filter_map(|value| v1::AbortCause::try_from(value).ok());
        let cause = match stated.find(|cause| *cause != v1::AbortCause::Unspecified) {
            Some(v1::AbortCause::Statement) => Some(AbortCause::Statement {
                sqlstate: &reason.sqlstate,
                constraint: Some(constraint).filter(|name| !name.is_empty()),
            }),
            Some(stated) => {
                CAUSES.into_iter().find(|(_, known, _)| *known == stated).map(|(cause, ..)| cause)
            }
            None => {
                let read = spelling::read_reason(kind, &message);
                // That exact kind stands for both kinds of deadlock.
                if reason.exact_kind() != v1::AbortKind::Deadlock || read.is_deadlock() {
                    return Ok(read);
                }
                Some(AbortCause::Deadlock)
            }
        };
        Ok(cause.map_or_else(
            || Self::new(kind, &message),
            |cause| spelling::stated_reason(kind, cause, &message),
        ))
    }
}

impl From<Vote> for v1::vote::Vote {
    fn from(vote: Vote) -> Self {
        match vote {
            Vote::Commit(evidence) => Self::Commit(evidence.into()),
            Vote::ReadOnly => Self::ReadOnly(true),
            Vote::Abort(reason) => Self::Abort(reason.into()),
        }
    }
}

impl TryFrom<v1::vote::Vote> for Vote {
    type Error = ConvertError;

    fn try_from(vote: v1::vote::Vote) -> Result<Self, ConvertError> {
        let within = |error: ConvertError| error.within("vote");
        match vote {
            v1::vote::Vote::Commit(evidence) => Ok(Self::Commit(evidence.try_into().map_err(within)?)),
            v1::vote::Vote::ReadOnly(true) => Ok(Self::ReadOnly),
            v1::vote::Vote::ReadOnly(false) => Err(ConvertError::new("vote.read_only", "it must be true")),
            v1::vote::Vote::Abort(reason) => Ok(Self::Abort(reason.try_into().map_err(within)?)),
        }
    }
}

impl From<RegisterAnswer> for v1::register_answer::Register {
    fn from(answer: RegisterAnswer) -> Self {
        match answer {
            RegisterAnswer::Committed => Self::Committed(true),
            RegisterAnswer::Aborted(reason) => Self::Aborted(reason.into()),
            RegisterAnswer::Unknown => Self::Unknown(true),
            RegisterAnswer::Forgotten => Self::Forgotten(true),
        }
    }
}

impl TryFrom<v1::register_answer::Register> for RegisterAnswer {
    type Error = ConvertError;

    fn try_from(answer: v1::register_answer::Register) -> Result<Self, ConvertError> {
        use v1::register_answer::Register;
        match answer {
            Register::Committed(true) => Ok(Self::Committed),
            Register::Aborted(reason) => {
                Ok(Self::Aborted(reason.try_into().map_err(|error: ConvertError| error.within("aborted"))?))
            }
            Register::Unknown(true) => Ok(Self::Unknown),
            Register::Forgotten(true) => Ok(Self::Forgotten),
            Register::Committed(false) | Register::Unknown(false) | Register::Forgotten(false) => {
                Err(ConvertError::new("register", "the value given must be true"))
            }
        }
    }
}

// ---- outcomes ---------------------------------------------------------------------------------

impl From<HeuristicOutcome> for v1::BranchOutcome {
    fn from(outcome: HeuristicOutcome) -> Self {
        match outcome {
            HeuristicOutcome::Committed => Self::HeuristicCommitted,
            HeuristicOutcome::Aborted => Self::HeuristicAborted,
            HeuristicOutcome::Mixed => Self::HeuristicMixed,
            HeuristicOutcome::Hazard => Self::HeuristicHazard,
        }
    }
}

impl From<BranchOutcome> for v1::BranchOutcome {
    fn from(outcome: BranchOutcome) -> Self {
        match outcome {
            BranchOutcome::Committed => Self::Committed,
            BranchOutcome::Aborted => Self::Aborted,
            BranchOutcome::Heuristic(heuristic) => heuristic.into(),
        }
    }
}

impl TryFrom<v1::BranchOutcome> for BranchOutcome {
    type Error = ConvertError;

    fn try_from(outcome: v1::BranchOutcome) -> Result<Self, ConvertError> {
        Ok(match outcome {
            v1::BranchOutcome::Unspecified => return Err(ConvertError::unspecified("outcome")),
            v1::BranchOutcome::Committed => Self::Committed,
            v1::BranchOutcome::Aborted => Self::Aborted,
            v1::BranchOutcome::HeuristicCommitted => Self::Heuristic(HeuristicOutcome::Committed),
            v1::BranchOutcome::HeuristicAborted => Self::Heuristic(HeuristicOutcome::Aborted),
            v1::BranchOutcome::HeuristicMixed => Self::Heuristic(HeuristicOutcome::Mixed),
            v1::BranchOutcome::HeuristicHazard => Self::Heuristic(HeuristicOutcome::Hazard),
        })
    }
}

impl v1::BranchOutcome {
    /// A heuristic outcome, or unspecified if there is none.
    pub fn from_heuristic(heuristic: Option<HeuristicOutcome>) -> Self {
        heuristic.map_or(Self::Unspecified, Self::from)
    }

    /// The heuristic outcome, or `None` for unspecified.
    ///
    /// # Errors
    /// A value that is neither unspecified nor heuristic.
    pub fn to_heuristic(self) -> Result<Option<HeuristicOutcome>, ConvertError> {
        if self == Self::Unspecified {
            return Ok(None);
        }
        match BranchOutcome::try_from(self)? {
            BranchOutcome::Heuristic(heuristic) => Ok(Some(heuristic)),
            BranchOutcome::Committed | BranchOutcome::Aborted => {
                Err(ConvertError::new("heuristic", "it must be a heuristic outcome"))
            }
        }
    }
}

impl From<TransactionOutcome> for v1::Outcome {
    fn from(outcome: TransactionOutcome) -> Self {
        let wire = |branches: Vec<Branch>| branches.into_iter().map(Into::into).collect();
        let state = |state: v1::OutcomeState| Self { state: state.into(), ..Self::default() };
        match outcome {
            TransactionOutcome::Committed { read_only, unfinished, heuristic } => Self {
                read_only,
                unfinished: wire(unfinished),
                heuristic: v1::BranchOutcome::from_heuristic(heuristic).into(),
                ..state(v1::OutcomeState::Committed)
            },
            TransactionOutcome::Aborted { reason, unfinished, heuristic } => Self {
                reason: Some(reason.into()),
                unfinished: wire(unfinished),
                heuristic: v1::BranchOutcome::from_heuristic(heuristic).into(),
                ..state(v1::OutcomeState::Aborted)
            },
            TransactionOutcome::Pending => state(v1::OutcomeState::Pending),
            TransactionOutcome::Unknown => state(v1::OutcomeState::Unknown),
            TransactionOutcome::NoRecord => state(v1::OutcomeState::NoRecord),
            TransactionOutcome::Forgotten => state(v1::OutcomeState::Forgotten),
        }
    }
}

impl TryFrom<v1::Outcome> for TransactionOutcome {
    type Error = ConvertError;

    fn try_from(outcome: v1::Outcome) -> Result<Self, ConvertError> {
        let state = v1::OutcomeState::try_from(outcome.state)
            .map_err(|unknown| ConvertError::new("outcome.state", unknown.to_string()))?;
        let heuristic = v1::BranchOutcome::try_from(outcome.heuristic)
            .map_err(|unknown| ConvertError::new("outcome.heuristic", unknown.to_string()))?
            .to_heuristic()?;
        let unfinished =
            outcome.unfinished.into_iter().map(Branch::try_from).collect::<Result<Vec<_>, _>>()?;
        Ok(match state {
            v1::OutcomeState::Unspecified => return Err(ConvertError::unspecified("outcome.state")),
            v1::OutcomeState::Pending => Self::Pending,
            v1::OutcomeState::Committed => {
                Self::Committed { read_only: outcome.read_only, unfinished, heuristic }
            }
            v1::OutcomeState::Aborted => {
                let reason = outcome.reason.ok_or_else(|| ConvertError::unspecified("outcome.reason"))?;
                Self::Aborted { reason: reason.try_into()?, unfinished, heuristic }
            }
            v1::OutcomeState::Unknown => Self::Unknown,
            v1::OutcomeState::NoRecord => Self::NoRecord,
            v1::OutcomeState::Forgotten => Self::Forgotten,
        })
    }
}

// ---- the rest ---------------------------------------------------------------------------------

/// Without the label of the commit order, which is not for people.
impl From<Details> for v1::Details {
    fn from(details: Details) -> Self {
        Self {
            name: details.name.into(),
            labels: details
                .labels
                .iter()
                .filter(|(key, _)| *key != CommitOrder::LABEL)
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect(),
            traceparent: details.traceparent.into(),
        }
    }
}

/// The digest of a one-shot request is not on the wire. The code that reads the request sets it.
impl TryFrom<v1::Details> for Details {
    type Error = ConvertError;

    fn try_from(details: v1::Details) -> Result<Self, ConvertError> {
        text("details.name", &details.name, limits::NAME_BYTES_MAX)?;
        text("details.traceparent", &details.traceparent, limits::TRACEPARENT_BYTES_MAX)?;
        if details.labels.keys().filter(|key| *key != CommitOrder::LABEL).count() > limits::LABELS_MAX {
            let problem = format!("at most {} are allowed", limits::LABELS_MAX);
            return Err(ConvertError::new("details.labels", problem));
        }
        for (key, value) in &details.labels {
            if key.is_empty() {
                return Err(ConvertError::new("details.labels", "a key is empty"));
            }
            text("details.labels", key, limits::LABEL_KEY_BYTES_MAX)?;
            text("details.labels", value, limits::LABEL_VALUE_BYTES_MAX)?;
        }
        let labels = details.labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        Ok(Self { name: details.name.into(), labels, traceparent: details.traceparent.into(), digest: None })
    }
}

impl From<Wait> for v1::Wait {
    fn from(wait: Wait) -> Self {
        match wait {
            Wait::Finished => Self::Finished,
            Wait::Decision => Self::Decision,
        }
    }
}

impl From<v1::Wait> for Wait {
    fn from(wait: v1::Wait) -> Self {
        match wait {
            v1::Wait::Unspecified | v1::Wait::Finished => Self::Finished,
            v1::Wait::Decision => Self::Decision,
        }
    }
}

#[cfg(test)]
mod tests;
