//! Writes decisions on all servers at once. A majority is enough, so the slowest server delays nobody.
//!
//! ```text
//!                         ┌─ lane ── connection ──▶ server 1
//!  batch of commits ──────┼─ lane ── connection ──▶ server 2     the answers of two of three are enough
//!                         └─ lane ── connection ──▶ server 3
//! ```
//!
//! Each lane is a task with a connection of its own, and has room for a few batches. A server that is so far behind that
//! its lane is full counts as silent. It lacks these votes for ever, which is harmless.

use std::sync::Arc;

use async_trait::async_trait;
use pactum_core::id::Incarnation;
use pactum_core::majority::{Answer, Reading, read};
use pactum_core::outcome::{Decision, DecisionRecord, ProposalResult};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::log::IDLE_CHECK;
use pactum_timers::majority::{LATE_CONNECTION, NEEDED_CONNECTION};
use tokio::sync::{mpsc, watch};

use super::closing;
use super::health::Lane;
use super::server::{Server, Servers};
use crate::codec::DecisionColumns;
use crate::postgres::member::is_full;
use crate::postgres::member::votes::{Inserted, Vote};
use crate::writer::lane::RECONNECT;
use crate::{DecisionLogError, DecisionWriter, Proposal, WriterProblem, batch};

/// How many batches wait for one server.
const BATCHES_MAX: usize = 4;

/// A batch, and where to send the votes.
struct Job {
    incarnation: Incarnation,
    commits: Arc<Vec<Commit>>,
    /// `None` if the server does not answer.
    answer: mpsc::UnboundedSender<Option<Inserted>>,
}

/// A commit, encoded once for all servers.
type Commit = (Proposal, DecisionColumns);

/// A writer with a connection to each server.
pub(super) struct MajorityWriter {
    servers: Arc<Servers>,
    lanes: Vec<mpsc::Sender<Job>>,
    state: watch::Receiver<Lanes>,
}

/// How many lanes have a connection, and how many have failed to get one.
#[derive(Clone, Copy, Debug, Default)]
struct Lanes {
    connected: usize,
    failing: usize,
}

impl std::fmt::Debug for MajorityWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MajorityWriter").field("lanes", &*self.state.borrow()).finish_non_exhaustive()
    }
}

impl MajorityWriter {
    /// Connects to a majority of the servers or more. The others follow when they can be reached.
    pub(super) async fn open(servers: &Arc<Servers>) -> Result<Self, DecisionLogError> {
        let (connected, mut seen) = watch::channel(Lanes::default());
        let lane = |server: &Arc<Server>| {
            let (jobs, waiting) = mpsc::channel(BATCHES_MAX);
            tokio::spawn(serve(Arc::clone(server), waiting, connected.clone()));
            jobs
        };
        let writer = Self {
            servers: Arc::clone(servers),
            lanes: servers.all().iter().map(lane).collect(),
            state: seen.clone(),
        };
        let (all, needed) = (servers.count(), servers.majority());
        let is_settled = |lanes: &Lanes| lanes.connected + lanes.failing == all;
        drop(tokio::time::timeout(LATE_CONNECTION.get(), seen.wait_for(is_settled)).await);
        let is_decided = |lanes: &Lanes| lanes.connected >= needed || lanes.failing > all - needed;
        drop(tokio::time::timeout(NEEDED_CONNECTION.get(), seen.wait_for(is_decided)).await);
        if writer.is_connected() {
            return Ok(writer);
        }
        Err(too_few())
    }

    fn is_connected(&self) -> bool {
        self.state.borrow().connected >= self.servers.majority() && !self.has_dead_lane()
    }

    /// Whether a lane has panicked. Its server would get no more writes, so this writer must be replaced.
    fn has_dead_lane(&self) -> bool {
        self.lanes.iter().any(mpsc::Sender::is_closed)
    }

    /// Writes commits, sorted by their distinct gids.
    async fn commit(&self, incarnation: Incarnation, commits: Vec<Commit>) -> Vec<ProposalResult> {
        if commits.is_empty() {
            return Vec::new();
        }
        let (answer, mut answers) = mpsc::unbounded_channel();
        let commits = Arc::new(commits);
        for lane in &self.lanes {
            let job = Job { incarnation, commits: Arc::clone(&commits), answer: answer.clone() };
            // If the lane is full, its server counts as silent.
            drop(lane.try_send(job));
        }
        drop(answer);
        let mut accepted = 0;
        let mut votes: Vec<Vec<Vote>> = vec![Vec::new(); commits.len()];
        // The result of each commit, once some server did not insert all of them.
        let results = |accepted: usize, votes: &[Vec<Vote>], is_last| -> Vec<Option<ProposalResult>> {
            let each = commits.iter().zip(votes).map(|((commit, _), votes)| {
                let all = std::iter::repeat_n(Vote::inserted(commit), accepted).chain(votes.iter().cloned());
                self.result(commit, &all.collect::<Vec<_>>(), is_last)
            });
            each.collect()
        };
        while let Some(answer) = answers.recv().await {
            match answer {
                None => continue,
                Some(Inserted::All) => accepted += 1,
                Some(Inserted::Part(part)) => {
                    votes.iter_mut().zip(part).for_each(|(votes, vote)| votes.extend(vote));
                }
            }
            if accepted >= self.servers.majority() {
                return vec![ProposalResult::Won; commits.len()];
            }
            let is_split = votes.iter().any(|votes| !votes.is_empty());
            if is_split && results(accepted, &votes, false).iter().all(Option::is_some) {
                break;
            }
        }
        let mut results = results(accepted, &votes, true);
        // Somebody has begun to close these, or a server that holds one is away.
        let unclear: Vec<usize> = (0..results.len())
            .filter(|place| {
                results[*place].is_none() && accepted + votes[*place].len() >= self.servers.majority()
            })
            .collect();
        let reason = AbortReason::new(AbortKind::OwnerEnded, "another coordinator has closed it");
        let abort = |place: &usize| Proposal {
            record: DecisionRecord::abort(commits[*place].0.record.id, reason.clone()),
            number: 0,
        };
        let closed = closing::close(&self.servers, unclear.iter().map(abort).collect()).await;
        for (place, closed) in unclear.into_iter().zip(closed) {
            let is_ours = closed == ProposalResult::Won;
            results[place] =
                Some(if is_ours { ProposalResult::Lost(Box::new(abort(&place).record)) } else { closed });
        }
        results.into_iter().map(|result| result.unwrap_or(ProposalResult::Unknown)).collect()
    }

    /// The result of a commit, if these votes are enough for one. `is_last` if no more will come.
    fn result(&self, commit: &Proposal, votes: &[Vote], is_last: bool) -> Option<ProposalResult> {
        let answers: Vec<Answer<Proposal>> = votes.iter().map(Vote::above_floor).collect();
        match read(self.servers.count(), &answers) {
            Reading::Stands(stands) if stands == commit && votes.iter().all(|vote| vote.done) => {
                Some(ProposalResult::Won)
            }
            Reading::Stands(stands) => Some(ProposalResult::Lost(Box::new(stands.record.clone()))),
            Reading::Forgotten => Some(ProposalResult::Forgotten),
            // Its owner has ended where it is in doubt. Another answer may show that the gid is forgotten.
            Reading::Doubted => is_last.then_some(ProposalResult::Fenced),
            Reading::NoRecord => {
                let ended = votes.iter().filter(|vote| !vote.live).count();
                (ended >= self.servers.majority()).then_some(ProposalResult::Fenced)
            }
            Reading::Unclear | Reading::Silent => None,
        }
    }
}

#[async_trait]
impl DecisionWriter for MajorityWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        let mut results = vec![ProposalResult::Unknown; proposals.len()];
        if self.has_dead_lane() {
            return results;
        }
        for round in batch::rounds(incarnation, proposals) {
            let (mut places, mut commits) = (Vec::new(), Vec::new());
            let (mut abort_places, mut aborts) = (Vec::new(), Vec::new());
            for (place, (proposal, columns)) in round {
                match proposal.record.decision {
                    Decision::Commit => {
                        places.push(place);
                        commits.push((proposal.clone(), columns));
                    }
                    Decision::Abort => {
                        abort_places.push(place);
                        aborts.push(proposal.clone());
                    }
                }
            }
            let (committed, aborted) =
                tokio::join!(self.commit(incarnation, commits), closing::close(&self.servers, aborts));
            let committed = places.into_iter().zip(committed);
            for (place, result) in committed.chain(abort_places.into_iter().zip(aborted)) {
                results[place] = result;
            }
        }
        results
    }

    async fn check(&mut self) -> Result<(), DecisionLogError> {
        if self.is_connected() { Ok(()) } else { Err(too_few()) }
    }

    fn problem(&self) -> Option<WriterProblem> {
        let down = self.servers.states().into_iter().filter(|state| state.down_since.is_some());
        let text: Vec<String> = down.map(|state| format!("{}: {}", state.address, state.problem)).collect();
        (!text.is_empty()).then(|| WriterProblem { text: text.join("; "), refuses_writes: false })
    }
}

fn too_few() -> DecisionLogError {
    DecisionLogError::Database("too few servers of the log can be written".into())
}

/// Serves one lane until its writer is dropped.
async fn serve(server: Arc<Server>, mut jobs: mpsc::Receiver<Job>, state: watch::Sender<Lanes>) {
    let (mut attempt, mut lane) = (0, server.health.lane());
    let note = |lane: &mut Lane<'_>, error: Option<&DecisionLogError>| match error {
        Some(error) => lane.failed(&server.why(error), is_full(error)),
        None if lane.wrote() => tracing::info!(%server, "a server of the log takes writes again"),
        None => {}
    };
    loop {
        // This tries a write.
        let opened = server.ask(|log| async move { log.open_voter().await }).await;
        note(&mut lane, opened.as_ref().err());
        let Ok(mut writer) = opened else {
            attempt += 1;
            if attempt == 1 {
                state.send_modify(|lanes| lanes.failing += 1);
            }
            let pause = tokio::time::sleep(RECONNECT.after(attempt, rand::random()));
            tokio::pin!(pause);
            loop {
                tokio::select! {
                    () = &mut pause => break,
                    job = jobs.recv() => match job {
                        Some(job) => drop(job.answer.send(None)),
                        None => return,
                    },
                }
            }
            continue;
        };
        state.send_modify(|lanes| {
            lanes.connected += 1;
            lanes.failing -= usize::from(attempt > 0);
        });
        attempt = 0;
        loop {
            let job = match tokio::time::timeout(IDLE_CHECK.get(), jobs.recv()).await {
                Ok(Some(job)) => job,
                Ok(None) => return,
                Err(_idle) => match DecisionWriter::check(&mut writer).await {
                    Ok(()) => continue,
                    Err(error) => {
                        server.note(Some(&error));
                        note(&mut lane, Some(&error));
                        break;
                    }
                },
            };
            let votes = writer.vote(job.incarnation, &job.commits).await;
            let is_spent = votes.is_err();
            server.note(votes.as_ref().err());
            note(&mut lane, votes.as_ref().err());
            drop(job.answer.send(votes.ok()));
            if is_spent {
                break;
            }
        }
        state.send_modify(|lanes| lanes.connected -= 1);
    }
}
