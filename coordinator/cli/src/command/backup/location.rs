//! Notices the URL of another database on the right server.
//!
//! The log does not name a branch's database, but it has the branch's xid. All databases of a server share the xids, so a row
//! that carries one shows where the branch ran. Only such a row refuses a URL. Finding none proves nothing, since the rows may
//! have been changed again, or be out of sight.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

use super::database::Database;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};

/// How many of a resource's newest transactions are looked for.
pub(super) const XIDS_MAX: usize = 8;

/// The search is optional, so it waits for no migration, and reads no whole table.
const BEGIN: &str =
    "BEGIN READ ONLY; SET LOCAL lock_timeout = '100ms'; SET LOCAL enable_seqscan = off; SET LOCAL jit = off";

/// Returns a query for those of the xids `$1` that have written to the last pages of the busiest tables.
const SEARCH: &str = "\
SELECT string_agg(format('SELECT DISTINCT xmin::text FROM ONLY %s WHERE ctid >= ''(%s,0)'' AND xmin::text = ANY ($1)', oid::regclass,
                         greatest(pg_relation_size(oid) / current_setting('block_size')::int - 32, 0)), ' UNION ')
FROM (SELECT oid FROM pg_class
      WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384 AND NOT row_security_active(oid)
        AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT')
      ORDER BY pg_stat_get_tuples_inserted(oid) + pg_stat_get_tuples_updated(oid) DESC LIMIT 32) tables";

const OPEN_DATABASES: &str = "\
SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate AND has_database_privilege(oid, 'CONNECT')";

/// The xids, newest first, that are newer than all that `database` shows. An old copy of the right database shows older ones.
pub(super) async fn unseen(database: &mut Database, xids: &[u64]) -> Vec<String> {
    // A row has the lower half of its xid.
    let xids: Vec<String> = xids.iter().map(|xid| (xid & u64::from(u32::MAX)).to_string()).collect();
    let seen = search(&mut database.session, &xids).await.unwrap_or_default();
    xids.into_iter().take_while(|xid| !seen.contains(xid)).collect()
}

/// Refuses a database whose [`unseen`] xids are in another one. Each database of a server is searched at most once.
pub(super) async fn check(mut doubtful: Vec<(&mut Database, Vec<String>)>) -> Result<(), Failure> {
    doubtful.retain(|(_, xids)| !xids.is_empty());
    doubtful.sort_by(|one, other| one.0.server.cmp(&other.0.server));
    for of_server in doubtful.chunk_by_mut(|one, other| one.0.server == other.0.server) {
        let xids: Vec<String> = of_server.iter().flat_map(|(_, xids)| xids.clone()).collect();
        let names =
            sqlx::query_scalar::<_, String>(OPEN_DATABASES).fetch_all(&mut of_server[0].0.session).await;
        for name in names.context("cannot list the databases of a server")? {
            let Ok(mut session) = of_server[0].0.neighbour(&name).await else { continue };
            let seen = search(&mut session, &xids).await.unwrap_or_default();
            sqlx::Connection::close(session).await.ok();
            for (database, xids) in &*of_server {
                let given = database.origin().database;
                if given != name && xids.iter().any(|xid| seen.contains(xid)) {
                    let problem = format!(
                        "the last transactions in {} ran in the database {name}, but its URL names {given}",
                        database.name
                    );
                    return Err(Failure::new(Exit::Refused, problem)
                        .next("give the URL that the services use. If they have just moved, let a transaction commit first"));
                }
            }
        }
    }
    Ok(())
}

async fn search(session: &mut PgConnection, xids: &[String]) -> sqlx::Result<Vec<String>> {
    if xids.is_empty() {
        return Ok(Vec::new());
    }
    session.execute(BEGIN).await?;
    let found = match sqlx::query_scalar::<_, Option<String>>(SEARCH).fetch_one(&mut *session).await {
        Ok(Some(query)) => sqlx::query_scalar(AssertSqlSafe(query)).bind(xids).fetch_all(&mut *session).await,
        other => other.map(|_| Vec::new()),
    };
    session.execute("ROLLBACK").await?;
    found
}
