//! `pactum conformance`: checks whether a participant keeps the rules of `docs/reference/protocol.md`.
//!
//! It starts the participant's program, attaches it to two coordinators of its own, and plays one rule after the other.
//! They are not played at the same time, because the user's work may lock the same rows each time.
//!
//! ```text
//! --work ────▶ the participant's service ────▶ its database ◀── Database: what was really done
//!                │ one stream each
//!                ▼
//!              Cluster: two coordinators ◀── Transaction: the steps of a rule ◀── rules
//! ```
//!
//! * `rules`: all rules, one file for each section of the protocol. `run` plays them, and `report` prints the results.
//! * `stage` has what the rules need, and cleans up between them. `transaction` sends messages and waits for answers.
//!   `problem`: why a rule does not hold.
//! * `cluster` and `stream` are the coordinators, behind a `port` that can be closed. `check` has the form of messages,
//!   `journal` all that happened, and `words` the same as text.
//! * `group` runs programs, `work` the command that does work, and `database` looks into PostgreSQL.
//!
//! It knows the messages and not the coordinator, so it can send what a real one would not.

mod blocked;
mod check;
mod cluster;
mod database;
mod group;
mod journal;
mod options;
mod port;
mod problem;
mod report;
mod rules;
mod run;
mod stage;
mod stream;
mod transaction;
mod words;
mod work;

pub use options::Conformance;
pub use report::Report;
pub use rules::names;
pub use run::{check, run};
