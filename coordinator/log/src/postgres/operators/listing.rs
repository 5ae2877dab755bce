//! Pages of the log for operators. The cost depends on the size of the page, not on the size of the log.
//!
//! Finish marks say which commits are unfinished. No column does, so there is no index for them in gid order.
//! `UNFINISHED_NEAR` first reads the newest rows below the page's bound. While a resource is unavailable, most of them
//! are unfinished and fill the page. Otherwise `UNFINISHED` reads the list of stragglers, which has its own key, and
//! sorts the commits above the marks. These are few, unless the mark of some incarnation does not move.
//!
//! Each sub-select with a LIMIT or OFFSET is an optimization fence. Without it the server would misjudge these
//! conditions and join all rows.

use async_trait::async_trait;
use pactum_core::id::Gid;
use sqlx::postgres::PgRow;

use crate::DecisionLogError;
use crate::listing::{PageFilter, Pages};
use crate::postgres::connections::session::Session;
use crate::postgres::{sql, uuids};

/// The condition that a gid is below `$1` and equals `$4`, where these are given. It is written as ranges, since an OR
/// would prevent the use of the key.
macro_rules! range {
    ($gid:literal) => {
        concat!(
            $gid,
            " < coalesce($1, 'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid) AND ",
            $gid,
            " BETWEEN coalesce($4, '00000000-0000-0000-0000-000000000000'::uuid)
                  AND coalesce($4, 'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid)"
        )
    };
}

/// The condition that the gid's hexadecimal digits start or end with `$2`.
macro_rules! part {
    ($gid:literal) => {
        concat!(
            "($2::text IS NULL OR replace(",
            $gid,
            "::text, '-', '') LIKE $2 || '%' OR replace(",
            $gid,
            "::text, '-', '') LIKE '%' || $2)"
        )
    };
}

/// The columns of a listed decision, and whether it is finished.
macro_rules! decided {
    () => {
        "SELECT d.gid, d.incarnation, d.number, d.decision, d.reason_kind, d.reason_message, d.branches,
       d.details, d.format, (extract(epoch FROM d.decided_at) * 1000000)::int8 AS decided_at,
       (d.number = 0 OR d.number <= coalesce(p.finished_through, 0) OR i.recovered_at IS NOT NULL)
           AND NOT EXISTS (SELECT FROM pactum.stragglers t WHERE t.gid = d.gid) AS finished "
    };
}

/// The joins that [`decided`] needs.
macro_rules! owners {
    () => {
        " LEFT JOIN pactum.incarnations i ON i.id = d.incarnation
LEFT JOIN pactum.progress p ON p.incarnation = d.incarnation "
    };
}

/// Lists at most `$3` decisions that pass the conditions above. It leaves out promises (`member/votes.rs`), which are
/// in the same table.
const DECIDED: &str = concat!(
    decided!(),
    "FROM pactum.decisions d",
    owners!(),
    "WHERE ",
    range!("d.gid"),
    " AND ",
    part!("d.gid"),
    " AND d.reason_kind IS DISTINCT FROM 'promise' ORDER BY d.gid DESC LIMIT $3"
);

/// As [`DECIDED`], but only unfinished ones among the 2000 newest below the bound.
const UNFINISHED_NEAR: &str = concat!(
    "SELECT * FROM (",
    decided!(),
    "FROM (SELECT * FROM pactum.decisions d WHERE ",
    range!("d.gid"),
    " ORDER BY d.gid DESC LIMIT 2000) d",
    owners!(),
    "WHERE ",
    part!("d.gid"),
    ") d WHERE NOT d.finished ORDER BY d.gid DESC LIMIT $3"
);

/// As [`DECIDED`], but for all unfinished commits. An owner without a row counts as ended, with nothing finished. The
/// index is searched for the next owner repeatedly, to avoid reading all commits.
const UNFINISHED: &str = concat!(
    "\
WITH RECURSIVE owners AS (
    (SELECT incarnation FROM pactum.decisions WHERE number > 0 ORDER BY incarnation LIMIT 1)
    UNION ALL
    SELECT (SELECT d.incarnation FROM pactum.decisions d
            WHERE d.number > 0 AND d.incarnation > o.incarnation ORDER BY d.incarnation LIMIT 1)
    FROM owners o WHERE o.incarnation IS NOT NULL
), marks AS MATERIALIZED (
    SELECT i.id, coalesce(p.finished_through, 0) AS mark
    FROM pactum.incarnations i LEFT JOIN pactum.progress p ON p.incarnation = i.id
    WHERE i.recovered_at IS NULL
    UNION ALL
    SELECT o.incarnation, 0 FROM owners o WHERE o.incarnation IS NOT NULL
      AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = o.incarnation)
), listed AS MATERIALIZED (
    SELECT t.gid FROM pactum.stragglers t WHERE ",
    range!("t.gid"),
    " AND ",
    part!("t.gid"),
    " AND (SELECT d.number FROM pactum.decisions d WHERE d.gid = t.gid) > 0
    ORDER BY t.gid DESC LIMIT $3
), above AS MATERIALIZED (
    SELECT a.gid FROM marks m CROSS JOIN LATERAL (
        SELECT c.gid FROM (
            SELECT d.gid FROM pactum.decisions d
            WHERE d.incarnation = m.id AND d.number > 0 AND d.number > m.mark OFFSET 0) c
        WHERE ",
    range!("c.gid"),
    " AND ",
    part!("c.gid"),
    " ORDER BY c.gid DESC LIMIT $3) a
), page AS MATERIALIZED (
    SELECT u.gid FROM (SELECT gid FROM listed UNION SELECT gid FROM above) u ORDER BY u.gid DESC LIMIT $3
) ",
    decided!(),
    "FROM page CROSS JOIN LATERAL (SELECT * FROM pactum.decisions d WHERE d.gid = page.gid OFFSET 0) d",
    owners!(),
    "ORDER BY d.gid DESC"
);

/// As [`DECIDED`], for prepare records.
const UNDECIDED: &str = concat!(
    "\
SELECT u.gid, u.incarnation, u.branches, u.details, u.format,
       (extract(epoch FROM now() - u.began_at) * 1000)::int8 AS age_millis
FROM pactum.undecided u WHERE ",
    range!("u.gid"),
    " AND ",
    part!("u.gid"),
    " AND (SELECT d.number FROM pactum.decisions d WHERE d.gid = u.gid) IS NULL
ORDER BY u.gid DESC LIMIT $3"
);

#[async_trait]
impl Pages for Session {
    type Row = PgRow;

    const DECIDED: &'static str = DECIDED;
    const UNFINISHED_NEAR: &'static str = UNFINISHED_NEAR;
    const UNFINISHED: &'static str = UNFINISHED;
    const UNDECIDED: &'static str = UNDECIDED;

    async fn page(
        &mut self,
        sql: &'static str,
        filter: &PageFilter,
        limit: u32,
    ) -> Result<Vec<PgRow>, DecisionLogError> {
        let statement = sqlx::query(sql).bind(filter.before).bind(&filter.part).bind(i64::from(limit));
        Ok(self.rows(statement.bind(filter.exact)).await?)
    }

    async fn heuristics_of(&mut self, gids: &[Gid]) -> Result<Vec<PgRow>, DecisionLogError> {
        Ok(self.rows(sqlx::query(sql::HEURISTICS_OF).bind(uuids(gids))).await?)
    }
}

#[cfg(test)]
mod tests;
