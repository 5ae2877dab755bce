//! Pages of the log for operators: filters, results, and how a page is put together from statements.

use std::time::SystemTime;

use async_trait::async_trait;
use pactum_core::id::{Gid, TransactionId};
use pactum_core::outcome::{Decision, DecisionRecord};

use super::row::Row;
use super::{DecisionLogError, HeuristicRecord, UndecidedRecord};

/// A heuristic outcome with its time and the decision, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredHeuristic {
    /// The outcome.
    pub record: HeuristicRecord,
    /// When it was first stored, by the log's clock.
    pub recorded_at: SystemTime,
    /// The decision, if there is one.
    pub decision: Option<Decision>,
}

/// Which page of the log to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The most transactions on the page.
    pub limit: u32,
    /// Only gids below this one.
    pub before: Option<Gid>,
    /// Only gids whose 32 hexadecimal digits start or end with this (lower case, no hyphens). With all 32 digits the
    /// key is used; with fewer the log is read from its newest gid down.
    pub part: Option<String>,
    /// Only undecided transactions and unfinished commits.
    pub unfinished_only: bool,
}

/// A transaction as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTransaction {
    /// The transaction.
    pub id: TransactionId,
    /// The decision, or the prepare record of an undecided transaction.
    pub state: StoredState,
    /// Branches that ended without the decision.
    pub heuristics: Vec<HeuristicRecord>,
}

/// The decision, or the prepare record of an undecided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredState {
    /// There is a decision.
    Decided {
        /// The decision.
        record: DecisionRecord,
        /// When it was written, by the log's clock.
        decided_at: SystemTime,
        /// Whether every branch is known to have finished.
        finished: bool,
    },
    /// There is only a prepare record.
    Undecided {
        /// The prepare record, with its present age.
        record: UndecidedRecord,
    },
}

/// A connection to a database that lists transactions. Each statement returns the newest rows that pass a [`PageFilter`].
#[async_trait]
pub(super) trait Pages {
    type Row: Row + Send + Sync;

    /// The statement for all decisions.
    const DECIDED: &'static str;
    /// A cheap statement for unfinished commits, which looks only at the newest decisions.
    const UNFINISHED_NEAR: &'static str;
    /// The statement for all unfinished commits.
    const UNFINISHED: &'static str;
    /// The statement for prepare records without a decision.
    const UNDECIDED: &'static str;

    /// Runs one of the statements above.
    async fn page(
        &mut self,
        sql: &'static str,
        filter: &PageFilter,
        limit: u32,
    ) -> Result<Vec<Self::Row>, DecisionLogError>;

    /// The rows of `heuristics` for these transactions.
    async fn heuristics_of(&mut self, gids: &[Gid]) -> Result<Vec<Self::Row>, DecisionLogError>;
}

/// See [`DecisionLog::list`](super::DecisionLog::list).
pub(super) async fn list<P: Pages>(
    log: &mut P,
    page: ListPage,
) -> Result<Vec<StoredTransaction>, DecisionLogError> {
    let Some(filter) = page_filter(&page) else { return Ok(Vec::new()) };
    let limit = page.limit;

    let first = if page.unfinished_only { P::UNFINISHED_NEAR } else { P::DECIDED };
    let mut decided = log.page(first, &filter, limit).await?;
    // A full page needs no further search. A single gid is always found by the first statement.
    if page.unfinished_only && decided.len() < limit as usize && filter.exact.is_none() {
        decided = log.page(P::UNFINISHED, &filter, limit).await?;
    }
    let undecided = log.page(P::UNDECIDED, &filter, limit).await?;

    let found = decided.iter().map(Row::decided).chain(undecided.iter().map(Row::undecided));
    let mut found = found.collect::<Result<Vec<_>, _>>()?;
    found.sort_by_key(|stored| std::cmp::Reverse(stored.id.gid));
    found.truncate(limit as usize);

    let gids: Vec<Gid> = found.iter().map(|stored| stored.id.gid).collect();
    for row in log.heuristics_of(&gids).await? {
        let heuristic = row.heuristic()?;
        for stored in found.iter_mut().filter(|stored| stored.id.gid == heuristic.id.gid) {
            stored.heuristics.push(heuristic.clone());
        }
    }
    Ok(found)
}

/// Turns a page's filters into query parameters. `None` if no gid can match.
pub(super) fn page_filter(page: &ListPage) -> Option<PageFilter> {
    let before = page.before.map(|gid| *gid.as_uuid());
    let Some(part) = page.part.clone().filter(|part| !part.is_empty()) else {
        return Some(PageFilter { before, part: None, exact: None });
    };
    // This also keeps wildcards out of the LIKE pattern.
    let is_digits = part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    match part.len() {
        _ if !is_digits => None,
        // A whole gid is looked up by the key; a comparison of texts would read every row.
        DIGITS => {
            let exact = uuid::Uuid::parse_str(&part).ok()?;
            Some(PageFilter { before, part: None, exact: Some(exact) })
        }
        0..DIGITS => Some(PageFilter { before, part: Some(part), exact: None }),
        _ => None,
    }
}

/// The number of hexadecimal digits in a gid.
const DIGITS: usize = 32;

/// The filters of a page, as parameters for the statements.
pub(super) struct PageFilter {
    pub(super) before: Option<uuid::Uuid>,
    /// The start or end of the gid's digits.
    pub(super) part: Option<String>,
    pub(super) exact: Option<uuid::Uuid>,
}

/// Cuts a list of heuristic outcomes, newest gid first, to at most `limit`, without splitting the outcomes of one gid
/// over two pages. `found` has up to `limit` + 1 of them. If the first gid alone has too many, the page holds its first
/// `limit` outcomes.
pub(super) fn whole_gids(mut found: Vec<StoredHeuristic>, limit: u32) -> Vec<StoredHeuristic> {
    let limit = limit as usize;
    if let Some(beyond) = found.get(limit).map(|beyond| beyond.record.id.gid) {
        let whole = found.partition_point(|one| one.record.id.gid > beyond);
        found.truncate(if whole == 0 { limit } else { whole });
    }
    found
}
