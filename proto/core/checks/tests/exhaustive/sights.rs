//! *Sights*: situations that some path of a scope must reach, since otherwise it has not tested what it
//! was made for.

use pactum_core_checked::outcome::{Decision, HeuristicOutcome};
use stateright::Property;

use crate::explorer::{Explorer, State};
use crate::world::{Early, Held, Reported, instance};

/// A situation that some path must reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sight {
    CommittedReported,
    ReadOnlyReported,
    AbortedReported,
    BranchCommitted,
    BranchAborted,
    OutlivesItsCoordinator,
    LivingOwnerLoses,
    RegisterClosed,
    FloorPassesCommit,
    FloorPassesUndecided,
    Quarantine,
    CommittedAgain,
    HeuristicKept,
    CommittedByHandAgainstAbort,
    DoubtedCommitHeld,
    AbortedAfterRelease,
    CommittedAfterVouching,
    SecondExecutionUndone,
    OtherInstanceCommits,
    AbortedWithInstanceUp,
    RefusedUndone,
    LastBranchCommitted,
    LastBranchLost,
    OpenYetPrepared,
    EndedByAnotherGateway,
    PreparedAfterItsGateway,
}

fn reported(state: &State, what: Reported) -> bool {
    state.world.transactions.iter().any(|transaction| transaction.reported.contains(&what))
}

fn any_held(state: &State, test: impl Fn(&Held) -> bool) -> bool {
    state.world.participants.iter().any(|node| node.database.branches.values().any(&test))
}

fn logged(state: &State, decision: Decision) -> bool {
    state.world.log.rows.values().any(|row| row.decision == decision)
}

fn quarantined(state: &State) -> bool {
    state.world.participants.iter().any(|node| !node.quarantined.is_empty())
}

impl Sight {
    /// Whether the state is in this situation.
    pub fn is_in(self, state: &State) -> bool {
        let (world, log) = (&state.world, &state.world.log);
        match self {
            Self::CommittedReported => reported(state, Reported::Committed),
            Self::ReadOnlyReported => reported(state, Reported::ReadOnly),
            Self::AbortedReported => reported(state, Reported::Aborted),
            Self::BranchCommitted => any_held(state, |held| matches!(held, Held::Committed(_))),
            Self::BranchAborted => any_held(state, |held| *held == Held::Aborted),
            Self::OutlivesItsCoordinator => {
                reported(state, Reported::Committed) && world.runs > world.coordinators.len()
            }
            Self::LivingOwnerLoses => logged(state, Decision::Abort) && world.owner(0).is_some(),
            Self::RegisterClosed => {
                world.participants.iter().any(|node| node.database.markers.values().any(|kept| !kept))
            }
            Self::FloorPassesCommit => log.committed.iter().any(|id| id.gid <= log.floor),
            Self::FloorPassesUndecided => {
                let undecided = |id: &&pactum_core_checked::id::TransactionId| {
                    id.gid <= log.floor && !log.committed.contains(id)
                };
                let waits = !log.writes.is_empty();
                waits && world.transactions.iter().map(|transaction| &transaction.id).any(|id| undecided(&id))
            }
            Self::Quarantine => quarantined(state),
            Self::CommittedAgain => world.participants.iter().any(|node| {
                let back = |key| matches!(node.database.branches.get(key), Some(Held::Committed(_)));
                node.database.reappeared.iter().any(back)
            }),
            Self::HeuristicKept => {
                log.heuristics.values().any(|outcome| *outcome == HeuristicOutcome::Aborted)
            }
            Self::CommittedByHandAgainstAbort => {
                log.heuristics.values().any(|outcome| *outcome == HeuristicOutcome::Committed)
            }
            Self::DoubtedCommitHeld => {
                let halfway = any_held(state, |held| matches!(held, Held::Committed(_)));
                !log.lost.is_empty() && halfway && quarantined(state)
            }
            Self::AbortedAfterRelease => {
                let released = log.doubted.is_empty() && quarantined(state);
                released && logged(state, Decision::Abort)
            }
            Self::CommittedAfterVouching => {
                let relived = log.lost.iter().any(|id| log.rows.contains_key(&id.gid));
                let committed = any_held(state, |held| matches!(held, Held::Committed(_)));
                log.doubted.is_empty() && relived && committed
            }
            Self::SecondExecutionUndone => world.participants.iter().any(|node| {
                let kept = node.database.branches.values().any(|held| matches!(held, Held::Committed(_)));
                kept && node.database.executions() > 1 && node.database.earlier.is_empty()
            }),
            Self::OtherInstanceCommits => world.participants.iter().enumerate().any(|(place, node)| {
                let home = world.scope.home(place);
                let held = &world.participants[home].database.branches;
                let committed = held.values().any(|held| matches!(held, Held::Committed(_)));
                home != place && node.up() && committed && !world.participants[home].up()
            }),
            Self::RefusedUndone => world.participants.iter().any(|node| {
                let undone = node.database.branches.values().all(|held| *held == Held::Aborted);
                undone && !node.database.refused.is_empty()
            }),
            Self::LastBranchCommitted => {
                any_held(state, |held| matches!(held, Held::Committed(work) if work.is_of_last_branch()))
            }
            Self::LastBranchLost => {
                logged(state, Decision::Abort)
                    && log.writes.iter().any(|write| write.record.last_branch().is_some())
            }
            Self::OpenYetPrepared => world.participants.iter().any(|node| {
                let is_open = |key| node.core.as_ref().is_some_and(|core| core.state_of(key) == "open");
                node.database
                    .branches
                    .iter()
                    .any(|(key, held)| matches!(held, Held::Prepared(_)) && is_open(*key))
            }),
            Self::EndedByAnotherGateway => world.participants.iter().any(|node| {
                let is_gone = |key| node.database.branches.get(key) == Some(&Held::Aborted);
                node.database
                    .early
                    .iter()
                    .any(|(key, early)| matches!(early, Early::Prepared(_)) && is_gone(key))
            }),
            Self::PreparedAfterItsGateway => world
                .participants
                .iter()
                .any(|node| node.up() && node.database.early.values().any(|early| *early == Early::Orphaned)),
            Self::AbortedWithInstanceUp => {
                // The branch's instance still runs; only its stream was lost.
                let alive = world
                    .participants
                    .iter()
                    .any(|node| node.up() && node.life == 0 && node.instance() == instance(node.place, 0));
                reported(state, Reported::Aborted) && alive && log.rows.is_empty()
            }
        }
    }

    /// The same as a property for the checker.
    pub fn property(self) -> Property<Explorer> {
        macro_rules! sometimes {
            ($($sight:ident: $text:literal),+ $(,)?) => {
                match self {
                    $(Self::$sight => Property::sometimes($text, |_, state: &State| Self::$sight.is_in(state)),)+
                }
            };
        }
        sometimes! {
            CommittedReported: "committed is reported",
            ReadOnlyReported: "committed read-only is reported",
            AbortedReported: "aborted is reported",
            BranchCommitted: "a branch is committed",
            BranchAborted: "a branch is aborted",
            OutlivesItsCoordinator: "a commit outlives its coordinator",
            LivingOwnerLoses: "a living owner loses to a close",
            RegisterClosed: "a branch's own register is closed with abort",
            FloorPassesCommit: "the floor passes a finished commit",
            FloorPassesUndecided: "the floor passes a transaction whose write is under way",
            Quarantine: "a branch is in quarantine",
            CommittedAgain: "a branch that reappeared is committed again",
            HeuristicKept: "a branch rolled back by hand is kept as heuristic",
            CommittedByHandAgainstAbort: "a branch committed by hand against abort is kept as heuristic",
            DoubtedCommitHeld: "half of a commit whose record is lost is held",
            AbortedAfterRelease: "a held transaction is aborted after its release",
            CommittedAfterVouching: "a lost commit is written again and its owner vouches",
            SecondExecutionUndone: "a second execution of a committed branch is undone",
            OtherInstanceCommits: "another instance commits a branch",
            AbortedWithInstanceUp: "a transaction is aborted without a record",
            RefusedUndone: "a branch that voted no and stayed prepared is rolled back",
            LastBranchCommitted: "a last branch commits with the record",
            LastBranchLost: "an abort overtakes the commit of a last branch",
            OpenYetPrepared: "a branch is open in the core, and prepared in its database",
            EndedByAnotherGateway: "another gateway rolls a branch back before its vote",
            PreparedAfterItsGateway: "a PREPARE is still under way when its gateway has restarted",
        }
    }
}
