//! One module for each subcommand. `floors` runs and judges most of the others.

pub(crate) mod blip;
pub(crate) mod commit;
pub(crate) mod contention;
pub(crate) mod floors;
pub(crate) mod neighbour;
pub(crate) mod open;
pub(crate) mod overload;
pub(crate) mod recover;
pub(crate) mod transfer;
