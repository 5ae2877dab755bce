//! The queue in front of the lanes, and the batches that lanes take from it.
//!
//! Each submission is answered exactly once: by [`Batch::answer`], or with unknown when it is dropped.

use std::collections::VecDeque;

use pactum_core::id::Incarnation;
use pactum_core::outcome::ProposalResult;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Answer, Reply};
use crate::Proposal;

/// A proposal, and where to send the answer.
pub(super) struct Submission {
    incarnation: Incarnation,
    proposal: Proposal,
    reply: Reply,
}

impl Submission {
    pub(super) fn new(incarnation: Incarnation, proposal: Proposal, reply: Reply) -> Self {
        Self { incarnation, proposal, reply }
    }

    pub(super) fn into_proposal(self) -> Proposal {
        self.proposal
    }

    /// The approximate number of bytes that it adds to a statement: names and numbers of fixed length, and texts.
    fn bytes(&self) -> usize {
        let record = &self.proposal.record;
        let evidence = |b: &pactum_core::outcome::DecidedBranch| {
            160 + b.branch.resource.as_str().len() + b.evidence.execution.len() + b.evidence.anchor.len()
        };
        let labels = record.details.labels.iter().map(|(key, value)| 6 + key.len() + value.len());
        let reason = record.reason.as_ref().map_or(0, |reason| reason.message.len());
        160 + record.branches.iter().map(evidence).sum::<usize>() + labels.sum::<usize>() + reason
    }
}

pub(super) struct Queue {
    state: Mutex<QueueState>,
    capacity: usize,
    /// Wakes a lane.
    work: Notify,
    /// Wakes callers that wait for room.
    room: Notify,
}

#[derive(Default)]
struct QueueState {
    waiting: VecDeque<Submission>,
    closed: bool,
}

impl Queue {
    pub(super) fn new(capacity: usize) -> Self {
        Self { state: Mutex::default(), capacity: capacity.max(1), work: Notify::new(), room: Notify::new() }
    }

    /// Accepts as many as fit, and returns the rest.
    pub(super) fn push(&self, mut submissions: impl Iterator<Item = Submission>) -> Vec<Submission> {
        let mut state = self.state.lock();
        if !state.closed {
            let room = self.capacity.saturating_sub(state.waiting.len());
            state.waiting.extend(submissions.by_ref().take(room));
        }
        drop(state);
        // Wakes the lane that was busy last, since the server still has its session in the cache. The other lane stays
        // idle while one is enough.
        self.work.notify_last();
        submissions.collect()
    }

    pub(super) fn len(&self) -> usize {
        self.state.lock().waiting.len()
    }

    pub(super) fn has_room(&self) -> bool {
        let state = self.state.lock();
        !state.closed && state.waiting.len() < self.capacity
    }

    /// Waits until there is room, or the queue is closed.
    pub(super) async fn room(&self) {
        loop {
            let mut notified = std::pin::pin!(self.room.notified());
            // Registered before the check, so that no notification is missed.
            notified.as_mut().enable();
            if self.has_room() || self.is_closed() {
                return;
            }
            notified.await;
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Accepts nothing more. Lanes end when the queue is empty.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.work.notify_waiters();
        self.work.notify_one();
        self.room.notify_waiters();
    }

    pub(super) async fn closed(&self) {
        loop {
            let mut notified = std::pin::pin!(self.room.notified());
            notified.as_mut().enable();
            if self.is_closed() {
                return;
            }
            notified.await;
        }
    }

    /// Waits for a batch; `None` when the queue is closed and empty.
    pub(super) async fn next(&self, rows: usize, bytes: usize) -> Option<Batch> {
        loop {
            let mut notified = std::pin::pin!(self.work.notified());
            notified.as_mut().enable();
            {
                let mut state = self.state.lock();
                if let Some(batch) = state.take(rows.max(1), bytes) {
                    let more = !state.waiting.is_empty();
                    drop(state);
                    if more {
                        self.work.notify_one();
                    }
                    self.room.notify_waiters();
                    return Some(batch);
                }
                if state.closed {
                    // The other lanes may be waiting too.
                    self.work.notify_one();
                    return None;
                }
            }
            notified.await;
        }
    }

    /// Takes everything that waits.
    pub(super) fn take_all(&self) -> Batch {
        let submissions = std::mem::take(&mut self.state.lock().waiting);
        self.room.notify_waiters();
        Batch { incarnation: Incarnation::NIL, submissions: submissions.into(), proposals: Vec::new() }
    }
}

impl Batch {
    /// A proposal that is written alone, without the queue.
    pub(super) fn of_one(submission: Submission) -> Self {
        let (incarnation, proposals) = (submission.incarnation, vec![submission.proposal.clone()]);
        Self { incarnation, submissions: vec![submission], proposals }
    }
}

impl QueueState {
    /// Takes proposals for one statement: in order, and of one incarnation.
    fn take(&mut self, rows: usize, bytes: usize) -> Option<Batch> {
        let incarnation = self.waiting.front()?.incarnation;
        let mut size = 0;
        let mut submissions = Vec::new();
        while let Some(next) = self.waiting.front() {
            size += next.bytes();
            let is_full = submissions.len() == rows || (size > bytes && !submissions.is_empty());
            if is_full || next.incarnation != incarnation {
                break;
            }
            submissions.extend(self.waiting.pop_front());
        }
        let proposals = submissions.iter().map(|submission| submission.proposal.clone()).collect();
        Some(Batch { incarnation, submissions, proposals })
    }
}

/// The proposals of one statement. If it is dropped, they are answered unknown.
pub(super) struct Batch {
    pub(super) incarnation: Incarnation,
    submissions: Vec<Submission>,
    pub(super) proposals: Vec<Proposal>,
}

impl Batch {
    /// Answers all proposals, with one call for each `Reply`.
    pub(super) fn answer(mut self, results: Vec<ProposalResult>) {
        self.answer_each(results.into_iter());
    }

    fn answer_each(&mut self, mut results: impl Iterator<Item = ProposalResult>) {
        let mut by_reply: Vec<(Reply, Vec<Answer>)> = Vec::new();
        for submission in self.submissions.drain(..) {
            let record = &submission.proposal.record;
            // Missing results count as unknown.
            let result = results.next().unwrap_or(ProposalResult::Unknown);
            let answer = Answer { id: record.id, decision: record.decision, result };
            let same = |(reply, _): &&mut (Reply, _)| {
                std::ptr::addr_eq(std::sync::Arc::as_ptr(reply), std::sync::Arc::as_ptr(&submission.reply))
            };
            // There are few shards. The last one is the most likely match.
            match by_reply.iter_mut().rev().find(same) {
                Some((_, answers)) => answers.push(answer),
                None => by_reply.push((submission.reply, vec![answer])),
            }
        }
        for (reply, answers) in by_reply {
            reply(answers);
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        if !self.submissions.is_empty() {
            self.answer_each(std::iter::empty());
        }
    }
}
