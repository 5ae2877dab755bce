//! The life of a branch.
//!
//! | Step | Files |
//! |---|---|
//! | begin | `begin`, `same_database`; `client_session` if the session belongs to a client of the gateway |
//! | work | `handle` is what the service holds; `guard` and `manual_end` handle a COMMIT by hand; `required` |
//! | vote | `probe` and `settings` check the work; then `prepare`, or `last`, or `marker` for a single branch; `early_votes` |
//! | end | `finish`, with `end_command` and `end_limits` |

pub(super) mod begin;
pub(super) mod client_session;
pub(super) mod early_votes;
pub(super) mod end_command;
pub(super) mod end_limits;
pub(super) mod finish;
pub(super) mod guard;
pub(super) mod handle;
pub(super) mod last;
pub(super) mod manual_end;
pub(super) mod marker;
pub(super) mod prepare;
pub(super) mod probe;
pub(super) mod required;
pub(super) mod same_database;
pub(super) mod settings;
