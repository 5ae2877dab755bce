//! What operators should know of a database besides its branches: a second primary, a missing standby, and waiting messages.

use std::time::Duration;

use pactum_core::id::ResourceName;
use pactum_guards::standbys;
use pactum_guards::survey::{RIVALS_CURE, Survey};
use pactum_proto::v1;
use pactum_timers::sdk::RELAY_ABSENT_MAX;
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;

use super::sql::is_lost;
use crate::participant::health::reports::of_database;
use crate::sql::errors::describe;

/// NULL without an outbox. It asks the catalogue, since naming a table fails if it is missing or may not be used.
const MAY_READ: &str = "\
SELECT CASE count(*) WHEN 2 THEN bool_and(has_schema_privilege(session_user, n.oid, 'USAGE') AND has_table_privilege(session_user, c.oid, 'SELECT')) END
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = 'pactum_participant' AND c.relname IN ('outbox', 'lease')";

/// Each scrape asks this, so it reads a bounded number of rows. Younger messages are just being sent. The last column says for
/// how long messages that were not rejected have waited without a relay, and is negative while a relay has the lease.
const WAITING: &str = "\
SELECT destination, count(*), count(*) FILTER (WHERE retry_at = 'infinity'), date_part('epoch', now() - min(created_at)),
       count(error) > 0,
       date_part('epoch', now() - greatest(coalesce(min(created_at) FILTER (WHERE retry_at IS DISTINCT FROM 'infinity'), now()),
           (SELECT until FROM pactum_participant.lease WHERE name = 'pactum-relay:' || destination AND isfinite(until))))
  FROM (SELECT destination, retry_at, created_at, error FROM pactum_participant.outbox LIMIT 50000) messages
 GROUP BY destination HAVING min(created_at) < now() - interval '2 s' OR max(retry_at) = 'infinity'
 ORDER BY 3 DESC, 4 DESC LIMIT 32";

type Row = (String, i64, i64, f64, bool, f64);

/// `None` if the database has no outbox.
pub(crate) async fn may_read_outbox(session: &mut PgConnection) -> sqlx::Result<Option<bool>> {
    sqlx::query_scalar(MAY_READ).fetch_one(session).await
}

pub(crate) async fn find(
    name: &ResourceName,
    options: &PgConnectOptions,
    session: &mut PgConnection,
) -> sqlx::Result<Vec<v1::Waiting>> {
    let rivals = Survey::rivals_of(options)
        .map(|rivals| of_database(name, format!("{name} has {rivals}"), RIVALS_CURE));
    let mut all = Vec::from_iter(rivals);
    if let Some(shortage) = standbys::shortage(session).await? {
        all.push(of_database(name, format!("{name} has {shortage}"), standbys::CURE));
    }
    if may_read_outbox(session).await? == Some(true) {
        match sqlx::query_as(WAITING).fetch_all(session).await {
            Ok(rows) => all.extend(rows.into_iter().map(|row| messages(name, row))),
            Err(error) if is_lost(&error) => return Err(error),
            Err(error) => {
                let text = format!("the outbox of {name} cannot be read: {}", describe(&error));
                let problem = of_database(name, text, "`pactum outbox list --database URL`");
                all.push(v1::Waiting { concern: v1::Concern::Warning.into(), ..problem });
            }
        }
    }
    Ok(all)
}

fn messages(
    name: &ResourceName,
    (destination, count, rejected, seconds, has_failed, without_relay): Row,
) -> v1::Waiting {
    let list = "`pactum outbox list --database URL`";
    let no_relay = |concern| {
        (concern, "no relay runs".into(), format!("start `pactum relay` with `--destination {destination}`"))
    };

    let (concern, why, next) = match () {
        () if without_relay > RELAY_ABSENT_MAX.get().as_secs_f64() => no_relay(v1::Concern::Critical),
        // A receiver's answer may quote the message, so it stays in the outbox.
        () if rejected > 0 => (
            v1::Concern::Warning,
            format!("{rejected} rejected"),
            format!("{list}; then `pactum outbox retry` or `pactum outbox drop`"),
        ),
        () if without_relay > 0.0 => no_relay(v1::Concern::None),
        () if has_failed => (v1::Concern::None, "their delivery fails".into(), list.into()),
        () => (v1::Concern::None, "its relay is behind".into(), list.into()),
    };
    v1::Waiting {
        kind: v1::ReportKind::Messages.into(),
        concern: concern.into(),
        age: Duration::try_from_secs_f64(seconds).ok().and_then(|age| age.try_into().ok()),
        count: count.unsigned_abs(),
        ..of_database(
            name,
            format!("the outbox of {name} holds {count} for destination {destination}: {why}"),
            &next,
        )
    }
}
