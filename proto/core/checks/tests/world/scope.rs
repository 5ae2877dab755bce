//! The settings of a world, which no step changes.

use std::sync::Arc;

use pactum_core_checked::commit_order::CommitOrder;
use pactum_core_checked::{coordinator, participant};

use super::{DatabaseMutant, EarlyMutant, LastBranchMutant, LogMutant};

/// The settings of a world.
#[allow(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Scope {
    pub coordinators: usize,
    pub participants: usize,
    /// For each transaction the participants of its branches.
    pub transactions: Vec<Vec<usize>>,
    /// Whether the resources keep marker tables.
    pub marker: bool,
    /// Whether transactions are one-shot: their work is executed at Prepare.
    pub one_shot: bool,
    /// For each participant, the one whose resource it works with. If that is another one, it is a second
    /// instance. Participants that are not listed have a resource of their own.
    pub homes: Vec<usize>,
    /// The participants whose branches work at their vote. None is a second instance.
    pub ordered: Vec<usize>,
    pub commit_order: CommitOrder,
    /// The participant whose resource applies its writes when they commit, so that the oldest branch must commit first.
    pub oldest_first: Option<usize>,
    /// The participant whose resource is a store, and must commit before all others.
    pub store: Option<usize>,
    /// Whether the first participant begins first, but enlists after all others.
    pub has_late_root: bool,
    /// The participant whose branches have ids for calls. Unless they vote read-only, that is by chance.
    pub calls: Option<usize>,
    /// Whether to send messages that usually change nothing, too: enlistments, since Commit names all
    /// branches, and the answer *wait* to inquiries.
    pub talkative: bool,
    /// Whether the log may go back in time.
    pub goes_back: bool,
    /// The participant in whose database the log is. A branch there becomes the last one if it can.
    pub log_home: Option<usize>,
    pub last_branch_mutant: Option<LastBranchMutant>,
    /// The participants whose branches are prepared at their client's COMMIT.
    pub gateways: Vec<usize>,
    /// A gateway with one more branch, which has enlisted and is not named at Commit. Clients may then roll back.
    pub unnamed: Option<usize>,
    pub early_mutant: Option<EarlyMutant>,
    /// A fault of the log's model.
    pub log_mutant: Option<LogMutant>,
    /// A fault of the databases' model.
    pub database_mutant: Option<DatabaseMutant>,
    pub coordinator: coordinator::Config,
    pub participant: participant::Config,
}

impl Default for Scope {
    fn default() -> Self {
        Self {
            coordinators: 1,
            participants: 2,
            transactions: vec![vec![0, 1]],
            marker: false,
            one_shot: false,
            homes: Vec::new(),
            ordered: Vec::new(),
            commit_order: CommitOrder::None,
            oldest_first: None,
            store: None,
            has_late_root: false,
            calls: None,
            talkative: false,
            goes_back: false,
            log_home: None,
            last_branch_mutant: None,
            gateways: Vec::new(),
            unnamed: None,
            early_mutant: None,
            log_mutant: None,
            database_mutant: None,
            coordinator: coordinator::Config::default(),
            participant: participant::Config::default(),
        }
    }
}

impl Scope {
    /// The participant whose resource and database this one works with.
    pub fn home(&self, place: usize) -> usize {
        self.homes.get(place).copied().unwrap_or(place)
    }
}

/// The scope, which is ignored when states are compared or hashed.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Scope>);

impl Shared {
    pub fn new(scope: Scope) -> Self {
        Self(Arc::new(scope))
    }
}

impl std::ops::Deref for Shared {
    type Target = Scope;

    fn deref(&self) -> &Scope {
        &self.0
    }
}

impl PartialEq for Shared {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Shared {}

impl std::hash::Hash for Shared {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
