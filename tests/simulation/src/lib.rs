//! Coordinators, participants and applications in simulation: the real crates with real HTTP/2, on simulated hosts with a
//! simulated network and clock.
//!
//! ```text
//!  runner ── one process per seed ──▶ run(Plan) ─▶ turmoil: a step of every host, in turn
//!                                        │           coordinator-N   pactum_coordinator
//!   faults: kill, power off, stop,       │           bank-N          pactum::Participant + Bank
//!   hold, cut, pause, log crash ─────────┘           application-N   pactum::Pactum
//!                                                    │
//!   checks: money, legs, answers, decisions ◀────────┴─ World: what outlives a host
//! ```
//!
//! A seed determines everything: the number of hosts, the transfers, the faults and all delays. A run has three parts:
//!
//! 1. Transfers with faults.
//! 2. All faults end. Every transaction must end, and every participant must be attached.
//! 3. New transfers must commit. Then all outcomes are asked for and compared with what applications were told.
//!
//! A process that ends loses its memory. The decision log ([`log`]) and the banks' stores ([`bank`]) outlive it. When the
//! log crashes, it loses what it had not forced.
//!
//! Tests also run with a [`Flaw`](plan::Flaw), an error in the log or the banks, and the checks must find it.
//!
//! Not simulated: several threads; a process that is stopped together with its clock (in a *pause* a host cannot be
//! reached, but its clock goes on); clocks of different speed; a real database; a log that goes back in time; damaged
//! bytes. The simulated network never sends lost bytes again, so that such a connection is silent until its keep-alive
//! ends it.
//!
//! The binary `pactum-full-stack` replaces the clock and the random numbers of its process. This library does not.

pub mod application;
pub mod bank;
pub mod checks;
pub mod dice;
pub mod faults;
pub mod hosts;
pub mod log;
pub mod plan;
pub mod run;
pub mod runner;
pub mod trace;
pub mod transport;
pub mod world;
