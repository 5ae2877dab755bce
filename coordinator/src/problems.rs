//! The one list of what is wrong in the cluster. `pactum check`, `status`, the console and the alerts all show it.
//!
//! ```text
//!  this coordinator ── its note ──▶ the log ◀── their notes ── the other coordinators
//!                                      │
//!  what waits (a look) ─────────▶ list (pure) ─▶ problems: a cause, a part, a start, transactions, the next step
//! ```
//!
//! * **One cause is one problem.** Transactions that wait for a dead database belong to that database's problem.
//! * **A problem is a state.** It is listed for as long as it lasts. An event that needs a person, such as a commit out of
//!   order, is kept in the log as a *mark* until an operator dismisses it.
//! * **Nothing here affects an outcome.** So times come from ordinary clocks, and a lost note only delays a display.

pub(crate) mod board;
pub(crate) mod kind;
pub(crate) mod list;
pub(crate) mod note;
pub(crate) mod onsets;
pub(crate) mod overview;
pub(crate) mod vanished;
