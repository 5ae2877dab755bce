//! The table of public errors.
//!
//! Every error that leaves Pactum has a stable code: a reason in `UPPER_SNAKE_CASE` and a number `PACTUM-nnnn`, in
//! a `google.rpc.ErrorInfo` of the domain `pactum.dev`. If there is a `google.rpc.RetryInfo`, nothing happened, and
//! the same call may be repeated after that time. An outcome is data and never an error.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::v1;

/// The domain of every `ErrorInfo`.
pub const DOMAIN: &str = "pactum.dev";

/// The key of the number in the `ErrorInfo`'s metadata.
const CODE_KEY: &str = "code";

/// Defines the table: number, name, reason, gRPC code, what it means, what to do.
macro_rules! table {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $reason:literal, $grpc:ident, $meaning:literal, $remedy:literal;)*) => {
        /// A public error.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum ErrorCode {
            $(#[doc = $meaning] $name,)*
        }

        impl ErrorCode {
            /// Every public error, by number.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The number in `PACTUM-nnnn`. Never reused.
            pub const fn number(self) -> u16 {
                match self { $(Self::$name => $number,)* }
            }

            /// The reason, in `UPPER_SNAKE_CASE`. Never changed.
            pub const fn reason(self) -> &'static str {
                match self { $(Self::$name => $reason,)* }
            }

            /// The gRPC status code.
            pub const fn grpc(self) -> Code {
                match self { $(Self::$name => Code::$grpc,)* }
            }

            /// What it means, in a sentence or two, and whether anything may have happened.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning,)* }
            }

            /// What to do about it.
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)* }
            }
        }
    };
}

table! {
    InvalidArgument = 1, "INVALID_ARGUMENT", InvalidArgument,
        "A field of the request is malformed or too large. Nothing happened.",
        "Correct the field that the message names; the same request fails again.";
    Starting = 2, "STARTING", Unavailable,
        "The coordinator is not registered in the log: it is starting, or it lost its registration and is renewing it. Nothing happened.",
        "Repeat the call after the time in RetryInfo. If the error persists, read the coordinator's own log: it cannot reach the decision log.";
    Draining = 3, "DRAINING", Unavailable,
        "The coordinator is stopping. It finishes open transactions and starts no new ones. Nothing happened.",
        "Repeat the call at another coordinator, or at this one after its restart.";
    LogUnavailable = 4, "LOG_UNAVAILABLE", Unavailable,
        "The decision log cannot be written or read now, so no commit can start. Nothing happened.",
        "Repeat the call after the time in RetryInfo. Service resumes by itself when the log is available again. Check the log's PostgreSQL server: connections, disk space, read-only mode.";
    Overloaded = 5, "OVERLOADED", ResourceExhausted,
        "The coordinator has reached a limit on its open work and refused the call. Nothing happened.",
        "Repeat the call after the time in RetryInfo, and send fewer calls at the same time.";
    Forgotten = 6, "FORGOTTEN", NotFound,
        "The transaction is so old that the log may have deleted its record. It may have committed or aborted. The call changed nothing.",
        "Begin a new transaction. To be able to ask about older ones, keep records longer (retention).";
    AlreadyCommitted = 7, "ALREADY_COMMITTED", FailedPrecondition,
        "The decision to commit is durable and cannot be reversed. An operator can abort only an undecided transaction. Nothing happened.",
        "Let the transaction finish: Pactum commits every branch that voted yes. `pactum tx show` shows what it waits for, `pactum tx retry` tries again now.";
    TooOldToStart = 8, "TOO_OLD_TO_START", FailedPrecondition,
        "The gid is at or below the coordinator's start floor, and the coordinator does not know it. It is not started, so that no transaction runs twice. Nothing happened.",
        "Make a new gid above the floor in the last Welcome, and begin again.";
    NotOwner = 9, "NOT_OWNER", FailedPrecondition,
        "The transaction belongs to another incarnation. Only its owner can begin it and enlist branches. Nothing happened.",
        "Send the call to the coordinator that the context names. If that coordinator has ended, begin a new transaction.";
    CommitAlreadyAsked = 10, "COMMIT_ALREADY_ASKED", FailedPrecondition,
        "The application has already asked to commit this transaction, so no branch can join it. The branch must roll back.",
        "Enlist every branch before the application commits: a service must enlist before it answers the application's call.";
    TransactionEnded = 11, "TRANSACTION_ENDED", Aborted,
        "The transaction has ended. The branch must roll back.",
        "Begin a new transaction.";
    BranchDiffers = 12, "BRANCH_DIFFERS", AlreadyExists,
        "Another branch of the transaction has the same id. Nothing happened.",
        "Choose branch ids at random.";
    RequestDiffers = 13, "REQUEST_DIFFERS", AlreadyExists,
        "The gid was already used with a different request. Nothing happened.",
        "Use a new gid for each transaction. Repeat a request only with the same body.";
    TooManyBranches = 14, "TOO_MANY_BRANCHES", InvalidArgument,
        "The transaction has more branches than are allowed. Nothing happened.",
        "Split it into smaller transactions.";
    NoRecord = 15, "NO_RECORD", NotFound,
        "The log has no record of the transaction. It may have committed or aborted.",
        "Ask again with the set of its branches to get a definite answer.";
    TransactionNotFound = 16, "TRANSACTION_NOT_FOUND", NotFound,
        "Neither the coordinator nor the log knows this transaction.",
        "Check the gid. `pactum tx list --finished` lists the transactions that the log still has.";
    AmbiguousGid = 17, "AMBIGUOUS_GID", FailedPrecondition,
        "Several transactions match this part of a gid. Nothing happened.",
        "Give more digits.";
    OutcomeUnknown = 18, "OUTCOME_UNKNOWN", DeadlineExceeded,
        "The database that holds the decision did not answer. What was asked may have happened, or may still happen.",
        "Ask again later, with the same gid and the same branches. That answer is then final.";
    StreamSuperseded = 19, "STREAM_SUPERSEDED", AlreadyExists,
        "A newer stream of the same participant instance has replaced this one.",
        "If two processes use the same instance id, give each its own.";
    StreamTooSlow = 20, "STREAM_TOO_SLOW", ResourceExhausted,
        "The peer read its stream too slowly, so the coordinator closed it. What was sent may have arrived.",
        "Attach again: the coordinator repeats what is still needed. Look for a participant that blocks its event loop.";
    TooManyParticipants = 21, "TOO_MANY_PARTICIPANTS", ResourceExhausted,
        "The maximum number of participants is already attached. Nothing happened.",
        "Raise participants_max, or run fewer instances.";
    Internal = 22, "INTERNAL", Internal,
        "An internal error in Pactum. What was asked may have happened.",
        "Please report it, with the coordinator's own log of that time.";
    PlanChanged = 23, "PLAN_CHANGED", FailedPrecondition,
        "The state has changed since the plan was made, by itself or through another operator. Nothing happened.",
        "Look at the new plan, which shows what has changed, and decide again.";
    NothingToDo = 24, "NOTHING_TO_DO", FailedPrecondition,
        "The requested state is already reached. Nothing happened.",
        "Nothing. `pactum tx show` shows the current state.";
    CommitAheadOfDecision = 25, "COMMIT_AHEAD_OF_DECISION", FailedPrecondition,
        "The transaction is undecided and the log can be reached. Committing a branch by hand now could contradict the decision. Nothing happened.",
        "Wait for the decision, or abort the transaction with `pactum tx resolve`.";
    AgreesWithDecision = 26, "AGREES_WITH_DECISION", FailedPrecondition,
        "The decision is already the one that you asked for. Pactum is carrying it out, so there is nothing to overrule. Nothing happened.",
        "`pactum tx retry` tries again now.";
    BranchMayBePrepared = 27, "BRANCH_MAY_BE_PREPARED", FailedPrecondition,
        "A branch of the transaction is prepared in its database, or may be. It must end first, or it could stay prepared for ever or end in the wrong way. Nothing happened.",
        "Wait until the branch has ended, or end it with `pactum tx overrule`. Then try again.";
    ParticipantSilent = 28, "PARTICIPANT_SILENT", Unavailable,
        "No participant of the resource answered, so the state of its database is unknown. Nothing happened.",
        "Repeat the command when the participant is back: `pactum participant list`. If it stays away, `pactum branch list --database URL` reads the database directly.";
    Unauthenticated = 29, "UNAUTHENTICATED", Unauthenticated,
        "The coordinator asks who calls. There was no client certificate or token, or it is unknown or has expired. This call had no effect.",
        "Commands: give --token-file, or --tls-cert and --tls-key. Programs: give the SDK's `Tls` a certificate or a token. `pactum token create` and `pactum ca client` make them.";
    ConfigInvalid = 30, "CONFIG_INVALID", InvalidArgument,
        "The configuration is invalid: an unknown key, a malformed value, or settings that contradict each other.",
        "Correct the key that the message names.";
    UnsafeAddress = 31, "UNSAFE_ADDRESS", InvalidArgument,
        "An address outside loopback was given without TLS. Anyone who can reach it could commit and abort transactions.",
        "Give tls.certificate and tls.key, or --unsafe-plaintext if the network itself is trusted.";
    LogUnreachable = 32, "LOG_UNREACHABLE", Unavailable,
        "The decision log could not be opened.",
        "Check the URL, that the server runs, and that the role may connect.";
    LogSettingRefused = 33, "LOG_SETTING_REFUSED", FailedPrecondition,
        "The log's database has a setting with which an acknowledged commit could be lost, or its version is not supported.",
        "Change the setting that the message names.";
    SchemaNotReady = 34, "SCHEMA_NOT_READY", FailedPrecondition,
        "The log's schema is missing or has another version, and this role may not change it.",
        "Run `pactum log migrate --log URL` as the schema's owner.";
    LogInUse = 35, "LOG_IN_USE", FailedPrecondition,
        "Another process uses the embedded log.",
        "Stop the other process, or give this one its own file.";
    AddressInUse = 36, "ADDRESS_IN_USE", FailedPrecondition,
        "The address to listen on is in use.",
        "Stop the program that listens there, or give another --listen or --admin-listen.";
    CannotConnect = 37, "CANNOT_CONNECT", Unavailable,
        "The coordinator did not answer at this address.",
        "Check --server, and that a coordinator is running: `pactum dev` starts one.";
    TimedOut = 38, "TIMED_OUT", DeadlineExceeded,
        "The call took longer than --timeout. What was asked may have happened.",
        "Ask again, or give a longer --timeout.";
    LogCorrupt = 39, "LOG_CORRUPT", DataLoss,
        "A record in the log cannot be read. Pactum never skips records.",
        "Restore the log's database, or find out what wrote to it. Nothing was changed.";
    ConfirmationNeeded = 40, "CONFIRMATION_NEEDED", FailedPrecondition,
        "The command needs a confirmation and cannot ask for it here. Nothing happened.",
        "Give --dry-run to see the plan. If it is what you want, give --yes.";
    DemoFailed = 41, "DEMO_FAILED", Internal,
        "The demo failed: sums differ, something is in doubt, or one of the outcomes never occurred.",
        "Please report it, with the demo's output.";
    PostgresMissing = 42, "POSTGRES_MISSING", FailedPrecondition,
        "A temporary PostgreSQL server was requested, but could not be started from the binaries on this machine.",
        "Install PostgreSQL's server (Debian: apt-get install postgresql), or give the URL of a running one.";
    PermissionDenied = 43, "PERMISSION_DENIED", PermissionDenied,
        "The caller is known and may not do this: a viewer may not change anything, a participant speaks only for its own resources, and an application uses only its own transactions. Or the admin address is read-only. This call had no effect.",
        "Use another identity, or change the rights of this one in the coordinator's file of identities.";
    BranchNotPrepared = 44, "BRANCH_NOT_PREPARED", FailedPrecondition,
        "The branch is not prepared in its database, or another execution of it is. There is nothing to end by hand. Nothing happened.",
        "`pactum tx show` shows the branch's state in its database.";
    InQuarantine = 45, "IN_QUARANTINE", FailedPrecondition,
        "The log went back in time, or has deleted the transaction's record. A missing record then does not mean abort, so Pactum does not decide. Nothing happened.",
        "Compare the databases by hand. Then end a branch with `pactum tx overrule`, or confirm with `pactum quarantine release` that no commit is missing.";
    AuditBroken = 46, "AUDIT_BROKEN", DataLoss,
        "The audit's entries do not form a chain: an entry was changed, removed or inserted from outside.",
        "Keep the current entries. Compare them with an earlier export, and find out who can write to the log's database.";
    UnexpectedMessage = 47, "UNEXPECTED_MESSAGE", FailedPrecondition,
        "A participant's message does not fit its transaction: it names a branch that is not part of it, or answers a question that was not asked. Nothing happened.",
        "Check the participant that the coordinator's own log names: its SDK, or two branches with the same id.";
}

impl ErrorCode {
    /// The code as it is printed: `PACTUM-nnnn`.
    pub fn code(self) -> String {
        format!("PACTUM-{:04}", self.number())
    }

    /// The public error with that reason, if there is one.
    pub fn from_reason(reason: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.reason() == reason)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PACTUM-{:04} {}", self.number(), self.reason())
    }
}

/// A text that names no public error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{given:?} is neither a code like PACTUM-0007 nor a reason like ALREADY_COMMITTED")]
pub struct UnknownCode {
    given: String,
}

/// Reads `PACTUM-0007`, `7`, or `ALREADY_COMMITTED`, in any case.
impl FromStr for ErrorCode {
    type Err = UnknownCode;

    fn from_str(given: &str) -> Result<Self, UnknownCode> {
        let text = given.trim().to_ascii_uppercase();
        let number = text.strip_prefix("PACTUM-").unwrap_or(&text).parse::<u16>().ok();
        Self::ALL
            .iter()
            .copied()
            .find(|code| Some(code.number()) == number || code.reason() == text)
            .ok_or_else(|| UnknownCode { given: given.chars().take(80).collect() })
    }
}

fn details(code: ErrorCode, retry_after: Option<Duration>) -> ErrorDetails {
    let metadata = std::collections::HashMap::from([(CODE_KEY.to_owned(), code.code())]);
    let mut details = ErrorDetails::with_error_info(code.reason(), DOMAIN, metadata);
    if let Some(after) = retry_after {
        details.set_retry_info(Some(after));
    }
    details
}

/// A status with the code's `ErrorInfo`, and with `RetryInfo` if the same call may be repeated.
pub fn status(code: ErrorCode, message: impl Into<String>, retry_after: Option<Duration>) -> Status {
    Status::with_error_details(code.grpc(), message, details(code, retry_after))
}

/// `INVALID_ARGUMENT`, with the field also in a `BadRequest`.
pub fn invalid_argument(field: &str, problem: &str) -> Status {
    let code = ErrorCode::InvalidArgument;
    let mut details = details(code, None);
    details.add_bad_request_violation(field, problem);
    Status::with_error_details(code.grpc(), format!("{field}: {problem}"), details)
}

/// The same error, for one call inside a stream.
pub fn call_error(code: ErrorCode, message: &str, retry_after: Option<Duration>) -> v1::CallError {
    v1::CallError {
        code: code.grpc().into(),
        message: message.to_owned(),
        reason: code.reason().to_owned(),
        pactum_code: code.code(),
        retry_after: retry_after.and_then(|after| after.try_into().ok()),
    }
}

/// The contents of a received error, which is a status or a call error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorFacts {
    /// The gRPC code.
    pub grpc: Code,
    /// One sentence, for people.
    pub message: String,
    /// The reason; empty if the error is not Pactum's.
    pub reason: String,
    /// `PACTUM-nnnn`; empty if the error is not Pactum's.
    pub code: String,
    /// Set if nothing happened and the same call may be repeated after this time.
    pub retry_after: Option<Duration>,
}

impl ErrorFacts {
    /// Reads a status.
    pub fn from_status(status: &Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN);
        Self {
            grpc: status.code(),
            message: status.message().to_owned(),
            reason: info.map_or_default(|info| info.reason.clone()),
            code: info.and_then(|info| info.metadata.get(CODE_KEY).cloned()).unwrap_or_default(),
            retry_after: details.retry_info().and_then(|info| info.retry_delay),
        }
    }

    /// Reads an error of one call inside a stream.
    pub fn from_call_error(error: &v1::CallError) -> Self {
        Self {
            grpc: Code::from_i32(error.code),
            message: error.message.clone(),
            reason: error.reason.clone(),
            code: error.pactum_code.clone(),
            retry_after: error.retry_after.and_then(|after| after.try_into().ok()),
        }
    }

    /// The public error, if it is one of Pactum's that this version knows.
    pub fn known(&self) -> Option<ErrorCode> {
        ErrorCode::from_reason(&self.reason)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn numbers_and_reasons_are_unique_and_well_formed() {
        let numbers: BTreeSet<u16> = ErrorCode::ALL.iter().map(|code| code.number()).collect();
        let reasons: BTreeSet<&str> = ErrorCode::ALL.iter().map(|code| code.reason()).collect();
        assert_eq!(numbers.len(), ErrorCode::ALL.len());
        assert_eq!(reasons.len(), ErrorCode::ALL.len());
        for code in ErrorCode::ALL {
            assert!(code.reason().bytes().all(|b| b.is_ascii_uppercase() || b == b'_'), "{code}");
            assert!(code.meaning().ends_with('.') && code.remedy().ends_with('.'), "{code}");
        }
    }

    #[test]
    fn a_code_is_found_by_number_in_any_spelling_and_by_reason() {
        for text in ["PACTUM-0007", "pactum-7", "7", "already_committed"] {
            assert_eq!(text.parse::<ErrorCode>().unwrap(), ErrorCode::AlreadyCommitted);
        }
        for text in ["", "PACTUM-", "PACTUM-9999", "nothing"] {
            assert!(text.parse::<ErrorCode>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_status_and_a_call_error_carry_the_same_facts() {
        for code in ErrorCode::ALL {
            for retry_after in [None, Some(Duration::from_millis(250))] {
                let from_status = ErrorFacts::from_status(&status(*code, "because", retry_after));
                let from_call = ErrorFacts::from_call_error(&call_error(*code, "because", retry_after));
                assert_eq!(from_status, from_call);
                assert_eq!(from_status.known(), Some(*code));
                assert_eq!(from_status.code, code.code());
                assert_eq!(from_status.retry_after, retry_after);
            }
        }
    }

    #[test]
    fn an_invalid_argument_names_its_field_in_a_bad_request() {
        let status = invalid_argument("branch.resource", "it is empty");
        assert_eq!(status.code(), Code::InvalidArgument);
        let details = status.get_error_details();
        assert_eq!(details.bad_request().unwrap().field_violations[0].field, "branch.resource");
        assert_eq!(ErrorFacts::from_status(&status).known(), Some(ErrorCode::InvalidArgument));
    }

    #[test]
    fn an_error_of_somebody_else_has_no_code() {
        let facts = ErrorFacts::from_status(&Status::unavailable("connection refused"));
        assert_eq!((facts.reason.as_str(), facts.code.as_str(), facts.known()), ("", "", None));
    }
}
