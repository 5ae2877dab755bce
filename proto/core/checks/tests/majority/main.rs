//! Explores how several servers decide one transaction (`majority.rs`): every order of everything that may happen in small
//! *scopes*. The real functions of `majority.rs` do all counting and choosing. Faulty variants prove that the checker can
//! fail.
//!
//! ```text
//!  owner ──── START, INSERT at ballot 0 ─────▶ ┌─────────┐
//!  closing ── PROMISE, then ACCEPT ──────────▶ │ servers │ ◀── lose data, raise their floors
//!  recovery ─ END, then read ────────────────▶ └─────────┘
//! ```
//!
//! There are no messages: a statement may reach its server at any time, late, again, or never. No reader collects answers
//! either. Instead, the model keeps what each server has ever accepted, and reads every combination of it.
//!
//! Left out is a loss while two owners use one gid. Both owners may then be told that they have committed.
//!
//! In an ordinary run the scopes are smaller than in a full one:
//! `PACTUM_SCALE=full cargo test -p pactum-core-checks --test majority -- --nocapture`.

#![allow(
    clippy::print_stdout,
    reason = "what was executed is printed: a run that did nothing proves nothing"
)]
#![allow(clippy::disallowed_methods, reason = "the checker itself may measure time")]
#![allow(clippy::unwrap_used, reason = "a fault of the model stops the checker")]
#![allow(unreachable_pub, reason = "modules of one test")]

mod faults;
mod guarantees;
mod healing;
mod mutants;
mod release;
mod run;
mod scope;
mod scopes;
mod server;
mod state;
mod steps;
mod votes;
