//! Finds *orphans*: branches of our cluster that stay prepared in a database which the gateway does not serve.
//!
//! A restarted gateway does not know which lines its file had before. It has no login there, so it can only tell operators.

use pactum_core::id::ResourceName;
use pactum_proto::v1;
use pactum_timers::sdk::SCAN_INTERVAL;

use crate::participant::health::reports::of_database;
use crate::postgres::sessions::connections::Connections;

/// Another participant may serve that database. It gets the time of so many scans.
const SCANS: u32 = 6;

/// A name may not fit the encoding of the session.
const FIND: &str = "SELECT CASE WHEN datname ~ '^[ -~]+$' THEN datname::text ELSE 'with the OID ' || oid END \
     FROM pg_catalog.pg_database WHERE oid::int8 <> ALL($1) AND datname IN (SELECT database FROM pg_catalog.pg_prepared_xacts \
         WHERE starts_with(gid, $2) AND prepared < now() - make_interval(secs => $3)) ORDER BY 1 LIMIT 16";

pub(super) const CURE: &str =
    "unless another participant serves it, give the gateway that database, or use `pactum branch finish`";

/// One sentence for each database whose OID is not among `served`.
pub(super) async fn find(open: &Connections, served: Vec<i64>, prefix: &str) -> Option<Vec<String>> {
    let mut control = open.acquire().await.ok()?;
    let age = (SCAN_INTERVAL.get() * SCANS).as_secs_f64();
    let query = sqlx::query_scalar::<_, String>(FIND).bind(served).bind(prefix).bind(age);
    let read = query.fetch_all(control.session()).await;
    let names = control.conclude(read, "looking for branches in other databases").ok()?;
    let describe =
        |name: String| format!("branches stay prepared in database {name}, which the gateway does not serve");
    Some(names.into_iter().map(describe).collect())
}

pub(super) fn problem(reporter: &ResourceName, stray: &str) -> v1::Waiting {
    let problem = of_database(reporter, format!("on the server of {reporter}, {stray}"), CURE);
    v1::Waiting { concern: v1::Concern::Warning.into(), ..problem }
}
