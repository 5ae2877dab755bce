//! How a server that is one of several gives and takes the records for operators: entries of the audit, heuristic outcomes
//! and releases. All writes are repeatable, and durable on return.

use std::collections::BTreeMap;

use sqlx::postgres::PgRow;
use uuid::Uuid;

use crate::postgres::PostgresLog;
use crate::postgres::rows::get;
use crate::{AuditEntry, DecisionLogError, StoredHeuristic};

const RELEASES: &str = "\
SELECT incarnation, detail, who, (extract(epoch FROM at) * 1000000)::int8 AS micros FROM pactum.events
WHERE kind = 'released' ORDER BY id";

/// `$1` incarnation, `$2` reason, `$3` who, `$4` time.
const KEEP_RELEASE: &str = "\
INSERT INTO pactum.events (kind, incarnation, detail, who, at)
VALUES ('released', $1, $2, $3, timestamptz 'epoch' + $4::int8 * interval '1 microsecond')";

/// The releases on a server. The key is the incarnation and the reason, the value who did it and when. Each server notes
/// its own time.
pub(crate) type Releases = BTreeMap<(Option<Uuid>, String), (String, i64)>;

impl PostgresLog {
    /// The entries are sorted by their numbers.
    pub(crate) async fn keep_audit(&self, entries: Vec<AuditEntry>) -> Result<(), DecisionLogError> {
        self.forced.run(move |session| Box::pin(async move { session.keep_audit(&entries).await })).await
    }

    pub(crate) async fn keep_heuristics(&self, stored: Vec<StoredHeuristic>) -> Result<(), DecisionLogError> {
        self.forced.run(move |session| Box::pin(async move { session.keep_heuristics(&stored).await })).await
    }

    pub(crate) async fn releases(&self) -> Result<Releases, DecisionLogError> {
        let release = |row: &PgRow| {
            Ok(((get(row, "incarnation")?, get(row, "detail")?), (get(row, "who")?, get(row, "micros")?)))
        };
        Ok(self.listings.read(sqlx::query(RELEASES), release).await?.into_iter().collect())
    }

    pub(crate) async fn keep_releases(&self, releases: Releases) -> Result<(), DecisionLogError> {
        self.forced
            .run(move |session| {
                Box::pin(async move {
                    session.begin_forced().await?;
                    for ((of, reason), (who, at)) in releases {
                        let statement = sqlx::query(KEEP_RELEASE).bind(of).bind(reason).bind(who).bind(at);
                        session.run(statement).await?;
                    }
                    Ok(session.execute("COMMIT").await?)
                })
            })
            .await
    }
}
