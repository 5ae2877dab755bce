//! The shards' access to the decision log: proposals, look-ups and lazy records. A shard never waits for any of them.
//!
//! ```text
//!  shard ── propose ──▶ LogWriter ── answers ──▶ shard
//!        ── look up ──▶ one task per shard ────▶ shard
//!        ── finished, undecided ──▶ finisher, writer (lazy)
//!        ── heuristic ──▶ one task, until it is stored
//! ```
//!
//! Answers arrive in a separate, unlimited queue. Each order is answered once, and the open transactions limit the
//! number of orders.

pub(crate) mod forgotten;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use pactum_core::coordinator::{Coordinator, Event, RequestId};
use pactum_core::id::{Branch, Gid, Incarnation, TransactionId};
use pactum_core::outcome::{Decision, DecisionRecord, Details, LookUpResult, ProposalResult};
use pactum_core::proof::Proof;
use pactum_timers::coordinator::HEURISTICS_RETRY;
use tokio::sync::mpsc;

use crate::decision_log::causes::chain;
use crate::decision_log::finisher::Finisher;
use crate::decision_log::writer::{self, LogWriter};
use crate::decision_log::{DecisionLog, HeuristicRecord, Proposal, UndecidedRecord, proofs_of};
use crate::tasks::Tasks;

/// The most gids in one look-up statement. More makes the statement slower for all that share it.
const LOOK_UP_GIDS_MAX: usize = 256;

/// The most unanswered look-ups of one shard. They would accumulate if the log hangs. Further inquiries are refused,
/// and repeated by the participant.
const LOOK_UPS_MAX: u64 = 65_536;

/// The most heuristic outcomes that wait to be stored. They are rare, and each was also logged as an error. If there
/// are more while the log is down, they are not stored, and their commits count as unfinished. A recovery then learns
/// these outcomes again.
const HEURISTICS_MAX: usize = 16_384;

/// The access to the log that all shards share.
#[derive(Clone, Debug)]
pub(crate) struct LogClient {
    pub(crate) log: Arc<dyn DecisionLog>,
    pub(crate) writer: LogWriter,
    pub(crate) finisher: Finisher,
    heuristics: mpsc::Sender<Keep>,
}

/// Entries that are processed in order.
#[derive(Debug)]
enum Keep {
    /// A heuristic outcome.
    Heuristic(HeuristicRecord),
    /// The end of a commit with heuristic outcomes. It is recorded only after these were stored: a finished commit is
    /// not driven again, so a crash in between would lose them.
    Finished(TransactionId),
}

impl LogClient {
    pub(crate) fn start(
        log: Arc<dyn DecisionLog>,
        writer: LogWriter,
        finisher: Finisher,
        tasks: &Tasks,
    ) -> Self {
        let (heuristics, waiting) = mpsc::channel(HEURISTICS_MAX);
        tasks.spawn(keep_heuristics(Arc::clone(&log), finisher.clone(), waiting));
        Self { log, writer, finisher, heuristics }
    }

    /// The log client of one shard; `answers` receives the events.
    pub(crate) fn of_shard(&self, answers: mpsc::UnboundedSender<Event>, tasks: &Tasks) -> ShardLogClient {
        let (look_ups, waiting) = mpsc::unbounded_channel();
        let (proved, proofs) = mpsc::unbounded_channel();
        tasks.spawn(look_up(Arc::clone(&self.log), waiting, proved, answers.clone()));
        let finisher = self.finisher.clone();
        let reply: writer::Reply = Arc::new(move |written: Vec<writer::Answer>| {
            for answer in written {
                settle_number(&finisher, &answer);
                let event = Event::ProposalAnswered {
                    id: answer.id,
                    proposed: answer.decision,
                    result: answer.result,
                };
                if answers.send(event).is_err() {
                    return; // The shard has ended; another coordinator reads the log.
                }
            }
        });
        ShardLogClient {
            log_client: self.clone(),
            reply,
            look_ups,
            proofs,
            waiting: Vec::new(),
            heuristic: HashMap::new(),
            proposals: Owed::default(),
            looked_up: Owed::default(),
        }
    }
}

/// Tells the finisher if a proposed commit was not written.
fn settle_number(finisher: &Finisher, answer: &writer::Answer) {
    let no_commit_stands = match &answer.result {
        ProposalResult::Won => answer.decision == Decision::Abort,
        // The record may belong to another transaction with the same gid.
        ProposalResult::Lost(record) => record.decision == Decision::Abort || record.id != answer.id,
        ProposalResult::Forgotten => true,
        // After `Fenced` an abort is proposed. Until then, a server that was away may still bring the commit.
        ProposalResult::Fenced | ProposalResult::Doubted | ProposalResult::Unknown => false,
    };
    if no_commit_stands {
        finisher.not_committed(answer.id);
    }
}

/// The log client of one shard.
pub(crate) struct ShardLogClient {
    log_client: LogClient,
    reply: writer::Reply,
    look_ups: mpsc::UnboundedSender<LookUp>,
    /// Each comes before the answer to its look-up.
    proofs: mpsc::UnboundedReceiver<(RequestId, Proof)>,
    /// Proposals that the writer has not accepted yet.
    waiting: Vec<(Incarnation, Proposal)>,
    /// Transactions with heuristic outcomes, and whether all of these were queued for storing. Entries of aborted
    /// transactions are never removed, but are rare.
    heuristic: HashMap<Gid, bool>,
    proposals: Owed,
    looked_up: Owed,
}

struct LookUp {
    id: TransactionId,
    request: RequestId,
    needs_proof: bool,
}

/// The numbers of orders and answers. Each order is answered once.
#[derive(Debug, Default)]
struct Owed {
    ordered: u64,
    answered: u64,
}

impl Owed {
    fn waiting(&self) -> u64 {
        self.ordered.saturating_sub(self.answered)
    }
}

impl ShardLogClient {
    /// Counts an event that is an answer of the log, and gives the core the proof for it.
    pub(crate) fn answered(&mut self, event: &Event, core: &mut Coordinator) {
        if let Event::ProposalAnswered { .. } = event {
            self.proposals.answered += 1;
        } else if let Event::LookedUp { .. } = event {
            self.looked_up.answered += 1;
            while let Ok((request, proof)) = self.proofs.try_recv() {
                core.prove(request, proof);
            }
        }
    }

    /// Proposals without an answer.
    pub(crate) fn unanswered(&self) -> usize {
        usize::try_from(self.proposals.waiting()).unwrap_or(usize::MAX)
    }

    /// How many proposals were answered so far.
    pub(crate) fn proposals_answered(&self) -> u64 {
        self.proposals.answered
    }

    /// Whether the limit of waiting look-ups is reached.
    pub(crate) fn looks_up_enough(&self) -> bool {
        self.looked_up.waiting() >= LOOK_UPS_MAX
    }

    /// Queues a record to be written; [`hand_over`](Self::hand_over) passes it to the writer. Aborts are written under
    /// `own`, our current incarnation, for transactions of any owner.
    pub(crate) fn propose(&mut self, mut record: DecisionRecord, own: Option<Incarnation>) {
        record.reason = record.reason.map(|reason| reason.without_values());
        let (under, number) = match record.decision {
            Decision::Commit => (record.id.incarnation, self.log_client.finisher.number_for(record.id)),
            Decision::Abort => (own.unwrap_or(record.id.incarnation), 0),
        };
        self.proposals.ordered += 1;
        let proposal = Proposal { record, number };
        if proposal.record.last_branch().is_some() {
            self.log_client.writer.submit_to_branch(proposal, &self.reply);
        } else {
            self.waiting.push((under, proposal));
        }
    }

    /// Passes proposals to the writer until it is full. The others wait for [`room`](Self::room).
    pub(crate) fn hand_over(&mut self) {
        while let Some((under, _)) = self.waiting.first() {
            let under = *under;
            let same = self.waiting.iter().take_while(|(other, _)| *other == under).count();
            let proposals = self.waiting.drain(..same).map(|(_, proposal)| proposal).collect();
            if let Err(back) = self.log_client.writer.try_submit(under, proposals, &self.reply) {
                self.waiting.splice(..0, back.into_iter().map(|proposal| (under, proposal)));
                return;
            }
        }
    }

    /// Whether proposals wait until the writer has room.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() && !self.log_client.writer.is_closed()
    }

    /// Waits until the writer has room.
    pub(crate) async fn room(&self) {
        self.log_client.writer.room().await;
    }

    /// Reads the record of a transaction, in a batch with others.
    pub(crate) fn look_up(&mut self, id: TransactionId, request: RequestId, needs_proof: bool) {
        self.looked_up.ordered += 1;
        if self.look_ups.send(LookUp { id, request, needs_proof }).is_err() {
            tracing::debug!(gid = %id.gid, "a look-up came after the end");
        }
    }

    pub(crate) fn undecided(
        &self,
        id: TransactionId,
        branches: Vec<Branch>,
        details: &Details,
        age: Duration,
    ) {
        let details = details.clone();
        self.log_client.writer.record_undecided(UndecidedRecord { id, branches, details, age });
    }

    pub(crate) fn forget_undecided(&self, gid: Gid) {
        self.log_client.writer.forget_undecided(gid);
    }

    pub(crate) fn finished(&mut self, id: TransactionId) {
        match self.heuristic.get(&id.gid) {
            None => self.log_client.finisher.finished(id),
            Some(true) => {
                self.heuristic.remove(&id.gid);
                if let Err(error) = self.log_client.heuristics.try_send(Keep::Finished(id)) {
                    tracing::debug!(gid = %id.gid, %error, "its end is not recorded");
                }
            }
            // An outcome could not be queued, so the commit stays unfinished.
            Some(false) => {}
        }
    }

    pub(crate) fn heuristic(&mut self, record: HeuristicRecord) {
        let (id, resource) = (record.id, record.branch.resource.clone());
        let kept = self.log_client.heuristics.try_send(Keep::Heuristic(record));
        *self.heuristic.entry(id.gid).or_insert(true) &= kept.is_ok();
        if let Err(error) = kept {
            tracing::error!(
                gid = %id.gid, %resource, %error,
                "a heuristic outcome could not be kept: it is not in `pactum heuristic list`; note it down"
            );
        }
    }
}

/// Answers look-ups. All that wait when a statement returns form the next one.
async fn look_up(
    log: Arc<dyn DecisionLog>,
    mut waiting: mpsc::UnboundedReceiver<LookUp>,
    proved: mpsc::UnboundedSender<(RequestId, Proof)>,
    answers: mpsc::UnboundedSender<Event>,
) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, LOOK_UP_GIDS_MAX).await > 0 {
        let ids: Vec<TransactionId> = batch.iter().map(|asked| asked.id).collect();
        let gids: Vec<Gid> = ids.iter().map(|id| id.gid).collect();
        let mut results = match log.look_up_owned(&ids).await {
            Ok(results) => results,
            Err(error) => {
                tracing::warn!(error = %chain(&error), "the log could not be read");
                Vec::new()
            }
        };
        // Before the heuristic outcomes, which are stored before a commit counts as finished.
        let asked: BTreeSet<_> =
            batch.iter().take(results.len()).filter(|it| it.needs_proof).map(|it| it.id).collect();
        let proofs = proofs_of(&*log, &asked).await;
        let proofs = proofs
            .inspect_err(|error| tracing::warn!(error = %chain(error), "the log could not be read"))
            .unwrap_or_default();
        let kept = if results.iter().any(|result| matches!(result, LookUpResult::Stands(_))) {
            log.heuristics(&gids).await.unwrap_or_else(|error| {
                tracing::warn!(error = %chain(&error), "heuristic outcomes could not be read");
                // Without its heuristic outcomes, a transaction with a mixed outcome would look normal.
                for result in results.iter_mut().filter(|result| matches!(result, LookUpResult::Stands(_))) {
                    *result = LookUpResult::Unknown;
                }
                Vec::new()
            })
        } else {
            Vec::new()
        };
        // A missing answer means unknown, never "no record" (law 5).
        let results = results.into_iter().chain(std::iter::repeat(LookUpResult::Unknown));
        for (LookUp { id, request, needs_proof }, mut result) in batch.drain(..).zip(results) {
            if needs_proof && proofs.get(&id).is_none_or(|proof| proved.send((request, *proof)).is_err()) {
                result = LookUpResult::Unknown;
            }
            let of_it = kept.iter().filter(|kept| kept.id == id);
            let heuristics = of_it.map(|kept| (kept.branch.id, kept.outcome)).collect();
            if answers.send(Event::LookedUp { id, request, result, heuristics }).is_err() {
                return;
            }
        }
    }
}

/// Stores heuristic outcomes, and retries until the log answers. Then records the ends of their transactions.
async fn keep_heuristics(log: Arc<dyn DecisionLog>, finisher: Finisher, mut waiting: mpsc::Receiver<Keep>) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, LOOK_UP_GIDS_MAX).await > 0 {
        let (mut records, mut ends) = (Vec::new(), Vec::new());
        for keep in batch.drain(..) {
            match keep {
                Keep::Heuristic(record) => records.push(record),
                Keep::Finished(id) => ends.push(id),
            }
        }
        forgotten::drop_from(&mut records, &*log).await;
        while !records.is_empty()
            && let Err(error) = log.record_heuristics(&records).await
        {
            tracing::warn!(error = %chain(&error), "heuristic outcomes could not be kept yet");
            tokio::time::sleep(HEURISTICS_RETRY.get()).await;
        }
        for id in ends {
            finisher.finished(id);
        }
    }
}
