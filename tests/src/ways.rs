//! One suite for all ways of taking part. A way is done when it passes it.
//!
//! ```text
//!  suite ── program ──▶ driver of the way ──▶ relays ──▶ the databases, the log, the coordinator
//!    └───────────────── reads the rows and locks of the databases ──▶ verdict
//! ```
//! A way supplies a *driver*: a process that runs programs as a user of that way would (`driver.rs`, or
//! `python/way.py`). Everything else is written once:
//!
//! * [`situations`]: what users have done or met, and what must happen then.
//! * [`random_programs`]: the rows are those that plain local transactions give.
//! * [`ordinary_transactions`]: so they are with settings, roles, savepoints, deferred triggers and notifications.
//! * [`side_by_side`]: so they are if programs run at once, and a lock in one database guards the others.
//! * [`through_outages`]: and if a database is slow or absent at its commit.
//! * [`cuts`]: each message of a transaction is lost or held, or its process is killed at it.
//!
//! [`combined_programs`] mix the features that only the Rust SDK has, in two services and beside a rival.

mod combined;
mod cuts;
mod databases;
pub mod driver;
mod events;
mod messages;
mod ordinary;
mod outages;
mod pools;
mod program;
mod random;
mod remote;
mod session;
mod side_by_side;
mod situations;
mod tap;
mod through_gateway;
mod value;
mod way;
mod world;

pub use self::combined::combined_programs;
pub use self::cuts::cuts;
pub use self::ordinary::ordinary_transactions;
pub use self::outages::through_outages;
pub use self::random::random_programs;
pub use self::side_by_side::side_by_side;
pub use self::situations::{situations, table};
use self::way::NAMES;
pub use self::way::Way;
use crate::evidence::count;

/// The first seed of random programs.
fn seed_base() -> u64 {
    std::env::var("PACTUM_SEED_BASE").map_or(0, |base| base.parse().expect("it is a number"))
}
