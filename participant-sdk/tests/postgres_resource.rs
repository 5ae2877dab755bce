//! The PostgreSQL resource against a real server. Ids in brackets are rows of the failure matrix.

#[cfg(feature = "embedded")]
mod at_commit;
pub(crate) mod bank;
mod begin;
mod checks;
mod contract;
#[cfg(feature = "embedded")]
mod cost;
#[cfg(all(feature = "embedded", feature = "tokio-postgres", feature = "sea-orm", feature = "diesel"))]
mod drivers;
mod examine;
mod finish;
mod guard;
mod identity;
#[cfg(feature = "embedded")]
mod last;
mod leases;
mod lexer;
mod locks;
mod lost;
mod marker;
#[cfg(feature = "embedded")]
mod nested;
mod overrule;
#[cfg(feature = "embedded")]
mod owned;
mod pooler;
mod refused;
mod released;
mod reports;
mod roles;
mod sessions;
#[cfg(feature = "embedded")]
mod shop;
mod standby;
mod statements;
mod turns;
mod values;
mod votes;
mod waits;
