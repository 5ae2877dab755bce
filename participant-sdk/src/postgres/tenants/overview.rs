//! What one session can see of all databases of its server. None of it needs a special right.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::PreparedName;
use pactum_guards::server_run;
use sqlx::PgConnection;

use crate::postgres::sessions::sql::is_lost;

/// Changes with the name of a database, with its rights and with its settings. A name itself may not fit the encoding of the session.
macro_rules! stamp {
    () => {
        "hashtextextended(concat(datname, datconnlimit, datacl, (SELECT setconfig FROM pg_catalog.pg_db_role_setting \
             WHERE setdatabase = pg_database.oid AND setrole = 0)), 0)"
    };
}

const HOME: &str = concat!(
    "SELECT (SELECT system_identifier FROM pg_catalog.pg_control_system()), ",
    server_run!(),
    ", oid::int8, ",
    stamp!(),
    ", (SELECT oid::int8 FROM pg_catalog.pg_roles WHERE rolname = session_user AND coalesce(rolvaliduntil > now(), true)), \
     datconnlimit >= 0 OR EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = session_user AND rolconnlimit >= 0), \
     current_setting('max_connections')::int4 FROM pg_catalog.pg_database WHERE datname = current_database()"
);

const SERVER: &str = concat!(
    "WITH prepared AS (SELECT oid, datname FROM pg_catalog.pg_database \
          WHERE datname IN (SELECT database FROM pg_catalog.pg_prepared_xacts WHERE starts_with(gid, $1))) \
     SELECT (SELECT system_identifier FROM pg_catalog.pg_control_system()), ",
    server_run!(),
    ", ARRAY(SELECT oid::int8 FROM prepared), \
       ARRAY(SELECT datname::text FROM prepared WHERE datname ~ '^[ -~]+$'), \
       ARRAY(SELECT oid::int8 FROM pg_catalog.pg_roles WHERE rolcanlogin AND coalesce(rolvaliduntil > now(), true)), \
       array_agg(oid::int8), array_agg(",
    stamp!(),
    "), array_agg(pg_stat_get_db_tuples_inserted(oid)) FROM pg_catalog.pg_database WHERE datallowconn"
);

/// Each login sees the locks and the database of all sessions, but not their wait events.
const WAITING: &str = "SELECT DISTINCT datid::int8 FROM pg_catalog.pg_locks JOIN pg_catalog.pg_stat_activity USING (pid) \
     WHERE NOT granted AND datid IS NOT NULL";

type ServerRow = (i64, String, Vec<i64>, Vec<String>, Vec<i64>, Vec<i64>, Vec<i64>, Vec<i64>);

/// A server from its start to its end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServerRun {
    system: i64,
    started: String,
}

/// Where a session of a database has found itself.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) run: ServerRun,
    pub(crate) database: i64,
    stamp: i64,
    /// `None` if it works although its password has expired, as with a certificate.
    login: Option<i64>,
    /// The database or the login has a `CONNECTION LIMIT`.
    pub(crate) is_limited: bool,
    pub(super) max_connections: i32,
}

impl Home {
    pub(super) async fn read(session: &mut PgConnection) -> sqlx::Result<Self> {
        let (system, started, database, stamp, login, is_limited, max_connections) =
            sqlx::query_as(HOME).fetch_one(session).await?;
        Ok(Self { run: ServerRun { system, started }, database, stamp, login, is_limited, max_connections })
    }
}

/// Databases and logins are known by their OIDs.
pub(crate) struct Overview {
    pub(crate) run: ServerRun,
    /// The databases with branches of any cluster.
    pub(crate) prepared: BTreeSet<i64>,
    pub(super) prepared_names: BTreeSet<String>,
    /// Those in which a session waits for a lock, unless the locks are withheld.
    pub(super) waiting: Option<Vec<i64>>,
    /// How many rows were ever inserted in each, by the server's statistics.
    pub(super) inserted: BTreeMap<i64, i64>,
    stamps: BTreeMap<i64, i64>,
    logins: BTreeSet<i64>,
}

impl Overview {
    pub(super) async fn read(session: &mut PgConnection) -> sqlx::Result<Self> {
        let row: ServerRow =
            sqlx::query_as(SERVER).bind(PreparedName::PREFIX).fetch_one(&mut *session).await?;
        let (system, started, prepared, names, logins, databases, stamps, inserted) = row;
        let waiting = match sqlx::query_scalar::<_, i64>(WAITING).fetch_all(session).await {
            Err(error) if is_lost(&error) => return Err(error),
            read => read.ok(),
        };
        Ok(Self {
            run: ServerRun { system, started },
            prepared: prepared.into_iter().collect(),
            prepared_names: names.into_iter().collect(),
            waiting,
            inserted: databases.iter().copied().zip(inserted).collect(),
            stamps: databases.into_iter().zip(stamps).collect(),
            logins: logins.into_iter().collect(),
        })
    }

    /// Whether it shows this database and its login unchanged. Another run may be that of a promoted clone.
    pub(super) fn shows(&self, home: &Home) -> bool {
        self.run == home.run
            && self.stamps.get(&home.database) == Some(&home.stamp)
            && home.login.is_none_or(|login| self.logins.contains(&login))
    }
}
