//! Relays that number the messages of a transaction, and cut at chosen numbers.
//!
//! A message is what one read returns. The numbers run through all relays of a tap. Messages that overlap in time may
//! get their numbers in another order in the next run.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pactum_process::{Relay, host_and_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long a server is away.
const AWAY: Duration = Duration::from_secs(1);

/// How long a connection is silent before it closes: longer than the transaction may take.
pub(super) const SILENCE: Duration = Duration::from_secs(3);

/// How long to wait for the answer that is to be lost. Some messages have none.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// What happens at a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// The connection closes before it arrives.
    Lose,
    /// The connection closes before its answer arrives.
    LoseAnswer,
    /// The same, and the server cannot be reached for a while.
    Away,
    /// Nothing passes on the connection any more.
    Silence,
    /// The process that sent it is killed.
    Kill,
    /// The caller drops its future.
    Drop,
}

impl Cut {
    pub(super) const OF_NETWORK: [Self; 4] = [Self::Lose, Self::LoseAnswer, Self::Away, Self::Silence];
    pub(super) const ALL: [Self; 6] =
        [Self::Lose, Self::LoseAnswer, Self::Away, Self::Silence, Self::Kill, Self::Drop];
}

/// Where a relay leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Database,
    Log,
    /// The coordinator sends orders of its own, so its messages are numbered too.
    Coordinator,
}

/// A cut that happens now. The message waits until this is dropped.
#[derive(Debug)]
pub(super) struct Strike {
    pub(super) cut: Cut,
    pub(super) from_coordinator: bool,
    /// For reports.
    pub(super) about: String,
    _waiting: oneshot::Sender<()>,
}

/// The numbers and the plan that several relays share.
#[derive(Clone, Debug)]
pub(super) struct Tap {
    state: Arc<Mutex<State>>,
    strikes: mpsc::UnboundedSender<Strike>,
}

#[derive(Debug, Default)]
struct State {
    seen: usize,
    plan: Vec<(usize, Cut)>,
}

impl Tap {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Strike>) {
        let (strikes, struck) = mpsc::unbounded_channel();
        (Self { state: Arc::default(), strikes }, struck)
    }

    /// Numbers the messages from 0 again, and plans cuts. Returns how many were seen before.
    pub(super) fn plan(&self, plan: &[(usize, Cut)]) -> usize {
        std::mem::replace(&mut *self.lock(), State { seen: 0, plan: plan.to_vec() }).seen
    }

    /// Starts a relay to the server of this URL.
    pub(super) async fn relay(&self, link: Link, url: &str) -> Relay {
        let route = Arc::new(Route {
            tap: self.clone(),
            link,
            server: host_and_port(url).to_owned(),
            away_until: watch::Sender::new(Instant::now()),
        });
        Relay::start(move |client| Arc::clone(&route).serve(client))
            .await
            .expect("a loopback port can be had")
    }

    /// Numbers a message. Returns the cut at it, and what to wait for.
    fn see(&self, link: Link, from_client: bool, message: &[u8]) -> Option<(Cut, oneshot::Receiver<()>)> {
        let mut state = self.lock();
        let number = state.seen;
        state.seen += 1;
        let (_, cut) = *state.plan.iter().find(|(at, _)| *at == number)?;
        let text = message.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { ' ' });
        let direction = if from_client { "to" } else { "from" };
        let about =
            format!("{cut:?} at {number}, {direction} {link:?}: {}", text.take(600).collect::<String>());
        let (waiting, done) = oneshot::channel();
        let from_coordinator = link == Link::Log || !from_client;
        // Under the lock, so that no strike follows the next plan.
        self.strikes.send(Strike { cut, from_coordinator, about, _waiting: waiting }).ok();
        Some((cut, done))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the connections of one relay share.
struct Route {
    tap: Tap,
    link: Link,
    server: String,
    /// A change closes all connections.
    away_until: watch::Sender<Instant>,
}

impl Route {
    async fn serve(self: Arc<Self>, client: TcpStream) {
        let mut away = self.away_until.subscribe();
        if *away.borrow_and_update() > Instant::now() {
            return;
        }
        tokio::select! {
            _ = away.changed() => {}
            _closed = self.forward(client) => {}
        }
    }

    async fn forward(&self, mut client: TcpStream) -> std::io::Result<()> {
        let mut server = TcpStream::connect(&self.server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut up, mut down) = (vec![0; 1 << 16], vec![0; 1 << 16]);
        loop {
            let (from_client, length) = tokio::select! {
                length = client.read(&mut up) => (true, length?),
                length = server.read(&mut down) => (false, length?),
            };
            if length == 0 {
                return Ok(());
            }
            let (message, receiver) =
                if from_client { (&up[..length], &mut server) } else { (&down[..length], &mut client) };
            let is_numbered = from_client || self.link == Link::Coordinator;
            let Some((cut, done)) =
                is_numbered.then(|| self.tap.see(self.link, from_client, message)).flatten()
            else {
                receiver.write_all(message).await?;
                continue;
            };
            done.await.ok();
            match cut {
                Cut::Lose => return Ok(()),
                Cut::Silence => {
                    sleep(SILENCE).await;
                    return Ok(());
                }
                // The message is on its way, and arrives.
                Cut::Kill | Cut::Drop => receiver.write_all(message).await?,
                Cut::LoseAnswer | Cut::Away => {
                    receiver.write_all(message).await?;
                    timeout(ANSWER_WAIT, receiver.read(&mut [0])).await.ok();
                    if cut == Cut::Away {
                        self.away_until.send_replace(Instant::now() + AWAY);
                    }
                    return Ok(());
                }
            }
        }
    }
}
