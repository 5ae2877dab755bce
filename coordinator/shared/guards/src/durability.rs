//! The setting that says "this storage is durable", and what it excuses.
//!
//! Some providers turn a server's protections against a power loss off, because their storage gives the same ones. Pactum
//! cannot see that, so the operator declares it. The declaration never excuses a setting with which the server answers
//! before it has handed a commit to its storage: `synchronous_commit`, `innodb_flush_log_at_trx_commit`, `sync_binlog`.
//!
//! At PostgreSQL it is a setting of the session, which every role may put into its address. So it holds for one server,
//! and for every program that is given the address.

/// The declaration's name at PostgreSQL, and among the settings that a resource reports.
pub const SETTING: &str = "pactum.durable_storage";

/// SQL for whether a session of PostgreSQL has the declaration.
#[macro_export]
macro_rules! is_declared_durable {
    () => {
        "coalesce(lower(current_setting('pactum.durable_storage', true)) IN ('on', 'true', 'yes', '1'), false)"
    };
}

/// What to do if PostgreSQL lacks a protection.
pub const POSTGRES_CURE: &str = "set it to on in postgresql.conf and reload. Only if the provider's storage is durable \
     without it, add options=-cpactum.durable_storage%3Don to the parameters of the address";

/// The same for MySQL and MariaDB.
pub const MYSQL_CURE: &str = "turn it on. Only if the provider's storage is durable without it, call MysqlResource::durable_storage, or \
     add durable_storage=true to its URL at a gateway";

/// The settings that durable storage makes unnecessary, each with its cure.
pub const REPLACEABLE: [(&str, &str); 3] =
    [("fsync", POSTGRES_CURE), ("full_page_writes", POSTGRES_CURE), ("innodb_doublewrite", MYSQL_CURE)];

/// What protects the data that a setting of [`REPLACEABLE`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The setting is on.
    Server,
    /// It is off, and the storage is declared durable.
    Storage,
    /// It is off, and nothing is declared.
    Missing,
}

impl Protection {
    /// Judges a value as the server shows it.
    pub fn of(value: &str, is_declared: bool) -> Self {
        let is_off = ["off", "0", "detect_only"].iter().any(|off| value.eq_ignore_ascii_case(off));
        match (is_off, is_declared) {
            (false, _) => Self::Server,
            (true, true) => Self::Storage,
            (true, false) => Self::Missing,
        }
    }
}
