//! Keeps the names of branches out of `pg_stat_statements`.
//!
//! Before version 18, that extension makes an entry for each text of a `SET`, and before 17 of `PREPARE TRANSACTION` and
//! `COMMIT PREPARED`. These would evict the user's entries. So `track_utility` is turned off if the role may do that: for good in
//! Pactum's own sessions, and around Pactum's statements in those of a service.

use sqlx::{AssertSqlSafe, PgConnection, Row as _};

/// The name under which a resource reports the [cure](Tracking::cure) among its settings.
pub const SETTING: &str = "pg_stat_statements";

/// What happens without the cure.
pub const PROBLEM: &str = "each branch adds entries to pg_stat_statements, which evict yours";

/// These take no snapshot, but fail unless [`Tracking::may_pause`].
pub const PAUSE: &str = "SET LOCAL pg_stat_statements.track_utility = off";

/// Undoes [`PAUSE`].
pub const RESUME: &str = "SET LOCAL pg_stat_statements.track_utility = on";

const VERSION: &str = "SELECT current_setting('server_version_num')::int \
    WHERE current_setting('pg_stat_statements.track', true) <> 'none'";

/// `$1` whether other logins have branches. It ends with a condition for whether the role `r` may turn tracking off.
const CURE: &str = "\
WITH spared AS (
    SELECT setrole FROM pg_catalog.pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
      AND setting ~* '^pg_stat_statements[.]track_utility=(of|f|n|0)'
), own AS (
    SELECT r.oid, r.rolsuper, s.reset_val = 'on' AS is_tracked FROM pg_catalog.pg_roles r, pg_catalog.pg_settings s
    WHERE r.rolname = session_user AND s.name = 'pg_stat_statements.track_utility'
)
SELECT CASE count(*) WHEN 0 THEN NULL WHEN 1 THEN 'ALTER ROLE ' || min(quote_ident(r.rolname))
       ELSE 'ALTER DATABASE ' || quote_ident(current_database()) END || ' SET pg_stat_statements.track_utility = off'
FROM pg_catalog.pg_roles r, own
WHERE CASE WHEN r.oid = own.oid THEN own.is_tracked
      ELSE $1 AND r.rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT')
           AND (own.rolsuper OR pg_has_role(r.oid, current_user, 'MEMBER'))
           AND (own.is_tracked OR own.oid IN (TABLE spared)) AND NOT EXISTS (SELECT FROM spared WHERE setrole IN (0, r.oid)) END
  AND NOT ";

/// A server that has the extension, and would make such entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tracking {
    /// Since version 15, the right to change a setting can be granted.
    has_grants: bool,
}

impl Tracking {
    /// `None` for other servers.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn of(session: &mut PgConnection) -> sqlx::Result<Option<Self>> {
        // It is not prepared, since some callers deallocate all statements of the session.
        let rows = sqlx::raw_sql(VERSION).fetch_all(session).await?;
        let version: Option<i32> = rows.first().map(|row| row.try_get(0)).transpose()?;
        Ok(version
            .filter(|version| *version < 180_000)
            .map(|version| Self { has_grants: version >= 150_000 }))
    }

    /// A condition: whether the session tracks such statements, and its present role may turn that off.
    pub fn may_pause(self) -> &'static str {
        if self.has_grants {
            "(current_setting('pg_stat_statements.track_utility', true) = 'on' \
             AND has_parameter_privilege('pg_stat_statements.track_utility', 'SET'))"
        } else {
            "(current_setting('pg_stat_statements.track_utility', true) = 'on' AND current_setting('is_superuser') = 'on')"
        }
    }

    /// The statement for a superuser, if the session's login cannot avoid the entries. `has_clients`: also if another login cannot,
    /// whose branches this session could end.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn cure(self, session: &mut PgConnection, has_clients: bool) -> sqlx::Result<Option<String>> {
        let may = if self.has_grants {
            "has_parameter_privilege(r.oid, 'pg_stat_statements.track_utility', 'SET')"
        } else {
            "r.rolsuper"
        };
        sqlx::query_scalar(AssertSqlSafe(format!("{CURE}{may}"))).bind(has_clients).fetch_one(session).await
    }
}

/// Turns tracking off in one of Pactum's own sessions, if its role may.
///
/// # Errors
/// A statement failed.
pub async fn spare(session: &mut PgConnection) -> sqlx::Result<()> {
    if let Some(tracking) = Tracking::of(session).await? {
        let sql = format!(
            "SELECT set_config('pg_stat_statements.track_utility', 'off', false) WHERE {}",
            tracking.may_pause()
        );
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(session).await?;
    }
    Ok(())
}
