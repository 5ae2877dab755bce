//! Starts the processes of a measurement, talks to them, and observes them from outside.

pub(crate) mod delay;
pub mod identity;
pub mod place;
pub mod process;
pub mod proxy;
pub mod run;
pub mod usage;
pub mod wire;
