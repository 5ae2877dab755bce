//! Transactions with a branch that may be in doubt: those open here, from the shards, and those of other coordinators,
//! from the log.
//!
//! This runs at each scrape, so it only counts young transactions. A shard searches its transactions only if one has
//! been in doubt for longer than a second. The log is read for one page, without the transactions of the last seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pactum_core::id::{Branch, Gid, Incarnation};
use pactum_proto::advice::{self, Act};
use pactum_proto::v1;
use pactum_timers::coordinator::{FINISHED_WITHIN, STUCK_AFTER};

use super::super::Admin;
use crate::admin::inspect::blocked::{Blocked, InDatabase};
use crate::admin::inspect::branches::Answer;
use crate::admin::inspect::early::in_database;
use crate::admin::inspect::find::Found;
use crate::admin::inspect::show;
use crate::decision_log::causes::chain;
use crate::decision_log::{ListPage, StoredState, StoredTransaction};
use crate::error::ServiceError;

/// Limit of transactions, and of heuristic outcomes, that one look reads. With more, the count says "at least".
pub(super) const READ_MAX: u32 = 1000;

/// The transactions in doubt at one moment.
#[derive(Debug, Default)]
pub(in crate::admin) struct InDoubt {
    /// Transactions for display, and for how long a branch of each may have been in doubt. Databases can know of longer
    /// times.
    pub(super) listed: Vec<(v1::Transaction, Duration)>,
    /// Those of them that an operator can unblock.
    pub(in crate::admin) blocked: BTreeMap<Gid, Blocked>,
    /// The number of others, which have been in doubt for a second at most.
    pub(super) ordinary: u64,
    /// Whether there are more than these.
    pub(super) more: bool,
}

impl InDoubt {
    pub(in crate::admin) fn transaction(&self, gid: Gid) -> Option<&v1::Transaction> {
        let is_it =
            |it: &&v1::Transaction| it.id.as_ref().is_some_and(|id| id.gid == gid.as_uuid().as_bytes());
        self.listed.iter().map(|(transaction, _)| transaction).find(is_it)
    }

    /// The listed transactions that an operator can abort.
    pub(in crate::admin) fn undecided(&self) -> BTreeSet<Gid> {
        let may_abort =
            |it: &&v1::Transaction| advice::steps(it).first().is_some_and(|step| step.act == Act::Resolve);
        let undecided = self.listed.iter().map(|(transaction, _)| transaction).filter(may_abort);
        undecided.filter_map(|it| Gid::from_slice(&it.id.as_ref()?.gid).ok()).collect()
    }
}

impl Admin {
    /// The unfinished transactions in the log, and whether there are more. A page starts with the newest, so if it is
    /// full, the old ones are read separately.
    pub(super) async fn unfinished(&self) -> Result<(Vec<StoredTransaction>, bool), ServiceError> {
        let (mut found, mut more) = (BTreeMap::new(), false);
        for age in [FINISHED_WITHIN.get(), STUCK_AFTER.get(), 5 * STUCK_AFTER.get()] {
            let begun = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(age);
            let before = Some(Gid::last_of(u64::try_from(begun.as_millis()).unwrap_or(u64::MAX)));
            let page = ListPage { limit: READ_MAX, before, part: None, unfinished_only: true };
            let stored = self.log.list(&page).await;
            let stored = stored.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?;
            let is_full = stored.len() >= usize::try_from(READ_MAX).unwrap_or(usize::MAX);
            found.extend(stored.into_iter().map(|stored| (stored.id.gid, stored)));
            if !is_full {
                break;
            }
            more = true;
        }
        Ok((found.into_values().collect(), more))
    }

    /// Combines the transactions in doubt in the shards with the unfinished ones in the log. It includes every open
    /// transaction with a prepared branch, even a young one.
    pub(super) async fn in_doubt(
        &self,
        stored: Vec<StoredTransaction>,
        prepared: &[v1::PreparedBranch],
        answers: &[Answer],
    ) -> InDoubt {
        let gid =
            |branch: &v1::PreparedBranch| Gid::from_slice(&branch.finding.as_ref()?.id.as_ref()?.gid).ok();
        let held: BTreeSet<Gid> = prepared.iter().filter_map(gid).collect();
        let mut found: BTreeMap<Gid, (Found, Option<Duration>)> = stored
            .into_iter()
            .map(|stored| (stored.id.gid, (Found { open: None, stored: Some(stored) }, None)))
            .collect();
        let asked: BTreeSet<Gid> = found.keys().copied().chain(held.iter().copied()).collect();
        let mut in_doubt = InDoubt::default();
        // There are no shards while the coordinator stops.
        for shard in self.shards.in_doubt(asked.into_iter().collect()).await.unwrap_or_default() {
            in_doubt.ordinary += shard.count;
            in_doubt.more |= shard.more;
            for (view, age) in shard.shown {
                in_doubt.ordinary -= u64::from(age.is_some());
                let place = found.entry(view.id.gid).or_default();
                place.0.open = Some(view);
                place.1 = age;
            }
        }
        let living: BTreeSet<Incarnation> =
            self.lifecycle.members().into_iter().map(|member| member.incarnation).collect();
        let own = self.lifecycle.own();
        found.retain(|gid, (found, age)| match found.open {
            // Transactions that are still active can have a prepare record, too.
            Some(_) => age.is_some() || held.contains(gid),
            // Our transaction has ended, and the log does not show it yet.
            None if Some(found.id().incarnation) == own => false,
            None => {
                held.contains(gid)
                    || living.contains(&found.id().incarnation)
                    || !is_only_a_record(found, answers)
            }
        });
        let (found, ages): (Vec<Found>, Vec<_>) = found.into_values().unzip();
        // No act is possible without the log, which has the audit.
        let can_act = self.lifecycle.log_problem().is_none();
        for found in found.iter().filter(|_| can_act) {
            let gid = found.id().gid;
            let said = |branch: &Branch| in_database(gid, branch, answers);
            let blocked =
                Blocked::innermost(found, said).filter(|it| said(&it.branch) == InDatabase::Prepared);
            in_doubt.blocked.extend(blocked.map(|blocked| (gid, blocked)));
        }
        let shown = self.shown(&found).await;
        let with_age = |((found, since), shown): ((&Found, Option<Duration>), v1::Transaction)| {
            let age = if found.open.is_some() {
                // After a takeover, the shard counts from the takeover. The log has the original time.
                let decided = shown.decided_at.and_then(|at| SystemTime::try_from(at).ok());
                let decided = decided.and_then(|at| SystemTime::now().duration_since(at).ok());
                since.max(decided).unwrap_or_default()
            } else if living.contains(&found.id().incarnation) {
                age_at_another(found)
            } else {
                show::age(found)
            };
            (shown, age)
        };
        in_doubt.listed = found.iter().zip(ages).zip(shown).map(with_age).collect();
        in_doubt
    }
}

/// Whether nothing is left of an undecided transaction but its prepare record: all its databases were asked, and none
/// holds a branch of it.
fn is_only_a_record(found: &Found, answers: &[Answer]) -> bool {
    let Some(StoredTransaction { state: StoredState::Undecided { record }, .. }) = &found.stored else {
        return false;
    };
    record.branches.iter().all(|branch| in_database(record.id.gid, branch, answers) == InDatabase::Ended)
}

/// How long a transaction of another living coordinator has waited, according to the log. If it is undecided, the log
/// only knows its begin, which says nothing about doubt. The databases then tell what is prepared.
fn age_at_another(found: &Found) -> Duration {
    let is_decided =
        found.stored.as_ref().is_some_and(|stored| matches!(stored.state, StoredState::Decided { .. }));
    Some(show::age(found)).filter(|age| is_decided && *age >= FINISHED_WITHIN.get()).unwrap_or_default()
}
