//! Recovery and evidence: which branches are prepared, and how the others have ended.

#[doc(hidden)]
pub mod evidence;
pub(super) mod examine;
pub(super) mod listing;
pub(super) mod lookup;
pub(super) mod lost_commits;
pub(super) mod outcome;
