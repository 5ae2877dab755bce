//! The resource for MySQL and MariaDB against real servers of both kinds. Ids in brackets are rows of the failure matrix.

pub(crate) mod bank;
mod checks;
#[cfg(feature = "embedded")]
mod closure;
mod contract;
mod examine;
mod finish;
mod marker;
mod pooler;
mod server;
mod waits;
mod work;
