//! The embedded migrations of both databases, and the check of an existing log's version.
//!
//! `migrations/README.md` has the rules. sqlx runs the migrations. This module lists them, and tells "not migrated yet"
//! and "newer than this program" apart from other errors.

use sqlx::SqlSafeStr as _;
use sqlx_core::migrate::{AppliedMigration, MigrateError, Migration, MigrationType, Migrator};

use super::access::READABLE_FROM;
use super::{Access, DecisionLogError};

/// The text of a file among the migrations. `build.rs` finds them.
macro_rules! migration {
    ($file:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", env!("MIGRATIONS"), "/", $file))
    };
}
pub(crate) use migration;

/// The table in which PostgreSQL keeps the applied migrations.
pub(super) const POSTGRES_TABLE: &str = "pactum.migrations";
/// The same for SQLite.
#[cfg(feature = "sqlite")]
pub(super) const SQLITE_TABLE: &str = "migrations";

/// The result of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migrated {
    /// The steps that this run applied, in order; empty if the log was up to date.
    pub applied: Vec<i64>,
    /// The version that the log has now.
    pub version: i64,
}

/// The first of the steps that only a server of a log on several servers has.
const VOTES: i64 = 5;

/// No step, but the seal of a SQLite file whose move to PostgreSQL has begun. Its checksum is the new address.
pub(super) const MOVING: i64 = 1_000_000;

/// The same after the move.
pub(super) const MOVED: i64 = 1_000_001;

/// The remedy for a schema that is missing or old.
const MIGRATE: &str = "run `pactum log migrate --log URL` as its owner";

/// The same for one of several servers. With only its address, the command would make a log of its own there.
const MIGRATE_ALL: &str = "run `pactum log migrate` with all addresses as its owner, and grant this role what migrations/README.md lists";

/// The migrations of the PostgreSQL log. `is_member` for one of several servers.
pub(super) fn postgres(is_member: bool) -> Migrator {
    let log = migration!("postgres/0001_log.sql");
    let doubt = migration!("postgres/0002_doubt.sql");
    let audit = migration!("postgres/0003_audit.sql");
    let objects = migration!("postgres/0004_objects.sql");
    let votes = migration!("postgres/0005_votes.sql");
    let bound = migration!("postgres/0006_voters.sql");
    let copies = migration!("postgres/0007_copies.sql");
    let mut steps = vec![
        step(1, "log", log),
        step(2, "doubt", doubt),
        step(3, "audit", audit),
        step(4, "objects", objects),
    ];
    if is_member {
        steps.extend([step(VOTES, "votes", votes), step(6, "voters", bound), step(7, "copies", copies)]);
    }
    let mut migrator = Migrator::with_migrations(steps);
    migrator.dangerous_set_table_name(POSTGRES_TABLE);
    migrator
}

/// The migrations of the SQLite log.
#[cfg(feature = "sqlite")]
pub(super) fn sqlite() -> Migrator {
    let log = migration!("sqlite/0001_log.sql");
    let doubt = migration!("sqlite/0002_doubt.sql");
    let audit = migration!("sqlite/0003_audit.sql");
    let steps = vec![step(1, "log", log), step(2, "doubt", doubt), step(3, "audit", audit)];
    let mut migrator = Migrator::with_migrations(steps);
    migrator.dangerous_set_table_name(SQLITE_TABLE);
    migrator
}

/// The schema version that this program needs in PostgreSQL, and upgrades a log to.
pub fn schema_version() -> i64 {
    newest(&postgres(false))
}

/// The same for each server of a log on several.
pub fn schema_version_of_several() -> i64 {
    newest(&postgres(true))
}

fn newest(migrator: &Migrator) -> i64 {
    migrator.iter().map(|step| step.version).max().unwrap_or_default()
}

fn step(version: i64, name: &'static str, sql: &'static str) -> Migration {
    Migration::new(version, name.into(), MigrationType::Simple, sql.into_sql_str(), false)
}

/// Whether the log with these steps is one of several servers.
pub(super) fn is_member(applied: &[AppliedMigration]) -> bool {
    applied.iter().any(|step| step.version == VOTES)
}

/// The steps that have not been applied, in order.
///
/// # Errors
/// The log has a step that this program does not know, or one with another text.
pub(super) fn missing(
    migrator: &Migrator,
    applied: &[AppliedMigration],
) -> Result<Vec<i64>, DecisionLogError> {
    let not_ready = |problem: String| DecisionLogError::SchemaNotReady { problem };
    for found in applied {
        let Some(ours) = migrator.iter().find(|ours| ours.version == found.version) else {
            let version = found.version;
            let address = String::from_utf8_lossy(&found.checksum);
            if version == MOVING {
                return Err(not_ready(format!(
                    "its move to {address} was interrupted; run `pactum log move` again"
                )));
            }
            if version == MOVED {
                return Err(not_ready(format!("it was moved to {address}; use the log there")));
            }
            if version == VOTES && migrator.iter().any(|ours| ours.version == VOTES - 1) {
                let problem = "it is one of the servers of a log, and all of them are needed; give each with --log, \
                               or one on each line of the file";
                return Err(not_ready(problem.to_owned()));
            }
            return Err(not_ready(format!(
                "it has version {version}, which is newer than this program; upgrade the program"
            )));
        };
        if ours.checksum != found.checksum {
            let remedy = "use the program that made it";
            return Err(not_ready(format!(
                "its migration {} was made from another file; {remedy}",
                found.version
            )));
        }
    }
    let is_applied = |version: i64| applied.iter().any(|found| found.version == version);
    Ok(migrator.iter().map(|step| step.version).filter(|version| !is_applied(*version)).collect())
}

/// Checks that a log with the `applied` steps can be used for `access`, and returns the steps to apply first.
///
/// # Errors
/// As [`missing`]; or there is no log, and `access` does not allow making one; or it is too old to be read.
pub(super) fn needed(
    migrator: &Migrator,
    applied: &[AppliedMigration],
    access: Access,
) -> Result<Vec<i64>, DecisionLogError> {
    let missing = missing(migrator, applied)?;
    let version = applied.iter().map(|step| step.version).max();
    match (access, version) {
        (Access::Serve, _) | (Access::Change, Some(_)) => Ok(missing),
        (Access::Read, Some(version)) if version >= READABLE_FROM => Ok(Vec::new()),
        (Access::Read, Some(version)) => Err(DecisionLogError::SchemaNotReady {
            problem: format!(
                "it has version {version}, and the oldest that can be read is {READABLE_FROM}; {MIGRATE}"
            ),
        }),
        (Access::Change | Access::Read, None) => Err(DecisionLogError::SchemaNotReady {
            problem: format!(
                "there is no decision log here; check the address, or to make a new one {MIGRATE}"
            ),
        }),
    }
}

/// The result of a successful run.
pub(super) fn done(migrator: &Migrator, missing: Vec<i64>) -> Migrated {
    Migrated { applied: missing, version: newest(migrator) }
}

/// Converts an error of a migration. `denied` says whether the database refused because of a missing right.
pub(super) fn failed(
    error: MigrateError,
    denied: impl Fn(&sqlx::Error) -> bool,
    is_member: bool,
) -> DecisionLogError {
    let is_denied = if let MigrateError::Execute(inner) | MigrateError::ExecuteMigration(inner, _) = &error {
        denied(inner)
    } else {
        false
    };
    if is_denied {
        let remedy = if is_member { MIGRATE_ALL } else { MIGRATE };
        return DecisionLogError::SchemaNotReady {
            problem: format!("this role may not make it ({error}); {remedy}"),
        };
    }
    DecisionLogError::Database(Box::new(error))
}
