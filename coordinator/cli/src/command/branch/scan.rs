//! What is known of a prepared branch. At PostgreSQL this adds to the resource's list what only this command shows: the
//! owner, the names of the locks, and all sessions that are blocked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use pactum::__private::evidence;
use pactum_core::id::{Cluster, PreparedName};
use pactum_core::vote::Evidence;
use sqlx::{PgConnection, Row as _};

use super::database::Trouble;
use super::postgres::Postgres;

/// A prepared branch.
#[derive(Clone, Debug)]
#[expect(clippy::struct_field_names, reason = "`prepared` is PostgreSQL's name for the time")]
pub(super) struct Prepared {
    pub(super) name: PreparedName,
    /// The place of its database among those of the command.
    pub(super) database: usize,
    /// The xid of its execution. At MySQL a random number.
    pub(super) xid: u64,
    /// The number of transactions since then. Vacuum cannot clean up after them.
    pub(super) xid_age: i64,
    /// The role that prepared the branch and may end it; `None` if that role was dropped.
    pub(super) owner: Option<String>,
    pub(super) prepared_at: Option<Timestamp>,
    pub(super) age: Duration,
    /// Identifies its execution, like the evidence of a vote.
    pub(super) evidence: Evidence,
    /// Its locks. PostgreSQL does not list row locks.
    pub(super) locks: Vec<Lock>,
    /// MySQL counts its locks, and does not list them.
    pub(super) row_locks: u32,
    /// The sessions that wait for it.
    pub(super) blocks: Vec<Waiter>,
    /// The marker of this branch, if there is one that we may read. `true`: the branch has already committed in one
    /// phase.
    pub(super) marker: Option<bool>,
}

/// A lock that a branch holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    /// The table or index, or the type of the lock if it is not on a relation.
    pub(super) relation: String,
    pub(super) mode: String,
}

/// A waiting session. Its statement is not shown, because it may contain data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) pid: i32,
    pub(super) user: String,
    pub(super) application: String,
    /// The server's name for the wait event, for example `Lock: transactionid`.
    pub(super) waits_for: String,
    pub(super) waiting: Option<Duration>,
    /// Whether it waits for the branch itself, and not only for other waiting sessions.
    pub(super) directly: bool,
}

/// `$1`: a prefix of names.
const LISTED: &str = "\
SELECT gid, transaction::text, age(transaction)::int8, owner::text, extract(epoch FROM prepared)::float8,
       extract(epoch FROM clock_timestamp() - prepared)::float8
  FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, $1)
 ORDER BY prepared, gid";

/// `$1`: low halves of xids.
const LOCKS: &str = concat!(
    "WITH ",
    pactum_guards::prepared_locks!(),
    "
SELECT DISTINCT l.xid, coalesce(
           CASE WHEN l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
                THEN l.relation::regclass::text END, l.locktype), l.mode
  FROM held l
 WHERE l.locktype NOT IN ('transactionid', 'virtualxid')
 ORDER BY 1, 2, 3"
);

/// `$1` as above. Finds sessions that wait for a lock of these transactions, and sessions that wait for those sessions.
const WAITERS: &str = concat!("WITH RECURSIVE ", pactum_guards::prepared_locks!(), ", waiting AS MATERIALIZED (
    SELECT w.*, pg_blocking_pids(w.pid) AS behind FROM locks w WHERE NOT w.granted AND w.pid IS NOT NULL
), direct AS (
    SELECT DISTINCT l.xid, w.pid
      FROM held l
      JOIN waiting w ON 0 = ANY (w.behind) AND l.mode <> 'SIReadLock'
       AND (w.locktype, w.database, w.relation, w.page, w.tuple, w.virtualxid, w.transactionid, w.classid, w.objid, w.objsubid)
           IS NOT DISTINCT FROM
           (l.locktype, l.database, l.relation, l.page, l.tuple, l.virtualxid, l.transactionid, l.classid, l.objid, l.objsubid)
), blocked AS (
    SELECT xid, pid FROM direct
    UNION
    SELECT b.xid, w.pid FROM blocked b JOIN waiting w ON b.pid = ANY (w.behind)
)
SELECT b.xid, b.pid, coalesce(a.usename::text, ''), coalesce(a.application_name, ''),
       coalesce(a.wait_event_type || ': ' || a.wait_event, ''),
       (SELECT extract(epoch FROM clock_timestamp() - min(w.waitstart))::float8 FROM waiting w WHERE w.pid = b.pid),
       (b.xid, b.pid) IN (SELECT d.xid, d.pid FROM direct d)
  FROM blocked b LEFT JOIN pg_stat_activity a ON a.pid = b.pid
 ORDER BY b.xid, 6 DESC NULLS LAST, b.pid
 LIMIT 1000");

/// `$1` gids, `$2` incarnations, `$3` branches, all in the same order.
const MARKERS: &str = "\
SELECT m.gid, m.incarnation, m.branch, m.committed
  FROM unnest($1::uuid[], $2::uuid[], $3::text[]) AS n (gid, incarnation, branch)
  JOIN pactum_participant.marker m USING (gid, incarnation, branch)";

const MARKERS_MAY_BE_READ: &str = "\
SELECT coalesce(bool_or(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')), false)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = 'pactum_participant' AND c.relname = 'marker'";

/// The branches that are prepared in this database, oldest first. If a cluster is given, only its branches.
///
/// # Errors
/// The branches could not be read.
pub(super) async fn scan(
    database: &mut Postgres,
    cluster: Option<&Cluster>,
) -> Result<Vec<Prepared>, Trouble> {
    let prefix = cluster.map_or_else(|| PreparedName::PREFIX.to_owned(), PreparedName::prefix_of);
    let listed = listed(database, &prefix).await?;
    let mut executions = BTreeMap::new();
    for cluster in listed.iter().map(|row| &row.name.cluster).collect::<BTreeSet<_>>() {
        executions
            .extend(database.executions(cluster).await?.into_iter().map(|one| (one.name, one.evidence)));
    }
    // What has ended between the two lists is left out.
    let with_evidence = |row: ServerRow| {
        let evidence = executions.remove(&row.name)?;
        let (xid, _) = evidence::read(&evidence).filter(|(xid, _)| low_half(*xid) == row.low_xid)?;
        let ServerRow { name, xid_age, owner, prepared_at, age, .. } = row;
        let (locks, blocks) = (Vec::new(), Vec::new());
        Some(Prepared {
            name,
            xid,
            database: 0,
            xid_age,
            owner,
            prepared_at,
            age,
            evidence,
            locks,
            row_locks: 0,
            blocks,
            marker: None,
        })
    };
    let mut found: Vec<Prepared> = listed.into_iter().filter_map(with_evidence).collect();
    if found.is_empty() {
        return Ok(found);
    }
    let markers =
        database.run(async |connection: &mut PgConnection| markers(connection, &found).await).await?;
    for (place, committed) in markers {
        found[place].marker = Some(committed);
    }
    Ok(found)
}

/// A prepared branch of another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Other {
    pub(super) name: PreparedName,
    pub(super) age: Duration,
}

/// The branches of other clusters that are prepared in this database, oldest first.
///
/// # Errors
/// The branches could not be read.
pub(super) async fn others(database: &mut Postgres, cluster: &Cluster) -> Result<Vec<Other>, Trouble> {
    let all = listed(database, PreparedName::PREFIX).await?.into_iter();
    Ok(all
        .filter(|row| row.name.cluster != *cluster)
        .map(|ServerRow { name, age, .. }| Other { name, age })
        .collect())
}

/// Adds the locks of each branch and the sessions that wait for it.
///
/// # Errors
/// Not everything could be read. Some locks and sessions may have been added.
pub(super) async fn examine(database: &mut Postgres, found: &mut [Prepared]) -> Result<(), Trouble> {
    let places: BTreeMap<String, usize> =
        found.iter().enumerate().map(|(place, branch)| (low_half(branch.xid), place)).collect();
    let xids: Vec<String> = places.keys().cloned().collect();
    let (locks, waiters) = database
        .run(async |connection: &mut PgConnection| {
            let locks = sqlx::query(LOCKS).bind(&xids).fetch_all(&mut *connection).await?;
            Ok((locks, sqlx::query(WAITERS).bind(&xids).fetch_all(connection).await?))
        })
        .await?;
    let read = |error: sqlx::Error| Trouble::Refused { code: String::new(), text: error.to_string() };
    for row in locks {
        if let Some(place) = places.get(row.try_get::<&str, _>(0).map_err(read)?) {
            let (relation, mode) = (row.try_get(1).map_err(read)?, row.try_get(2).map_err(read)?);
            found[*place].locks.push(Lock { relation, mode });
        }
    }
    for row in waiters {
        if let Some(place) = places.get(row.try_get::<&str, _>(0).map_err(read)?) {
            let waiting = row.try_get::<Option<f64>, _>(5).map_err(read)?;
            found[*place].blocks.push(Waiter {
                pid: row.try_get(1).map_err(read)?,
                user: row.try_get(2).map_err(read)?,
                application: row.try_get(3).map_err(read)?,
                waits_for: row.try_get(4).map_err(read)?,
                waiting: waiting.map(seconds),
                directly: row.try_get(6).map_err(read)?,
            });
        }
    }
    Ok(())
}

/// An xid as the server's views show it. It is unique among live xids.
fn low_half(xid: u64) -> String {
    (xid & 0xffff_ffff).to_string()
}

/// A row of the server's list. It is no evidence.
struct ServerRow {
    name: PreparedName,
    low_xid: String,
    xid_age: i64,
    owner: Option<String>,
    prepared_at: Option<Timestamp>,
    age: Duration,
}

async fn listed(database: &mut Postgres, prefix: &str) -> Result<Vec<ServerRow>, Trouble> {
    let read =
        async |connection: &mut PgConnection| sqlx::query_as(LISTED).bind(prefix).fetch_all(connection).await;
    let rows: Vec<(String, _, _, _, f64, f64)> = database.run(read).await?;
    // A name that has our prefix but not our format is not ours.
    let ours = rows.into_iter().filter_map(|(name, low_xid, xid_age, owner, at, age)| {
        Some(ServerRow {
            name: name.parse().ok()?,
            low_xid,
            xid_age,
            owner,
            prepared_at: timestamp(at),
            age: seconds(age),
        })
    });
    Ok(ours.collect())
}

/// The indexes of the branches that have a marker, each with the marker's value.
async fn markers(
    connection: &mut PgConnection,
    found: &[Prepared],
) -> Result<Vec<(usize, bool)>, sqlx::Error> {
    let readable: bool = sqlx::query_scalar(MARKERS_MAY_BE_READ).fetch_one(&mut *connection).await?;
    if !readable {
        return Ok(Vec::new());
    }
    let gids: Vec<uuid::Uuid> = found.iter().map(|branch| *branch.name.id.gid.as_uuid()).collect();
    let owners: Vec<uuid::Uuid> = found.iter().map(|branch| *branch.name.id.incarnation.as_uuid()).collect();
    let branches: Vec<String> = found.iter().map(|branch| branch.name.branch.to_string()).collect();
    let rows = sqlx::query(MARKERS).bind(gids).bind(owners).bind(branches).fetch_all(connection).await?;
    let mut markers = Vec::new();
    for row in rows {
        let (gid, owner): (uuid::Uuid, uuid::Uuid) = (row.try_get(0)?, row.try_get(1)?);
        let (branch, committed): (String, bool) = (row.try_get(2)?, row.try_get(3)?);
        let place = found.iter().position(|prepared| {
            let PreparedName { id, branch: its, .. } = &prepared.name;
            *id.gid.as_uuid() == gid && *id.incarnation.as_uuid() == owner && its.to_string() == branch
        });
        markers.extend(place.map(|place| (place, committed)));
    }
    Ok(markers)
}

/// A duration from the server. It is zero if the server's clock was set back.
fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or_default()
}

fn timestamp(epoch: f64) -> Option<Timestamp> {
    let since = Duration::try_from_secs_f64(epoch).ok()?;
    Timestamp::new(i64::try_from(since.as_secs()).ok()?, since.subsec_nanos().cast_signed()).ok()
}
