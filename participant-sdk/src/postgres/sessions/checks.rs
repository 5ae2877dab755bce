//! Checks that a database can keep the promises of the hooks, and describes it.

use std::collections::BTreeMap;
use std::fmt::Display;

use pactum_core::id::PreparedName;
use pactum_guards::durability::{self, POSTGRES_CURE, Protection};
use pactum_guards::rights::{self, WAL_LEVEL_CURE};
use pactum_guards::statistics::{self, Tracking};
use pactum_guards::{is_declared_durable, restore};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use super::notices::can_hear;
use super::sql::{SYNCHRONOUS, Sql, names, simple};
use crate::participant::hook_error::HookError;
use crate::participant::resource::Registration;
use crate::postgres::state::PostgresDatabase;
use crate::sql::database::SqlDatabase as _;
use crate::sql::errors::{describe, unsettled};
use crate::sql::limits::bounded;
use crate::sql::pooler;

/// The hooks need `pg_current_xact_id` and `xid8`, which came with 13. Version 13 is no longer maintained.
const VERSION_MIN: i32 = 140_000;

/// All facts in one statement. It looks for the marker tables in the catalogue, because naming them fails if
/// they are missing or may not be used.
const FACTS: &str = concat!(
    "SELECT ",
    is_declared_durable!(),
    " AS declared, \
     current_setting('server_version_num')::int AS version, \
     current_setting('max_prepared_transactions')::int AS room, \
     pg_is_in_recovery() AS standby, \
     current_setting('default_transaction_read_only')::bool AS read_only, \
     current_setting('fsync') AS fsync, \
     current_setting('synchronous_standby_names') AS standby_names, \
     current_database()::text AS database, \
     quote_ident(current_user) AS role, \
     (SELECT system_identifier::text FROM pg_control_system()) AS system, \
     (SELECT count(*) FROM pg_catalog.pg_prepared_xacts) AS prepared, \
     (SELECT string_agg(srvname, ', ' ORDER BY srvname) FROM pg_catalog.pg_foreign_server) AS foreign_servers, \
     (SELECT count(*) = 2 \
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
       WHERE n.nspname = 'pactum_participant' AND c.relname IN ('marker', 'marker_floor')) AS marker, \
     (SELECT coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') \
               AND has_table_privilege(c.oid, 'SELECT') \
               AND has_table_privilege(c.oid, CASE c.relname WHEN 'marker' THEN 'INSERT' ELSE 'UPDATE' END)), false) \
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
       WHERE n.nspname = 'pactum_participant' AND c.relname IN ('marker', 'marker_floor')) AS marker_rights"
);

/// What each branch reads of the write-ahead log. Some servers refuse this if `wal_level` is low.
const POSITION: &str = "SELECT pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), \
     pg_catalog.pg_current_wal_flush_lsn()::text, pg_catalog.pg_current_wal_insert_lsn()::text";

/// Pactum's branches that our login may not end, because it is not a member of their role or the role was
/// dropped. A superuser may end any branch.
const OTHERS: &str = "SELECT string_agg(DISTINCT coalesce(quote_ident(owner), 'a dropped role'), ', '), count(*) \
      FROM pg_catalog.pg_prepared_xacts \
     WHERE database = current_database() AND starts_with(gid, $1) \
       AND NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = session_user) \
       AND NOT coalesce(pg_has_role(session_user, owner, 'MEMBER'), false)";

/// Whether old prepared transactions take all slots. Young ones may do that for a moment under load.
const HAS_NO_SLOT: &str = "SELECT count(*) >= current_setting('max_prepared_transactions')::int \
      FROM pg_catalog.pg_prepared_xacts WHERE prepared < now() - interval '5 s'";

/// With this message, a commit waits for the disk and the standbys. The lock keeps such commits from piling up if they hang.
const TRIAL: &str = ", pg_catalog.pg_logical_emit_message(true, 'pactum', 'probe')::text \
     WHERE pg_try_advisory_xact_lock(hashtextextended('pactum-probe', 0))";

/// The hook `check`.
pub(crate) async fn check(inner: &PostgresDatabase) -> Result<Registration, HookError> {
    let found = inner.follower.found().await;
    found.map_err(|error| unsettled(&format!("resource {}", inner.name), &error))?;
    // Once: it takes new connections, and this runs before each attach. `connections.rs` notices a later change.
    if inner.passed.get().is_none() {
        pooler::check::<PgConnection>(&inner.name, &inner.own.connect_options()).await?;
    }
    let mut control = inner.control().await?;
    let mut asked = bounded(ask(inner, control.session())).await;
    // A restart has ended this connection while it was idle. That says nothing about the server that runs now.
    if asked.as_ref().is_err_and(was_ended) {
        drop(control);
        control = inner.control().await?;
        asked = bounded(ask(inner, control.session())).await;
    }
    match asked {
        Ok(registration) => {
            control.answered();
            drop(control);
            let registration = registration?;
            if inner.passed.get().is_none() && !inner.own_is_like_pool {
                let checked = super::pooler::check_pool(inner).await;
                checked.map_err(|error| HookError::new(format!("resource {}: {error}", inner.name)))?;
            }
            inner.passed.get_or_init(|| ());
            Ok(registration)
        }
        Err(error) => Err(unsettled(&format!("checking the database of resource {}", inner.name), &error)),
    }
}

/// Whether `error` says that the server had ended the connection.
fn was_ended(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() != std::io::ErrorKind::TimedOut)
        || super::sql::code(error).as_deref() == Some("57P01")
}

/// The hook `why_unfit`. It logs in again, because an open session outlasts a revoked login and changed defaults.
pub(crate) async fn why_unfit(inner: &PostgresDatabase) -> Result<Option<String>, HookError> {
    let mut control = match inner.phase_two().connections.one_more().await {
        Ok(control) => control,
        Err(failed) => return failed.into_unfit(),
    };
    let probed = bounded(probe(inner, control.session())).await;
    control.conclude(probed, "a trial commit")?
}

async fn probe(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
) -> Result<Result<Option<String>, HookError>, sqlx::Error> {
    let unfit = |why: &str| Ok(Ok(Some(why.to_owned())));
    let facts = match apply_rules(inner, session).await? {
        Ok(facts) => facts,
        Err(refusal) => return unfit(&refusal.to_string()),
    };
    let Some(enlister) = inner.enlister().filter(|_| !inner.settings().is_journal) else {
        return Ok(Ok(None));
    };
    if enlister.has_marker(&inner.name) && !facts.try_get("marker")? {
        return unfit(
            "the marker tables are gone, so transactions with one branch fail: restore them, or restart the service",
        );
    }
    if sqlx::query_scalar(HAS_NO_SLOT).fetch_one(&mut *session).await? {
        return unfit(
            "old prepared transactions take all slots of max_prepared_transactions: see pg_prepared_xacts",
        );
    }

    let committed = simple(session, Sql::default().text("SELECT ").text(SYNCHRONOUS).text(TRIAL)).await?;
    let waits = || {
        HookError::new("an earlier trial commit has not ended: check the disk and the synchronous standbys")
    };
    Ok(if committed.is_empty() { Err(waits()) } else { Ok(None) })
}

/// Returns the row of [`FACTS`], or why the database cannot take part.
async fn apply_rules(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
) -> Result<Result<PgRow, HookError>, sqlx::Error> {
    // Check the version first, since an old server cannot parse the other query.
    let version: i32 = sqlx::query_scalar("SELECT current_setting('server_version_num')::int")
        .fetch_one(&mut *session)
        .await?;
    if version < VERSION_MIN {
        return Ok(Err(HookError::new(format!(
            "PostgreSQL {}.{} is too old for resource {}: 14 or later is required",
            version / 10_000,
            version % 10_000,
            inner.name
        ))));
    }
    if restore::is_unfinished(session).await? {
        return Ok(Err(HookError::new(format!("resource {}: {}", inner.name, restore::UNFINISHED))));
    }
    let needed = if inner.settings().is_journal { rights::OF_JOURNAL } else { rights::OF_BRANCHES };
    if let Some(withheld) = rights::withheld(session, needed).await? {
        let (name, names, cure) = (&inner.name, &withheld.names, withheld.cure());
        return Ok(Err(HookError::new(format!("resource {name}: its role may not use {names}: {cure}"))));
    }
    let facts = sqlx::query(FACTS).fetch_one(&mut *session).await?;
    if let Err(error) = judge(inner, &facts)? {
        return Ok(Err(error));
    }
    if inner.settings().is_journal {
        return Ok(Ok(facts));
    }
    match sqlx::query(POSITION).fetch_one(&mut *session).await {
        Err(error) if names(&error, "wal_level") => {
            return Ok(Err(HookError::new(format!(
                "resource {}: the position in the write-ahead log cannot be read, and is needed to prove how a \
                 branch ended: {}; {WAL_LEVEL_CURE}",
                inner.name,
                describe(&error)
            ))));
        }
        answer => drop(answer?),
    }
    let marker = facts.try_get::<bool, _>("marker")?;
    if marker
        && !sqlx::query_scalar("SELECT EXISTS (SELECT FROM pactum_participant.marker_floor)")
            .fetch_one(&mut *session)
            .await?
    {
        return Ok(Err(HookError::new(
            "the row of pactum_participant.marker_floor is missing, so it is unknown which markers were \
             deleted. Restore the row with a floor no lower than before",
        )));
    }
    if !marker && inner.keeps_witness() {
        return Ok(Err(HookError::new(format!(
            "resource {} keeps witness rows, but its marker tables are missing: run \
             PostgresResource::install, or the statements of install_sql",
            inner.name
        ))));
    }
    Ok(Ok(facts))
}

async fn ask(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
) -> Result<Result<Registration, HookError>, sqlx::Error> {
    let facts = match apply_rules(inner, session).await? {
        Ok(facts) => facts,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let (system, database): (String, String) = (facts.try_get("system")?, facts.try_get("database")?);
    if inner.settings().is_journal {
        return Ok(Ok(Registration::new(identity(&system, &database))));
    }

    note_limits(inner, &facts)?;
    warn_of_others(inner, session).await?;

    let marker = facts.try_get::<bool, _>("marker")?;
    let mut settings = settings(session, &facts).await?;
    if let Some(withheld) = rights::withheld(session, rights::OF_WAITS).await? {
        tracing::warn!(
            resource = %inner.name,
            "deadlocks and abandoned statements may last until their time limits: {}", withheld.cure()
        );
        settings.insert("withheld".to_owned(), withheld.names);
    }
    if super::problems::may_read_outbox(session).await? == Some(false) {
        settings.insert("outbox".to_owned(), "cannot be read".to_owned());
    }
    if let Some(cure) = check_statistics(inner, session).await? {
        settings.insert(statistics::SETTING.to_owned(), cure);
    }
    let is_lent = inner.settings().is_lent;
    let mut registration = Registration::new(identity(&system, &database)).with_marker(marker && !is_lent);
    registration.settings = settings;
    registration.replaces = inner.settings().replaced.iter().map(|system| identity(system, "")).collect();
    if is_lent {
        registration.settings.insert(pactum_proto::settings::GATEWAY.to_owned(), "on".to_owned());
    } else {
        registration.settings.insert("pool_connections".to_owned(), inner.pool.status().max.to_string());
    }
    Ok(Ok(registration))
}

/// Notes whether the server has `pg_stat_statements`. Returns what a superuser must run to protect its entries.
async fn check_statistics(
    inner: &PostgresDatabase,
    session: &mut PgConnection,
) -> Result<Option<String>, sqlx::Error> {
    let tracking = Tracking::of(session).await?;
    inner.usual.set_tracking(tracking);
    let Some(tracking) = tracking else { return Ok(None) };
    let has_clients = inner.settings().is_lent;
    let cure = tracking.cure(session, has_clients).await?;
    if let Some(cure) = &cure
        && inner.passed.get().is_none()
    {
        tracing::warn!(resource = %inner.name, "{}. As a superuser, run: {cure}", statistics::PROBLEM);
    }
    Ok(cure)
}

/// The identity by which coordinators distinguish databases. Without a database: its beginning.
fn identity(system: &impl Display, database: &str) -> String {
    format!("postgresql:{system}/{database}")
}

async fn warn_of_others(inner: &PostgresDatabase, session: &mut PgConnection) -> Result<(), sqlx::Error> {
    let others = sqlx::query(OTHERS).bind(PreparedName::PREFIX).fetch_one(session).await?;
    let (owners, count): (Option<String>, i64) = (others.try_get(0)?, others.try_get(1)?);
    if let Some(owners) = owners {
        tracing::warn!(
            resource = %inner.name, count, owners,
            "prepared branches belong to roles that this login may not act as: GRANT these to it, or end the \
             branches as a superuser with `pactum branch finish`. PostgresResource::branch_owner prevents it, and so does \
             --branch-owner at a gateway"
        );
    }
    Ok(())
}

/// The server's settings that operators see. They decide whether promises are kept, and how many branches
/// there can be. Time limits are left out, because our own sessions change them. None of the settings is
/// secret.
const TOLD: [&str; 19] = [
    "server_version",
    "max_prepared_transactions",
    "max_connections",
    "superuser_reserved_connections",
    "max_locks_per_transaction",
    "wal_level",
    "fsync",
    "full_page_writes",
    "synchronous_commit",
    "synchronous_standby_names",
    "max_wal_senders",
    "data_checksums",
    "hot_standby_feedback",
    "autovacuum",
    "autovacuum_freeze_max_age",
    "default_transaction_isolation",
    "deadlock_timeout",
    "server_encoding",
    "TimeZone",
];

/// These settings, and other facts that operators need first.
async fn settings(
    session: &mut PgConnection,
    facts: &PgRow,
) -> Result<BTreeMap<String, String>, sqlx::Error> {
    let rows = sqlx::query("SELECT name, current_setting(name, true) FROM unnest($1::text[]) AS told (name)")
        .bind(TOLD.map(str::to_owned).to_vec())
        .fetch_all(&mut *session)
        .await?;
    let mut settings = BTreeMap::new();
    for row in rows {
        if let Some(value) = row.try_get::<Option<String>, _>(1)? {
            settings.insert(row.try_get(0)?, value);
        }
    }
    settings.insert("in_recovery".to_owned(), facts.try_get::<bool, _>("standby")?.to_string());
    settings.insert("role".to_owned(), facts.try_get("role")?);
    if facts.try_get("declared")? {
        settings.insert(durability::SETTING.to_owned(), "on".to_owned());
    }
    if let Some(servers) = facts.try_get::<Option<String>, _>("foreign_servers")? {
        settings.insert("foreign_servers".to_owned(), servers);
    }
    Ok(settings)
}

/// Refuses a server that would break a promise.
fn judge(inner: &PostgresDatabase, facts: &PgRow) -> Result<Result<(), HookError>, sqlx::Error> {
    let name = &inner.name;
    let waits_for_standbys = !facts.try_get::<String, _>("standby_names")?.is_empty();
    let room: i32 = facts.try_get("room")?;
    let role: String = facts.try_get("role")?;
    let is_throwaway = inner.throwaway.is_accepted();
    let fsync = Protection::of(facts.try_get("fsync")?, facts.try_get("declared")?);
    let has_branches = !inner.settings().is_journal;
    let refusal = if facts.try_get("standby")? {
        Some(String::from("this server is a standby (pg_is_in_recovery): connect to the primary"))
    } else if room == 0 && has_branches {
        Some(String::from(
            "max_prepared_transactions is 0: set it to at least max_connections in postgresql.conf, on the \
             standbys first, and restart each server",
        ))
    } else if fsync == Protection::Missing && !is_throwaway {
        Some(format!("fsync is off, so a crash of the machine could lose prepared branches: {POSTGRES_CURE}"))
    } else if waits_for_standbys && !can_hear() {
        Some(String::from(
            "synchronous_standby_names is set, and this program was built without warnings (a feature of the crate \
             `tracing` such as release_max_level_off): it could not notice that a commit did not reach the standby. \
             Build it with release_max_level_warn or more",
        ))
    } else if facts.try_get("read_only")? {
        Some(String::from("default_transaction_read_only is on: turn it off for this role or database"))
    } else if has_branches
        && facts.try_get::<bool, _>("marker")?
        && !facts.try_get::<bool, _>("marker_rights")?
    {
        Some(format!(
            "role {role} may not use the marker tables: GRANT USAGE ON SCHEMA pactum_participant TO \
             {role}; GRANT SELECT, INSERT, DELETE ON pactum_participant.marker TO {role}; GRANT SELECT, \
             UPDATE ON pactum_participant.marker_floor TO {role}"
        ))
    } else {
        None
    };
    Ok(refusal.map_or(Ok(()), |refusal| Err(HookError::new(format!("resource {name}: {refusal}")))))
}

/// Notes how many branches can be prepared, and warns about weak settings.
fn note_limits(inner: &PostgresDatabase, facts: &PgRow) -> Result<(), sqlx::Error> {
    let (name, room) = (&inner.name, facts.try_get::<i32, _>("room")?);
    inner.declared.turns.set_room(room.unsigned_abs() as usize);
    let prepared: i64 = facts.try_get("prepared")?;
    let pool = inner.pool.status().max;
    if i64::from(room) - prepared < i64::from(pool) && !inner.settings().is_lent {
        tracing::warn!(
            resource = %name, max_prepared_transactions = room, prepared, pool_connections = pool,
            "max_prepared_transactions leaves room for fewer branches than the pool has connections: \
             branches vote no when it is used up"
        );
    }
    if let Some(servers) = facts.try_get::<Option<String>, _>("foreign_servers")? {
        tracing::info!(
            resource = %name, foreign_servers = servers,
            "the database has foreign servers: only branches begun READ ONLY vote read-only, and \
             work on foreign tables cannot be prepared"
        );
    }
    Ok(())
}
