//! Sends the messages of one read.
//!
//! They go in *waves*: first the first message of each key, then the second, and so on. A key whose message is not
//! delivered sends nothing more.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt as _;
use pactum::TransactionId;
use pactum::resource::PreparedName;
use tokio::time::{Instant, timeout};

use crate::progress::Progress;
use crate::queue::{Due, Hold, RowId};
use crate::sink::{Delivery, Outgoing, Sink};

const SEND_TIME_MAX: Duration = Duration::from_secs(30);

/// After this time no further wave begins. So other keys get their turn, and a crash repeats little.
const ROUND_TIME_MAX: Duration = Duration::from_millis(250);

/// The pause after a failed delivery doubles between these.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A message of an unfinished transaction is held once it has this age. Most transactions end sooner, and cost no write.
const HOLD_AFTER: Duration = Duration::from_secs(1);

/// What must be written to the outbox.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) delivered: Vec<RowId>,
    pub(crate) holds: Vec<Hold>,
    /// Messages are left that could be sent now.
    pub(crate) is_cut: bool,
    /// The keys that each had more than a tenth of the messages.
    pub(crate) busy_keys: Vec<String>,
    held_keys: HashSet<String>,
}

impl Round {
    /// Without `progress`, no message waits for the other branches of its transaction.
    pub(crate) async fn run(due: Vec<Due>, sink: &impl Sink, progress: Option<&dyn Progress>) -> Self {
        let mut round = Self::default();
        let due = match progress {
            Some(progress) => round.finished(due, progress).await,
            None => due,
        };
        let until = Instant::now() + ROUND_TIME_MAX;
        let share = due.len() / 10;
        let waves = waves(due);
        round
            .busy_keys
            .extend(waves.get(share.max(1)).into_iter().flatten().filter_map(|due| due.message.key.clone()));
        for wave in waves {
            let mut wave = wave.into_iter().filter(|due| !round.is_held(due)).collect::<Vec<_>>().into_iter();
            while wave.len() > 0 {
                if round.is_cut {
                    return round;
                }
                round.send(wave.by_ref().take(sink.batch_max().max(1)), sink).await;
                round.is_cut = Instant::now() >= until;
            }
        }
        round
    }

    /// Leaves out the messages of unfinished transactions, and those behind them in their key.
    async fn finished(&mut self, due: Vec<Due>, progress: &dyn Progress) -> Vec<Due> {
        let cluster = progress.cluster();
        let transaction = |due: &Due| -> Result<Option<TransactionId>, String> {
            let Some(branch) = &due.branch else { return Ok(None) };
            match (branch.parse::<PreparedName>(), &cluster) {
                (Ok(name), Some(cluster)) if name.cluster == *cluster => Ok(Some(name.id)),
                (_, None) => {
                    Err("no coordinator is connected to say whether its transaction has finished".into())
                }
                (_, Some(cluster)) => Err(format!(
                    "its transaction is not one of the cluster {cluster}: give the relay its own coordinator or log, \
                     or let it send at once"
                )),
            }
        };
        let transactions: Vec<_> = due.iter().map(transaction).collect();
        let ids: BTreeSet<_> = transactions.iter().flatten().flatten().copied().collect();
        let unfinished = progress.unfinished(&ids).await;
        let why_not = |transaction| match (transaction, &unfinished) {
            (Err(why), _) => Some(why),
            (Ok(None), _) => None,
            (Ok(Some(_)), Err(error)) => {
                Some(format!("it is not known whether its transaction has finished: {error}"))
            }
            (Ok(Some(id)), Ok(unfinished)) => unfinished.contains(&id).then(|| {
                format!("transaction {} has a branch that has not ended, or is in quarantine", id.gid)
            }),
        };
        let (mut finished, mut seen) = (Vec::with_capacity(due.len()), HashSet::with_capacity(due.len()));
        for (due, transaction) in due.into_iter().zip(transactions) {
            if self.is_held(&due) {
                continue;
            }
            let Some(why) = why_not(transaction) else {
                seen.extend(due.message.key.clone());
                finished.push(due);
                continue;
            };
            // Only the first message of a key may be held.
            if due.age >= HOLD_AFTER && due.message.key.as_ref().is_none_or(|key| !seen.contains(key)) {
                self.holds.push(Hold {
                    row: due.row,
                    why,
                    pause: Some(RETRY_MAX.min(due.age / 4)),
                    was_sent: false,
                });
            }
            self.held_keys.extend(due.message.key);
        }
        // Earlier messages of these keys may go.
        self.held_keys.clear();
        finished
    }

    async fn send(&mut self, batch: impl Iterator<Item = Due>, sink: &impl Sink) {
        let (rows, messages): (Vec<_>, Vec<_>) =
            batch.map(|due| ((due.row, due.attempts), due.message)).unzip();
        let deliveries = deliver(sink, &messages).await;
        for (((row, attempts), message), delivery) in rows.into_iter().zip(messages).zip(deliveries) {
            let (why, pause) = match delivery {
                Delivery::Delivered => {
                    self.delivered.push(row);
                    continue;
                }
                Delivery::Again(why) => (why, Some(RETRY_MAX.min(RETRY_MIN * (1 << attempts.min(16))))),
                Delivery::Rejected(why) => {
                    let Outgoing { id, topic, .. } = &message;
                    tracing::error!(%id, topic, why, "a message was rejected: see `pactum outbox list`");
                    (why, None)
                }
            };
            self.holds.push(Hold { row, why, pause, was_sent: true });
            self.held_keys.extend(message.key);
        }
    }

    fn is_held(&self, due: &Due) -> bool {
        due.message.key.as_ref().is_some_and(|key| self.held_keys.contains(key))
    }
}

fn waves(due: Vec<Due>) -> Vec<Vec<Due>> {
    let mut counts = HashMap::<&str, usize>::with_capacity(due.len());
    let mut place = |key| *counts.entry(key).and_modify(|count| *count += 1).or_default();
    let places: Vec<usize> = due.iter().map(|due| due.message.key.as_deref().map_or(0, &mut place)).collect();
    let mut waves = Vec::new();
    for (due, place) in due.into_iter().zip(places) {
        waves.resize_with(waves.len().max(place + 1), Vec::new);
        waves[place].push(due);
    }
    waves
}

async fn deliver(sink: &impl Sink, messages: &[Outgoing]) -> Vec<Delivery> {
    let sent = AssertUnwindSafe(async { sink.send(messages).await }).catch_unwind();
    let problem = match timeout(SEND_TIME_MAX, sent).await {
        Ok(Ok(deliveries)) if deliveries.len() == messages.len() => return deliveries,
        Ok(Ok(deliveries)) => {
            format!("the sink gave {} results for {} messages", deliveries.len(), messages.len())
        }
        Ok(Err(_panic)) => String::from("the sink panicked"),
        Err(_elapsed) => String::from("the sink did not answer in time"),
    };
    vec![Delivery::Again(problem); messages.len()]
}
