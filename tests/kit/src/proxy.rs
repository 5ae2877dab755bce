//! A TCP proxy with which tests inject network faults between a client and a server on this machine.
//!
//! The proxy does not parse any protocol. It forwards *chunks*: a chunk is the data that one read from a socket
//! returns. Clients send a small message with one write, so a chunk usually consists of whole messages. A *cut* closes
//! a connection. A test *arms* a cut to make it happen when a client sends certain bytes. The *weather* is the
//! simulated state of the network, such as a delay or a loss of all packets.
//!
//! | Fault | Method |
//! |---|---|
//! | connections close now, or new ones are refused | [`Proxy::cut_all`], [`Proxy::refuse`] |
//! | a connection closes at a chosen statement | [`Proxy::arm`] |
//! | data is late, or is held until the network heals | [`Proxy::set_weather`] |
//! | a firewall forgets the open connections | [`Proxy::fall_silent`] |
//! | the address leads to another server | [`Proxy::lead_to`], [`Proxy::redirect`] |
//! | a test counts, changes or stalls the data | [`Proxy::inspecting`] |

mod connection;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use pactum_process::Forwarder;
use tokio::sync::{broadcast, watch};

use crate::wait;

/// When the proxy closes a connection, relative to the chunk that has triggered the cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The proxy closes the connection without forwarding the chunk.
    Before,
    /// The proxy forwards the chunk and closes the connection at once. The server may or may not run the statement.
    During,
    /// The proxy forwards the chunk, discards the server's answer, and then closes the connection. So the server has
    /// run the statement, but the client does not know that.
    Answer,
    /// Like `Before`, but the proxy also closes all other connections, and refuses new ones until the test calls
    /// [`Proxy::refuse`] with `false`.
    Outage,
    /// Like `Answer`, but the proxy then also closes all other connections and refuses new ones, as for `Outage`.
    AnswerAndOutage,
}

/// The simulated state of the network. The proxy only holds back "lost" data, and forwards it once the weather is
/// `Clear` again, because TCP would retransmit lost packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// All data is forwarded without delay.
    Clear,
    /// Each chunk is delayed by this time, in both directions.
    Delay(Duration),
    /// Data from the client is held back. Data from the server is forwarded.
    LostUp,
    /// Data from the server is held back. Data from the client is forwarded.
    LostDown,
    /// Data is held back in both directions, but the connection stays open on both sides.
    Lost,
    /// The proxy closes its connection to the server, but keeps the one to the client open until the weather changes.
    HalfOpen,
}

/// Where a chunk is going.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Up,
    /// From the server to the client.
    Down,
}

/// A callback that sees each chunk of one connection before the proxy forwards it. A closure that takes a direction and
/// a chunk implements this trait too, but can neither wait nor cut the connection.
pub trait Inspector: Send + 'static {
    /// Inspects a chunk and may change it. Returning a `Cut` closes the connection. No data is forwarded in either
    /// direction until this method returns.
    fn inspect(
        &mut self,
        direction: Direction,
        chunk: &mut Vec<u8>,
    ) -> impl Future<Output = Option<Cut>> + Send;
}

impl<F: FnMut(Direction, &mut Vec<u8>) + Send + 'static> Inspector for F {
    fn inspect(
        &mut self,
        direction: Direction,
        chunk: &mut Vec<u8>,
    ) -> impl Future<Output = Option<Cut>> + Send {
        self(direction, chunk);
        std::future::ready(None)
    }
}

/// Whether a chunk contains the pattern, which must not be empty.
pub fn contains(chunk: &[u8], pattern: impl AsRef<[u8]>) -> bool {
    chunk.windows(pattern.as_ref().len()).any(|part| part == pattern.as_ref())
}

/// A running proxy. Dropping it closes its port and all connections.
#[derive(Debug)]
pub struct Proxy {
    forwarder: Forwarder,
    state: watch::Sender<State>,
    injections: broadcast::Sender<&'static [u8]>,
}

/// The state that the proxy shares with its connections: the faults that the test has set, and counters.
#[derive(Debug)]
struct State {
    /// The address to which new connections are forwarded. If it is `None`, new connections are closed at once.
    target: Option<SocketAddr>,
    is_refusing: bool,
    /// How many connections were accepted so far. Connections are numbered from 0, so this is also the next number.
    connections: u64,
    /// All connections whose number is lower than this value must close.
    cut_below: u64,
    /// All connections whose number is lower than this value discard their data, but stay open.
    silent_below: u64,
    weather: Weather,
    /// The percentage of the connections that `weather` affects.
    percent: u64,
    armed: Option<Armed>,
    /// How many cuts a chunk has triggered so far, through an armed pattern or an inspector.
    faults: u32,
    /// How many complete answers of a server were dropped by such a cut.
    answers_lost: u32,
    /// Returns true for the last chunk of a server's answer. `Cut::Answer` closes the connection at that chunk.
    ends_answer: fn(&[u8]) -> bool,
}

/// A pending cut, which happens once, when a client sends a chunk that contains `pattern`.
#[derive(Debug)]
struct Armed {
    cut: Cut,
    pattern: Vec<u8>,
    /// How many more chunks with the pattern are forwarded normally before one triggers the cut.
    spare: u32,
}

impl Proxy {
    /// Starts a proxy that listens on a free loopback port, and forwards connections to `port` on the loopback address.
    pub async fn start(port: u16) -> Self {
        Self::inspecting(port, || |_: Direction, _: &mut Vec<u8>| {}).await
    }

    /// Like [`start`](Self::start), for a PostgreSQL server without TLS. With this proxy, [`Cut::Answer`] closes the
    /// connection only after the server has sent its whole answer, which ends with `ReadyForQuery`.
    pub async fn for_postgres(port: u16) -> Self {
        const READY_FOR_QUERY: &[u8] = b"Z\0\0\0\x05";
        Self::start(port).await.with_answer_end(|chunk| contains(chunk, READY_FOR_QUERY))
    }

    /// Like [`start`](Self::start), but calls `inspector` for each new connection, to create an `Inspector` for its
    /// data.
    pub async fn inspecting<I: Inspector>(port: u16, inspector: impl Fn() -> I + Send + 'static) -> Self {
        let state = watch::Sender::new(State {
            target: Some(loopback(port)),
            is_refusing: false,
            connections: 0,
            cut_below: 0,
            silent_below: 0,
            weather: Weather::Clear,
            percent: 100,
            armed: None,
            faults: 0,
            answers_lost: 0,
            ends_answer: |_| true,
        });
        let injections = broadcast::Sender::new(1);

        let (shared, injected) = (state.clone(), injections.clone());
        let accept =
            move |client| connection::accept(client, shared.clone(), injected.subscribe(), inspector());
        let forwarder = Forwarder::start(accept).await.expect("a loopback port is free");
        Self { forwarder, state, injections }
    }

    /// Sets the function that recognises the last chunk of a server's answer, at which [`Cut::Answer`] closes the
    /// connection. By default, the first chunk of the answer counts as the last.
    #[must_use]
    pub fn with_answer_end(self, ends_answer: fn(&[u8]) -> bool) -> Self {
        self.state.send_modify(|state| state.ends_answer = ends_answer);
        self
    }

    /// The address on which the proxy listens.
    pub fn address(&self) -> SocketAddr {
        self.forwarder.address()
    }

    /// Replaces the host and port of a URL by those of the proxy.
    pub fn url(&self, url: &str) -> String {
        self.forwarder.url(url)
    }

    /// Returns how many connections clients have opened to the proxy, including those that the proxy closed at once.
    pub fn connections(&self) -> u64 {
        self.state.borrow().connections
    }

    /// Sets the address to which new connections are forwarded, and returns the previous address. With `None`, new
    /// connections are closed at once.
    pub fn set_target(&self, mut target: Option<SocketAddr>) -> Option<SocketAddr> {
        self.state.send_modify(|state| std::mem::swap(&mut state.target, &mut target));
        target
    }

    /// Forwards new connections to another loopback port. Connections that are already open are not affected.
    pub fn lead_to(&self, port: u16) {
        self.set_target(Some(loopback(port)));
    }

    /// Forwards new connections to another loopback port and closes the open ones, as a failover does.
    pub fn redirect(&self, port: u16) {
        self.lead_to(port);
        self.cut_all();
    }

    /// Sets whether the proxy refuses new connections, which it does by closing them as soon as it has accepted them.
    pub fn refuse(&self, is_refusing: bool) {
        self.state.send_modify(|state| state.is_refusing = is_refusing);
    }

    /// Closes all open connections.
    pub fn cut_all(&self) {
        self.state.send_modify(|state| state.cut_below = state.connections);
    }

    /// Discards all further data on the connections that are open now, as a firewall does that has forgotten them.
    /// Their clients are not even told when the server closes its side.
    pub fn fall_silent(&self) {
        self.state.send_modify(|state| state.silent_below = state.connections);
    }

    /// Simulates this state of the network on `percent` percent of the open and future connections. The affected
    /// connections are chosen by their sequence numbers, not at random.
    pub fn set_weather(&self, weather: Weather, percent: u64) {
        self.state.send_modify(|state| (state.weather, state.percent) = (weather, percent));
    }

    /// Returns the network to normal, so that data that was held back is forwarded. If `cut` is true, the open
    /// connections are closed first, and their data is lost.
    pub fn heal(&self, cut: bool) {
        if cut {
            self.cut_all();
        }
        self.set_weather(Weather::Clear, 100);
    }

    /// Sends an extra message to the server on every open connection. The server's next chunk is taken to be the
    /// answer, and is discarded, so the client notices nothing.
    pub fn inject(&self, message: &'static [u8]) {
        self.injections.send(message).expect("a connection is open");
    }

    /// Arms a cut: the next chunk from a client that contains `pattern` closes its connection in the way that `cut`
    /// says.
    pub fn arm(&self, cut: Cut, pattern: impl AsRef<[u8]>) {
        self.arm_after(0, cut, pattern);
    }

    /// Like [`arm`](Self::arm), but first lets `spare` chunks that contain the pattern pass.
    pub fn arm_after(&self, spare: u32, cut: Cut, pattern: impl AsRef<[u8]>) {
        let pattern = pattern.as_ref().to_vec();
        assert!(!pattern.is_empty(), "an empty pattern is in every chunk");
        self.state.send_modify(|state| state.armed = Some(Armed { cut, pattern, spare }));
    }

    /// Returns how many cuts a chunk has triggered so far. The count goes up before the client can notice the cut.
    pub fn faults(&self) -> u32 {
        self.state.borrow().faults
    }

    /// Whether a cut has dropped a complete answer. That proves that the server had carried out the statement.
    pub fn has_lost_an_answer(&self) -> bool {
        self.state.borrow().answers_lost > 0
    }

    /// Waits until chunks have triggered at least `times` cuts since the proxy was started.
    pub async fn fired(&self, times: u32) {
        let mut state = self.state.subscribe();
        wait::soon("the proxy's cut", state.wait_for(|state| state.faults >= times)).await.ok();
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
