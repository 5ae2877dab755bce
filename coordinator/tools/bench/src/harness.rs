//! Starts the processes of a measurement, talks to them, and observes them from outside.

pub(crate) mod delay;
pub(crate) mod identity;
pub(crate) mod metrics;
pub(crate) mod place;
pub(crate) mod process;
pub(crate) mod proxy;
pub(crate) mod run;
pub(crate) mod usage;
pub(crate) mod wire;
