//! The guarantees, and the scopes in which they are checked.

use std::collections::{HashMap, HashSet};
use std::io::Write as _;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::model::{Mutant, Promise, Remote, Scope, World};
use super::rules::{Effect, State};

const ONCE: &str = "reserve is called at most once, and not after an abort that found nothing";
const NEVER_BOTH: &str = "confirm and cancel are never both called";
const ONLY_COMMITS: &str = "nothing is confirmed without a commit or an operator";
const TRUE_OUTCOME: &str = "the reported effect is the real one";
const NO_FALSE_ALARM: &str = "a commit fails only by an operator or by expiry";
const NO_LEAK: &str = "nothing is held after the entry has ended";
const ENDS: &str = "an end can always be reached";

impl Model for Scope {
    type State = World;
    type Action = World;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(*self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<World>) {
        actions.extend(world.moves(*self).into_iter().map(|(next, _)| next));
    }

    fn next_state(&self, _: &World, next: World) -> Option<World> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, it: &World| it.reserves <= u8::from(!it.was_empty)),
            Property::always(NEVER_BOTH, |_, it: &World| !(it.confirm_called && it.cancel_called)),
            Property::always(ONLY_COMMITS, |_, it: &World| {
                it.remote != Remote::Confirmed || it.decision == Some(true) || it.overruled
            }),
            Property::always(TRUE_OUTCOME, |_, it: &World| {
                let real = if it.remote == Remote::Confirmed { Effect::Made } else { Effect::NotMade };
                it.effect().is_none_or(|effect| effect == real)
            }),
            Property::always(NO_FALSE_ALARM, |_, it: &World| {
                it.decision != Some(true)
                    || it.effect() != Some(Effect::NotMade)
                    || it.overruled
                    || it.expired
            }),
            Property::always(NO_LEAK, |_, it: &World| {
                it.state() != Some(State::Cancelled) || it.remote != Remote::Held
            }),
        ]
    }
}

impl Scope {
    fn breaks(self, guarantee: &'static str) -> bool {
        if guarantee == ENDS {
            return !self.explore().1;
        }
        let checker = self.checker().finish_when(HasDiscoveries::AnyOf([guarantee].into()));
        checker.spawn_bfs().join().discovery(guarantee).is_some()
    }

    /// The states of the entry that were seen, and whether steps that must happen lead to an end from everywhere.
    fn explore(self) -> (HashSet<State>, bool) {
        let (mut worlds, mut before) = (vec![World::new(self)], vec![Vec::new()]);
        let mut numbers = HashMap::from([(worlds[0].clone(), 0)]);
        let mut number = 0;
        while let Some(world) = worlds.get(number) {
            for (next, is_fair) in world.moves(self) {
                let next = *numbers.entry(next).or_insert_with_key(|next| {
                    worlds.push(next.clone());
                    before.push(Vec::new());
                    worlds.len() - 1
                });
                before[next].extend(is_fair.then_some(number));
            }
            number += 1;
        }
        let mut ends: Vec<bool> = worlds.iter().map(World::is_at_end).collect();
        let mut open: Vec<usize> = (0..worlds.len()).filter(|number| ends[*number]).collect();
        while let Some(number) = open.pop() {
            open.extend(
                before[number].iter().filter(|earlier| !std::mem::replace(&mut ends[**earlier], true)),
            );
        }
        (worlds.iter().filter_map(World::state).collect(), ends.into_iter().all(|ends| ends))
    }
}

/// Prints a counter, and appends it to the file that `PACTUM_EVIDENCE` names.
fn count(counter: &str, value: usize) {
    let line = format!("journal {counter} {value}\n");
    print!("{line}");
    if let Ok(path) = std::env::var("PACTUM_EVIDENCE") {
        std::fs::File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap()
            .write_all(line.as_bytes())
            .unwrap();
    }
}

#[test]
fn all_guarantees_hold_with_either_promise_of_the_remote_system() {
    let faults = if std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full") { 2 } else { 1 };
    for promise in [Promise::RefusesCancelledKeys, Promise::NeverTooLate] {
        let scope = Scope { promise, faults, mutant: None };
        let checked = scope.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        checked.assert_properties();
        count("unique_states", checked.unique_state_count());
        let (states, ends) = scope.explore();
        assert!(ends, "{ENDS}");
        // Only a restore leads to that one.
        assert!(
            State::ALL.iter().all(|state| states.contains(state) == (*state != State::Unclear)),
            "{states:?}"
        );
    }
}

#[test]
fn without_a_promise_a_reservation_can_leak() {
    assert!(Scope { promise: Promise::Neither, faults: 1, mutant: None }.breaks(NO_LEAK));
}

#[test]
fn each_faulty_variant_is_caught() {
    for (mutant, guarantee) in [
        (Mutant::EntryWrittenWithResult, NO_LEAK),
        (Mutant::ReceiptRevivesEntry, NEVER_BOTH),
        (Mutant::NoConfirming, NEVER_BOTH),
        (Mutant::RepeatedConfirmSaysGone, TRUE_OUTCOME),
        (Mutant::GoneIsSuccess, TRUE_OUTCOME),
        (Mutant::NoEntryForEarlyAbort, ONCE),
        (Mutant::NoCancelWithoutReceipt, NO_LEAK),
        (Mutant::NoWatching, NO_LEAK),
        (Mutant::QuietReadAfterCancel, NO_LEAK),
        (Mutant::ScanSkipsTrying, ENDS),
        (Mutant::LoserAbortsWinner, NO_FALSE_ALARM),
        (Mutant::ReserveSentAgain, ONCE),
    ] {
        let scope = Scope { promise: Promise::NeverTooLate, faults: 1, mutant: Some(mutant) };
        assert!(scope.breaks(guarantee), "{mutant:?} should break: {guarantee}");
        count("mutants_caught", 1);
    }
}
