//! What Pactum sets in the transaction of a branch. All other settings are the program's.
//!
//! * `pactum.branch` has the branch's name. It tells the transaction from a later one, and the outbox reads it.
//! * The limit for idle sessions frees the locks of a process that is frozen or cut off. A statement that is late is cancelled
//!   by another session, so it needs no limit.
//! * Advisory locks [name the session](pactum_guards::marks).

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_timers::sdk::ABANDONED_GRACE;

use super::settings::{milliseconds, shorter};
use crate::postgres::sessions::sql::Sql;

/// The keys of the locks that name a branch's session.
pub(crate) fn keys(name: &PreparedName) -> [i64; 4] {
    pactum_guards::marks::keys(name.id.gid.as_uuid().as_u128(), name.branch.number())
}

/// Appends a query that calls `function` for each key, and returns no row.
pub(super) fn call_for_keys(sql: Sql, function: &'static str, name: &PreparedName) -> Sql {
    let call = |sql: Sql, key| sql.text(", pg_catalog.").text(function).text("(").splice(&key).text(")");
    keys(name).into_iter().fold(sql.text("SELECT WHERE concat(''"), call).text(") IS NULL")
}

/// The idle limit in milliseconds for work whose deadline is `left` from now. A shorter `usual` one of the session stays.
pub(crate) fn idle_limit(left: Duration, usual: u32) -> u32 {
    shorter(usual, milliseconds(left.saturating_add(ABANDONED_GRACE.get())))
}

/// Appends the commands that make the two settings. They take no snapshot.
pub(crate) fn set(sql: Sql, name: &PreparedName, idle: u32) -> Sql {
    let sql = sql.text("SET LOCAL pactum.branch = '").splice(name);
    sql.text("'; SET LOCAL idle_in_transaction_session_timeout = ").splice(&idle)
}
