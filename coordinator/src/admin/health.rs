//! The list of what is wrong in the cluster. `pactum check`, `pactum status`, the console and the alerts all show this
//! same list.
//!
//! Each coordinator writes what it sees into a *note* in the log, and reads the notes of the others. A *poll* asks the
//! log and the participants what is waiting. A problem's *part* is what it concerns: the log, a resource or a process.
//!
//! ```text
//!  poll: asks participants, shards and log ─▶ judge: facts become findings ─┐
//!  note, board: what all coordinators see ──────────────────────────────────┴─▶ list: one problem for each cause
//! ```
//!
//! * **One cause is one problem.** For example, transactions that wait for a dead database are listed under that
//!   database's problem.
//! * **A problem is a state.** It is listed for as long as it lasts. A one-time event that needs an operator, such as a
//!   commit out of order, is stored in the log as a *mark*, and is listed until an operator dismisses it.
//! * **Nothing here affects the outcome of a transaction.** So ordinary clocks are good enough, and a lost note only
//!   delays what is displayed.

mod board;
pub(crate) mod expectations;
pub(super) mod gauges;
pub(super) mod in_doubt;
mod judge;
pub(crate) mod latest;
pub(crate) mod list;
pub(super) mod notes;
pub(super) mod onsets;
mod overview;
mod poll;
mod service;
pub(super) mod vanished;
mod words;

pub(super) use board::Board;
