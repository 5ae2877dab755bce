//! Reads the unfinished commits of ended incarnations, page by page: first to list them, then to drive them.
//!
//! **Listed before they are driven.** Each ended incarnation is assigned to one coordinator, which lists all its
//! unfinished commits as stragglers and then marks it as recovered. Independently, each live coordinator lists and
//! drives its share. Coordinators to which every participant can connect divide the commits by their gids. One that runs
//! inside a service has only that service's participant, and drives all commits that this participant can finish. The
//! coordinator that lists hands over its own share from the same pages, as long as the shards have room. Listing does not
//! wait for a resource that hangs.
//!
//! **No commit is missed.** The shares depend on the set of live coordinators. When this set changes, everything is
//! read again. While two coordinators see different sets, both may drive a commit (harmless), or neither. Since dead
//! ones are ended, the sets become equal, and the readings after the last change cover every commit. A coordinator that
//! drains still drives its share until its incarnation ends. A race may list a finished commit again; it is found by
//! reading everything again from time to time.
//!
//! Commits are recovered oldest first, and before aborts (F5). An abort is presumed, and written only when a
//! participant or application asks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::rendezvous;
use pactum_timers::coordinator::RECOVERY_ROOM;
use tokio::time::Instant;

use super::Membership;
use super::pace::Pace;
use super::takeover::Takeover;
use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLogError, FinishUpdate, NumberedCommit};
use crate::lifecycle::Lifecycle;
use crate::observe::{Observer, Step};
use crate::registry::Registry;
use crate::shard::Shards;
use crate::shard::log_client::LogClient;

/// Commits in a page. More makes the statement and its memory larger; this takes a few milliseconds.
const PAGE: u32 = 1000;

/// How often to check whether the shards have room for another page.
const ROOM_LOOK: Duration = Duration::from_millis(10);

/// Reading everything again takes at most this fraction of the time: one part in 20.
const LOOK_PART: u32 = 20;

/// The progress of reading unrecovered incarnations.
#[derive(Debug)]
pub(super) struct Scan {
    log_client: LogClient,
    shards: Arc<Shards>,
    registry: Arc<Registry>,
    lifecycle: Arc<Lifecycle>,
    observer: Observer,
    look_again: Duration,
    open_max: usize,
    /// The membership on which the fields below are based.
    membership: Option<Membership>,
    /// Whether our share of some incarnation was never read to the end.
    behind: bool,
    /// Incarnations with a record that cannot be read. This process does not try them again; an operator must act.
    stuck: BTreeSet<Incarnation>,
    /// Incarnations that are marked as recovered: the log lists their unfinished commits.
    listed: BTreeSet<Incarnation>,
    /// Incarnations of which our share was read to the end.
    driven: BTreeSet<Incarnation>,
    /// Incarnations of which our share was read in part.
    driving: BTreeMap<Incarnation, ScanPosition>,
    /// Incarnations of which our share was reported as read.
    told: BTreeSet<Incarnation>,
    pace: Pace,
    /// When the current reading began; `None` when it is complete.
    look_began: Option<Instant>,
    look_again_at: Instant,
}

/// How far our share of an incarnation was read. All commits up to there are being driven.
#[derive(Clone, Copy, Debug, Default)]
struct ScanPosition {
    after: Option<u64>,
    commits: usize,
}

impl Scan {
    pub(super) fn new(takeover: &Takeover) -> Self {
        Self {
            log_client: takeover.log_client.clone(),
            shards: Arc::clone(&takeover.shards),
            registry: Arc::clone(&takeover.registry),
            lifecycle: Arc::clone(&takeover.lifecycle),
            observer: takeover.observer.clone(),
            look_again: takeover.look_again,
            open_max: takeover.open_max,
            membership: None,
            behind: false,
            stuck: BTreeSet::new(),
            listed: BTreeSet::new(),
            driven: BTreeSet::new(),
            driving: BTreeMap::new(),
            told: BTreeSet::new(),
            pace: Pace::default(),
            look_began: None,
            look_again_at: Instant::now(),
        }
    }

    /// How many incarnations cannot be recovered because of a record that cannot be read.
    pub(super) fn stuck(&self) -> usize {
        self.stuck.len()
    }

    /// Whether our share of some ended incarnation was never read to the end.
    pub(super) fn is_behind(&self) -> bool {
        self.behind
    }

    /// Reads the unfinished commits of every ended incarnation. Stops when `changed` reports another membership than
    /// `now`; the next call continues.
    pub(super) async fn run(
        &mut self,
        now: &Membership,
        changed: &(impl Fn() -> bool + Sync),
    ) -> Result<(), DecisionLogError> {
        self.begin(now);
        let unrecovered = self.log_client.log.unrecovered_incarnations().await?;
        self.forget_others(&unrecovered);
        self.note_behind(&unrecovered);
        self.read_marks(&unrecovered).await?;
        for incarnation in &unrecovered {
            if self.lists(*incarnation) && !self.listed.contains(incarnation) {
                let listed = self.list(*incarnation, changed).await;
                self.unless_corrupt(*incarnation, listed)?;
            }
        }
        for incarnation in &unrecovered {
            if self.driven.contains(incarnation) || self.stuck.contains(incarnation) {
                continue;
            }
            let driven = self.drive(*incarnation, changed).await;
            self.unless_corrupt(*incarnation, driven)?;
            self.note_behind(&unrecovered);
            if changed() {
                return Ok(());
            }
        }
        if let Some(began) = self.look_began.take() {
            self.look_again_at = Instant::now() + self.look_again.max(began.elapsed() * LOOK_PART);
        }
        Ok(())
    }

    /// Starts a new reading if the membership has changed, or if it is time to read everything again.
    fn begin(&mut self, now: &Membership) {
        if self.membership.as_ref() != Some(now) {
            self.membership = Some(now.clone());
        } else if self.look_began.is_some() || Instant::now() < self.look_again_at {
            return;
        }
        self.driving.clear();
        self.driven.clear();
        self.look_began = Some(Instant::now());
    }

    /// Updates whether our share of some incarnation was never read to the end. Repeated readings do not count, and
    /// records that cannot be read are reported separately.
    fn note_behind(&mut self, unrecovered: &[Incarnation]) {
        let is_left =
            |incarnation: &Incarnation| !self.told.contains(incarnation) && !self.stuck.contains(incarnation);
        self.behind = unrecovered.iter().any(is_left);
        self.lifecycle.recovery_stands(self.behind, self.stuck.len());
    }

    fn forget_others(&mut self, unrecovered: &[Incarnation]) {
        let is_left = |incarnation: &Incarnation| unrecovered.contains(incarnation);
        self.listed.retain(is_left);
        self.driven.retain(is_left);
        self.told.retain(is_left);
        self.driving.retain(|incarnation, _| is_left(incarnation));
    }

    /// Checks at each reading which incarnations are marked as recovered. Marks are lazy, so the log may have lost
    /// some; these incarnations are listed again.
    async fn read_marks(&mut self, unrecovered: &[Incarnation]) -> Result<(), DecisionLogError> {
        if unrecovered.is_empty() || self.look_began.is_none() {
            return Ok(());
        }
        let status = self.log_client.log.status().await?;
        let open: BTreeSet<Incarnation> =
            status.incarnations.iter().filter(|seen| !seen.recovered).map(|seen| seen.incarnation).collect();
        self.listed.retain(|incarnation| !open.contains(incarnation));
        Ok(())
    }

    /// Whether we list this incarnation's commits.
    fn lists(&self, incarnation: Incarnation) -> bool {
        let Some(Membership { own, live, .. }) = &self.membership else { return false };
        rendezvous::winner(Gid::from_uuid(*incarnation.as_uuid()), live.iter().copied()) == Some(*own)
    }

    /// Whether this commit is part of our share.
    fn falls_to_us(&self, commit: &NumberedCommit) -> bool {
        let Some(Membership { own, reachable, .. }) = &self.membership else { return false };
        if reachable.contains(own) {
            return rendezvous::winner(commit.record.id.gid, reachable.iter().copied()) == Some(*own);
        }
        let sessions = self.registry.sessions();
        commit.record.branches.iter().all(|decided| sessions.is_attached(&decided.branch.resource))
    }

    fn unless_corrupt(
        &mut self,
        incarnation: Incarnation,
        result: Result<(), DecisionLogError>,
    ) -> Result<(), DecisionLogError> {
        match result {
            Err(error @ DecisionLogError::Corrupt { .. }) => {
                if self.stuck.insert(incarnation) {
                    tracing::error!(
                        %incarnation, error = %chain(&error),
                        "recovery of an incarnation has stopped at a record that cannot be read"
                    );
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Lists all unfinished commits as stragglers, and marks the incarnation as recovered. Hands over our share as long
    /// as there is room. After an error it starts again, since the log may have lost what was listed before.
    async fn list(
        &mut self,
        incarnation: Incarnation,
        changed: &(impl Fn() -> bool + Sync),
    ) -> Result<(), DecisionLogError> {
        if self.stuck.contains(&incarnation) {
            return Ok(());
        }
        let log = Arc::clone(&self.log_client.log);
        let history = async || log.status().await.map(|status| (status.server, status.switches));
        let begun_in = history().await?;
        let mut after = None;
        // Commits that were handed over before are not handed over again.
        let mut hands_over =
            self.progress(incarnation).after.is_none() && !self.driven.contains(&incarnation);
        loop {
            let page = log.unfinished_commits(incarnation, after, PAGE).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.number);
            hands_over = hands_over && self.wait_for_room(changed, Some(RECOVERY_ROOM.get())).await;
            let (share, others): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|commit| hands_over && self.falls_to_us(commit));
            if !others.is_empty() {
                let add_stragglers = others.iter().map(|commit| commit.record.id).collect();
                log.record_finished(&FinishUpdate { add_stragglers, ..FinishUpdate::default() }).await?;
            }
            if hands_over {
                self.hand_over(incarnation, share, after).await?;
            }
        }
        // If the log failed over between two of these calls, it may have lost some pages.
        if history().await? != begun_in {
            return Ok(());
        }
        log.mark_recovered(incarnation).await?;
        self.listed.insert(incarnation);
        if hands_over {
            self.reached_the_end(incarnation);
        }
        Ok(())
    }

    /// Hands our share to the shards, as fast as they finish it.
    async fn drive(
        &mut self,
        incarnation: Incarnation,
        changed: &(impl Fn() -> bool + Sync),
    ) -> Result<(), DecisionLogError> {
        loop {
            if !self.wait_for_room(changed, None).await {
                return Ok(());
            }
            let after = self.progress(incarnation).after;
            let page = self.log_client.log.unfinished_commits(incarnation, after, PAGE).await?;
            let Some(last) = page.last() else {
                self.reached_the_end(incarnation);
                return Ok(());
            };
            let after = Some(last.number);
            let share = page.into_iter().filter(|commit| self.falls_to_us(commit)).collect();
            self.hand_over(incarnation, share, after).await?;
            if changed() {
                return Ok(());
            }
        }
    }

    fn progress(&self, incarnation: Incarnation) -> ScanPosition {
        self.driving.get(&incarnation).copied().unwrap_or_default()
    }

    /// Hands over our share of a page whose last commit has the number `after`.
    async fn hand_over(
        &mut self,
        incarnation: Incarnation,
        share: Vec<NumberedCommit>,
        after: Option<u64>,
    ) -> Result<(), DecisionLogError> {
        if !share.is_empty() {
            let ids: Vec<TransactionId> = share.iter().map(|commit| commit.record.id).collect();
            // Listed before they are driven, so that finishing removes them from the list.
            self.log_client.finisher.recovered(&ids).await?;
        }
        let commits = self.progress(incarnation).commits + share.len();
        self.driving.insert(incarnation, ScanPosition { after, commits });
        self.pace.told(self.moving(&share), Instant::now());
        for commit in share {
            self.shards.recover(commit.record);
        }
        Ok(())
    }

    /// Waits until the shards have room for another page. Returns `false` if the membership has changed, or after
    /// `longest`.
    async fn wait_for_room(
        &mut self,
        changed: &(impl Fn() -> bool + Sync),
        longest: Option<Duration>,
    ) -> bool {
        let until = longest.map(|longest| Instant::now() + longest);
        while !self.has_room() {
            if changed() || until.is_some_and(|until| until <= Instant::now()) {
                return false;
            }
            tokio::time::sleep(ROOM_LOOK).await;
        }
        true
    }

    /// How many of these commits have a branch at an attached resource. The others cannot finish yet, and do not count
    /// against the limit (F6).
    fn moving(&self, share: &[NumberedCommit]) -> usize {
        let sessions = self.registry.sessions();
        let moves = |commit: &&NumberedCommit| {
            commit.record.branches.iter().any(|decided| sessions.is_attached(&decided.branch.resource))
        };
        share.iter().filter(moves).count()
    }

    fn has_room(&mut self) -> bool {
        // Half of the limit is reserved for new transactions.
        self.shards.open() < self.open_max.div_ceil(2)
            && self.pace.has_room(self.shards.recovering(), Instant::now())
    }

    fn reached_the_end(&mut self, incarnation: Incarnation) {
        let commits = self.progress(incarnation).commits;
        if self.told.insert(incarnation) {
            tracing::info!(%incarnation, commits, "finishing our share of its unfinished commits");
            self.observer.report(Step::RecoveryScanned { incarnation, commits });
        } else {
            tracing::debug!(%incarnation, commits, "its unfinished commits were looked at again");
        }
        self.driving.remove(&incarnation);
        self.driven.insert(incarnation);
    }
}
