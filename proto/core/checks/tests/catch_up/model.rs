//! One program beside one transaction. The rule judges each transaction by itself, so one is enough. One that aborts shows
//! nothing, like one that is never decided.

use pactum_core_checked::catch_up::{Sight, must_wait, standing_in};
use pactum_core_checked::coordinator::Phase as OwnersPhase;
use pactum_core_checked::majority::majority;
use pactum_core_checked::snapshot::Standing;

const DATABASES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    NoWait,
    SharesOlderList,
    NamesOnlyLastDatabase,
    IgnoresUnclear,
    TrustsOneServer,
    TakesListedForHidden,
    FreesLockAtVote,
    WritesAfterLimit,
    WaitsForAllPrepared,
    WaitsForUnusedDatabases,
    /// It waits for each commit with a branch in a database that it has used.
    WaitsForHiddenBranches,
    /// Nothing ends the loop in the server.
    UnwatchedLoop,
    /// The signal for an earlier loop ends the present one.
    LateSignal,
    /// The statement reads with the snapshot that the loop has taken at its start.
    KeepsSnapshotOfLoop,
    /// The last database belongs to a called service, and neither side knows what the other has used.
    IgnoresOtherService,
    /// The owner answers that there is no commit until the log has told it of one.
    OwnerTrustsItsSilence,
    /// It never waits for the branch that should commit first.
    TrustsCommitOrder,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    pub(crate) servers: usize,
    /// The first branch is never prepared: it commits together with the record.
    pub(crate) has_last_branch: bool,
    /// The wait begins as a loop in the server, which knows no decisions. The SDK applies the rule to a loop that lasts.
    pub(crate) waits_in_server: bool,
    /// The branches commit one after the other. Otherwise the order is relaxed, or an operator may unblock a branch.
    pub(crate) keeps_order: bool,
    pub(crate) mutant: Option<Mutant>,
}

impl Scope {
    fn plays(self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Branch {
    #[default]
    Absent,
    Open,
    Prepared,
    /// Its rows are visible, and the server lists it for a moment longer.
    Committing,
    Committed,
}

impl Branch {
    fn is_listed(self) -> bool {
        matches!(self, Self::Prepared | Self::Committing)
    }

    fn is_visible(self) -> bool {
        matches!(self, Self::Committing | Self::Committed)
    }
}

/// What the program does about its next statement, in this database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Choosing,
    /// The server holds the statement back while the branch is listed.
    Looping(usize),
    /// With the answers of the log's servers so far.
    Asking(usize, Vec<Standing>),
    Waiting(usize, Standing),
    Running(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(crate) struct World {
    branches: [Branch; DATABASES],
    has_proposed: bool,
    has_accepted: [bool; 3],
    phase: Phase,
    /// For each database: which others the program has used since it last caught up there.
    used: [[bool; DATABASES]; DATABASES],
    /// Whether a server of the log has not answered the last question, or knows that it may have lost commits.
    has_log_failed: bool,
    has_given_up: bool,
    has_seen_part: bool,
    pub(crate) has_seen_half: bool,
    /// What another program has listed at some time. Only a faulty variant uses it.
    older_list: Option<[bool; DATABASES]>,
    /// The branch as the next statement will see it, if its snapshot is taken already. Only a faulty variant has one.
    snapshot: Option<Branch>,
}

impl World {
    pub(crate) fn with_branches(count: usize) -> Self {
        Self::default().with(|it| it.branches[..count].fill(Branch::Open))
    }

    pub(crate) fn may_write_after_half(&self, scope: Scope) -> bool {
        self.has_seen_half && (!self.has_given_up || scope.plays(Mutant::WritesAfterLimit))
    }

    pub(crate) fn waits_for_undecided(&self, scope: Scope) -> bool {
        self.awaited(scope).is_some() && !self.has_log_failed && self.branches.contains(&Branch::Open)
    }

    pub(crate) fn waits_in_vain(&self, scope: Scope) -> bool {
        let Some((database, Standing::Committed)) = self.awaited(scope) else { return false };
        !(0..DATABASES).any(|other| self.used[database][other] && self.branches[other].is_visible())
    }

    /// Where the program cannot go on, and what it knows of the transaction.
    pub(crate) fn awaited(&self, scope: Scope) -> Option<(usize, Standing)> {
        if let Phase::Looping(database) = self.phase {
            let is_stuck = self.of_loop(scope, database).is_empty();
            return is_stuck.then_some((database, Standing::NotCommitted));
        }
        let Phase::Waiting(database, standing) = self.phase else { return None };
        let sight = |other: usize| match self.branches[other] {
            Branch::Absent => None,
            _ if !self.used[database][other] && !scope.plays(Mutant::WaitsForUnusedDatabases) => {
                Some(Sight::NotUsed)
            }
            Branch::Prepared if !scope.plays(Mutant::WaitsForHiddenBranches) => Some(Sight::Hidden),
            Branch::Committing if scope.plays(Mutant::TakesListedForHidden) => Some(Sight::Hidden),
            Branch::Open | Branch::Prepared | Branch::Committing | Branch::Committed => Some(Sight::Possible),
        };
        let sights: Vec<Sight> = (0..DATABASES).filter_map(sight).collect();
        let waits = match scope.mutant {
            Some(Mutant::NoWait) => false,
            Some(Mutant::IgnoresUnclear) if standing == Standing::Unclear => false,
            Some(Mutant::TrustsCommitOrder) if database == 0 => false,
            Some(Mutant::WaitsForAllPrepared) => true,
            _ => must_wait(standing, Some(&sights)),
        };
        (waits && self.branches[database].is_listed()).then_some((database, standing))
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    pub(crate) fn moves(&self, scope: Scope) -> Vec<Self> {
        if self.has_seen_half {
            return Vec::new();
        }
        let mut moves = self.of_transaction(scope);
        moves.extend(self.of_program(scope));
        if scope.plays(Mutant::SharesOlderList) {
            moves.push(self.with(|it| it.older_list = Some(it.branches.map(Branch::is_listed))));
        }
        moves
    }

    fn is_decided(&self, scope: Scope) -> bool {
        self.has_accepted.iter().filter(|it| **it).count() >= majority(scope.servers)
    }

    /// What the owner can answer from its memory. It hears of the decision at any time after the log has made it.
    fn owners_answers(&self, scope: Scope) -> Vec<Standing> {
        let unheard = if self.has_proposed && !scope.plays(Mutant::OwnerTrustsItsSilence) {
            OwnersPhase::Deciding
        } else {
            OwnersPhase::Preparing
        };
        let heard = self.is_decided(scope).then_some(OwnersPhase::Committing);
        [unheard].into_iter().chain(heard).filter_map(standing_in).collect()
    }

    fn of_transaction(&self, scope: Scope) -> Vec<Self> {
        let has_turn =
            |place: usize| !scope.keeps_order || self.branches[..place].iter().all(|it| it.is_visible());
        let first_prepared = usize::from(scope.has_last_branch);
        let mut moves = Vec::new();
        for place in first_prepared..DATABASES {
            let next = match self.branches[place] {
                Branch::Open if place == 0 && scope.plays(Mutant::FreesLockAtVote) => Branch::Committed,
                Branch::Open => Branch::Prepared,
                Branch::Prepared if self.is_decided(scope) && has_turn(place) => Branch::Committing,
                Branch::Committing => Branch::Committed,
                Branch::Absent | Branch::Prepared | Branch::Committed => continue,
            };
            moves.push(self.with(|it| it.branches[place] = next));
        }
        if !self.branches[first_prepared..].contains(&Branch::Open) {
            moves.push(self.with(|it| it.has_proposed = true));
        }
        if self.has_proposed {
            moves.extend((0..scope.servers).map(|server| {
                self.with(|it| {
                    it.has_accepted[server] = true;
                    it.branches[..first_prepared].fill(Branch::Committed);
                })
            }));
        }
        moves
    }

    fn of_program(&self, scope: Scope) -> Vec<Self> {
        match self.phase {
            Phase::Choosing => {
                (0..DATABASES).map(|database| self.with(|it| it.turn_to(scope, database))).collect()
            }
            Phase::Looping(database) => self.of_loop(scope, database),
            Phase::Asking(database, ref answers) => {
                let has_commit = self.has_accepted[answers.len()];
                let truth = if has_commit { Standing::Committed } else { Standing::NotCommitted };
                let hear =
                    |answer| self.with(|it| it.hear(scope, database, [answers, &[answer][..]].concat()));
                let mut moves = vec![hear(truth), hear(Standing::Unclear)];
                if answers.is_empty() {
                    let hear_owner = |standing| self.with(|it| it.phase = Phase::Waiting(database, standing));
                    moves.extend(self.owners_answers(scope).into_iter().map(hear_owner));
                }
                moves
            }
            Phase::Waiting(database, _) => vec![self.with(|it| {
                it.has_given_up |= it.awaited(scope).is_some();
                it.has_log_failed = false;
                it.phase = Phase::Running(database);
            })],
            Phase::Running(database) => vec![self.with(|it| it.run(scope, database))],
        }
    }

    fn of_loop(&self, scope: Scope, database: usize) -> Vec<Self> {
        let mut moves = Vec::new();
        if !self.branches[database].is_listed() || scope.plays(Mutant::LateSignal) {
            moves.push(self.with(|it| it.phase = Phase::Running(database)));
        }
        if !scope.plays(Mutant::UnwatchedLoop) {
            moves.push(self.with(|it| it.list(database)));
        }
        moves
    }

    fn turn_to(&mut self, scope: Scope, database: usize) {
        if !scope.waits_in_server || !self.used[database].contains(&true) {
            return self.list(database);
        }
        self.snapshot = scope.plays(Mutant::KeepsSnapshotOfLoop).then_some(self.branches[database]);
        self.phase = Phase::Looping(database);
    }

    fn list(&mut self, database: usize) {
        let listed = self.older_list.unwrap_or(self.branches.map(Branch::is_listed));
        let must_ask = self.used[database].contains(&true) && listed[database];
        self.phase = if must_ask { Phase::Asking(database, Vec::new()) } else { Phase::Running(database) };
    }

    fn hear(&mut self, scope: Scope, database: usize, answers: Vec<Standing>) {
        let servers = if scope.plays(Mutant::TrustsOneServer) { 1 } else { scope.servers };
        self.has_log_failed = answers.contains(&Standing::Unclear);
        self.phase = if answers.len() == servers {
            Phase::Waiting(database, Standing::of_servers(servers, &answers))
        } else {
            Phase::Asking(database, answers)
        };
    }

    fn run(&mut self, scope: Scope, database: usize) {
        let branch = self.snapshot.take().unwrap_or(self.branches[database]);
        self.has_seen_half = self.has_seen_part && matches!(branch, Branch::Open | Branch::Prepared);
        self.has_seen_part |= branch.is_visible();
        for (other, used) in self.used.iter_mut().enumerate() {
            if scope.plays(Mutant::IgnoresOtherService) && [other, database].contains(&(DATABASES - 1)) {
                continue;
            }
            if scope.plays(Mutant::NamesOnlyLastDatabase) {
                used.fill(false);
            }
            used[database] = true;
        }
        self.used[database].fill(false);
        self.phase = Phase::Choosing;
    }
}
