//! A log that was restored, copied or moved, or has failed over: how that is noticed, and settled.
//!
//! Such a log may have lost decisions that were carried out, so a missing record proves no abort. Only the newest can be missing:
//!
//! 1. If the server's identity has changed, all live incarnations are ended and *doubted* (`adoption`). They must end since the
//!    log may also have lost aborts: they could otherwise commit what another coordinator has aborted.
//! 2. One that had ended before is not doubted. All its decisions are older than that mark, and so are still there.
//! 3. A running coordinator lifts its own doubt if the newest writes that were acknowledged to it are there (`ledger`, `doubt`).
//!    That is the case after a failover to a synchronous standby.
//! 4. The others stay doubted until an operator releases them. Their branches without a record wait in quarantine. The statement
//!    that would write an abort checks for doubt itself, so no coordinator acts on an outdated view.
//! 5. A copy of the files has the same identity. Running coordinators and participants notice what it lacks, and so does
//!    every abort whose gid names a later [heartbeat](crate::heartbeats).
//! 6. A copy beside the original is noticed by its address (`moving`). A move looks the same, and costs a release. The times in
//!    gids would tell the two apart, but no outcome may depend on clocks (law 6).
//!
//! A release says nothing of transactions that had finished. So a question writes an abort only if the owner's history is whole
//! (`pactum_core::proof`).

pub(super) mod adoption;
#[cfg(feature = "sqlite")]
pub(crate) mod arrival;
pub(super) mod doubt;
pub(super) mod ledger;
pub(super) mod moving;
pub(super) mod restoring;
