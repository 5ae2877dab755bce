//! The states and steps. `Step::run` is what `participant-sdk/src/journal/entries.rs` does around the rules.

use super::rules::{self, Effect, Ending, Entry, Fact, State};

/// What keeps a late reserve from leaking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    RefusesCancelledKeys,
    NeverTooLate,
    Neither,
}

/// A fault that is put in on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutant {
    EntryWrittenWithResult,
    ReceiptRevivesEntry,
    NoConfirming,
    RepeatedConfirmSaysGone,
    GoneIsSuccess,
    NoEntryForEarlyAbort,
    NoCancelWithoutReceipt,
    NoWatching,
    QuietReadAfterCancel,
    ScanSkipsTrying,
    LoserAbortsWinner,
    ReserveSentAgain,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    pub(super) promise: Promise,
    pub(super) faults: u8,
    pub(super) mutant: Option<Mutant>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Remote {
    #[default]
    Nothing,
    Held,
    Confirmed,
    Barred,
}

/// One statement or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Step {
    Begin(u8),
    Reserve(u8),
    Record(u8),
    Refused(u8),
    Vote,
    /// The abort of an instance that will not vote yes.
    GiveUp(u8),
    Write(Fact),
    Confirm,
    Cancel {
        was_quiet: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of the past")]
pub(super) struct World {
    pub(super) entry: Option<Entry>,
    /// The instance whose key the entry has.
    owner: Option<u8>,
    pub(super) remote: Remote,
    /// The next step of each task: two that reserve, and two that end the branch.
    tasks: [Option<Step>; 4],
    /// Steps whose callers have gone, sorted.
    loose: Vec<Step>,
    faults: u8,
    voted: bool,
    pub(super) decision: Option<bool>,
    pub(super) overruled: bool,
    pub(super) expired: bool,
    pub(super) reserves: u8,
    pub(super) confirm_called: bool,
    pub(super) cancel_called: bool,
    /// An abort has found no entry, and was acknowledged.
    pub(super) was_empty: bool,
}

/// The next world, and whether that step must happen sooner or later.
pub(super) type Move = (World, bool);

impl World {
    pub(super) fn new(scope: Scope) -> Self {
        Self {
            tasks: [Some(Step::Begin(0)), Some(Step::Begin(1)), None, None],
            faults: scope.faults,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> Option<State> {
        self.entry.map(|entry| entry.state)
    }

    pub(super) fn effect(&self) -> Option<Effect> {
        self.state()?.effect()
    }

    pub(super) fn is_at_end(&self) -> bool {
        let is_idle = self.tasks == [None; 4] && self.loose.is_empty();
        let has_ended = self.state().is_none_or(|state| state.effect().is_some() && state.owes().is_none());
        is_idle && has_ended && self.decision.is_some() && self.remote != Remote::Held
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    pub(super) fn moves(&self, scope: Scope) -> Vec<Move> {
        let mut moves = Vec::new();
        for (task, step) in self.tasks.into_iter().enumerate() {
            let Some(step) = step else {
                let orders = self.orders(scope).filter(|_| task >= 2);
                moves.extend(orders.map(|(fact, is_fair)| {
                    let overrules = matches!(fact, Fact::Overruled { .. });
                    let start = |it: &mut Self| {
                        (it.tasks[task], it.overruled) = (Some(Step::Write(fact)), it.overruled | overrules);
                    };
                    (self.with(start), is_fair)
                }));
                continue;
            };
            for (world, then) in step.run(self, scope) {
                moves.push((world.with(|it| it.tasks[task] = then), true));
            }
            if self.faults > 0 {
                // After a timeout the task gives up or sends its statement again. After a crash nothing follows.
                let is_repeated = step.is_statement() || scope.mutant == Some(Mutant::ReserveSentAgain);
                for then in [None, step.instance().map(Step::GiveUp), is_repeated.then_some(step)] {
                    let fail = |it: &mut Self| {
                        it.loose.push(step);
                        it.loose.sort();
                        (it.tasks[task], it.faults) = (then, it.faults - 1);
                    };
                    moves.push((self.with(fail), false));
                }
            }
        }
        for (place, step) in self.loose.iter().enumerate() {
            let lost = self.with(|it| it.loose = [&it.loose[..place], &it.loose[place + 1..]].concat());
            moves.extend(step.run(&lost, scope).into_iter().map(|(world, _)| (world, true)));
            moves.push((lost, true));
        }
        let decisions = [Some(false), self.voted.then_some(true)].into_iter().flatten();
        let decisions = decisions.filter(|_| self.decision.is_none());
        moves.extend(decisions.map(|commit| (self.with(|it| it.decision = Some(commit)), true)));
        if self.remote == Remote::Held {
            moves.push((self.with(|it| (it.remote, it.expired) = (Remote::Nothing, true)), false));
        }
        // The two tasks that end the branch are alike.
        for (world, _) in &mut moves {
            world.tasks[2..].sort();
        }
        moves
    }

    /// What a coordinator, a sweeper or an operator may ask of an idle instance.
    fn orders(&self, scope: Scope) -> impl Iterator<Item = (Fact, bool)> {
        let state = self.state();
        let is_skipped = scope.mutant == Some(Mutant::ScanSkipsTrying) && state == Some(State::Trying);
        // A coordinator may be gone, so only a scan is sure to bring the decision. Scans skip the entry of another
        // instance until its deadline; here that is a scan that comes late.
        let is_listed = state.is_some_and(State::needs_decision) && !is_skipped;
        let may_reserve =
            self.tasks.iter().flatten().chain(&self.loose).any(|step| matches!(step, Step::Reserve(_)));
        let may_be_late = scope.promise != Promise::NeverTooLate || !may_reserve;
        let (owes, may_overrule) =
            (state.and_then(State::owes).is_some(), !self.overruled && self.entry.is_some());
        let orders = [
            self.decision.map(|commit| (Fact::Decided { commit }, is_listed)),
            owes.then_some((Fact::Swept { is_late: false }, true)),
            (owes && may_be_late).then_some((Fact::Swept { is_late: true }, true)),
            may_overrule.then_some((Fact::Overruled { commit: true }, false)),
            may_overrule.then_some((Fact::Overruled { commit: false }, false)),
        ];
        orders.into_iter().flatten()
    }

    /// Applies a fact, and returns the call that is then owed.
    fn write(&self, fact: Fact, scope: Scope) -> (Self, Option<Step>) {
        let (state, quiet) = (self.state(), self.entry.is_some_and(|entry| entry.quiet));
        let to = |state, quiet| Some(Entry { state, quiet });
        let aborts = fact == Fact::Decided { commit: false };
        let entry = match (scope.mutant, state, fact) {
            (Some(Mutant::EntryWrittenWithResult), None, Fact::Begun) => None,
            (Some(Mutant::EntryWrittenWithResult), None, Fact::Reserved)
            | (Some(Mutant::ReceiptRevivesEntry), _, Fact::Reserved) => to(State::Reserved, true),
            (Some(Mutant::NoConfirming), Some(State::Reserved), Fact::Decided { commit: true }) => {
                return (self.clone(), Some(Step::Confirm));
            }
            (Some(Mutant::NoEntryForEarlyAbort), None, _) if aborts => None,
            (Some(Mutant::NoCancelWithoutReceipt), Some(State::Trying), _) if aborts => {
                to(State::Cancelled, quiet)
            }
            (Some(Mutant::GoneIsSuccess), _, Fact::Gone) => rules::next(self.entry, Fact::Confirmed),
            (Some(Mutant::NoWatching), _, Fact::Cancelled { .. }) => {
                rules::next(self.entry, Fact::Cancelled { was_quiet: true })
            }
            (Some(Mutant::QuietReadAfterCancel), _, Fact::Cancelled { .. }) => {
                rules::next(self.entry, Fact::Cancelled { was_quiet: quiet })
            }
            _ => rules::next(self.entry, fact),
        };
        // After the answer of a call, only the sweeper makes another.
        let is_answer = matches!(fact, Fact::Confirmed | Fact::Gone | Fact::Cancelled { .. });
        let call = entry.filter(|_| !is_answer).and_then(|entry| {
            entry.state.owes().map(|ending| match ending {
                Ending::Confirm => Step::Confirm,
                Ending::Cancel => Step::Cancel { was_quiet: entry.quiet },
            })
        });
        (
            self.with(|it| (it.entry, it.was_empty) = (entry, it.was_empty || (aborts && state.is_none()))),
            call,
        )
    }
}

impl Step {
    fn instance(self) -> Option<u8> {
        if let Self::Begin(at) | Self::Reserve(at) | Self::Record(at) | Self::Refused(at) = self {
            Some(at)
        } else {
            None
        }
    }

    fn is_statement(self) -> bool {
        !matches!(self, Self::Reserve(_) | Self::Vote | Self::Confirm | Self::Cancel { .. })
    }

    /// The possible results, each with the caller's next step.
    fn run(self, world: &World, scope: Scope) -> Vec<(World, Option<Self>)> {
        let plays = |mutant| scope.mutant == Some(mutant);
        let is_foreign = |at| world.entry.is_some() && world.owner != Some(at);
        let result = match self {
            Self::Begin(at) if world.entry.is_some() => {
                let may_reserve = !is_foreign(at) && world.state() == Some(State::Trying);
                (world.clone(), Some(if may_reserve { Self::Reserve(at) } else { Self::GiveUp(at) }))
            }
            Self::Begin(at) => {
                (world.write(Fact::Begun, scope).0.with(|it| it.owner = Some(at)), Some(Self::Reserve(at)))
            }
            Self::Reserve(at) => {
                let called = world.with(|it| it.reserves += 1);
                let held = called.with(|it| it.remote = Remote::Held);
                let held = (world.remote == Remote::Nothing).then_some((held, Some(Self::Record(at))));
                return held.into_iter().chain([(called, Some(Self::Refused(at)))]).collect();
            }
            Self::Record(at) => {
                let (world, _) = world.write(Fact::Reserved, scope);
                let then = if world.state() == Some(State::Reserved) { Self::Vote } else { Self::GiveUp(at) };
                (world, Some(then))
            }
            Self::Refused(at) => (world.write(Fact::Refused, scope).0, Some(Self::GiveUp(at))),
            Self::Vote => (world.with(|it| it.voted = true), None),
            Self::GiveUp(at) if is_foreign(at) && !plays(Mutant::LoserAbortsWinner) => (world.clone(), None),
            Self::GiveUp(_) => world.write(Fact::Decided { commit: false }, scope),
            Self::Write(fact) => world.write(fact, scope),
            Self::Confirm => {
                let is_repeated =
                    world.remote == Remote::Confirmed && !plays(Mutant::RepeatedConfirmSaysGone);
                let is_done = world.remote == Remote::Held || is_repeated;
                let remote = if is_done { Remote::Confirmed } else { world.remote };
                let fact = if is_done { Fact::Confirmed } else { Fact::Gone };
                (world.with(|it| (it.remote, it.confirm_called) = (remote, true)), Some(Self::Write(fact)))
            }
            Self::Cancel { was_quiet } => {
                let remote = match (world.remote, scope.promise) {
                    (Remote::Confirmed, _) => Remote::Confirmed,
                    (_, Promise::RefusesCancelledKeys) => Remote::Barred,
                    _ => Remote::Nothing,
                };
                let then = Self::Write(Fact::Cancelled { was_quiet });
                (world.with(|it| (it.remote, it.cancel_called) = (remote, true)), Some(then))
            }
        };
        vec![result]
    }
}
