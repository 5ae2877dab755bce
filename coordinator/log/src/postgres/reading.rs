//! Reads decisions: those of given gids, and the unfinished commits of an incarnation.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::{DecisionRecord, LookUpResult};
use uuid::Uuid;

use super::connections::answer::watch;
use super::connections::session::{Server, Session};
use super::rows::{self, get};
use super::{sql, uuids};
use crate::{DecisionLogError, NumberedCommit, codec};

/// `UNFINISHED_NEAR` reads at most this many pages of commits to fill one page of unfinished ones. If it finds none,
/// `UNFINISHED_FAR` reads all listed ones. A higher number reads more finished commits in vain.
const NEAR_PAGES: i64 = 4;

/// What the log has of each gid, in their order.
pub(super) async fn look_up(
    session: &mut Session,
    server: Arc<Server>,
    asked: Vec<Gid>,
) -> Result<Vec<LookUpResult>, DecisionLogError> {
    let statement = sqlx::query(sql::LOOK_UP).bind(uuids(&asked)).fetch_all(&mut session.connection);
    let found = watch(session.limit, statement).await?;
    let floor = Gid::from_uuid(get(found.first().ok_or_else(rows::no_state)?, "floor")?);
    let mut records: BTreeMap<Gid, Option<DecisionRecord>> = BTreeMap::new();
    for row in &found {
        if let Some(gid) = get::<Option<Uuid>>(row, "gid")? {
            let gid = Gid::from_uuid(gid);
            records.insert(gid, codec::or_unknown(gid, rows::decision(row)));
        }
    }
    let result = |gid: &Gid| match records.get(gid) {
        _ if *gid <= floor => LookUpResult::Forgotten,
        Some(Some(record)) => LookUpResult::Stands(Box::new(record.clone())),
        Some(None) => LookUpResult::Unknown,
        None => LookUpResult::NoRecord,
    };
    let results: Vec<LookUpResult> = asked.iter().map(result).collect();
    // A missing record promises nothing, so it needs no barrier.
    if results.iter().any(|result| *result != LookUpResult::NoRecord) {
        session.make_known_durable().await?;
    }
    if let Some(era) = session.era {
        let stand = records.values().flatten().map(|record| (record.id.incarnation, record.id.gid));
        server.ledger.read(era, stand);
    }
    Ok(results)
}

/// Up to `limit` unfinished commits of an incarnation, with numbers greater than `after`.
pub(super) async fn unfinished(
    session: &mut Session,
    incarnation: Incarnation,
    after: i64,
    limit: u32,
) -> Result<Vec<NumberedCommit>, DecisionLogError> {
    let limit = i64::from(limit);
    let statement = sqlx::query(sql::UNFINISHED_NEAR)
        .bind(*incarnation.as_uuid())
        .bind(after)
        .bind(limit)
        .bind(limit.saturating_mul(NEAR_PAGES))
        .fetch_all(&mut session.connection);
    let mut found = watch(session.limit, statement).await?;
    if found.is_empty() {
        let statement = sqlx::query(sql::UNFINISHED_FAR)
            .bind(*incarnation.as_uuid())
            .bind(after)
            .bind(limit)
            .fetch_all(&mut session.connection);
        found = watch(session.limit, statement).await?;
    }
    let commits = found.iter().map(rows::commit).collect::<Result<Vec<_>, _>>()?;
    if !commits.is_empty() {
        session.make_known_durable().await?;
    }
    Ok(commits)
}
