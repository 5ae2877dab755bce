//! Whether each resource is reachable and able to take part, and the reports about that to the coordinators.

pub(crate) mod availability;
pub(super) mod checks;
mod failures;
pub(crate) mod pings;
mod probes;
pub(crate) mod reports;
