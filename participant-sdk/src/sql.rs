//! What PostgreSQL and MySQL have in common: branches, handles, pools, and the waiting rule.
//!
//! `database` has the traits behind which both look the same. `handle` follows a statement from the program to its connection.

pub(crate) mod ages;
pub(crate) mod backlog;
pub(crate) mod branch;
pub(crate) mod connections;
pub(crate) mod database;
pub(crate) mod delegate;
pub(crate) mod early_votes;
pub(crate) mod ending;
pub(crate) mod errors;
#[cfg(feature = "executor")]
pub(crate) mod executor;
pub(crate) mod full_pool;
pub(crate) mod handle;
#[cfg(feature = "executor")]
pub(crate) mod kept_rows;
pub(crate) mod limits;
pub(crate) mod lock_waits;
pub(crate) mod lookup;
pub(crate) mod losses;
pub(crate) mod operation;
pub(crate) mod options;
pub(crate) mod pool;
pub(crate) mod pooler;
pub(crate) mod register;
pub(crate) mod text;
pub(crate) mod transaction_view;
pub(crate) mod turn;
pub(crate) mod waiting;
