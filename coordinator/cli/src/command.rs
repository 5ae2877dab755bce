//! The subcommands, one per file.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod branch;
pub(crate) mod ca;
pub(crate) mod check;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod debug;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod gateway;
pub(crate) mod heuristic;
pub(crate) mod log;
#[cfg(feature = "relay")]
pub(crate) mod outbox;
pub(crate) mod package_files;
pub(crate) mod participant;
pub(crate) mod quarantine;
#[cfg(feature = "relay")]
pub(crate) mod relay;
pub(crate) mod serve;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod tx;
