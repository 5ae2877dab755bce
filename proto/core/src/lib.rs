//! Two-phase commit as a pure state machine, for both roles.
//!
//! A service changes two or more resources and wants all of the changes or none. Each change is a *branch* of one
//! *global transaction*. In phase 1 the coordinator asks every branch to *prepare* and collects the *votes*. It
//! writes one *decision* to a register. In phase 2 it sends the decision to every branch, until each has ended.
//! Commits go to one branch after the other ([`commit_order`]).
//!
//! ```text
//!  application        coordinator             register          participants
//!      │  commit {A, B}    │                     │                 A     B
//!      │──────────────────▶│── Prepare ──────────┼────────────────▶│────▶│
//!      │                   │◀─ Vote: commit, with evidence ────────│◀────│
//!      │                   │── Propose(commit) ─▶│                 │     │
//!      │                   │◀─ Won ──────────────│  commit point   │     │
//!      │                   │── Commit ───────────┼────────────────▶│────▶│
//!      │◀── committed ─────│◀─ Finished ───────────────────────────│◀────│
//! ```
//!
//! Facts go into the core ([`coordinator::Event`], [`participant::Event`]) with the time, and orders come out
//! ([`coordinator::Command`], [`participant::Command`]). The core opens no socket, reads no clock, draws no random
//! number and awaits nothing. So the same code runs in production, under the model checker (`checks/tests/exhaustive`)
//! and under the simulator (`checks/tests/simulation`).
//!
//! # Roles
//!
//! * [`coordinator::Coordinator`]: decides the transactions of its incarnation, finishes those of ended
//!   incarnations, and answers questions about all.
//! * [`participant::Participant`]: holds the branches of one process, prepared or not.
//! * The *register*: the decision log, or for a transaction of one branch that branch's own database. It is outside
//!   this crate; [`outcome::ProposalResult`] lists its answers.
//!
//! # The last branch
//!
//! A branch in the log's own database need not be prepared, if it commits first. It votes yes and stays open
//! ([`vote::Evidence::of_last_branch`]). The commit record is then written by that branch, in its own commit, so that
//! both are durable or neither. The register is still the log. If the result is not known, the transaction is closed:
//! the record is never proposed again, since the work may be gone.
//!
//! # Laws
//!
//! Code and tests cite these by number.
//!
//! 1. **One decision.** The decision is written once, in the register, and everyone obeys it. The record names each
//!    branch with the evidence of its vote, and a commit applies to that execution only.
//! 2. **Commit is reported only after it is durable.** `SendCommit`, and an answer that says committed, come out only
//!    while an answer of the register is handled.
//! 3. **Presumed abort.** Begin, enlist, prepare and abort force nothing. A transaction without a record was
//!    aborted, if none can be written any more (Mohan, Lindsay and Obermarck, *Transaction Management in the R\*
//!    Distributed Database Management System*, 1986, section 3).
//! 4. **Only the owner proposes commit**, once, for the set of branches that it was asked to commit. Until then it
//!    may abort without asking the register, and does so when it loses an instance whose vote is missing. Everybody
//!    else, and the owner after its proposal, can only *close* it: write abort unless there is a decision.
//! 5. **Unknown is a value.** A lost answer is neither success nor failure. It is settled by proposing again, not
//!    by a look-up that finds nothing. If the log went back in time, a missing record does not mean abort: the
//!    branches stay in quarantine until an operator has released the owner's incarnation (B4, B5). A question
//!    closes a transaction only with [`proof`] that no commit of its owner is missing (B20).
//! 6. **No clock in safety.** Time chooses who works and when to give up on an undecided transaction.
//! 7. **Forgetting** has a floor in gid order. At or below it nothing is written, and the answer is *forgotten*:
//!    never abort, never success.
//! 8. **"Not found" is not success.** The participant finds out by evidence how a missing branch ended.
//! 9. **The set of branches is checked.** A branch named at commit but not enlisted is enlisted; one enlisted but
//!    not named aborts the transaction, unless its own program has *withdrawn* it by a rollback. Only the owner
//!    enlists, and not after commit was requested.
//! 10. **A gid starts once.** The owner remembers every gid that it has ended until its start floor passes it. An
//!     unknown gid at or below the start floor is answered from the log.
//! 11. **People may overrule, never silently.** *Resolve* goes through the log and can only abort.
//!
//! # Invariants
//!
//! Each role checks its state after each step, if debug assertions are on. The lists are in
//! `coordinator/transaction/invariants.rs` and `participant/branch/invariants.rs`. What must hold between the roles and the
//! databases is in `checks/tests/world/invariants.rs`.
//!
//! # Sources
//!
//! Gray and Lamport, *Consensus on Transaction Commit* (2006), sections 2 and 3, for the problem and
//! the message pattern; Bernstein, Hadzilacos and Goodman, *Concurrency Control and Recovery in
//! Database Systems* (1987), chapter 7, for AC1 to AC5; the X/Open XA specification (1991), section
//! 2.3, for read-only votes, one-phase commit and heuristic outcomes.

pub mod catch_up;
pub mod commit_order;
pub mod coordinator;
pub mod deadlock;
pub mod id;
mod invariant;
mod labels;
pub mod majority;
pub mod outage;
pub mod outcome;
pub mod participant;
pub mod proof;
pub mod rendezvous;
pub mod snapshot;
pub mod spelling;
pub mod time;
pub mod verdict;
pub mod vote;
