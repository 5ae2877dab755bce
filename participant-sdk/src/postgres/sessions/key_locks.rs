//! Shows other processes which keys are in use here, by advisory locks on one session of the resource's own.
//!
//! A lock only spares a repetition the work, and decides nothing. So a call goes on without it if there is no such session.
//! No statement here waits, and one serves all orders that have arrived.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use pactum_timers::sdk::{ABANDONED_GRACE, ACQUIRE_TIME_MAX, IDLE_ANSWER_TIME_MAX, LOOKING_IDLE_MAX};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::connections::{Connections, Control};
use crate::context::Context;
use crate::participant::hook_error::HookError;
use crate::postgres::branch::settings::milliseconds;
use crate::sql::limits::prompt;

/// Further calls get no lock. By default, a server has room for about 6400 locks of all its sessions.
const LOCKS_MAX: usize = 256;

/// Frees the locks `$2` and tries to take the locks `$1`. The server ends the session after `$3` milliseconds of silence.
const EXCHANGE: &str = "\
SELECT ARRAY(SELECT pg_catalog.pg_try_advisory_lock(pg_catalog.hashtextextended(name, 0)) FROM pg_catalog.unnest($1::text[]) AS name),
       ARRAY(SELECT pg_catalog.pg_advisory_unlock(pg_catalog.hashtextextended(name, 0)) FROM pg_catalog.unnest($2::text[]) AS name),
       pg_catalog.set_config('idle_session_timeout', $3, false)";

/// The name of a key's lock, as `claim_key` makes it. No key can make the statement of the others fail.
pub(crate) fn name(scope: &str, key: &str) -> String {
    // A longer one is refused afterwards.
    let encode = |text: &str| hex::encode(&text.as_bytes()[..text.len().min(257)]);
    format!("pactum-key:{}:{}", encode(scope), encode(key))
}

/// The locks of one resource.
#[derive(Default)]
pub(crate) struct KeyLocks {
    /// Each running call has at most two orders in this queue.
    keeper: Mutex<Option<mpsc::UnboundedSender<Order>>>,
    numbers: AtomicU64,
}

/// It is freed when this is dropped, and at the deadline of its transaction.
pub(crate) struct Lock {
    number: u64,
    keeper: mpsc::UnboundedSender<Order>,
}

enum Order {
    Take(u64, LockRequest),
    Free(u64),
}

struct LockRequest {
    name: String,
    until: Instant,
    /// Gets a value if another session has the lock, and is dropped otherwise.
    busy: Option<oneshot::Sender<()>>,
}

impl KeyLocks {
    /// Returns `None` if another process has the lock.
    pub(crate) async fn try_take(&self, connections: &Connections, name: &str, tx: &Context) -> Option<Lock> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let lock = Lock { number, keeper: self.keeper(connections) };
        let (busy, is_busy) = oneshot::channel();
        let entry = LockRequest { name: name.to_owned(), until: tx.deadline().into(), busy: Some(busy) };
        lock.keeper.send(Order::Take(number, entry)).ok();
        let patience = IDLE_ANSWER_TIME_MAX.get().min(tx.time_left() / 2);
        let is_busy = matches!(timeout(patience, is_busy).await, Ok(Ok(())));
        (!is_busy).then_some(lock)
    }

    /// Starts the task at the first use, and again if it has ended.
    fn keeper(&self, connections: &Connections) -> mpsc::UnboundedSender<Order> {
        let mut keeper = self.keeper.lock();
        keeper.take_if(|keeper| keeper.is_closed());
        let start = || {
            let (sender, orders) = mpsc::unbounded_channel();
            tokio::spawn(Keeper::new(connections.clone()).run(orders));
            sender
        };
        keeper.get_or_insert_with(start).clone()
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.keeper.send(Order::Free(self.number)).ok();
    }
}

/// The task that has the session.
struct Keeper {
    connections: Connections,
    session: Option<Control>,
    /// After a failure to connect, calls do not wait for another attempt until then.
    connects_from: Instant,
    /// When the server expects the next statement.
    due: Instant,
    wanted: BTreeMap<u64, LockRequest>,
    held: BTreeMap<u64, LockRequest>,
    unwanted: Vec<String>,
}

impl Keeper {
    fn new(connections: Connections) -> Self {
        Self {
            connections,
            session: None,
            connects_from: Instant::now(),
            due: Instant::now(),
            wanted: BTreeMap::new(),
            held: BTreeMap::new(),
            unwanted: Vec::new(),
        }
    }

    async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Order>) {
        loop {
            let mut batch = Vec::new();
            let arriving = orders.recv_many(&mut batch, LOCKS_MAX);
            let arrived = if self.session.is_some() {
                timeout_at(self.due, arriving).await
            } else {
                Ok(arriving.await)
            };
            if matches!(arrived, Ok(0)) {
                return;
            }
            self.note(batch);
            let is_due = arrived.is_err();
            if is_due && self.held.is_empty() {
                self.close();
            } else if is_due || !self.wanted.is_empty() || !self.unwanted.is_empty() {
                self.serve().await;
            }
        }
    }

    fn note(&mut self, orders: Vec<Order>) {
        for order in orders {
            match order {
                Order::Take(number, entry) if self.held.len() + self.wanted.len() < LOCKS_MAX => {
                    self.wanted.insert(number, entry);
                }
                Order::Take(..) => {}
                Order::Free(number) => {
                    self.wanted.remove(&number);
                    self.unwanted.extend(self.held.remove(&number).map(|entry| entry.name));
                }
            }
        }
        let now = Instant::now();
        let late = self.held.values().filter(|entry| entry.until <= now);
        self.unwanted.extend(late.map(|entry| entry.name.clone()));
        self.held.retain(|_, entry| entry.until > now);
    }

    /// The locks end with their session, and the next one takes them again.
    fn close(&mut self) {
        self.session = None;
        self.unwanted.clear();
        self.wanted.append(&mut self.held);
    }

    async fn serve(&mut self) {
        self.exchange().await;
        if !self.wanted.is_empty() && Instant::now() >= self.connects_from {
            match Box::pin(self.connections.one_more()).await.map_err(HookError::from) {
                Ok(session) => self.session = Some(session),
                Err(error) => {
                    tracing::warn!(%error, "other processes cannot see which idempotency keys are in use");
                    self.connects_from = Instant::now() + ACQUIRE_TIME_MAX.get();
                }
            }
            self.exchange().await;
        }
        self.wanted.clear();
    }

    async fn exchange(&mut self) {
        let Some(session) = &mut self.session else { return };
        // If this process is paused, the server frees all its locks soon after the earliest deadline.
        let earliest = self.held.values().chain(self.wanted.values()).map(|entry| entry.until).min();
        self.due = earliest.unwrap_or_else(|| Instant::now() + LOOKING_IDLE_MAX.get());
        let silence =
            self.due.saturating_duration_since(Instant::now()).saturating_add(ABANDONED_GRACE.get());
        let names: Vec<String> = self.wanted.values().map(|entry| entry.name.clone()).collect();
        let query = sqlx::query_scalar::<sqlx::Postgres, Vec<bool>>(EXCHANGE)
            .bind(names)
            .bind(std::mem::take(&mut self.unwanted))
            .bind(milliseconds(silence).to_string());
        let answer = prompt(query.fetch_one(session.session())).await;
        let taken = match answer {
            Ok(taken) => taken,
            Err(error) => {
                tracing::debug!(%error, "the session with the locks of idempotency keys has failed");
                return self.close();
            }
        };
        session.answered();
        for ((number, mut entry), is_taken) in std::mem::take(&mut self.wanted).into_iter().zip(taken) {
            let busy = entry.busy.take();
            if is_taken {
                self.held.insert(number, entry);
            } else if let Some(busy) = busy {
                busy.send(()).ok();
            }
        }
    }
}
