//! Errors for applications. Each one says whether the transaction may have been committed.
//!
//! [`Certainty`] has three values: it did not happen, it may have happened, or an answer broke the protocol.
//! An unknown outcome means neither success nor failure (law 5). A missing record means neither commit nor
//! abort (laws 7 and 8). Such errors contain what you need to ask again.
//!
//! A coordinator's error has a stable code `PACTUM-nnnn`, which `pactum explain` describes, and a reason in
//! `UPPER_SNAKE_CASE`.

pub(crate) mod answers;

use std::error::Error;
use std::fmt;
use std::time::Duration;

use pactum_core::id::{Branch, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::error::ErrorCode;

use crate::outcome::Outcome;

/// Whether a failed request may have committed its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Certainty {
    /// This request committed nothing, and it never will.
    DidNotHappen,
    /// It may have committed, or may still commit. Ask with [`Pactum::outcome`](crate::client::Pactum::outcome).
    MayHaveHappened,
    /// An answer broke the protocol, so nothing is known. Ask for the outcome, and report the error.
    ContractBroken,
}

/// A coordinator refused a request and did not carry it out. This is not a branch's no vote: there the
/// request was carried out, and the transaction aborted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({code} {reason})")]
pub struct Refusal {
    pub(crate) code: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) retry_after: Option<Duration>,
}

impl Refusal {
    /// A coordinator's answer to work that arrives after its transaction has ended.
    pub(crate) fn transaction_ended() -> Self {
        let code = ErrorCode::TransactionEnded;
        Self {
            code: code.code(),
            reason: code.reason().to_owned(),
            message: String::from("the transaction has ended"),
            retry_after: None,
        }
    }

    /// The stable code, for example `PACTUM-0005`. Empty if the answer had none.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The stable reason in `UPPER_SNAKE_CASE`. Empty if the answer had none.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// The message, in one sentence.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// How long to wait before repeating the request. `None` if repeating it does not help.
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }
}

/// A value is outside its documented limits. Nothing was sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is invalid: {rule}")]
pub struct InvalidInput {
    pub(crate) field: &'static str,
    pub(crate) rule: &'static str,
}

impl InvalidInput {
    /// The field.
    pub fn field(&self) -> &'static str {
        self.field
    }
}

/// No coordinator can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreachable {
    /// One line per coordinator: its address, and what is wrong.
    pub(crate) problems: Vec<String>,
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no coordinator can be used")?;
        for (index, problem) in self.problems.iter().enumerate() {
            write!(f, "{} {problem}", if index == 0 { ":" } else { ";" })?;
        }
        Ok(())
    }
}

impl Error for Unreachable {}

/// [`Pactum::connect_strict`](crate::client::Pactum::connect_strict) failed. Nothing is connected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A coordinator's address is invalid.
    #[error("coordinator address {address:?} cannot be used: {problem}")]
    InvalidAddress {
        /// The address as given.
        address: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A setting is outside its documented limits.
    #[error(transparent)]
    InvalidInput(#[from] InvalidInput),
    /// A certificate or key is invalid.
    #[error("the TLS settings cannot be used: {problem}")]
    InvalidTls {
        /// What is wrong with them.
        problem: String,
    },
    /// No coordinator answered within the connect timeout.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
}

/// [`Pactum::begin`](crate::client::Pactum::begin) failed. No transaction was begun.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BeginError {
    /// A name, label or timeout is outside its documented limits.
    #[error(transparent)]
    InvalidInput(#[from] InvalidInput),
    /// No coordinator that takes new transactions answered within the connect timeout.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// No transaction id is left above the coordinator's floor. Its clock was once set very far ahead.
    #[error("no gid can be made above the coordinator's floor")]
    FloorTooHigh,
    /// [`Pactum::shutdown`](crate::client::Pactum::shutdown) was called.
    #[error("this process is shutting down, and begins no transactions")]
    ShuttingDown,
    /// The new transaction would commit even if the transaction around it aborts.
    #[error(
        "a transaction is open already: take part in it with `participate`, or begin this one with `independent()`"
    )]
    Nested,
    /// [`Pactum::participate`](crate::client::Pactum::participate) found no transaction.
    #[error(
        "there is no transaction to join: call this inside `atomic`, with a `ContextLayer` on both client and server, \
         or pass one on by `.with(&tx)`"
    )]
    NothingToJoin,
}

/// A commit or submit failed, or its outcome is not known.
///
/// An abort is not among these. It is [`TransactionError::Aborted`], or [`Outcome::Aborted`] if you ask for the
/// [`outcome`](crate::client::transaction::Commit::outcome).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The transaction may have committed, or may still commit. The SDK asked until the grace period had
    /// passed. Go on asking with [`Pactum::outcome`](crate::client::Pactum::outcome) and these branches.
    #[error("the outcome of transaction {id} is unknown: {problem}")]
    Unknown {
        /// The transaction.
        id: TransactionId,
        /// The branches that commit named (none for a submit).
        branches: Vec<Branch>,
        /// What went wrong at the last attempt.
        problem: String,
    },
    /// No attempt reached a coordinator, or each was refused for the moment. The transaction did not commit
    /// and will abort.
    #[error("transaction {id} was not committed: {problem}")]
    NotReached {
        /// The transaction.
        id: TransactionId,
        /// What went wrong at the last attempt.
        problem: String,
    },
    /// The coordinator refused the request. The transaction did not commit.
    #[error("transaction {id} was refused: {refusal}")]
    Refused {
        /// The transaction.
        id: TransactionId,
        /// The coordinator's answer.
        refusal: Refusal,
    },
    /// A value is outside its documented limits. Nothing was sent.
    #[error(transparent)]
    InvalidInput(#[from] InvalidInput),
    /// No coordinator could take the submit. Nothing was sent.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// No transaction id is left above the coordinator's floor for the submit. Nothing was sent.
    #[error("no gid can be made above the coordinator's floor")]
    FloorTooHigh,
    /// The transaction has no record. It may have committed or aborted.
    #[error("the log has no record of transaction {id}")]
    NoRecord {
        /// The transaction.
        id: TransactionId,
    },
    /// The log cannot tell: the transaction is too old, the log was restored since, or it is another log. It may have committed or aborted.
    #[error(
        "transaction {id} may have committed: it is too old for the log, or the log was restored or is another one"
    )]
    Forgotten {
        /// The transaction.
        id: TransactionId,
    },
    /// A coordinator's answer could not be understood.
    #[error("the answer for transaction {id} breaks the protocol: {problem}")]
    Malformed {
        /// The transaction.
        id: TransactionId,
        /// The branches that commit named (none for a submit).
        branches: Vec<Branch>,
        /// What is wrong with the answer.
        problem: String,
    },
    /// [`Pactum::shutdown`](crate::client::Pactum::shutdown) was called before the submit. Nothing was sent.
    #[error("this process is shutting down, and begins no transactions")]
    ShuttingDown,
}

impl CommitError {
    /// Whether the transaction may have committed.
    pub fn certainty(&self) -> Certainty {
        match self {
            Self::Unknown { .. } | Self::NoRecord { .. } | Self::Forgotten { .. } => {
                Certainty::MayHaveHappened
            }
            Self::NotReached { .. }
            | Self::Refused { .. }
            | Self::InvalidInput(_)
            | Self::Unreachable(_)
            | Self::FloorTooHigh
            | Self::ShuttingDown => Certainty::DidNotHappen,
            Self::Malformed { .. } => Certainty::ContractBroken,
        }
    }

    /// The coordinator's refusal, if that is the error.
    pub fn refusal(&self) -> Option<&Refusal> {
        if let Self::Refused { refusal, .. } = self { Some(refusal) } else { None }
    }

    /// The transaction's id, if it got one.
    pub fn id(&self) -> Option<TransactionId> {
        match self {
            Self::Unknown { id, .. }
            | Self::NotReached { id, .. }
            | Self::Refused { id, .. }
            | Self::NoRecord { id }
            | Self::Forgotten { id }
            | Self::Malformed { id, .. } => Some(*id),
            Self::InvalidInput(_) | Self::Unreachable(_) | Self::FloorTooHigh | Self::ShuttingDown => None,
        }
    }
}

/// An error type for closures. `?` converts any error into it.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// An error whose sources can be read, so that [a closure runs again](crate::client::Pactum::atomic) after a
/// conflict. The compiler infers `Kind`.
///
/// It is implemented for each [`Error`], such as `tonic::Status`, for `anyhow::Error` and boxes, and for `StatusCode`,
/// `(StatusCode, String)` and `Response` of the crate `http`. For a wrapper of your own, implement `AsRef`:
///
/// ```
/// struct AppError(anyhow::Error);
///
/// impl AsRef<dyn std::error::Error + Send + Sync> for AppError {
///     fn as_ref(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
///         self.0.as_ref()
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "Pactum cannot read the sources of `{Self}`, which tell it to run the closure again after a deadlock",
    note = "implement `std::error::Error` for `{Self}`, for example with `#[derive(Debug, thiserror::Error)]`",
    note = "or, if it wraps `anyhow::Error` or a box, add: impl AsRef<dyn std::error::Error + Send + Sync> for {Self} {{ fn as_ref(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {{ self.0.as_ref() }} }}",
    note = "or, for a type of another crate, let the closure return `pactum::BoxError`, and convert that outside of it"
)]
pub trait AsError<Kind> {
    /// The error itself, or the one that it wraps.
    fn as_error(&self) -> &(dyn Error + 'static);
}

impl<E: Error + 'static> AsError<()> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        self
    }
}

impl<E: AsRef<dyn Error + Send + Sync>> AsError<BoxError> for E {
    fn as_error(&self) -> &(dyn Error + 'static) {
        self.as_ref()
    }
}

impl AsError<Self> for Box<dyn Error> {
    fn as_error(&self) -> &(dyn Error + 'static) {
        &**self
    }
}

/// An error type that implements `From<TransactionError>`, so that it can say why a transaction did not commit. This trait only
/// gives the compiler a better message. To implement the conversion for an enum, use [`errors_into!`](crate::errors_into).
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot hold Pactum's errors, which say whether the transaction has committed",
    note = "let the closure return `Result<_, pactum::BoxError>` or `anyhow::Result<_>`. If it ends with a call that returns `sqlx::Result`, write `Ok(call.await?)`",
    note = "or, if `{Self}` is an enum of your own, add the variant `#[error(transparent)] Pactum(pactum::PactumError)`, and the line `pactum::errors_into!({Self}::Pactum);`",
    note = "or implement `From<pactum::TransactionError>` for a type of your own"
)]
pub trait FromTransactionError: From<TransactionError> {}

#[diagnostic::do_not_recommend]
impl<E: From<TransactionError>> FromTransactionError for E {}

/// A [transaction](crate::client::Pactum::atomic) did not commit as requested.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction aborted, and every branch is rolled back.
    #[error("transaction {id} aborted: {reason}")]
    Aborted {
        /// The transaction.
        id: TransactionId,
        /// Why.
        reason: AbortReason,
    },
    /// The transaction could not begin. Nothing happened.
    #[error(transparent)]
    Begin(#[from] BeginError),
    /// The commit failed or its outcome is unknown. See [`CommitError::certainty`].
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// A branch has ended against the decision: by an operator, or because its reservation had
    /// expired. Or its end cannot be proved, as after a failover. The others follow the decision, so do not simply repeat the
    /// transaction.
    #[error("transaction {id} has {}, but {}", if outcome.is_committed() { "committed" } else { "aborted" }, damage(outcome))]
    Heuristic {
        /// The transaction.
        id: TransactionId,
        /// The decision, and how branches ended against it.
        outcome: Outcome,
    },
}

fn damage(outcome: &Outcome) -> &str {
    match outcome.abort_reason() {
        Some(reason) if crate::outcome::of_lone_commit(reason).is_some() => &reason.message,
        _ if outcome.heuristic() == Some(pactum_core::outcome::HeuristicOutcome::Hazard) => {
            "it cannot be proved that each branch has: compare the databases"
        }
        Some(_) => {
            "a branch has not: it was ended by hand, and has committed; `pactum heuristic list` names it"
        }
        None => "a branch has not: it was ended by hand, or its reservation had expired",
    }
}

impl TransactionError {
    /// `Ok` only for a commit that every branch follows.
    pub(crate) fn unless_committed(id: TransactionId, outcome: Outcome) -> Result<(), Self> {
        match outcome {
            Outcome::Committed { heuristic: None, .. } => Ok(()),
            Outcome::Aborted { reason, heuristic: None, .. } => Err(Self::Aborted { id, reason }),
            Outcome::Committed { .. } | Outcome::Aborted { .. } => Err(Self::Heuristic { id, outcome }),
        }
    }

    /// Whether the transaction may have committed.
    pub fn certainty(&self) -> Certainty {
        match self {
            Self::Aborted { .. } | Self::Begin(_) => Certainty::DidNotHappen,
            Self::Commit(error) => error.certainty(),
            Self::Heuristic { .. } => Certainty::MayHaveHappened,
        }
    }
}

/// The coordinator did not confirm an abort.
///
/// The transaction will not commit, because commit was not requested. It aborts at its deadline.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the abort of transaction {id} was not confirmed: {problem}")]
pub struct AbortError {
    pub(crate) id: TransactionId,
    pub(crate) problem: String,
}

impl AbortError {
    /// The transaction.
    pub fn id(&self) -> TransactionId {
        self.id
    }
}

/// The outcome could not be found out. You can ask again; asking does no harm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OutcomeError {
    /// No coordinator answered in time.
    #[error("no coordinator answered about transaction {id}: {problem}")]
    NotReached {
        /// The transaction.
        id: TransactionId,
        /// What went wrong at the last attempt.
        problem: String,
    },
    /// The coordinator refused the question.
    #[error("the question about transaction {id} was refused: {refusal}")]
    Refused {
        /// The transaction.
        id: TransactionId,
        /// The coordinator's answer.
        refusal: Refusal,
    },
    /// A coordinator's answer could not be understood.
    #[error("the answer about transaction {id} breaks the protocol: {problem}")]
    Malformed {
        /// The transaction.
        id: TransactionId,
        /// What is wrong with the answer.
        problem: String,
    },
}

impl From<BeginError> for CommitError {
    fn from(error: BeginError) -> Self {
        match error {
            BeginError::InvalidInput(error) => Self::InvalidInput(error),
            BeginError::Unreachable(error) => Self::Unreachable(error),
            BeginError::FloorTooHigh => Self::FloorTooHigh,
            BeginError::ShuttingDown => Self::ShuttingDown,
            BeginError::Nested => {
                InvalidInput { field: "submit", rule: "inside another transaction it needs `independent()`" }
                    .into()
            }
            BeginError::NothingToJoin => {
                InvalidInput { field: "join", rule: "it needs a transaction" }.into()
            }
        }
    }
}

/// Whether a transaction that aborted for this reason may commit if its work is run again, in a new transaction.
/// [`Pactum::atomic`](crate::client::Pactum::atomic) does that by itself.
pub fn is_worth_repeating(reason: &AbortReason) -> bool {
    matches!(reason.kind, AbortKind::LockTimeout | AbortKind::OwnerEnded | AbortKind::LogRefused)
}

/// An error and all its causes in one line, since a transport's own text says little.
pub(crate) fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let cause = error.to_string();
        if !text.ends_with(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
        source = error.source();
    }
    text
}
