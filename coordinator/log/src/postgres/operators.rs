//! What the log keeps and lists for operators. No decision depends on it.

pub(super) mod audit;
pub(super) mod heuristics;
pub(super) mod listing;
pub(super) mod notes;
pub(super) mod undecided;
