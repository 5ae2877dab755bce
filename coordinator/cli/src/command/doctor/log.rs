//! Checks the decision log's database directly. It does not change or migrate anything. It only writes messages to
//! the write-ahead log, to measure how long a synchronous write takes.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::majority::servers_together;
use pactum_coordinator::decision_log::postgres::PostgresLogOptions;
use pactum_coordinator::decision_log::{
    schema_version, schema_version_of_several, sqlite, standbys_required,
};
use pactum_core::majority::majority;
use pactum_guards::address::{AddressError, explain};
use pactum_guards::session::{self, POOLER_CURE, Pooler, SharedSessions};
use pactum_guards::{is_declared_durable, maintenance, rights};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, Row as _};

use super::finding::{Finding, Level};
use super::storage;

const ABOUT: &str = "log";
const ANSWERS: &str = "answers";
const INDEPENDENT: &str = "independent servers";
const STANDBYS: &str = "synchronous standbys";

/// The number of synchronous writes that are measured. The median is reported.
const FORCES: usize = 5;

/// Limits for the duration of a synchronous write. Every commit takes at least this long.
const LATENCY_WARN: Duration = Duration::from_millis(20);
const LATENCY_BAD: Duration = Duration::from_millis(200);

/// No outcome depends on clocks, but people compare times across machines.
const CLOCK_WARN_SECONDS: f64 = 1.0;

/// The longest usual retention. If there are older rows, the log does not delete them fast enough.
const KEPT_WARN_DAYS: f64 = 60.0;

/// PostgreSQL stops accepting transactions at an age of 2^31.
const XID_AGE_WARN: i64 = 1_000_000_000;

const GIB: i64 = 1 << 30;

/// The step of the schema that only one of several servers has.
const OF_SEVERAL: i64 = 5;

/// Runs the checks. They may take up to `limit` in total.
pub(super) async fn look(url: &LogUrl, limit: Duration) -> Vec<Finding> {
    match url.servers() {
        Some(servers) => of_several(&servers, limit).await,
        None => of_one(url, limit, false).await,
    }
}

/// Checks each server of a log. One that does not answer is only a warning, as long as a majority does.
async fn of_several(servers: &[LogUrl], limit: Duration) -> Vec<Finding> {
    let options = servers.iter().filter_map(|server| PostgresLogOptions::from_url(server.reveal()).ok());
    let independent = tokio::time::timeout(limit, servers_together(options.collect()));
    let each = futures::future::join_all(servers.iter().map(|server| of_one(server, limit, true)));
    let (independent, each) = tokio::join!(independent, each);
    let is_silent = |findings: &Vec<Finding>| findings.iter().any(|finding| finding.what == ANSWERS);
    let answering = each.iter().filter(|findings| !is_silent(findings)).count();
    let is_enough = answering >= majority(servers.len());
    let found = format!("{answering} of {} answer", servers.len());
    let next = "start the others: a majority must answer";
    let mut all = vec![Finding::bad(ABOUT, "servers", found).next(next).unless(is_enough)];
    match independent {
        Ok(Err(twice)) => {
            let next = "correct the address, or replace the copy by an empty database";
            all.push(Finding::bad(ABOUT, INDEPENDENT, twice.to_string()).next(next));
        }
        Ok(Ok(together)) if !together.is_empty() => {
            let found =
                format!("{} are databases of one PostgreSQL server, and fail together", together.join(", "));
            let next = "replace them one by one, each by a database on a server of its own";
            all.push(Finding::warn(ABOUT, INDEPENDENT, found).next(next));
        }
        Ok(Ok(_)) | Err(_) => {}
    }
    for (server, findings) in servers.iter().zip(each) {
        let address = PostgresLogOptions::from_url(server.reveal()).map(|options| options.to_string());
        let about = format!("{ABOUT} {}", address.unwrap_or_else(|_| server.to_string()));
        // The other servers take the place of standbys.
        let needed =
            findings.into_iter().filter(|finding| finding.what != STANDBYS || finding.level == Level::Bad);
        all.extend(needed.map(|finding| {
            let level = if finding.what == ANSWERS && is_enough { Level::Warn } else { finding.level };
            Finding { level, ..finding }.about(&about)
        }));
    }
    all
}

/// `is_member` if it is given as one of several servers.
async fn of_one(url: &LogUrl, limit: Duration, is_member: bool) -> Vec<Finding> {
    if let Some(path) = url.reveal().strip_prefix("sqlite:") {
        return file(path.strip_prefix("//").unwrap_or(path)).await;
    }
    let asking = async {
        let (primary, rivals) = pactum_guards::primary::locate_with_rivals(url.reveal()).await?;
        let mut findings =
            ask(&primary.application_name("pactum doctor").disable_statement_logging(), is_member).await?;
        findings.extend(
            rivals.map(|rivals| {
                Finding::bad(ABOUT, "primary", rivals).next(pactum_guards::survey::RIVALS_CURE)
            }),
        );
        Ok::<_, sqlx::Error>(findings)
    };
    match tokio::time::timeout(limit, asking).await {
        Ok(Ok(findings)) => findings,
        Ok(Err(sqlx::Error::Configuration(error))) if error.is::<AddressError>() => vec![
            Finding::bad(ABOUT, "URL", format!("{url} is not the URL of a server"))
                .next("write it like postgres://user:password@host:5432/database"),
        ],
        Ok(Err(error)) => vec![unanswered(&explain(&error.to_string()).unwrap_or_else(|| error.to_string()))],
        Err(_elapsed) => vec![unanswered(&format!("no answer within {}", humantime::format_duration(limit)))],
    }
}

fn unanswered(why: &str) -> Finding {
    Finding::bad(ABOUT, ANSWERS, why)
        .next("check the URL, that the server runs, and that the role may connect and read the schema pactum")
        .more("pactum explain LOG_UNREACHABLE")
}

async fn ask(options: &PgConnectOptions, is_member: bool) -> Result<Vec<Finding>, sqlx::Error> {
    let mut connection = match session::open(options, Pooler::Refused).await {
        Err(error) if SharedSessions::caused(&error) => {
            let problem = "it leads to a pooler that shares sessions, which coordinators refuse";
            return Ok(vec![Finding::bad(ABOUT, "URL", problem).next(POOLER_CURE)]);
        }
        opened => opened?,
    };
    if let Some(withheld) = rights::withheld(&mut connection, rights::OF_LOG).await? {
        // The other checks need them too.
        return Ok(vec![Finding::bad(ABOUT, "withheld", &withheld.names).next(withheld.cure())]);
    }
    let mut findings = settings(&mut connection).await?;
    findings.extend(protections(&mut connection).await?);
    let in_recovery: bool =
        sqlx::query_scalar("SELECT pg_is_in_recovery()").fetch_one(&mut connection).await?;
    findings.push(
        Finding::bad(ABOUT, "in recovery", in_recovery.to_string())
            .next("this is a standby: give the primary's address")
            .unless(!in_recovery),
    );
    findings.extend(clock_of(&mut connection).await?);
    // Without its standby, the write would not return, and no finding would be shown.
    let shortage = pactum_guards::standbys::shortage(&mut connection).await?;
    if let Some(shortage) = shortage.filter(|_| !in_recovery) {
        findings.retain(|finding| finding.what != STANDBYS);
        findings.push(
            Finding::bad(ABOUT, STANDBYS, format!("it has {shortage}")).next(pactum_guards::standbys::CURE),
        );
    } else if !in_recovery {
        findings.push(latency("write latency, from here", force(&mut connection).await?));
    }
    findings.extend(read_only(&mut connection).await?);
    if let Some(blocker) =
        maintenance::blocker(&mut connection, &[maintenance::FENCE, maintenance::STATE]).await?
    {
        let found = format!("snapshots and the log's housekeeping wait: {blocker}");
        findings.push(
            Finding::warn(ABOUT, "maintenance", found)
                .next(maintenance::CURE)
                .more("docs/reference/footprint.md"),
        );
    }
    findings.extend(schema(&mut connection, is_member).await?);
    connection.close().await?;
    Ok(findings)
}

/// Checks settings that could lose an acknowledged commit, or slow commits down.
async fn settings(connection: &mut PgConnection) -> Result<Vec<Finding>, sqlx::Error> {
    let row = sqlx::query(
        "SELECT current_setting('server_version_num')::int, current_setting('server_version'), \
                current_setting('synchronous_commit'), current_setting('synchronous_standby_names'), \
                (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))::int, \
                pg_has_role(current_user, 'pg_monitor', 'USAGE') OR (SELECT rolsuper FROM pg_roles WHERE rolname = current_user), \
                current_setting('autovacuum'), \
                (SELECT age(datfrozenxid)::int8 FROM pg_database WHERE datname = current_database()), \
                pg_database_size(current_database()), \
                (SELECT sum(pg_stat_get_db_numbackends(oid)) FROM pg_database)::int, current_setting('max_connections')::int",
    )
    .fetch_one(connection)
    .await?;
    let text = |place: usize| row.try_get::<String, _>(place);
    let (version, commit) = (row.try_get::<i32, _>(0)?, text(2)?);
    let required = standbys_required(&text(3)?);
    let confirmed = u32::try_from(row.try_get::<i32, _>(4)?).unwrap_or_default();
    let visible: bool = row.try_get(5)?;
    let (age, bytes): (i64, i64) = (row.try_get(7)?, row.try_get(8)?);
    let (used, room): (i32, i32) = (row.try_get(9)?, row.try_get(10)?);
    Ok(vec![
        Finding::bad(ABOUT, "server version", text(1)?).next("use PostgreSQL 14 or newer").unless(version >= 140_000),
        synchronous_commit(&commit, required),
        standbys(required, visible.then_some(confirmed)),
        Finding::warn(ABOUT, "autovacuum", text(6)?)
            .next("turn it on: finished transactions leave dead rows")
            .more("PostgreSQL manual, Routine Vacuuming")
            .unless(text(6)? == "on"),
        Finding::warn(ABOUT, "transaction ids", format!("{age} since the last freeze"))
            .next("find out what blocks vacuum: old sessions, replication slots, prepared transactions")
            .more("PostgreSQL manual, Preventing Transaction ID Wraparound Failures")
            .unless(age < XID_AGE_WARN),
        Finding::warn(ABOUT, "size", size(bytes))
            .next("check what else is in that database; the log itself needs about 1 KiB for each transaction of \
                the retention")
            .unless(bytes < 100 * GIB),
        Finding::warn(ABOUT, "connections", format!("{used} of {room}"))
            .next("raise max_connections, or find out who uses them: a coordinator without a connection cannot write")
            .unless(used * 10 < room * 9),
    ])
}

/// A setting of this role alone says nothing about the coordinators.
async fn read_only(connection: &mut PgConnection) -> Result<Option<Finding>, sqlx::Error> {
    const WHAT: &str = "default_transaction_read_only";
    let sql = "SELECT setting = 'on' AND source NOT IN ('user', 'database user', 'client') FROM pg_settings WHERE name = $1";
    let is_on: bool = sqlx::query_scalar(sql).bind(WHAT).fetch_one(connection).await?;
    Ok(is_on.then(|| Finding::bad(ABOUT, WHAT, "on").next("turn it off: no decision can be written here")))
}

/// Checks the settings that durable storage can replace.
async fn protections(connection: &mut PgConnection) -> Result<Vec<Finding>, sqlx::Error> {
    let sql = concat!(
        "SELECT current_setting('fsync') AS fsync, current_setting('full_page_writes') AS full_page_writes, ",
        is_declared_durable!(),
        " AS declared"
    );
    let row = sqlx::query(sql).fetch_one(connection).await?;
    let findings = storage::of_settings(ABOUT, |name| row.try_get(name).ok(), row.try_get("declared")?);
    Ok(findings.into_iter().map(|finding| finding.more("pactum explain LOG_SETTING_REFUSED")).collect())
}

fn synchronous_commit(value: &str, required: u32) -> Finding {
    let loses = value == "off" || value == "local" && required > 0;
    Finding::bad(ABOUT, "synchronous_commit", value)
        .next("set it to on for the server, database and role that the log uses")
        .more("pactum explain LOG_SETTING_REFUSED")
        .unless(!loses)
}

/// Checks whether a failover could lose decisions. `confirmed` is `None` if this role may not see the standbys.
pub(super) fn standbys(required: u32, confirmed: Option<u32>) -> Finding {
    match confirmed {
        _ if required == 0 => {
            Finding::warn(ABOUT, STANDBYS, "commits wait for no standby: a failover may lose decisions")
                .next("set synchronous_standby_names to a quorum: ANY 1 (a, b)")
                .more("PostgreSQL manual, Synchronous Replication")
        }
        None => Finding::warn(
            ABOUT,
            STANDBYS,
            format!("commits wait for {required}; this role may not see which are streaming"),
        )
        .next("GRANT pg_monitor to the role"),
        Some(confirmed) if confirmed < required => Finding::bad(
            ABOUT,
            STANDBYS,
            format!(
                "commits wait for {required}, but only {confirmed} are streaming: all commits are blocked"
            ),
        )
        .next(pactum_guards::standbys::CURE),
        Some(confirmed) if confirmed == required => Finding::warn(
            ABOUT,
            STANDBYS,
            format!("commits wait for {required}, and no more than that are streaming"),
        )
        .next("add a standby: if one fails, all commits are blocked"),
        Some(confirmed) => {
            Finding::ok(ABOUT, STANDBYS, format!("commits wait for {required} of {confirmed}"))
        }
    }
}

/// Checks the duration of a synchronous write.
pub(super) fn latency(what: &str, took: Duration) -> Finding {
    let told = humantime::format_duration(Duration::from_micros(
        u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
    ));
    let next = "every commit takes at least this long: check the log's disk, network latency and standbys";
    if took >= LATENCY_BAD {
        Finding::bad(ABOUT, what, told.to_string()).next(next)
    } else {
        Finding::warn(ABOUT, what, told.to_string()).next(next).unless(took < LATENCY_WARN)
    }
}

/// Checks the difference between two clocks. No outcome depends on it.
pub(super) fn clock(what: &str, seconds: f64) -> Finding {
    Finding::warn(ABOUT, what, format!("{seconds:+.3} s"))
        .next("run a time service on both: no outcome depends on it, but people compare times in logs")
        .unless(seconds.abs() < CLOCK_WARN_SECONDS)
}

async fn clock_of(connection: &mut PgConnection) -> Result<Option<Finding>, sqlx::Error> {
    let since_1970 = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let before = since_1970();
    let theirs: f64 = sqlx::query_scalar("SELECT extract(epoch FROM clock_timestamp())::float8")
        .fetch_one(connection)
        .await?;
    let middle = f64::midpoint(before, since_1970());
    Ok(Some(clock("clock, against ours", theirs - middle)))
}

async fn force(connection: &mut PgConnection) -> Result<Duration, sqlx::Error> {
    let mut took = Vec::with_capacity(FORCES);
    for _ in 0..FORCES {
        let begun = Instant::now();
        sqlx::query("SELECT pg_logical_emit_message(true, 'pactum', 'doctor')::text")
            .execute(&mut *connection)
            .await?;
        took.push(begun.elapsed());
    }
    took.sort_unstable();
    Ok(took[FORCES / 2])
}

/// Checks the log's tables.
async fn schema(connection: &mut PgConnection, is_member: bool) -> Result<Vec<Finding>, sqlx::Error> {
    let addresses = if is_member { "with all addresses" } else { "--log URL" };
    let missing = |found: &str| {
        Finding::bad(ABOUT, "schema", found)
            .next(format!("pactum log migrate {addresses}, as the schema's owner; also check that this is the log's database"))
            .more("pactum explain SCHEMA_NOT_READY")
    };
    let there: bool = sqlx::query_scalar("SELECT to_regclass('pactum.migrations') IS NOT NULL")
        .fetch_one(&mut *connection)
        .await?;
    if !there {
        return Ok(vec![missing("not found")]);
    }
    let (version, is_one_of_several): (i64, bool) = sqlx::query_as(
        "SELECT coalesce(max(version), 0)::int8, coalesce(bool_or(version = $1), false) FROM pactum.migrations",
    )
    .bind(OF_SEVERAL)
    .fetch_one(&mut *connection)
    .await?;
    let ours = if is_member || is_one_of_several { schema_version_of_several() } else { schema_version() };
    let mut findings =
        vec![missing(&format!("version {version}; this program needs {ours}")).unless(version == ours)];
    if is_one_of_several && !is_member {
        let found = "this is one of the servers of a log, and the others are not checked";
        findings.push(Finding::warn(ABOUT, "servers", found).next("give each with --log"));
    }
    findings.push(copies(&mut *connection, addresses).await?);
    // This uses the primary key, because gids are ordered by time.
    let row = sqlx::query(
        "SELECT (SELECT extract(epoch FROM now() - decided_at)::float8 / 86400 FROM pactum.decisions ORDER BY gid LIMIT 1), \
                (SELECT count(*)::int8 FROM pactum.heuristics), (SELECT count(*)::int8 FROM pactum.stragglers), \
                (SELECT coalesce(sum(n_dead_tup), 0)::int8 FROM pg_stat_user_tables WHERE schemaname = 'pactum'), \
                (SELECT coalesce(sum(n_live_tup), 0)::int8 FROM pg_stat_user_tables WHERE schemaname = 'pactum'), \
                (SELECT coalesce(sum(pg_total_relation_size(relid)), 0)::int8 FROM pg_stat_user_tables WHERE schemaname = 'pactum')",
    )
    .fetch_one(connection)
    .await?;
    let days = row.try_get::<Option<f64>, _>(0)?.unwrap_or_default();
    let (heuristics, stragglers): (i64, i64) = (row.try_get(1)?, row.try_get(2)?);
    let (dead, live): (i64, i64) = (row.try_get(3)?, row.try_get(4)?);
    findings.extend([
        Finding::warn(ABOUT, "oldest decision", format!("{days:.1} days old"))
            .next(
                "old decisions are not deleted in time; those with heuristic outcomes or unfinished commits \
                are kept: pactum tx list",
            )
            .unless(days < KEPT_WARN_DAYS),
        Finding::bad(ABOUT, "heuristic outcomes", format!("{heuristics} kept"))
            .next("pactum heuristic list; correct the data, then use pactum tx forget")
            .unless(heuristics == 0),
        Finding::warn(ABOUT, "unfinished commits", format!("{stragglers} not acknowledged by all branches"))
            .next("a participant is not connected: pactum tx list --in-doubt")
            .unless(stragglers == 0),
        Finding::warn(ABOUT, "dead rows", format!("{dead}, and {live} live rows"))
            .next("vacuum does not keep up: look for old sessions and prepared transactions on that server")
            .unless(dead < 1_000_000 || dead < live),
        Finding::ok(ABOUT, "tables", size(row.try_get(5)?)),
    ]);
    Ok(findings)
}

/// Checks the table by which a copy of the log is noticed. A role that may write the log must be able to use it.
async fn copies(connection: &mut PgConnection, addresses: &str) -> Result<Finding, sqlx::Error> {
    const WHAT: &str = "copies of the log";
    let sql = "SELECT bool_and(has_table_privilege(to_regclass('pactum.addresses'), needed) \
                               OR NOT has_table_privilege('pactum.incarnations', 'INSERT')) \
               FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) needed \
               WHERE to_regclass('pactum.addresses') IS NOT NULL";
    Ok(match sqlx::query_scalar::<_, Option<bool>>(sql).fetch_one(connection).await? {
        Some(true) => Finding::ok(ABOUT, WHAT, "noticed by their address"),
        Some(false) => {
            Finding::warn(ABOUT, WHAT, "not noticed: this role may not use the table pactum.addresses")
                .next("as the schema's owner, grant this role what migrations/README.md lists")
        }
        None => Finding::warn(ABOUT, WHAT, "not noticed: the table pactum.addresses is missing")
            .next(format!("pactum log migrate {addresses}, as the schema's owner")),
    })
}

/// Checks a log in a file. Its content is checked only if no coordinator is using it.
async fn file(path: &str) -> Vec<Finding> {
    const WHAT: &str = "file";
    let size_of = async |path: &str| tokio::fs::metadata(path).await.map(|found| found.len());
    let bytes = match size_of(path).await {
        Ok(bytes) => bytes,
        Err(error) => {
            return vec![
                Finding::bad(ABOUT, WHAT, format!("{path}: {error}"))
                    .next("check the path; the file is created at the coordinator's first start"),
            ];
        }
    };
    if let Err(error) = sqlite::check(Path::new(path)).await {
        return vec![
            Finding::bad(ABOUT, WHAT, format!("{path}: {error}")).next("no coordinator can use this file"),
        ];
    }
    let ahead = size_of(&format!("{path}-wal")).await.unwrap_or_default();
    let as_size = |bytes: u64| size(i64::try_from(bytes).unwrap_or(i64::MAX));
    vec![
        Finding::ok(ABOUT, WHAT, format!("{path}, {}", as_size(bytes))),
        Finding::warn(ABOUT, "write-ahead file", as_size(ahead))
            .next("it is not checkpointed: check the coordinator's log output and the disk")
            .unless(ahead < 1 << 30),
        Finding::warn(ABOUT, "kind", "a file: only one coordinator, and no replica of its decisions")
            .next("for production use PostgreSQL, with a quorum of synchronous standbys"),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "a size for people")]
fn size(bytes: i64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut size, mut unit) = (bytes as f64, 0);
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{size:.1} {}", UNITS[unit]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_is_well_only_with_one_to_spare() {
        for (required, confirmed, level) in [
            (0, Some(0), Level::Warn),
            (1, None, Level::Warn),
            (1, Some(0), Level::Bad),
            (1, Some(1), Level::Warn),
            (1, Some(2), Level::Ok),
        ] {
            assert_eq!(standbys(required, confirmed).level, level, "{required} {confirmed:?}");
        }
    }

    #[test]
    fn what_could_lose_a_decision_is_bad() {
        let fsync = |value| storage::of_settings(ABOUT, |name| (name == "fsync").then_some(value), false);
        assert_eq!([fsync("off")[0].level, fsync("on")[0].level], [Level::Bad, Level::Ok]);
        for (value, required, level) in
            [("off", 0, Level::Bad), ("local", 1, Level::Bad), ("local", 0, Level::Ok), ("on", 1, Level::Ok)]
        {
            assert_eq!(synchronous_commit(value, required).level, level, "{value} {required}");
        }
    }

    #[test]
    fn slow_writes_and_other_clocks_are_told() {
        let of = |ms| latency("write", Duration::from_millis(ms)).level;
        assert_eq!([of(1), of(20), of(200)], [Level::Ok, Level::Warn, Level::Bad]);
        assert_eq!(clock("clock", -0.2).level, Level::Ok);
        assert_eq!(clock("clock", -2.0).level, Level::Warn);
        assert_eq!(size(512), "512 B");
        assert_eq!(size(3 << 20), "3.0 MiB");
    }
}
