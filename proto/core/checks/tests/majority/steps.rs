//! What may happen next.

use pactum_core_checked::majority::{Choice, choose, majority};
use smallvec::SmallVec;

use crate::faults::Fault;
use crate::scope::{List, Scope};
use crate::server::{Disk, Owner, Promise, Record, wide};
use crate::state::{Server, State};

/// One step. Servers and closings are named by their places.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The owner introduces itself.
    Start {
        server: usize,
        owner: Owner,
    },
    /// The owner's commit arrives.
    Insert {
        server: usize,
        owner: Owner,
    },
    /// A server promises the ballot of a closing, which may not hear of it.
    Promise {
        server: usize,
        closing: usize,
        heard: bool,
    },
    /// A closing chooses what to write.
    Choose {
        closing: usize,
    },
    /// What a closing writes arrives.
    Accept {
        server: usize,
        closing: usize,
    },
    /// The first owner is ended.
    End {
        server: usize,
    },
    /// Recovery reads the first owner's commits.
    Recover {
        server: usize,
    },
    /// The server learns that recovery has found nothing.
    MarkRecovered {
        server: usize,
    },
    /// The last branch of a commit ends.
    Finish,
    /// The server learns that nothing is left to do.
    MarkFinished {
        server: usize,
    },
    RaiseFloor {
        server: usize,
    },
    DeleteBelowFloor {
        server: usize,
    },
    BackUp {
        server: usize,
    },
    /// The server goes back to its backup.
    Restore {
        server: usize,
    },
    /// An empty server takes its place.
    Replace {
        server: usize,
    },
    /// The server binds its vote to a list.
    Bind {
        server: usize,
        list: List,
    },
    /// A server without a vote copies what the others of a list have, and gets one.
    Heal {
        server: usize,
        list: List,
    },
    /// An operator's release takes its next step on the server.
    Release {
        server: usize,
    },
    /// A slow reader asks the server.
    Ask {
        server: usize,
    },
}

/// Adds all steps that the scope has. Those that change nothing in a given state do not count.
pub fn add_all(scope: &Scope, steps: &mut Vec<Step>) {
    let closings = 0..scope.closings.len();
    for server in 0..scope.servers.len() {
        for owner in scope.owners.iter().copied() {
            steps.push(Step::Insert { server, owner });
            if scope.starts {
                steps.push(Step::Start { server, owner });
            }
        }
        for closing in closings.clone() {
            steps.extend([Step::Promise { server, closing, heard: true }, Step::Accept { server, closing }]);
            if scope.lost_answers {
                steps.push(Step::Promise { server, closing, heard: false });
            }
        }
        if scope.ends {
            steps.extend([Step::End { server }, Step::Recover { server }]);
        }
        if scope.floor {
            steps.extend([Step::MarkRecovered { server }, Step::MarkFinished { server }]);
            steps.extend([Step::RaiseFloor { server }, Step::DeleteBelowFloor { server }]);
        }
        if scope.heals {
            steps.extend(
                scope.lists().flat_map(|list| [Step::Bind { server, list }, Step::Heal { server, list }]),
            );
        }
        if scope.releases {
            steps.push(Step::Release { server });
        }
        if scope.losses > 0 {
            steps.push(Step::Replace { server });
        }
        if scope.losses > 0 && scope.backups {
            steps.extend([Step::BackUp { server }, Step::Restore { server }]);
        }
        steps.push(Step::Ask { server });
    }
    steps.extend(closings.map(|closing| Step::Choose { closing }));
    if scope.floor {
        steps.push(Step::Finish);
    }
}

impl State {
    /// `false` if the step plainly changes nothing. That holds for most, and to try one costs a copy of the state.
    pub fn may_change(&self, step: Step) -> bool {
        let disk = |server: usize| &self.servers[server].disk;
        match step {
            Step::Insert { server, .. } => disk(server).holds().is_none(),
            Step::Promise { closing, heard: true, .. } | Step::Choose { closing } => {
                self.chosen[closing].is_none()
            }
            Step::Accept { closing, .. } => self.chosen[closing].is_some(),
            Step::End { server } => !disk(server).has_ended(Owner::First),
            Step::Bind { server, .. } | Step::Heal { server, .. } => disk(server).has_ended(Owner::First),
            Step::Recover { server } => self.servers[server].recovery.is_none(),
            Step::MarkRecovered { .. } => self.servers.iter().any(|server| server.recovery.is_some()),
            Step::MarkFinished { .. } => self.is_settled(),
            Step::RaiseFloor { server } => !disk(server).is_forgotten(),
            Step::DeleteBelowFloor { server } => disk(server).is_forgotten(),
            Step::BackUp { .. } | Step::Restore { .. } | Step::Replace { .. } => self.losses_left > 0,
            Step::Ask { server } => {
                self.told.is_some()
                    && self.servers[server].earlier.is_none()
                    && disk(server).holds().is_none()
            }
            Step::Start { .. } | Step::Promise { .. } | Step::Finish | Step::Release { .. } => true,
        }
    }

    /// Takes a step. Nothing changes if it is not possible.
    pub fn take(&mut self, step: Step, scope: &Scope) {
        let faults = scope.faults;
        match step {
            Step::Start { server, owner } => {
                let Server { listed, introduced, disk, .. } = &mut self.servers[server];
                let introduced = &mut introduced[owner as usize];
                if listed[0] && (!*introduced || faults.has(Fault::IntroducedAgain)) {
                    *introduced = true;
                    disk.start(owner);
                }
            }
            Step::Insert { server, owner } => {
                if self.servers[server].listed[0] && self.servers[server].disk.insert(owner, faults) {
                    self.accepted(server, (0, Record::Commit(owner)), scope);
                }
            }
            Step::Promise { server, closing, heard } => self.promise(server, closing, heard, scope),
            Step::Choose { closing } => self.choose(closing, scope),
            Step::Accept { server, closing } => self.accept(server, closing, scope),
            Step::End { server } => self.servers[server].disk.end(Owner::First, faults),
            Step::Recover { server } => self.recover(server, scope),
            Step::MarkRecovered { server } => {
                if self.nothing_recovered(scope) {
                    self.servers[server].disk.mark_recovered();
                }
            }
            Step::Finish => self.finished |= matches!(self.told, Some(Record::Commit(_))),
            Step::MarkFinished { server } => {
                if self.is_settled() {
                    self.servers[server].disk.mark_finished();
                }
            }
            Step::RaiseFloor { server } => self.servers[server].disk.raise_floor(faults),
            Step::DeleteBelowFloor { server } => self.servers[server].disk.delete_below_floor(faults),
            Step::BackUp { server } => {
                let backups = self.servers.iter().filter(|server| server.backup.is_some()).count();
                if backups < self.losses_left {
                    self.servers[server].backup = Some(self.servers[server].disk);
                }
            }
            Step::Restore { server } => {
                if let Some(mut backup) = self.servers[server].backup {
                    backup.doubt_all(faults);
                    self.lose(server, backup, scope);
                }
            }
            Step::Replace { server } => self.lose(server, Disk::replacement(), scope),
            Step::Bind { server, list } => self.bind(server, list, scope),
            Step::Heal { server, list } => self.heal(server, list, scope),
            Step::Release { server } => self.release(server, scope),
            Step::Ask { server } => {
                let server = &mut self.servers[server];
                if self.told.is_some() && server.earlier.is_none() {
                    server.earlier = server.disk.blank(Owner::First, faults);
                }
            }
        }
    }

    fn promise(&mut self, place: usize, closing: usize, heard: bool, scope: &Scope) {
        let by = scope.closings[closing];
        let server = &mut self.servers[place];
        // Once it has chosen, the closing hears no further promise.
        if !server.listed[by.list] || (heard && self.chosen[closing].is_some()) {
            return;
        }
        let promise = server.disk.promise(by.owner, by.ballot, scope.faults);
        if promise.is_some() && heard {
            server.promises[closing] = promise.map(|promise| (promise, server.identity));
        }
        if promise == Some(Promise(None)) && scope.faults.has(Fault::PromiseIsAbort) {
            self.accepted(place, (0, Record::Abort), scope);
        }
    }

    fn choose(&mut self, closing: usize, scope: &Scope) {
        if self.chosen[closing].is_some() {
            return;
        }
        let list = scope.closings[closing].list;
        let servers = self.listed(list).count();
        let heard = self.listed(list).filter_map(|server| server.promises[closing]);
        let heard: SmallVec<_, 5> = heard.map(|(Promise(held), _)| held.map(wide)).collect();
        let promises: SmallVec<_, 5> = heard.iter().collect();
        let impatient = scope.faults.has(Fault::TieNotAwaited) && promises.len() >= majority(servers);
        let chosen = match choose(servers, &promises) {
            Choice::Adopt(record) => *record,
            Choice::Abort => Record::Abort,
            Choice::Wait if impatient => Record::Abort,
            Choice::Wait => return,
        };
        self.chosen[closing] = Some(chosen);
        if chosen == Record::Abort && scope.faults.has(Fault::OnePhase) {
            self.tell(chosen);
        }
    }

    fn accept(&mut self, place: usize, closing: usize, scope: &Scope) {
        let by = scope.closings[closing];
        let Some(record) = self.chosen[closing] else { return };
        if !self.knows_promisers(place, closing, scope) {
            return;
        }
        let (server, vote) = (&mut self.servers[place], (by.ballot, record));
        if server.listed[by.list] && server.disk.accept(by.owner, vote, scope.faults) {
            self.accepted(place, vote, scope);
        }
    }

    fn recover(&mut self, place: usize, scope: &Scope) {
        let (list, owner) = (scope.recovery_list(), Owner::First);
        let ended = self.listed(list).filter(|server| server.disk.has_ended(owner)).count();
        let fenced = ended >= majority(self.listed(list).count());
        let is_over = self.is_recovered(scope);
        let Server { disk, listed, recovery, .. } = &mut self.servers[place];
        let may_read = disk.has_ended(owner) || (fenced && scope.faults.has(Fault::RecoveryReadsLive));
        if listed[list] && !is_over && may_read && recovery.is_none() && disk.votes(owner, scope.faults) {
            *recovery = Some(matches!(disk.holds(), Some((_, Record::Commit(of))) if of == owner));
        }
    }

    /// The server continues with less than it had.
    fn lose(&mut self, server: usize, left: Disk, scope: &Scope) {
        let mut others = self.servers.iter().enumerate().filter(|(place, _)| *place != server);
        let all_vote = others.all(|(_, server)| server.disk.votes(Owner::First, scope.faults));
        if self.losses_left > 0 && (!scope.in_turn || all_vote) {
            self.losses_left -= 1;
            self.servers[server].disk = left;
            self.servers[server].backup = None;
            self.is_another(server, scope.losses - self.losses_left);
        }
    }
}
