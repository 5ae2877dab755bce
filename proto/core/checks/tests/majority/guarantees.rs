//! What must hold in every state, whatever has happened.

use pactum_core_checked::majority::{Answer, Reading, majority, read};
use smallvec::SmallVec;
use stateright::Property;

use crate::faults::{Fault, Faults};
use crate::release::Stage;
use crate::scope::Scope;
use crate::server::{Owner, Record};
use crate::state::{Server, State};

/// There is one decision, and everybody who is told one is told the same.
pub const ONE_DECISION: &str = "one decision is told";
/// Once a decision was told, nobody reads that there is none. An abort may be forgotten when a server gets its vote back,
/// because then nothing else can be decided.
pub const FOUND: &str = "a decision is found";
/// Nobody reads that a commit is forgotten, unless all its branches have ended.
pub const REMEMBERED: &str = "an unfinished commit is remembered";
/// If recovery finds no commit, none can be decided at ballot 0 any more.
pub const RECOVERED: &str = "recovery finds each commit";

/// As long as servers lose data one after the other, and get their votes back in between, every outcome can be told.
pub const KEPT: &str = "an outcome is kept";

pub const ALL: [&str; 5] = [ONE_DECISION, FOUND, REMEMBERED, RECOVERED, KEPT];

/// What some path must reach, or the exploration proves nothing.
pub const COMMITTED: &str = "a commit is told";
pub const ABORTED: &str = "an abort is told";
pub const FORGOTTEN: &str = "a finished commit is forgotten";
pub const RELEASED: &str = "a commit outlasts a release";

/// All of them, for the checker.
pub fn properties() -> Vec<Property<Scope>> {
    vec![
        Property::always(ONE_DECISION, |_, state: &State| !state.contradicted),
        Property::always(FOUND, |scope: &Scope, state: &State| {
            let is_needed = if scope.heals || scope.releases {
                state.told.is_some_and(|told| told != Record::Abort)
            } else {
                state.told.is_some()
            };
            !is_needed || !reads(state, scope, |reading| *reading == Reading::NoRecord)
        }),
        Property::always(REMEMBERED, |scope: &Scope, state: &State| {
            state.told.is_none() || state.is_settled() || !reads_forgotten(state, scope)
        }),
        Property::always(RECOVERED, |scope: &Scope, state: &State| {
            state.finished || !state.nothing_recovered(scope) || !is_committed_at_once(state)
        }),
        Property::always(KEPT, |scope: &Scope, state: &State| {
            // An owner that only one server ever knew has decided nothing, and a server that raises its floor alone may
            // forget what others still have.
            let is_promised = scope.in_turn && !scope.floor && (!scope.starts || state.told.is_some());
            !is_promised || !is_doubted(state)
        }),
        Property::sometimes(COMMITTED, |_, state: &State| matches!(state.told, Some(Record::Commit(_)))),
        Property::sometimes(ABORTED, |_, state: &State| state.told == Some(Record::Abort)),
        Property::sometimes(RELEASED, |_, state: &State| {
            matches!(state.told, Some(Record::Commit(_)))
                && state.servers.iter().all(|server| server.release == Stage::Released)
        }),
        Property::sometimes(FORGOTTEN, |scope: &Scope, state: &State| {
            state.finished && reads_forgotten(state, scope)
        }),
    ]
}

/// Whether the first owner's commit was decided at ballot 0.
fn is_committed_at_once(state: &State) -> bool {
    let commit = (0, Record::Commit(Owner::First));
    let accepted = state.listed(0).filter(|server| server.accepted.contains(commit)).count();
    accepted >= majority(state.listed(0).count())
}

/// Whether all servers together cannot tell the outcome.
fn is_doubted(state: &State) -> bool {
    let answer = |server: &Server| server.disk.answer(Owner::First, Faults::default());
    let answers: SmallVec<Answer<Record>, 5> = state.listed(0).map(answer).collect();
    read(answers.len(), &answers) == Reading::Doubted
}

fn reads_forgotten(state: &State, scope: &Scope) -> bool {
    reads(state, scope, |reading| *reading == Reading::Forgotten)
}

/// Whether somebody may read this. A reader has answers from any of the servers, and some of them may be old.
fn reads(state: &State, scope: &Scope, this: fn(&Reading<'_, Record>) -> bool) -> bool {
    scope.lists().any(|list| {
        let now = |server: &Server| server.disk.answer(Owner::First, scope.faults);
        let answer = |server: &Server| server.earlier.map_or_else(|| now(server), Answer::from);
        let answers: SmallVec<Answer<Record>, 5> = state.listed(list).map(answer).collect();
        (0..1 << answers.len()).any(|subset: usize| {
            let heard = answers.iter().enumerate().filter(|(place, _)| subset & (1 << place) != 0);
            let heard: SmallVec<Answer<Record>, 5> = heard.map(|(_, answer)| answer.clone()).collect();
            let by_one =
                scope.faults.has(Fault::ForgottenByOne) && heard.iter().any(|answer| answer.forgotten);
            this(&if by_one { Reading::Forgotten } else { read(answers.len(), &heard) })
        })
    })
}
