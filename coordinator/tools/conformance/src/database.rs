//! The participant's PostgreSQL database: shows what was really done there, and lets the rules end branches by hand.

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_guards::session::{self, Pooler, SharedSessions};
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Row as _};
use tokio::time::timeout;

/// How long to wait for a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The database.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    pool: PgPool,
    /// The server's system identifier.
    pub(crate) system: String,
    /// The name of the database.
    pub(crate) name: String,
}

/// A position in the history of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Anchor {
    pub(crate) system: String,
    pub(crate) timeline: u32,
    pub(crate) position: u64,
}

/// A prepared transaction.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub(crate) name: String,
    pub(crate) owner: String,
    /// The lower half of its xid.
    pub(crate) xid: u32,
}

impl Anchor {
    /// Reads the form that docs/reference/protocol.md gives.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let mut next = || parts.next();
        let (system, timeline, high, low) = (next()?, next()?, next()?, next()?);
        let is_form = timeline.len() == 8 && next().is_none() && system.parse::<u64>().is_ok();
        let half = |text: &str| u32::from_str_radix(text, 16).ok().map(u64::from);
        let timeline = u32::from_str_radix(timeline, 16).ok().filter(|_| is_form)?;
        Some(Self { system: system.to_owned(), timeline, position: half(high)? << 32 | half(low)? })
    }
}

impl std::fmt::Display for Anchor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (high, low) = (self.position >> 32, self.position & u64::from(u32::MAX));
        write!(f, "{}/{:08X}/{high:X}/{low:X}", self.system, self.timeline)
    }
}

/// `a/b` as a number.
const POSITION: &str = "SELECT (SELECT system_identifier::text FROM pg_control_system()), \
     substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), (pg_current_wal_insert_lsn() - '0/0')::bigint";

impl Database {
    /// Connects, and checks that the server can prepare transactions.
    pub(crate) async fn connect(url: &str) -> Result<Self, Failure> {
        let unreachable = "the database of --database cannot be reached";
        let options = match pactum_guards::primary::locate(url).await {
            Err(sqlx::Error::Configuration(error)) => {
                let failure = Failure::usage("--database is not a URL of PostgreSQL").because(&*error);
                return Err(failure.next("write it like postgres://user@host/database"));
            }
            found => found.cannot_connect(unreachable)?,
        };
        let pool = PgPoolOptions::new().max_connections(6).acquire_timeout(CONNECT_WITHIN);
        let pool = timeout(CONNECT_WITHIN, session::pool(pool, options, Pooler::Refused)).await;
        let pool = match pool.cannot_connect(unreachable)? {
            Err(error) if SharedSessions::caused(&error) => {
                return Err(Failure::usage("--database is a pooler that shares sessions")
                    .next("connect to the server itself"));
            }
            made => made.cannot_connect(unreachable)?,
        };
        let query = "SELECT (SELECT system_identifier::text FROM pg_control_system()), current_database()::text, \
                     current_setting('max_prepared_transactions')::int, pg_is_in_recovery()";
        let (system, name, room, standby): (_, _, i32, bool) =
            sqlx::query_as(query).fetch_one(&pool).await.cannot_connect(unreachable)?;
        if standby {
            return Err(
                Failure::usage("the server of --database is a standby").next("connect to the primary")
            );
        }
        if room == 0 {
            return Err(Failure::usage("the server of --database cannot prepare transactions")
                .cause("max_prepared_transactions is 0")
                .next("set it to 100, for example, and restart the server"));
        }
        Ok(Self { pool, system, name })
    }

    /// The identity that a participant registers for this database.
    pub(crate) fn identity(&self) -> String {
        format!("postgresql:{}/{}", self.system, self.name)
    }

    /// The transactions that are prepared in this database.
    pub(crate) async fn prepared(&self) -> Result<Vec<Prepared>, sqlx::Error> {
        let query = "SELECT gid, owner::text, transaction::text::bigint FROM pg_prepared_xacts \
                     WHERE database = current_database()";
        let rows: Vec<(String, String, i64)> = sqlx::query_as(query).fetch_all(&self.pool).await?;
        let read = |(name, owner, xid): (_, _, i64)| Prepared {
            name,
            owner,
            xid: u32::try_from(xid).unwrap_or_default(),
        };
        Ok(rows.into_iter().map(read).collect())
    }

    /// Where the server is now.
    pub(crate) async fn anchor(&self) -> Result<Anchor, sqlx::Error> {
        let (system, timeline, position): (String, String, i64) =
            sqlx::query_as(POSITION).fetch_one(&self.pool).await?;
        let timeline = u32::from_str_radix(&timeline, 16).unwrap_or_default();
        Ok(Anchor { system, timeline, position: u64::try_from(position).unwrap_or_default() })
    }

    /// How a transaction has ended: `committed`, `aborted`, `in progress` or unknown.
    pub(crate) async fn status(&self, xid: &str) -> Result<String, sqlx::Error> {
        let query = sqlx::query("SELECT pg_xact_status($1::text::xid8)").bind(xid);
        let status: Option<String> = query.fetch_one(&self.pool).await?.try_get(0)?;
        Ok(status.unwrap_or_else(|| "unknown".into()))
    }

    /// Commits a prepared transaction, or rolls it back.
    pub(crate) async fn end(&self, name: &str, commit: bool) -> Result<(), sqlx::Error> {
        let verb = if commit { "COMMIT" } else { "ROLLBACK" };
        let statement = format!("{verb} PREPARED '{}'", name.replace('\'', "''"));
        sqlx::raw_sql(AssertSqlSafe(statement)).execute(&self.pool).await.map(drop)
    }

    /// Prepares an empty transaction as this role, and returns its xid.
    pub(crate) async fn prepare(&self, owner: &str, name: &PreparedName) -> Result<String, sqlx::Error> {
        let (mut connection, xid) = self.begin(owner).await?;
        sqlx::raw_sql(AssertSqlSafe(format!("PREPARE TRANSACTION '{name}'")))
            .execute(&mut connection)
            .await?;
        Ok(xid)
    }

    /// Runs an empty transaction to its end, and returns its xid.
    pub(crate) async fn ended(&self, commit: bool) -> Result<String, sqlx::Error> {
        let (mut connection, xid) = self.begin("").await?;
        sqlx::raw_sql(if commit { "COMMIT" } else { "ROLLBACK" }).execute(&mut connection).await?;
        Ok(xid)
    }

    /// Begins a transaction, which ends with the connection, and returns its xid.
    pub(crate) async fn begin(&self, owner: &str) -> Result<(PgConnection, String), sqlx::Error> {
        let mut connection = self.pool.acquire().await?.detach();
        let role =
            if owner.is_empty() { "NONE".into() } else { format!("\"{}\"", owner.replace('"', "\"\"")) };
        // The role is for this transaction only, but the connection is not used for another.
        sqlx::raw_sql(AssertSqlSafe(format!("BEGIN; SET LOCAL ROLE {role}")))
            .execute(&mut connection)
            .await?;
        let xid = sqlx::query_scalar("SELECT pg_current_xact_id()::text").fetch_one(&mut connection).await?;
        Ok((connection, xid))
    }

    /// The tables that a transaction has written to, from its locks.
    pub(crate) async fn written(&self, xid: u32) -> Result<Vec<String>, sqlx::Error> {
        let query = "SELECT DISTINCT c.oid::regclass::text FROM pg_locks l JOIN pg_class c ON c.oid = l.relation \
             WHERE l.mode = 'RowExclusiveLock' AND l.database = (SELECT oid FROM pg_database \
                 WHERE datname = current_database()) AND c.relkind IN ('r', 'p') \
               AND c.relnamespace <> 'pg_catalog'::regnamespace AND l.virtualtransaction = ( \
                 SELECT virtualtransaction FROM pg_locks WHERE locktype = 'transactionid' \
                    AND mode = 'ExclusiveLock' AND granted AND transactionid::text = $1)";
        sqlx::query_scalar(query).bind(xid.to_string()).fetch_all(&self.pool).await
    }

    /// The transactions that hold a lock for writing on these tables.
    pub(crate) async fn writers(&self, tables: &[String]) -> Result<Vec<String>, sqlx::Error> {
        let query = "SELECT DISTINCT virtualtransaction FROM pg_locks WHERE mode = 'RowExclusiveLock' AND granted \
                     AND relation = ANY (SELECT t::regclass FROM unnest($1) t)";
        sqlx::query_scalar(query).bind(tables).fetch_all(&self.pool).await
    }

    /// The names of the branches that have a session at this server.
    pub(crate) async fn session_names(&self) -> Result<Vec<String>, sqlx::Error> {
        let query = concat!("SELECT name FROM (", pactum_guards::named_sessions!(), ") named");
        sqlx::query_scalar(query).fetch_all(&self.pool).await
    }

    /// Ends the sessions that have written and have this name. Returns whether there was one, when all are gone.
    pub(crate) async fn terminate(&self, name: &str) -> Result<bool, sqlx::Error> {
        let query = concat!(
            "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity \
             WHERE datname = current_database() AND backend_xid IS NOT NULL AND ",
            pactum_guards::is_session_of!("$1")
        );
        let ended: Vec<bool> = sqlx::query_scalar(query).bind(name).fetch_all(&self.pool).await?;
        Ok(!ended.is_empty() && ended.into_iter().all(|ended| ended))
    }

    /// The 64-bit xid of a transaction that has not ended, from its lower half.
    pub(crate) async fn full_xid(&self, low: u32) -> Result<u64, sqlx::Error> {
        let query = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint";
        let next: i64 = sqlx::query(query).fetch_one(&self.pool).await?.try_get(0)?;
        Ok(nearest(low, u64::try_from(next).unwrap_or_default()))
    }

    /// Keeps all others from writing to these tables.
    pub(crate) async fn lock(&self, tables: &[String]) -> Result<Barrier, sqlx::Error> {
        let mut connection = self.pool.acquire().await?.detach();
        let tables = tables.join(", ");
        let lock =
            format!("BEGIN; SET LOCAL lock_timeout = '10s'; LOCK TABLE {tables} IN SHARE ROW EXCLUSIVE MODE");
        sqlx::raw_sql(AssertSqlSafe(lock)).execute(&mut connection).await?;
        let row = sqlx::query("SELECT pg_backend_pid()").fetch_one(&mut connection).await?;
        Ok(Barrier { pid: row.try_get(0)?, _connection: connection, database: self.clone() })
    }
}

/// The number nearest to `next` whose lower half is `low`. A prepared transaction can be the newest one of all.
fn nearest(low: u32, next: u64) -> u64 {
    let after = next & !u64::from(u32::MAX) | u64::from(low);
    let half = 1 << 31;
    if after > next + half {
        after.saturating_sub(1 << 32)
    } else if after + half < next {
        after + (1 << 32)
    } else {
        after
    }
}

/// Tables that are locked until this is dropped.
#[derive(Debug)]
pub(crate) struct Barrier {
    _connection: PgConnection,
    pid: i32,
    database: Database,
}

impl Barrier {
    /// The sessions that wait for the tables.
    pub(crate) async fn waiting(&self) -> Result<Vec<i32>, sqlx::Error> {
        let query =
            "SELECT DISTINCT pid FROM pg_locks WHERE NOT granted AND $1 = ANY (pg_blocking_pids(pid))";
        sqlx::query_scalar(query).bind(self.pid).fetch_all(&self.database.pool).await
    }

    /// Cancels the statements that wait, so that the work fails.
    pub(crate) async fn cancel(&self) -> Result<(), sqlx::Error> {
        for pid in self.waiting().await? {
            sqlx::query("SELECT pg_cancel_backend($1)").bind(pid).execute(&self.database.pool).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xid_is_completed_also_around_a_wrap() {
        for (low, next, xid) in [
            (824, 824, 824),
            (824, 823, 824),
            (u32::MAX, (1 << 32) + 5, (1 << 32) - 1),
            (3, (1 << 32) - 2, (1 << 32) + 3),
            (7, (5 << 32) + 9, (5 << 32) + 7),
        ] {
            assert_eq!(nearest(low, next), xid);
        }
    }

    #[test]
    fn an_anchor_reads_back_as_itself() {
        let text = "7431902/00000001/2F/A0";
        assert_eq!(Anchor::parse(text).unwrap().to_string(), text);
        for bad in [
            "",
            "7431902",
            "7431902/1/2F/A0",
            "7431902/00000001/2FA0",
            "x/00000001/2F/A0",
            "1/00000001/2F/A0/",
        ] {
            assert!(Anchor::parse(bad).is_none(), "{bad}");
        }
    }
}
