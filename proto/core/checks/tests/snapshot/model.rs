//! One reader beside one transaction in two databases. Transactions do not affect each other here, so one is enough.

use pactum_core_checked::majority::majority;
use pactum_core_checked::snapshot::Standing;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    NoHold,
    NoDrain,
    NoProof,
    ListsBeforeHold,
    LastBranchPassesHold,
    CountsServersWithoutHold,
    TrustsServerThatLost,
    IgnoresUnclear,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    pub(crate) servers: usize,
    /// The second branch is never prepared: it commits together with the record.
    pub(crate) has_last_branch: bool,
    pub(crate) mutant: Option<Mutant>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Branch {
    #[default]
    Open,
    Prepared,
    Committed,
    Aborted,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Hold {
    #[default]
    None,
    Held,
    /// The reader does not know that yet.
    Lapsed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    has_accepted: bool,
    /// It went back in time. It lacks the commit, and knows that it may.
    has_lost: bool,
    hold: Hold,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Hold(usize),
    List(usize),
    Ask(usize),
    Drain(usize),
    Take(usize),
    Prove(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct World {
    servers: Vec<Server>,
    branches: [Branch; 2],
    is_aborted: bool,
    /// How many steps the reader has made. One that gives up makes no more.
    steps: usize,
    listed: [bool; 2],
    answers: Vec<Standing>,
    seen: [bool; 2],
}

impl Scope {
    fn plays(self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn steps(self) -> Vec<Step> {
        let servers = |step: fn(usize) -> Step| (0..self.servers).map(step);
        let databases = |step: fn(usize) -> Step| (0..2).map(step);
        let mut steps = [
            servers(Step::Hold),
            databases(Step::List),
            servers(Step::Ask),
            databases(Step::Drain),
            databases(Step::Take),
            servers(Step::Prove),
        ];
        if self.plays(Mutant::ListsBeforeHold) {
            steps.swap(0, 1);
        }
        steps.into_iter().flatten().collect()
    }
}

impl World {
    pub(crate) fn new(scope: Scope) -> Self {
        Self { servers: vec![Server::default(); scope.servers], ..Self::default() }
    }

    /// Whether each snapshot has the transaction, once the reader may use them.
    pub(crate) fn view(&self, scope: Scope) -> Option<[bool; 2]> {
        (self.steps == scope.steps().len()).then_some(self.seen)
    }

    pub(crate) fn has_listed_a_branch(&self) -> bool {
        self.listed.contains(&true)
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    pub(crate) fn moves(&self, scope: Scope) -> Vec<Self> {
        let reads = self.reads(scope).into_iter().map(|next| Self { steps: self.steps + 1, ..next });
        reads.chain(self.writes(scope)).chain(self.faults()).collect()
    }

    fn writes(&self, scope: Scope) -> Vec<Self> {
        let is_committed =
            self.servers.iter().filter(|it| it.has_accepted).count() >= majority(scope.servers);
        let preparing = &self.branches[..if scope.has_last_branch { 1 } else { 2 }];
        let mut moves = vec![self.with(|it| it.is_aborted = !is_committed)];
        for (place, branch) in preparing.iter().enumerate() {
            let next = match branch {
                Branch::Open => Branch::Prepared,
                Branch::Prepared if is_committed => Branch::Committed,
                Branch::Prepared if self.is_aborted => Branch::Aborted,
                Branch::Prepared | Branch::Committed | Branch::Aborted => continue,
            };
            moves.push(self.with(|it| it.branches[place] = next));
        }
        if self.is_aborted || preparing.contains(&Branch::Open) {
            return moves;
        }
        let passes =
            scope.plays(Mutant::NoHold) || scope.has_last_branch && scope.plays(Mutant::LastBranchPassesHold);
        for (place, server) in self.servers.iter().enumerate() {
            if !server.has_lost && (server.hold != Hold::Held || passes) {
                moves.push(self.with(|it| {
                    it.servers[place].has_accepted = true;
                    if scope.has_last_branch {
                        it.branches[1] = Branch::Committed;
                    }
                }));
            }
        }
        moves
    }

    fn faults(&self) -> Vec<Self> {
        let fault = |(place, server): (usize, &Server)| match server.hold {
            Hold::Held => self.with(|it| it.servers[place].hold = Hold::Lapsed),
            Hold::None | Hold::Lapsed => self.with(|it| it.servers[place].has_lost = true),
        };
        self.servers.iter().enumerate().map(fault).collect()
    }

    fn reads(&self, scope: Scope) -> Vec<Self> {
        let only_if = |may_go_on: bool| Vec::from_iter(may_go_on.then(|| self.clone()));
        match scope.steps().get(self.steps).copied() {
            None => Vec::new(),
            Some(Step::Hold(place)) => {
                let left_out = self.servers[..place].iter().filter(|it| it.hold == Hold::None).count();
                let mut moves = only_if(scope.servers - left_out > majority(scope.servers));
                moves.push(self.with(|it| it.servers[place].hold = Hold::Held));
                moves
            }
            Some(Step::List(place)) => {
                vec![self.with(|it| it.listed[place] = it.branches[place] == Branch::Prepared)]
            }
            Some(Step::Ask(place)) => {
                vec![self.with(|it| it.answers.extend(self.servers[place].answer(scope)))]
            }
            Some(Step::Drain(place)) if !self.listed[place] || scope.plays(Mutant::NoDrain) => only_if(true),
            Some(Step::Drain(place)) => only_if(match Standing::of_servers(scope.servers, &self.answers) {
                Standing::Committed => self.branches[place] != Branch::Prepared,
                Standing::NotCommitted => true,
                Standing::Unclear => scope.plays(Mutant::IgnoresUnclear),
            }),
            Some(Step::Take(place)) => {
                vec![self.with(|it| it.seen[place] = it.branches[place] == Branch::Committed)]
            }
            Some(Step::Prove(place)) => {
                only_if(self.servers[place].hold != Hold::Lapsed || scope.plays(Mutant::NoProof))
            }
        }
    }
}

impl Server {
    fn answer(self, scope: Scope) -> Option<Standing> {
        let standing = match self {
            Self { has_lost: true, .. } if !scope.plays(Mutant::TrustsServerThatLost) => Standing::Unclear,
            Self { has_lost: false, has_accepted: true, .. } => Standing::Committed,
            _ => Standing::NotCommitted,
        };
        (self.hold != Hold::None || scope.plays(Mutant::CountsServersWithoutHold)).then_some(standing)
    }
}
