//! A scope as a model: its states, the steps from each, and how often each kind of trouble may happen.

use std::time::Duration;

use pactum_core_checked::coordinator;
use pactum_core_checked::id::Incarnation;
use pactum_core_checked::participant::{self, BranchKey};
use pactum_core_checked::time::{RetryDelay, Timestamp};
use stateright::{Model, Property};

use crate::sights::Sight;
use crate::world::participants::HookEnd;
use crate::world::{Early, Held, Message, Scope, World, gid, incarnation, invariants};

const NOW: Timestamp = Timestamp::ORIGIN;

/// A moment at which every timer is due.
const LATER: Timestamp = Timestamp::from_origin(Duration::from_secs(1000));

/// The property that must hold in every state.
pub const INVARIANTS: &str = "every invariant holds";

/// How often each kind of trouble may happen on one path.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Trouble {
    pub coordinator_crashes: u8,
    pub participant_crashes: u8,
    /// A coordinator wrongly considers another one dead and ends its incarnation.
    pub suspicions: u8,
    /// A coordinator considers another one dead, and cannot end its incarnation yet.
    pub lapses: u8,
    /// A log write whose answer is lost, before or after it was carried out.
    pub lost_answers: u8,
    pub timeouts: u8,
    pub repeats: u8,
    pub refusals: u8,
    /// A prepare hook votes no, and leaves its branch prepared.
    pub prepared_refusals: u8,
    pub read_only: u8,
    pub scans: u8,
    /// The application asks again, at any coordinator.
    pub retries: u8,
    /// A coordinator counts an instance as lost.
    pub lost_instances: u8,
    /// A person ends a prepared branch in its database.
    pub by_hand: u8,
    /// An operator gives up the commit order, at any coordinator.
    pub unblocks: u8,
    /// A coordinator takes the log or a resource for down.
    pub outages: u8,
    /// A database loses the end of a branch, which is prepared again.
    pub reappearances: u8,
    /// The log's floor is raised.
    pub floor_raises: u8,
    /// The log goes back in time.
    pub go_backs: u8,
    /// The machine with the log and all coordinators returns from a copy of its disk.
    pub returns: u8,
}

impl Trouble {
    fn spend(&mut self, end: HookEnd) {
        match end {
            HookEnd::Done => {}
            HookEnd::Fails => self.refusals -= 1,
            HookEnd::RefusesPrepared => self.prepared_refusals -= 1,
            HookEnd::ReadOnly => self.read_only -= 1,
        }
    }
}

/// One state: the world, and the trouble that may still happen.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub world: World,
    left: Trouble,
}

/// One step.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {
    Deliver(Message),
    Repeat(Message),
    FinishHook(usize, usize, HookEnd),
    CommitEarly(usize, BranchKey),
    CommitWithRoot(usize, BranchKey),
    RollBackEarly(usize, BranchKey),
    PrepareEarly(usize, BranchKey, HookEnd),
    LogApplies(usize),
    LogLosesAnswer(usize),
    LogIsSilent(usize),
    CrashCoordinator(usize),
    StartCoordinator(usize),
    EndIncarnation(usize, usize),
    Lapse(usize, usize),
    Timeout(usize),
    ParticipantTimeout(usize),
    CrashParticipant(usize),
    StartParticipant(usize),
    Scan(usize),
    Retry(usize, usize),
    Unblock(usize, usize),
    DeclareOutage(Option<usize>, usize),
    LoseInstance(usize, usize),
    EndByHand { place: usize, key: BranchKey, commit: bool },
    Reappear(usize, BranchKey),
    RaiseFloor { transaction: usize, announced: bool },
    LogGoesBack,
    MachineReturns,
    Vouch(usize),
    Release(Incarnation),
}

/// One scope to explore.
#[derive(Clone, Debug)]
pub struct Explorer {
    pub scope: Scope,
    pub trouble: Trouble,
    /// Some path must reach each of these.
    pub sights: Vec<Sight>,
}

impl Explorer {
    pub fn new(coordinators: usize, transactions: &[&[usize]], trouble: Trouble) -> Self {
        let participants = transactions.iter().flat_map(|places| places.iter()).max().unwrap() + 1;
        let zero = RetryDelay { first: Duration::ZERO, cap: Duration::ZERO };
        Self {
            scope: Scope {
                coordinators,
                participants,
                transactions: transactions.iter().map(|places| places.to_vec()).collect(),
                goes_back: trouble.go_backs + trouble.returns > 0,
                coordinator: coordinator::Config { retry: zero, ..coordinator::Config::default() },
                participant: participant::Config {
                    inquiry_interval: Duration::ZERO,
                    ..participant::Config::default()
                },
                ..Scope::default()
            },
            trouble,
            sights: Vec::new(),
        }
    }

    /// Changes the scope.
    pub fn with(mut self, change: impl FnOnce(&mut Scope)) -> Self {
        change(&mut self.scope);
        self
    }

    /// Adds sights that some path must reach.
    pub fn sees(mut self, sights: &[Sight]) -> Self {
        self.sights.extend_from_slice(sights);
        self
    }
}

/// The steps that each part of the world may take.
impl State {
    fn network_steps(&self, actions: &mut Vec<Action>) {
        for message in self.world.network.keys() {
            actions.push(Action::Deliver(message.clone()));
            if self.left.repeats > 0 {
                actions.push(Action::Repeat(message.clone()));
            }
        }
    }

    fn participant_steps(&self, place: usize, actions: &mut Vec<Action>) {
        let (node, left) = (&self.world.participants[place], &self.left);
        for (index, hook) in node.hooks.iter().enumerate() {
            let preparing = matches!(hook.command, participant::Command::RunPrepare { .. });
            if self.world.waits_for_early(place, &hook.command) {
                continue;
            }
            actions.push(Action::FinishHook(place, index, HookEnd::Done));
            if preparing && self.world.scope.gateways.contains(&place) {
                continue;
            }
            if left.refusals > 0 {
                actions.push(Action::FinishHook(place, index, HookEnd::Fails));
            }
            if left.prepared_refusals > 0 && preparing {
                actions.push(Action::FinishHook(place, index, HookEnd::RefusesPrepared));
            }
            if left.read_only > 0 && preparing {
                actions.push(Action::FinishHook(place, index, HookEnd::ReadOnly));
            }
        }
        if !node.up() {
            actions.push(Action::StartParticipant(place));
            return;
        }
        if left.participant_crashes > 0 {
            actions.push(Action::CrashParticipant(place));
        }
        if left.scans > 0 {
            actions.push(Action::Scan(place));
        }
        if left.timeouts > 0 {
            actions.push(Action::ParticipantTimeout(place));
        }
    }

    fn database_steps(&self, place: usize, actions: &mut Vec<Action>) {
        let database = &self.world.participants[place].database;
        for (key, early) in &database.early {
            match early {
                Early::Working => {
                    actions.push(Action::CommitEarly(place, *key));
                    actions.extend(self.world.scope.unnamed.map(|_| Action::RollBackEarly(place, *key)));
                    if self.world.scope.log_home == Some(place) {
                        actions.push(Action::CommitWithRoot(place, *key));
                    }
                }
                Early::Waiting => actions.push(Action::CommitEarly(place, *key)),
                Early::Sent | Early::Orphaned => {
                    let ends = [
                        (HookEnd::Done, 1),
                        (HookEnd::Fails, self.left.refusals),
                        (HookEnd::RefusesPrepared, self.left.prepared_refusals),
                    ];
                    let possible = ends.into_iter().filter(|(_, left)| *left > 0);
                    actions.extend(possible.map(|(end, _)| Action::PrepareEarly(place, *key, end)));
                }
                Early::Prepared(_) | Early::RolledBack => {}
            }
        }
        for (key, held) in &database.branches {
            match held {
                Held::Prepared(_) if self.left.by_hand > 0 => {
                    for commit in [false, true] {
                        actions.push(Action::EndByHand { place, key: *key, commit });
                    }
                }
                Held::Committed(_) if self.left.reappearances > 0 => {
                    actions.push(Action::Reappear(place, *key));
                }
                Held::Open | Held::Prepared(_) | Held::Committed(_) | Held::Aborted => {}
            }
        }
    }

    fn log_steps(&self, actions: &mut Vec<Action>) {
        let (log, left) = (&self.world.log, &self.left);
        for (index, write) in log.writes.iter().enumerate() {
            actions.push(Action::LogApplies(index));
            if left.lost_answers > 0 && write.run.is_some() {
                actions.push(Action::LogLosesAnswer(index));
                actions.push(Action::LogIsSilent(index));
            }
        }
        if left.floor_raises > 0 {
            let passable = (0..self.world.transactions.len()).filter(|number| log.may_forget(gid(*number)));
            for transaction in passable {
                for announced in [false, true] {
                    actions.push(Action::RaiseFloor { transaction, announced });
                }
            }
        }
        if left.go_backs > 0 {
            actions.push(Action::LogGoesBack);
        }
        if left.returns > 0 {
            actions.push(Action::MachineReturns);
        }
        for doubted in &log.doubted {
            // A live coordinator vouches for itself; an operator releases the others.
            if !log.live.contains(doubted)
                && (log.may_release(*doubted) || self.world.looks_settled(*doubted))
            {
                actions.push(Action::Release(*doubted));
            }
        }
    }

    fn coordinator_steps(&self, place: usize, actions: &mut Vec<Action>) {
        let (world, left) = (&self.world, &self.left);
        let node = &world.coordinators[place];
        if node.core.is_none() {
            actions.push(Action::StartCoordinator(place));
            return;
        }
        if left.coordinator_crashes > 0 {
            actions.push(Action::CrashCoordinator(place));
        }
        if left.timeouts > 0 {
            actions.push(Action::Timeout(place));
        }
        if left.lost_instances > 0 {
            for participant in 0..world.participants.len() {
                actions.push(Action::LoseInstance(participant, place));
            }
        }
        // It ends the incarnation of a run that has died, or that it considers dead.
        for run in 0..world.runs {
            let live = world.log.live.contains(&incarnation(run));
            if live && run != node.run && left.lapses > 0 {
                actions.push(Action::Lapse(run, place));
            }
            if live && run != node.run && (!self.is_running(run) || left.suspicions > 0) {
                actions.push(Action::EndIncarnation(run, place));
            }
        }
        let own = incarnation(node.run);
        if world.log.doubted.contains(&own) && world.log.live.contains(&own) {
            actions.push(Action::Vouch(place));
        }
        if left.outages > 0 {
            let parts = (0..world.participants.len()).map(Some).chain([None]);
            actions.extend(parts.map(|part| Action::DeclareOutage(part, place)));
        }
        if left.unblocks > 0 {
            actions
                .extend((0..world.transactions.len()).map(|transaction| Action::Unblock(transaction, place)));
        }
        if left.retries > 0 {
            for transaction in 0..world.transactions.len() {
                actions.push(Action::Retry(transaction, place));
            }
        }
    }

    fn is_running(&self, run: usize) -> bool {
        self.world.coordinators.iter().any(|node| node.core.is_some() && node.run == run)
    }

    /// Takes one step, and counts the trouble that it uses up.
    fn take(&mut self, action: Action) {
        let suspects = matches!(&action, Action::EndIncarnation(run, _) if self.is_running(*run));
        let State { world, left } = self;
        match action {
            Action::Deliver(message) => world.deliver(&message, false, NOW),
            Action::Repeat(message) => {
                left.repeats -= 1;
                world.deliver(&message, true, NOW);
            }
            Action::FinishHook(place, index, end) => {
                left.spend(end);
                world.finish_hook(place, index, end, NOW);
            }
            Action::CommitEarly(place, key) => world.commit_early(place, key),
            Action::CommitWithRoot(place, key) => world.commit_with_root(place, key),
            Action::RollBackEarly(place, key) => world.roll_back_early(place, key),
            Action::PrepareEarly(place, key, end) => {
                left.spend(end);
                world.prepare_early(place, key, end);
            }
            Action::LogApplies(index) => world.log_applies(index, true, NOW),
            Action::LogLosesAnswer(index) => {
                left.lost_answers -= 1;
                world.log_applies(index, false, NOW);
            }
            Action::LogIsSilent(index) => {
                left.lost_answers -= 1;
                world.log_silent(index, NOW);
            }
            Action::CrashCoordinator(place) => {
                left.coordinator_crashes -= 1;
                world.crash_coordinator(place);
            }
            Action::StartCoordinator(place) => world.start_coordinator(place, NOW),
            Action::EndIncarnation(run, by) => {
                left.suspicions -= u8::from(suspects);
                world.end_incarnation(run, by, NOW);
            }
            Action::Lapse(run, at) => {
                left.lapses -= 1;
                let mut live = world.log.live.clone();
                live.remove(&incarnation(run));
                world.tell_coordinator(at, coordinator::Event::LiveIncarnationsRead { live }, NOW);
            }
            Action::DeclareOutage(part, place) => {
                left.outages -= 1;
                world.declare_outage(part, place, NOW);
            }
            Action::Unblock(transaction, place) => {
                left.unblocks -= 1;
                world.unblock(transaction, place, NOW);
            }
            Action::Timeout(place) => {
                left.timeouts -= 1;
                world.coordinator_timeout(place, LATER);
            }
            Action::ParticipantTimeout(place) => {
                left.timeouts -= 1;
                world.participant_timeout(place, LATER);
            }
            Action::CrashParticipant(place) => {
                left.participant_crashes -= 1;
                world.crash_participant(place);
            }
            Action::StartParticipant(place) => world.start_participant(place, NOW),
            Action::Scan(place) => {
                left.scans -= 1;
                world.scan(place, NOW);
            }
            Action::Retry(transaction, place) => {
                left.retries -= 1;
                world.deliver(&Message::Commit { to: place, transaction }, true, NOW);
            }
            Action::LoseInstance(place, coordinator) => {
                left.lost_instances -= 1;
                world.lose_instance(place, coordinator, NOW);
            }
            Action::EndByHand { place, key, commit } => {
                left.by_hand -= 1;
                world.end_by_hand(place, key, commit);
            }
            Action::Reappear(place, key) => {
                left.reappearances -= 1;
                world.reappear(place, key);
            }
            Action::RaiseFloor { transaction, announced } => {
                left.floor_raises -= 1;
                world.raise_floor(gid(transaction), announced, NOW);
            }
            Action::LogGoesBack => {
                left.go_backs -= 1;
                world.log.go_back();
                world.lose_last_branches();
            }
            Action::MachineReturns => {
                left.returns -= 1;
                world.return_from_copy();
            }
            Action::Vouch(place) => world.vouch(place, NOW),
            Action::Release(released) => world.release(released),
        }
    }
}

impl Model for Explorer {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut world = World::new(self.scope.clone());
        for _ in 0..self.scope.transactions.len() {
            world.begin(0, NOW);
        }
        vec![State { world, left: self.trouble }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if invariants::broken(&state.world).is_some() {
            return;
        }
        state.network_steps(actions);
        for place in 0..state.world.participants.len() {
            state.participant_steps(place, actions);
            state.database_steps(place, actions);
        }
        state.log_steps(actions);
        for place in 0..state.world.coordinators.len() {
            state.coordinator_steps(place, actions);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut next = last.clone();
        next.take(action);
        // If the world has not changed, this is no new state, although some trouble was used up.
        (next.world != last.world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties =
            vec![Property::always(INVARIANTS, |_, state: &State| invariants::broken(&state.world).is_none())];
        if self.trouble == Trouble::default() {
            // Nothing fails and all vote yes, so the transaction must commit (AC4).
            properties.push(Property::always("nothing aborts", |_, state: &State| {
                !Sight::AbortedReported.is_in(state) && !Sight::BranchAborted.is_in(state)
            }));
        }
        properties.extend(self.sights.iter().map(|sight| sight.property()));
        properties
    }
}
