//! Explores the journal of the SDK: one branch, two instances of a service, and a remote system. The real rules make every
//! change of the entry. Faulty variants prove that the checker can fail.
//!
//! Each instance may try to reserve once, as with a one-shot operation that is sent again, and may end the branch any
//! number of times. After a crash or a timeout, the statement or request that was under way lands later or never. A
//! statement may also be sent again. The reservation may expire, and an operator may overrule it once.

#![allow(
    clippy::print_stdout,
    reason = "what was executed is printed: a run that did nothing proves nothing"
)]
#![allow(clippy::disallowed_types, reason = "no result depends on the order of a map")]
#![allow(clippy::unwrap_used, reason = "a fault of the model stops the checker")]

/// The rules are visible within a module of this name.
#[path = "."]
mod resource {
    mod checks;
    mod model;
    #[path = "../../../../../participant-sdk/src/journal/rules.rs"]
    mod rules;
}
