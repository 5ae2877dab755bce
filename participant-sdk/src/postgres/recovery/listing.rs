//! Lists the branches that are prepared in this database.

use std::collections::BTreeSet;

use pactum_timers::sdk::LISTING_TURN;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};
use tokio::time::timeout;

use super::evidence::{self, Anchor};
use crate::participant::hook_error::HookError;
use crate::participant::resource::PreparedBranch;
use crate::postgres::state::PostgresDatabase;
use crate::sql::limits::bounded;

/// The hook `recover`: lists the names of our cluster only.
pub(crate) async fn recover(
    inner: &PostgresDatabase,
    prefix: &str,
) -> Result<Vec<PreparedBranch>, HookError> {
    // Wait behind the branches whose decisions are known. After an outage those are the most, and they need not
    // be listed once they have ended. But limit the wait, since only this list finds the others.
    let _turn = timeout(LISTING_TURN.get(), inner.phase_two().turns.acquire()).await;
    let mut control = inner.control().await?;
    let scan = async {
        let rows = sqlx::query(
            // The snapshot is taken only once, in a subquery: each one sorts all prepared transactions.
            "SELECT gid, transaction::text, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text), \
                    (SELECT system_identifier::text FROM pg_control_system()), \
                    substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), \
                    pg_current_wal_flush_lsn()::text \
               FROM pg_catalog.pg_prepared_xacts \
              WHERE database = current_database() AND starts_with(gid, $1) \
              ORDER BY prepared",
        )
        .bind(prefix)
        .fetch_all(control.session())
        .await?;
        let found = read_prepared(control.session(), &rows).await?;
        Ok(found.into_iter().map(|(branch, ..)| branch).collect())
    };
    let found = bounded(scan).await;
    control.conclude(found, "scanning for prepared branches").map_err(HookError::from)
}

/// Reads rows that begin with the columns of the query in [`recover`]. Returns each branch with its xid and its row, and
/// leaves out those that have ended meanwhile.
pub(super) async fn read_prepared<'r>(
    session: &mut PgConnection,
    rows: &'r [PgRow],
) -> Result<Vec<(PreparedBranch, u64, &'r PgRow)>, sqlx::Error> {
    let still = still_prepared(session, rows).await?;
    let mut found = Vec::with_capacity(rows.len());
    for row in rows {
        let name: &str = row.try_get(0)?;
        // A name that does not parse is not Pactum's.
        let (true, Ok(name)) = (still.contains(name), name.parse()) else { continue };
        let (low, next): (String, String) = (row.try_get(1)?, row.try_get(2)?);
        let columns: [String; 3] = [row.try_get(3)?, row.try_get(4)?, row.try_get(5)?];
        let anchor = Anchor::from_columns(&columns[0], &columns[1], &columns[2])
            .ok_or_else(|| sqlx::Error::Protocol(format!("unreadable identity {columns:?}")))?;
        let xid = evidence::xid_of(&low, &next)?;
        found.push((PreparedBranch { name, evidence: evidence::evidence(xid, &anchor) }, xid, row));
    }
    Ok(found)
}

/// Which of these names are still prepared.
///
/// The server lists the prepared transactions first, and reads each xid only when it returns the row. If a
/// transaction has ended in between, the row shows the xid of another one (`pg_prepared_xact` in
/// `twophase.c`). If a second query still shows the name, the first row was correct.
async fn still_prepared(session: &mut PgConnection, rows: &[PgRow]) -> Result<BTreeSet<String>, sqlx::Error> {
    if rows.is_empty() {
        return Ok(BTreeSet::new());
    }
    let names: Vec<String> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
    // A join, so that the server hashes the names. With a list it would compare each row with every name.
    let query = sqlx::query_scalar(
        "SELECT gid FROM pg_catalog.pg_prepared_xacts JOIN unnest($1::text[]) AS read (name) ON gid = name",
    );
    Ok(query.bind(names).fetch_all(session).await?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sqlx::postgres::PgPoolOptions;

    use super::*;
    use crate::postgres::PostgresResource;

    /// Ending branches may keep all turns busy for hours.
    #[tokio::test(start_paused = true)]
    async fn a_list_goes_on_without_a_turn_when_none_is_to_be_had() {
        let pool = PgPoolOptions::new().connect_lazy("postgres://127.0.0.1:1/none").unwrap();
        let resource = PostgresResource::new("bank", pool).unwrap().ending_connections(2);
        let _all = resource.inner.phase_two().turns.acquire().await.unwrap();
        let listed = timeout(Duration::from_mins(1), recover(&resource.inner, "pactum:")).await;
        // It got as far as asking for a connection.
        let refused = listed.expect("the list waits for ever").unwrap_err();
        assert!(refused.to_string().contains("no connection"), "{refused}");
    }
}
