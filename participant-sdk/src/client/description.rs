//! Tells the coordinator whose transaction it is, if that stays open for long.
//!
//! A begin sends nothing, and the name and the labels travel with the commit. So a quick transaction needs no message for them.
//! It needs no timer either: one task looks at all open transactions from time to time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_core::id::TransactionId;
use pactum_guards::panics::keep_running;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use pactum_timers::sdk::DESCRIBE_AFTER;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::ClientState;
use super::details::Details;

type Open = BTreeMap<TransactionId, Description>;

/// The transactions whose commit or abort has not been requested.
#[derive(Debug, Default)]
pub(super) struct Descriptions(watch::Sender<Open>);

#[derive(Debug)]
struct Description {
    details: Details,
    /// It is sent when `pause` has passed since this time.
    since: Instant,
    pause: Duration,
}

impl Descriptions {
    /// Describes the transaction with these details, until it is removed.
    pub(super) fn insert(&self, id: TransactionId, details: Details) {
        let description = Description { details, since: Instant::now(), pause: DESCRIBE_AFTER.get() };
        self.0.send_if_modified(|open| {
            open.insert(id, description);
            // The task waits for a change only while nothing is open.
            open.len() == 1
        });
    }

    pub(super) fn remove(&self, id: TransactionId) {
        self.0.send_if_modified(|open| {
            open.remove(&id);
            false
        });
    }

    fn take_due(&self, now: Instant) -> Vec<(TransactionId, v1::Details)> {
        let mut due = Vec::new();
        self.0.send_if_modified(|open| {
            for (id, Description { details, since, pause }) in open {
                if *pause < details.timeout && *pause <= now.duration_since(*since) {
                    due.push((*id, details.description()));
                    // It is repeated, since the coordinator knows the transaction only once a branch has enlisted.
                    *since += *pause;
                    *pause *= 2;
                }
            }
            false
        });
        due
    }
}

/// Sends a description to the transaction's owner, and does not wait.
pub(super) fn send(shared: &ClientState, id: TransactionId, details: v1::Details) {
    if let Some(pipeline) = shared.choose(&id, 0) {
        pipeline.send_and_forget(Call::Submit(v1::SubmitRequest {
            id: Some(id.into()),
            details: Some(details),
            ..v1::SubmitRequest::default()
        }));
    }
}

/// Starts the task that sends the descriptions. It ends when `shared` is dropped.
pub(super) fn start(shared: &Arc<ClientState>) {
    let open = shared.descriptions.0.subscribe();
    let shared = Arc::downgrade(shared);
    tokio::spawn(keep_running("the description of transactions", move || run(shared.clone(), open.clone())));
}

async fn run(shared: Weak<ClientState>, mut open: watch::Receiver<Open>) {
    while open.wait_for(|open| !open.is_empty()).await.is_ok() {
        // A description that is late by a quarter still arrives before the coordinator records the transaction.
        sleep(DESCRIBE_AFTER.get() / 4).await;
        let Some(shared) = shared.upgrade() else { return };
        for (id, details) in shared.descriptions.take_due(Instant::now()) {
            send(&shared, id, details);
        }
    }
}
