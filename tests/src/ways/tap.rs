//! Forwarders that number the messages of a transaction, and cut at chosen numbers.
//!
//! A message is what one read returns. The numbers run through all forwarders of a tap. Messages that overlap in time may
//! get their numbers in another order in the next run. A cut that is aimed at a [`Command`] does not depend on that.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_process::{Forwarder, host_and_port};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::dice::Dice;

/// How long a server is away.
const AWAY: Duration = Duration::from_secs(1);

/// How long a connection is silent before it closes: longer than the transaction may take.
pub(super) const SILENCE: Duration = Duration::from_secs(3);

/// How long the coordinator is silent in an outage. Participants scan for prepared branches in that time, and do not give up
/// their connections yet.
pub(super) const OUTAGE: Duration = Duration::from_secs(7);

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
    /// As `Away`, and the connections to the coordinator go silent. So what the sender says about its loss is lost too.
    Outage,
}

impl Cut {
    pub(super) const OF_NETWORK: [Self; 4] = [Self::Lose, Self::LoseAnswer, Self::Away, Self::Silence];
    /// All but an outage.
    pub(super) const QUICK: [Self; 6] =
        [Self::Lose, Self::LoseAnswer, Self::Away, Self::Silence, Self::Kill, Self::Drop];
}

/// Where a forwarder leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Database,
    Log,
    /// The coordinator sends orders of its own, so its messages are numbered too.
    Coordinator,
}

/// The first two keywords of a statement, and the place of its forwarder among those of the tap.
pub(super) type Command = (usize, String);

/// The commands in a message to a database. Its text follows a head of five bytes.
fn commands(forwarder: usize, message: &[u8]) -> Vec<Command> {
    let text = String::from_utf8_lossy(message.get(5..).unwrap_or_default());
    let statements = text.split(';').filter_map(|statement| {
        let mut words = statement.rsplit("*/").next()?.split_whitespace();
        let keywords = [words.next()?, words.next()?];
        keywords
            .concat()
            .bytes()
            .all(|byte| byte.is_ascii_uppercase())
            .then(|| (forwarder, keywords.join(" ")))
    });
    statements.collect()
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

/// The numbers and the plan that several forwarders share.
#[derive(Clone, Debug)]
pub(super) struct Tap {
    state: Arc<Mutex<State>>,
    strikes: mpsc::UnboundedSender<Strike>,
    routes: Arc<Mutex<Vec<Weak<Route>>>>,
}

#[derive(Debug, Default)]
struct State {
    seen: usize,
    plan: Vec<(usize, Cut)>,
    /// The next message with this text is lost.
    text: Option<&'static str>,
    /// The cut at the next message with this command.
    aim: Option<(Command, Cut)>,
    commands: BTreeSet<Command>,
    /// Chooses messages that arrive late.
    delays: Option<Dice>,
}

impl Tap {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Strike>) {
        let (strikes, struck) = mpsc::unbounded_channel();
        (Self { state: Arc::default(), strikes, routes: Arc::default() }, struck)
    }

    /// Numbers the messages from 0 again, and plans cuts. Returns how many were seen before.
    pub(super) fn plan(&self, plan: &[(usize, Cut)]) -> usize {
        let mut state = self.lock();
        state.plan = plan.to_vec();
        std::mem::take(&mut state.seen)
    }

    /// Plans a cut at the next message with this command, or none.
    pub(super) fn aim(&self, aim: Option<(Command, Cut)>) {
        self.lock().aim = aim;
    }

    /// The commands that were seen since the last call.
    pub(super) fn take_commands(&self) -> BTreeSet<Command> {
        std::mem::take(&mut self.lock().commands)
    }

    /// Plans to lose the next message that has this text, in any case.
    pub(super) fn lose(&self, text: &'static str) {
        self.lock().text = Some(text);
    }

    /// Delays single messages from now on, and above all the commits of prepared branches.
    pub(super) fn delay(&self, dice: Dice) {
        self.lock().delays = Some(dice);
    }

    fn delay_of(&self, message: &[u8]) -> Option<Duration> {
        let mut state = self.lock();
        let dice = state.delays.as_mut()?;
        let text = String::from_utf8_lossy(message);
        let percent = if text.contains("COMMIT PREPARED") || text.contains("XA COMMIT") { 40 } else { 1 };
        dice.chance(percent).then(|| dice.time(5..60))
    }

    /// Holds back the commits of decided branches at the database with this place, on all connections. Other statements pass.
    pub(super) fn stall_commits(&self, database: usize) -> Stall {
        let route = self.routes_of(Link::Database).nth(database).expect("there is such a database");
        route.commits.send_replace(Commits::Awaited);
        Stall(route)
    }

    /// Closes the present connections.
    pub(super) fn close(&self, link: Link) {
        self.routes_of(link).for_each(|route| route.go_away(Duration::ZERO));
    }

    /// Lets nothing pass on the present connections any more. They close after this time.
    pub(super) fn silence(&self, link: Link, time: Duration) {
        self.routes_of(link).for_each(|route| route.silenced.send_modify(|silenced| *silenced = time));
    }

    /// Leads new connections to another loopback port, or to their own server again.
    pub(super) fn divert(&self, link: Link, port: Option<u16>) {
        self.routes_of(link).for_each(|route| route.diverted.send_modify(|diverted| *diverted = port));
    }

    /// How many connections were made.
    pub(super) fn connections(&self, link: Link) -> usize {
        self.routes_of(link).map(|route| route.connections.load(Ordering::Relaxed)).sum()
    }

    fn routes_of(&self, link: Link) -> impl Iterator<Item = Arc<Route>> {
        let routes = self.routes.lock().clone();
        routes.into_iter().filter_map(|route| route.upgrade()).filter(move |route| route.link == link)
    }

    /// Starts a forwarder to the server of this URL.
    pub(super) async fn forwarder(&self, link: Link, url: &str) -> Forwarder {
        let route = Arc::new(Route {
            tap: self.clone(),
            place: self.routes.lock().len(),
            link,
            server: host_and_port(url).to_owned(),
            away_until: watch::Sender::new(Instant::now()),
            silenced: watch::Sender::default(),
            diverted: watch::Sender::default(),
            commits: watch::Sender::new(Commits::Pass),
            connections: AtomicUsize::new(0),
        });
        self.routes.lock().push(Arc::downgrade(&route));
        Forwarder::start(move |client| Arc::clone(&route).serve(client))
            .await
            .expect("a loopback port can be had")
    }

    /// Numbers a message. Returns the cut at it, and what to wait for.
    fn see(&self, route: &Route, from_client: bool, message: &[u8]) -> Option<(Cut, oneshot::Receiver<()>)> {
        let link = route.link;
        let commands = if link == Link::Database { commands(route.place, message) } else { Vec::new() };
        let mut state = self.lock();
        let number = state.seen;
        state.seen += 1;
        let has = |text: &mut &str| {
            message.windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
        };
        let planned = state.plan.iter().find(|(at, _)| *at == number).map(|(_, cut)| *cut);
        let aimed = state.aim.take_if(|(command, _)| commands.contains(command)).map(|(_, cut)| cut);
        state.commands.extend(commands);
        let cut = planned.or(aimed).or_else(|| state.text.take_if(has).map(|_| Cut::Lose))?;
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
        self.state.lock()
    }
}

/// Commits wait until this is dropped.
pub(super) struct Stall(Arc<Route>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Commits {
    Pass,
    Awaited,
    Held,
}

impl Stall {
    /// Returns when the first commit waits.
    pub(super) async fn holds(&self) {
        self.0.commits.subscribe().wait_for(|commits| *commits == Commits::Held).await.ok();
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.commits.send_replace(Commits::Pass);
    }
}

/// What the connections of one forwarder share.
#[derive(Debug)]
struct Route {
    tap: Tap,
    place: usize,
    link: Link,
    server: String,
    /// A change closes all connections.
    away_until: watch::Sender<Instant>,
    /// A change silences all connections for this time.
    silenced: watch::Sender<Duration>,
    diverted: watch::Sender<Option<u16>>,
    commits: watch::Sender<Commits>,
    connections: AtomicUsize,
}

impl Route {
    fn go_away(&self, time: Duration) {
        self.away_until.send_replace(Instant::now() + time);
    }

    async fn stall(&self, message: &[u8]) {
        let is_commit = || {
            let text = String::from_utf8_lossy(message);
            // The last one is the commit of a last branch.
            ["COMMIT PREPARED", "XA COMMIT", "EXECUTE pactum_decide"].iter().any(|words| text.contains(words))
        };
        let is_held = self.commits.send_if_modified(|commits| {
            let is_held = *commits != Commits::Pass && is_commit();
            if is_held {
                *commits = Commits::Held;
            }
            is_held
        });
        if is_held {
            self.commits.subscribe().wait_for(|commits| *commits != Commits::Held).await.ok();
        }
    }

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
        let mut silenced = self.silenced.subscribe();
        let diverted = self.diverted.borrow().map(|port| format!("127.0.0.1:{port}"));
        let mut server = TcpStream::connect(diverted.as_ref().unwrap_or(&self.server)).await?;
        self.connections.fetch_add(1, Ordering::Relaxed);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut up, mut down) = (vec![0; 1 << 16], vec![0; 1 << 16]);
        loop {
            let (from_client, length) = tokio::select! {
                _ = silenced.changed() => {
                    let time = *self.silenced.borrow();
                    sleep(time).await;
                    return Ok(());
                }
                length = client.read(&mut up) => (true, length?),
                length = server.read(&mut down) => (false, length?),
            };
            if length == 0 {
                return Ok(());
            }
            let (message, receiver) =
                if from_client { (&up[..length], &mut server) } else { (&down[..length], &mut client) };
            if let Some(delay) = self.tap.delay_of(message) {
                sleep(delay).await;
            }
            if from_client {
                self.stall(message).await;
            }
            let is_numbered = from_client || self.link == Link::Coordinator;
            let Some((cut, done)) = is_numbered.then(|| self.tap.see(self, from_client, message)).flatten()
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
                Cut::LoseAnswer | Cut::Away | Cut::Outage => {
                    receiver.write_all(message).await?;
                    timeout(ANSWER_WAIT, receiver.read(&mut [0])).await.ok();
                    if cut == Cut::Outage {
                        self.tap.silence(Link::Coordinator, OUTAGE);
                    }
                    if cut != Cut::LoseAnswer {
                        self.go_away(AWAY);
                    }
                    return Ok(());
                }
            }
        }
    }
}
