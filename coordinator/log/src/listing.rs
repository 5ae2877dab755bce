//! Pages of the log for operators: filters and results.

use std::time::SystemTime;

use pactum_core::id::{Gid, TransactionId};
use pactum_core::outcome::{Decision, DecisionRecord};

use super::{HeuristicRecord, UndecidedRecord};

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
    /// At most this many.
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

/// See [`page_filter`].
pub(super) struct PageFilter {
    pub(super) before: Option<uuid::Uuid>,
    /// The start or end of the gid's digits.
    pub(super) part: Option<String>,
    pub(super) exact: Option<uuid::Uuid>,
}

/// Cuts up to `limit` + 1 heuristic outcomes, newest gid first, to a page of at most `limit` that has all outcomes of
/// each gid. If the first gid alone has more, the page holds the first `limit` of them.
pub(super) fn whole_gids(mut found: Vec<StoredHeuristic>, limit: u32) -> Vec<StoredHeuristic> {
    let limit = limit as usize;
    if let Some(beyond) = found.get(limit).map(|beyond| beyond.record.id.gid) {
        let whole = found.partition_point(|one| one.record.id.gid > beyond);
        found.truncate(if whole == 0 { limit } else { whole });
    }
    found
}
