//! Reads decisions: those of given gids, and the unfinished commits of an incarnation.

use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::LookUpResult;

use super::connections::session::{Session, SharedState};
use super::rows::{self, get};
use super::{sql, uuids};
use crate::row::{self, Row};
use crate::{DecisionLogError, NumberedCommit};

/// `UNFINISHED_NEAR` reads at most this many pages of commits to fill one page of unfinished ones. If it finds none,
/// `UNFINISHED_FAR` reads all listed ones. A higher number reads more finished commits in vain.
const NEAR_PAGES: i64 = 4;

/// Looks up each gid, and returns the results in the same order.
pub(super) async fn look_up(
    session: &mut Session,
    server: Arc<SharedState>,
    asked: Vec<Gid>,
) -> Result<Vec<LookUpResult>, DecisionLogError> {
    let found = session.rows(sqlx::query(sql::LOOK_UP).bind(uuids(&asked))).await?;
    let floor = Gid::from_uuid(get(found.first().ok_or_else(rows::no_state)?, "floor")?);
    let records = row::records(&found)?;
    let results: Vec<_> = asked.iter().map(|gid| row::look_up(&records, floor, *gid)).collect();
    // A record must be durable before the caller acts on it. The answer "no record" is not final, so it needs no forced
    // write.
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
    let page = |sql: &'static str| sqlx::query(sql).bind(*incarnation.as_uuid()).bind(after).bind(limit);
    let mut found = session.rows(page(sql::UNFINISHED_NEAR).bind(limit.saturating_mul(NEAR_PAGES))).await?;
    if found.is_empty() {
        found = session.rows(page(sql::UNFINISHED_FAR)).await?;
    }
    let commits = found.iter().map(Row::commit).collect::<Result<Vec<_>, _>>()?;
    if !commits.is_empty() {
        session.make_known_durable().await?;
    }
    Ok(commits)
}
