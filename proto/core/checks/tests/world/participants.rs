//! The participants: the real core, and hooks that work in its database.

use std::collections::BTreeSet;

use pactum_core_checked::commit_order::CommitOrder;
use pactum_core_checked::coordinator::{Operation, RegisterAnswer};
use pactum_core_checked::id::{Branch, InstanceId, ResourceName, TransactionId};
use pactum_core_checked::outcome::BranchOutcome;
use pactum_core_checked::participant::{BranchKey, Command, Event, Participant, SessionId};
use pactum_core_checked::time::Timestamp;
use pactum_core_checked::vote::{AbortKind, Evidence, Vote};

use super::database::Database;
use super::{Held, Message, Part, Scope, ToCoordinator, World, branch_id, instance, reason, resource};

/// A running hook, which has not taken effect yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Hook {
    /// The life of the process that started it. Later lives do not learn how it ends.
    pub life: usize,
    pub command: Command,
}

/// One participant: a process that may be down, and its database.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ParticipantNode {
    pub place: usize,
    /// How often the process has died.
    pub life: usize,
    pub core: Option<Part<Participant>>,
    pub database: Part<Database>,
    pub hooks: Vec<Hook>,
    /// Branches whose abort this life has acknowledged.
    pub aborted: BTreeSet<BranchKey>,
    /// Branches that this life has reported to be in quarantine.
    pub quarantined: BTreeSet<BranchKey>,
    resource: ResourceName,
}

impl ParticipantNode {
    pub fn new(place: usize, scope: &Scope) -> Self {
        Self {
            place,
            life: 0,
            core: Some(Part::new(Participant::new(scope.participant.clone()))),
            database: Part::new(Database { mutant: scope.database_mutant, ..Database::default() }),
            hooks: Vec::new(),
            aborted: BTreeSet::new(),
            quarantined: BTreeSet::new(),
            resource: resource(scope.home(place)),
        }
    }

    pub fn up(&self) -> bool {
        self.core.is_some()
    }

    pub fn instance(&self) -> InstanceId {
        instance(self.place, self.life)
    }

    pub fn resource(&self) -> &ResourceName {
        &self.resource
    }

    /// The name of this participant's branch of a transaction.
    pub fn branch(&self, transaction: usize, marker: bool) -> Branch {
        Branch {
            id: branch_id(transaction, self.place),
            resource: self.resource.clone(),
            instance: self.instance(),
            marker,
        }
    }
}

/// How a hook ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum HookEnd {
    /// It succeeds.
    Done,
    /// A prepare hook votes no. Any other hook fails and will be repeated.
    Fails,
    /// A prepare hook votes no after it has prepared, and cannot roll back.
    RefusesPrepared,
    /// A prepare hook votes read-only.
    ReadOnly,
}

impl World {
    pub(crate) fn tell_participant(&mut self, place: usize, event: Event, now: Timestamp) {
        let Some(core) = self.participants[place].core.as_mut() else { return };
        self.encounters.at_participant(core, &event);
        let _legal = core.handle_event(event, now).is_ok();
        self.drain_participant(place, now);
    }

    /// A participant's timers fire.
    pub fn participant_timeout(&mut self, place: usize, now: Timestamp) {
        self.participants[place].database.withdraw(|_, until| until <= now);
        if let Some(core) = self.participants[place].core.as_mut() {
            core.handle_timeout(now);
            self.drain_participant(place, now);
        }
    }

    /// The process dies. Its open transactions are rolled back, its prepared ones stay, and statements that
    /// are under way may still be executed (D1).
    pub fn crash_participant(&mut self, place: usize) {
        let node = &mut self.participants[place];
        node.core = None;
        node.life += 1;
        node.aborted.clear();
        node.quarantined.clear();
        // Another instance of the resource keeps its open transactions.
        let home = self.scope.home(place);
        let node = &mut self.participants[place];
        let landing =
            |key: &BranchKey, hooks: &[Hook]| hooks.iter().any(|hook| prepares(&hook.command) == Some(*key));
        // The hooks of a gateway prepare nothing.
        let is_gateway = self.scope.gateways.contains(&place);
        node.hooks.retain(|hook| !is_gateway && prepares(&hook.command).is_some());
        let hooks = node.hooks.clone();
        let database = &mut *self.participants[home].database;
        database.withdraw(|key, _| super::place_of(key.branch) == place);
        database.orphan_early(place);
        for (key, held) in &mut database.branches {
            let goes_on =
                landing(key, &hooks) || database.last.contains_key(key) || database.early.contains_key(key);
            if *held == Held::Open && super::place_of(key.branch) == place && !goes_on {
                *held = Held::Aborted;
            }
        }
        self.network.retain(|message, _| match message {
            Message::ToParticipant { to, .. } => *to != place,
            Message::ToCoordinator { from, .. } => *from != place,
            Message::Commit { .. } | Message::Ask { .. } => true,
        });
    }

    /// Starts the process again. It attaches to all coordinators and scans its database.
    pub fn start_participant(&mut self, place: usize, now: Timestamp) {
        let core = Part::new(Participant::new(self.scope.participant.clone()));
        self.participants[place].core = Some(core);
        for coordinator in 0..self.coordinators.len() {
            let node = &self.participants[place];
            let event = pactum_core_checked::coordinator::Event::InstanceAttached {
                resource: node.resource.clone(),
                instance: node.instance(),
            };
            self.tell_coordinator(coordinator, event, now);
        }
        self.scan(place, now);
    }

    /// Lists the prepared branches of the database.
    pub fn scan(&mut self, place: usize, now: Timestamp) {
        let node = &self.participants[place];
        let found: Vec<(BranchKey, Evidence)> = self.participants[self.scope.home(place)]
            .database
            .branches
            .iter()
            .filter_map(|(key, held)| match held {
                Held::Prepared(evidence) => Some((*key, evidence.clone())),
                Held::Open | Held::Committed(_) | Held::Aborted => None,
            })
            .collect();
        let resource = node.resource.clone();
        for (key, evidence) in found {
            let branch = Branch {
                id: key.branch,
                resource: resource.clone(),
                instance: InstanceId::NIL,
                marker: self.scope.marker,
            };
            self.tell_participant(place, Event::FoundPrepared { id: key.id, branch, evidence }, now);
        }
    }

    fn drain_participant(&mut self, place: usize, now: Timestamp) {
        loop {
            let Some(core) = self.participants[place].core.as_mut() else { return };
            let Some(command) = core.poll_command() else { return };
            self.carry_out_at_participant(place, command, now);
        }
    }

    fn carry_out_at_participant(&mut self, place: usize, command: Command, _now: Timestamp) {
        match command {
            Command::SendVote { to, id, branch, vote } => {
                if !matches!(vote, Vote::Abort(_)) {
                    self.note_consent(id, &branch);
                }
                let body = match vote {
                    Vote::Commit(evidence) => ToCoordinator::Yes { id, branch, evidence },
                    Vote::ReadOnly => ToCoordinator::ReadOnly { id, branch },
                    Vote::Abort(reason) => {
                        ToCoordinator::No { id, branch, withdraws: reason == super::early::withdrawal() }
                    }
                };
                self.send_to_run(to, place, body);
            }
            Command::SendFinished { to, id, branch, outcome } => {
                if outcome == BranchOutcome::Aborted {
                    self.participants[place].aborted.insert(BranchKey { id, branch: branch.id });
                }
                self.send_to_run(to, place, ToCoordinator::Finished { id, branch, outcome: outcome.into() });
            }
            Command::SendFailed { to, id, branch, .. } => {
                self.send_to_run(to, place, ToCoordinator::Failed { id, branch });
            }
            Command::SendRegisterAnswer { to, id, branch, answer } => {
                let committed = match answer {
                    RegisterAnswer::Committed => Some(true),
                    RegisterAnswer::Aborted(_) => Some(false),
                    RegisterAnswer::Unknown | RegisterAnswer::Forgotten => None,
                };
                self.send_to_run(to, place, ToCoordinator::Register { id, branch, committed });
            }
            Command::SendInquiry { id, branch, evidence } => {
                // To the owner while its incarnation is live, else to every coordinator. With a commit order always to all,
                // as by a participant that is not attached to the owner.
                let alive =
                    self.log.live.contains(&id.incarnation) && self.scope.commit_order == CommitOrder::None;
                let owner = self.coordinators.iter().position(|node| {
                    let named = alive && super::incarnation(node.run) == id.incarnation;
                    named && node.core.is_some() && !node.paused
                });
                let runs: Vec<usize> = match owner {
                    Some(owner) => vec![self.coordinators[owner].run],
                    None => self
                        .coordinators
                        .iter()
                        .filter(|node| node.core.is_some() && !node.paused)
                        .map(|node| node.run)
                        .collect(),
                };
                for run in runs {
                    let body =
                        ToCoordinator::Inquiry { id, branch: branch.clone(), evidence: evidence.clone() };
                    self.send_to_run(SessionId(run as u64), place, body);
                }
            }
            Command::RunPrepare { .. }
            | Command::RunOnePhase { .. }
            | Command::RunSettle { .. }
            | Command::RunCommit { .. }
            | Command::RunAbort { .. } => {
                // A participant that does not remember its aborts cannot notice this.
                let remembers = self.scope.participant.remembered_max > 1;
                let again = prepares(&command)
                    .is_some_and(|key| remembers && self.participants[place].aborted.contains(&key));
                if again {
                    self.break_promise("E3: a branch is prepared after its abort was acknowledged".into());
                }
                let life = self.participants[place].life;
                self.participants[place].hooks.push(Hook { life, command });
            }
            // A hook that still waits for a lock is one that takes long.
            Command::StopWaiting { .. } | Command::Forget { .. } => {}
            Command::ReportQuarantine { key } => {
                self.participants[place].quarantined.insert(key);
            }
            // A participant that forgets at once also reports late messages about another execution. AC1 and
            // H3 are still checked in its database.
            Command::ReportViolation { .. } if self.scope.participant.remembered_max == 0 => {}
            Command::ReportViolation { key, what } => self.break_promise(format!("{key:?}: {what}")),
        }
    }

    fn send_to_run(&mut self, to: SessionId, from: usize, body: ToCoordinator) {
        let run = usize::try_from(to.0).unwrap();
        if self.coordinators.iter().any(|node| node.core.is_some() && node.run == run) {
            self.send(Message::ToCoordinator { to: run, from, body });
        }
    }

    /// A hook takes effect. Its process learns of it if it still runs.
    #[allow(clippy::too_many_lines, reason = "one arm for each hook")]
    pub fn finish_hook(&mut self, place: usize, index: usize, end: HookEnd, now: Timestamp) {
        let hook = self.participants[place].hooks.remove(index);
        let heard = hook.life == self.participants[place].life;
        let home = self.scope.home(place);
        let settled = if let Command::RunSettle { id, branch } = &hook.command {
            Some(BranchKey { id: *id, branch: branch.id })
        } else {
            None
        };
        let others = self.participants.iter().flat_map(|node| &node.hooks);
        // Another process has the branch open, and its local transaction cannot be ended from here.
        let elsewhere = settled.is_some_and(|key| {
            let opener = &self.participants[super::place_of(key.branch)];
            opener.place != place && opener.core.as_ref().is_some_and(|core| core.state_of(key) != "not held")
        });
        let landing = settled.is_some()
            && others.filter_map(|hook| prepares(&hook.command)).any(|key| Some(key) == settled);
        let may_offer = prepares(&hook.command).is_some_and(|key| heard && self.may_offer(home, key));
        if let Command::RunAbort { id, branch, prepared: Some(execution) } = &hook.command {
            self.check_rollback(home, BranchKey { id: *id, branch: branch.id }, execution);
        }
        let database = &mut self.participants[home].database;
        let event = match hook.command {
            Command::RunPrepare { id, branch, deadline, .. } if self.scope.gateways.contains(&place) => {
                let key = BranchKey { id, branch: branch.id };
                let offered = may_offer.then(|| database.offer_early(key, deadline)).flatten();
                let vote =
                    offered.map_or_else(|| database.vote_early(key, self.scope.early_mutant), Vote::Commit);
                Event::PrepareFinished { key, vote }
            }
            Command::RunPrepare { id, branch, operation, deadline } => {
                let key = BranchKey { id, branch: branch.id };
                if operation.is_some() {
                    database.execute(key);
                }
                let is_last = may_offer && operation.is_none() && end == HookEnd::Done;
                let offered = is_last.then(|| database.offer(key, deadline)).flatten();
                let vote = offered.map_or_else(|| vote(database, key, end), Vote::Commit);
                Event::PrepareFinished { key, vote }
            }
            Command::RunOnePhase { id, branch, operation, .. } => {
                let key = BranchKey { id, branch: branch.id };
                if operation.is_some() && !database.branches.contains_key(&key) {
                    database.execute(key);
                }
                let answer = match end {
                    HookEnd::Fails | HookEnd::RefusesPrepared => {
                        database.give_up_if_closed(key);
                        RegisterAnswer::Unknown
                    }
                    HookEnd::Done | HookEnd::ReadOnly => register(database.commit_one_phase(key)),
                };
                Event::RegisterRead { key, answer }
            }
            Command::RunSettle { id, branch } => {
                let key = BranchKey { id, branch: branch.id };
                let answer = match end {
                    HookEnd::Fails | HookEnd::RefusesPrepared => RegisterAnswer::Unknown,
                    HookEnd::Done | HookEnd::ReadOnly => register(database.settle(key, landing || elsewhere)),
                };
                Event::RegisterRead { key, answer }
            }
            Command::RunCommit { id, branch, decided, .. } => {
                let key = BranchKey { id, branch: branch.id };
                match end {
                    HookEnd::Fails | HookEnd::RefusesPrepared => {
                        Event::HookFailed { key, error: "failed".into() }
                    }
                    HookEnd::Done | HookEnd::ReadOnly => {
                        Event::BranchEnded { key, outcome: database.commit(key, &decided) }
                    }
                }
            }
            Command::RunAbort { id, branch, prepared } => {
                let key = BranchKey { id, branch: branch.id };
                match end {
                    HookEnd::Fails | HookEnd::RefusesPrepared => {
                        Event::HookFailed { key, error: "failed".into() }
                    }
                    HookEnd::Done | HookEnd::ReadOnly if !database.take_early(key, place) => {
                        Event::BranchEnded { key, outcome: BranchOutcome::Aborted }
                    }
                    HookEnd::Done | HookEnd::ReadOnly => {
                        Event::BranchEnded { key, outcome: database.abort(key, prepared.as_ref()) }
                    }
                }
            }
            Command::StopWaiting { .. }
            | Command::SendVote { .. }
            | Command::SendFinished { .. }
            | Command::SendFailed { .. }
            | Command::SendRegisterAnswer { .. }
            | Command::SendInquiry { .. }
            | Command::Forget { .. }
            | Command::ReportQuarantine { .. }
            | Command::ReportViolation { .. } => return,
        };
        self.check_heuristic(home, &event);
        if heard {
            self.tell_participant(place, event, now);
        }
    }

    /// Law 1, H3: a second execution is rolled back only after the decided one has committed.
    fn check_rollback(&mut self, home: usize, key: BranchKey, execution: &Evidence) {
        let record = self.log.rows.get(&key.id.gid).filter(|record| record.id == key.id);
        let Some(decided) = record.and_then(|record| record.branch(key.branch)) else { return };
        let database = &self.participants[home].database;
        if database.branches.get(&key) == Some(&Held::Prepared(execution.clone()))
            && !decided.evidence.same_execution(execution)
            && !database.earlier.contains_key(&key)
        {
            self.break_promise("H3: the only copy of a branch's work is rolled back".into());
        }
    }

    /// Only a person ends a branch without its decision.
    fn check_heuristic(&mut self, home: usize, event: &Event) {
        if let Event::BranchEnded { key, outcome: BranchOutcome::Heuristic(outcome) } = event
            && !self.participants[home].database.by_hand.contains(key)
        {
            self.break_promise(format!("D3: a branch ended {outcome:?} without a person"));
        }
    }

    /// A statement of a dead process is never executed.
    pub fn drop_hook(&mut self, place: usize, index: usize) {
        let hook = self.participants[place].hooks.remove(index);
        let home = self.scope.home(place);
        if let Some(key) = prepares(&hook.command)
            && let Some(held @ Held::Open) = self.participants[home].database.branches.get_mut(&key)
        {
            *held = Held::Aborted;
        }
    }
}

/// What a prepare hook does, and answers.
fn vote(database: &mut Database, key: BranchKey, end: HookEnd) -> Vote {
    match end {
        HookEnd::Done => match database.prepare(key) {
            Some(evidence) => Vote::Commit(evidence),
            None => Vote::Abort(reason(AbortKind::LocalFailure)),
        },
        HookEnd::RefusesPrepared => {
            let prepared = database.prepare(key);
            database.refused.extend(prepared);
            Vote::Abort(reason(AbortKind::VotedNo))
        }
        HookEnd::ReadOnly => {
            database.branches.remove(&key);
            Vote::ReadOnly
        }
        HookEnd::Fails => {
            database.abort(key, None);
            Vote::Abort(reason(AbortKind::VotedNo))
        }
    }
}

/// The branch that a hook prepares or commits in one phase.
fn prepares(command: &Command) -> Option<BranchKey> {
    let (id, branch): (&TransactionId, &Branch) = match command {
        Command::RunPrepare { id, branch, .. } | Command::RunOnePhase { id, branch, .. } => (id, branch),
        Command::RunSettle { .. }
        | Command::RunCommit { .. }
        | Command::RunAbort { .. }
        | Command::StopWaiting { .. }
        | Command::SendVote { .. }
        | Command::SendFinished { .. }
        | Command::SendFailed { .. }
        | Command::SendRegisterAnswer { .. }
        | Command::SendInquiry { .. }
        | Command::Forget { .. }
        | Command::ReportQuarantine { .. }
        | Command::ReportViolation { .. } => return None,
    };
    Some(BranchKey { id: *id, branch: branch.id })
}

/// The work of a one-shot branch.
pub fn operation() -> Operation {
    Operation { name: "debit".into(), payload: [].into() }
}

fn register(committed: bool) -> RegisterAnswer {
    if committed { RegisterAnswer::Committed } else { RegisterAnswer::Aborted(reason(AbortKind::OwnerEnded)) }
}
