//! Pages of the log for operators. They work as in PostgreSQL; `postgres/operators/listing.rs` has the reasons.

use async_trait::async_trait;
use pactum_core::id::Gid;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::sql;
use super::values::{database, gids_text};
use crate::DecisionLogError;
use crate::listing::{PageFilter, Pages};

/// The condition that a gid is below `?1` and equals `?4`, where these are given. It is written as ranges, since an OR
/// would prevent the use of the key.
macro_rules! range {
    ($gid:literal) => {
        concat!($gid, " < coalesce(?1, 'g') AND ", $gid, " BETWEEN coalesce(?4, '') AND coalesce(?4, 'g')")
    };
}

/// The condition that the gid's hexadecimal digits start or end with `?2`.
macro_rules! part {
    ($gid:literal) => {
        concat!(
            "(?2 IS NULL OR replace(",
            $gid,
            ", '-', '') LIKE ?2 || '%' OR replace(",
            $gid,
            ", '-', '') LIKE '%' || ?2)"
        )
    };
}

/// The columns of a listed decision, and whether it is finished.
macro_rules! decided {
    () => {
        "SELECT d.gid, d.incarnation, d.number, d.decision, d.reason_kind, d.reason_message, d.branches,
       d.details, d.format, d.decided_at,
       (d.number = 0 OR d.number <= coalesce(i.finished_through, 0) OR i.recovered_at IS NOT NULL)
           AND NOT EXISTS (SELECT 1 FROM stragglers AS t WHERE t.gid = d.gid) AS finished "
    };
}

/// Lists at most `?3` decisions that pass the conditions above.
const DECIDED: &str = concat!(
    decided!(),
    "FROM decisions AS d LEFT JOIN incarnations AS i ON i.id = d.incarnation WHERE ",
    range!("d.gid"),
    " AND ",
    part!("d.gid"),
    " ORDER BY d.gid DESC LIMIT ?3"
);

/// As [`DECIDED`], but only unfinished ones among the 2000 newest below the bound.
const UNFINISHED_NEAR: &str = concat!(
    decided!(),
    "FROM (SELECT * FROM decisions AS d WHERE ",
    range!("d.gid"),
    " ORDER BY d.gid DESC LIMIT 2000) AS d LEFT JOIN incarnations AS i ON i.id = d.incarnation WHERE ",
    part!("d.gid"),
    " AND NOT finished ORDER BY d.gid DESC LIMIT ?3"
);

/// As [`DECIDED`], but all unfinished ones. CROSS JOIN and INDEXED BY make SQLite read the marks first, and then the
/// commits above each from the index alone, which also holds the gid. Of two lower bounds SQLite uses the first; the
/// second only makes the partial index usable.
const UNFINISHED: &str = concat!(
    "\
WITH RECURSIVE owners (incarnation) AS (
    SELECT min(incarnation) FROM decisions WHERE number > 0
    UNION ALL
    SELECT (SELECT min(d.incarnation) FROM decisions AS d WHERE d.number > 0 AND d.incarnation > o.incarnation)
    FROM owners AS o WHERE o.incarnation IS NOT NULL
), marks (id, mark) AS MATERIALIZED (
    SELECT i.id, i.finished_through FROM incarnations AS i WHERE i.recovered_at IS NULL
    UNION ALL
    SELECT o.incarnation, 0 FROM owners AS o WHERE o.incarnation IS NOT NULL
      AND NOT EXISTS (SELECT 1 FROM incarnations AS i WHERE i.id = o.incarnation)
), listed (gid) AS MATERIALIZED (
    SELECT t.gid FROM stragglers AS t WHERE ",
    range!("t.gid"),
    " AND ",
    part!("t.gid"),
    " AND (SELECT d.number FROM decisions AS d WHERE d.gid = t.gid) > 0
    ORDER BY t.gid DESC LIMIT ?3
), above (gid) AS MATERIALIZED (
    SELECT c.gid FROM marks AS m CROSS JOIN decisions AS c INDEXED BY decisions_to_recover
    WHERE c.incarnation = m.id AND c.number > m.mark AND c.number > 0 AND ",
    range!("c.gid"),
    " AND ",
    part!("c.gid"),
    " ORDER BY c.gid DESC LIMIT ?3
), page (gid) AS MATERIALIZED (
    SELECT gid FROM listed UNION SELECT gid FROM above ORDER BY gid DESC LIMIT ?3
) ",
    decided!(),
    "FROM page CROSS JOIN decisions AS d ON d.gid = page.gid
LEFT JOIN incarnations AS i ON i.id = d.incarnation ORDER BY d.gid DESC"
);

/// As [`DECIDED`], for prepare records.
const UNDECIDED: &str = concat!(
    "\
SELECT u.gid, u.incarnation, u.branches, u.details, u.format, u.began_at
FROM undecided AS u WHERE ",
    range!("u.gid"),
    " AND ",
    part!("u.gid"),
    " AND NOT EXISTS (SELECT 1 FROM decisions AS d WHERE d.gid = u.gid)
ORDER BY u.gid DESC LIMIT ?3"
);

#[async_trait]
impl Pages for SqliteConnection {
    type Row = SqliteRow;

    const DECIDED: &'static str = DECIDED;
    const UNFINISHED_NEAR: &'static str = UNFINISHED_NEAR;
    const UNFINISHED: &'static str = UNFINISHED;
    const UNDECIDED: &'static str = UNDECIDED;

    async fn page(
        &mut self,
        sql: &'static str,
        filter: &PageFilter,
        limit: u32,
    ) -> Result<Vec<SqliteRow>, DecisionLogError> {
        let [before, exact] = [filter.before, filter.exact].map(|gid| gid.map(|gid| gid.to_string()));
        let statement = sqlx::query(sql).bind(before).bind(&filter.part).bind(i64::from(limit)).bind(exact);
        statement.fetch_all(self).await.map_err(database)
    }

    async fn heuristics_of(&mut self, gids: &[Gid]) -> Result<Vec<SqliteRow>, DecisionLogError> {
        sqlx::query(sql::HEURISTICS_OF).bind(gids_text(gids)).fetch_all(self).await.map_err(database)
    }
}

#[cfg(test)]
mod tests;
