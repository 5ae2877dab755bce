//! The synchronous standbys of a PostgreSQL server.

use sqlx::PgConnection;

/// What to do about a [`shortage`].
pub const CURE: &str = "start the missing standby, or require fewer in synchronous_standby_names";

const WANTED: &str = "SELECT current_setting('synchronous_standby_names') \
    WHERE has_table_privilege('pg_catalog.pg_stat_replication', 'SELECT')";

/// A role without `pg_monitor` sees only the name of a standby. It counts then if that name may be meant.
const PRESENT: &str = "\
SELECT count(*) FROM pg_catalog.pg_stat_replication
WHERE coalesce(sync_state IN ('sync', 'quorum'), strpos($1, '*') > 0 OR strpos(lower($1), lower(application_name)) > 0)";

/// How many standbys a commit waits for with this `synchronous_standby_names`.
///
/// Forms (PostgreSQL manual, *Replication, Primary Server*): `FIRST n (…)`, `ANY n (…)`, `n (…)`, and a bare list or
/// `*`, which means one. The blank before the bracket may be missing: `ANY 1(a)`.
pub fn required(names: &str) -> u32 {
    let names = names.trim();
    if names.is_empty() {
        return 0;
    }
    let Some((before, _)) = names.split_once('(') else { return 1 };
    let number = before.split_whitespace().last().and_then(|number| number.parse().ok());
    // `a, "b (c"` is a list in which a name contains a bracket.
    number.unwrap_or(1)
}

/// Says what is missing, if commits wait for more standbys than the server has.
///
/// # Errors
/// A statement failed.
pub async fn shortage(session: &mut PgConnection) -> sqlx::Result<Option<String>> {
    let names: Option<String> = sqlx::query_scalar(WANTED).fetch_optional(&mut *session).await?;
    let Some(names) = names.filter(|names| !names.is_empty()) else { return Ok(None) };
    let present: i64 = sqlx::query_scalar(PRESENT).bind(&names).fetch_one(session).await?;
    let required = required(&names);
    Ok((present < i64::from(required)).then(|| {
        format!("{present} of {required} synchronous standbys (synchronous_standby_names = {names}), so its commits wait")
    }))
}
