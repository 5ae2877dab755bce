//! A TCP proxy that causes faults between a client and a server on this machine.
//!
//! | Fault | Method |
//! |---|---|
//! | connections close now, or new ones are refused | [`Proxy::cut_all`], [`Proxy::refuse`] |
//! | a connection closes at a chosen statement | [`Proxy::arm`] |
//! | data is late, or is held until the network heals | [`Proxy::set_weather`] |
//! | a firewall forgets the open connections | [`Proxy::fall_silent`] |
//! | the address leads to another server | [`Proxy::lead_to`], [`Proxy::redirect`] |
//! | a test counts, changes or stalls the data | [`Proxy::inspecting`] |
//!
//! The proxy knows no protocol. It handles *chunks*: a chunk is what one read returns. Clients send a small message with one
//! write, so a chunk usually consists of whole messages.

mod connection;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use pactum_process::Forwarder;
use tokio::sync::{broadcast, watch};

use crate::wait;

/// How a connection closes at a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The chunk does not arrive.
    Before,
    /// The chunk arrives, and the connection closes at once. The server may or may not carry out the statement.
    During,
    /// The server carries out the statement, and its answer is lost.
    Answer,
    /// Like `Before`. All other connections close too, and new ones are refused until [`Proxy::refuse`] ends the outage.
    Outage,
    /// Like `Answer`, followed by an outage.
    AnswerAndOutage,
}

/// What happens to the data of a connection. "Lost" data arrives when the weather clears, as TCP would send it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// All data arrives at once.
    Clear,
    /// Each chunk is delayed by this time, in both directions.
    Delay(Duration),
    /// Data of the client is lost. Data of the server arrives.
    LostUp,
    /// Data of the server is lost. Data of the client arrives.
    LostDown,
    /// All data is lost, and both sides still seem to be connected.
    Lost,
    /// The connection to the server is closed. The client notices that only when the weather changes.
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

/// Sees each chunk of one connection before the proxy forwards it. A closure with the same parameters is an inspector that
/// never waits and never cuts.
pub trait Inspector: Send + 'static {
    /// May change the chunk, and may return a cut. Both directions of the connection wait until this method returns.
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

/// What the test has ordered, and what the connections have counted.
#[derive(Debug)]
struct State {
    /// Where new connections go. Without a target they are closed at once.
    target: Option<SocketAddr>,
    is_refusing: bool,
    /// How many connections were accepted. Each connection has its place in this count as its number.
    connections: u64,
    /// Connections with a lower number are closed.
    cut_below: u64,
    /// Connections with a lower number drop all data.
    silent_below: u64,
    weather: Weather,
    /// The share of the connections that the weather affects.
    percent: u64,
    armed: Option<Armed>,
    /// How many cuts at a chunk have happened.
    faults: u32,
    /// Recognises the last chunk of an answer.
    ends_answer: fn(&[u8]) -> bool,
}

/// A cut that happens once.
#[derive(Debug)]
struct Armed {
    cut: Cut,
    pattern: Vec<u8>,
    /// How often the pattern may still pass before the cut.
    spare: u32,
}

impl Proxy {
    /// Starts a proxy on a free loopback port, in front of this loopback port.
    pub async fn start(port: u16) -> Self {
        Self::inspecting(port, || |_: Direction, _: &mut Vec<u8>| {}).await
    }

    /// Like [`start`](Self::start), for a PostgreSQL server without TLS. [`Cut::Answer`] waits for the whole answer.
    pub async fn for_postgres(port: u16) -> Self {
        const READY_FOR_QUERY: &[u8] = b"Z\0\0\0\x05";
        Self::start(port).await.with_answer_end(|chunk| contains(chunk, READY_FOR_QUERY))
    }

    /// Like [`start`](Self::start), with a new inspector for each connection.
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
            ends_answer: |_| true,
        });
        let injections = broadcast::Sender::new(1);

        let (shared, injected) = (state.clone(), injections.clone());
        let accept =
            move |client| connection::accept(client, shared.clone(), injected.subscribe(), inspector());
        let forwarder = Forwarder::start(accept).await.expect("a loopback port is free");
        Self { forwarder, state, injections }
    }

    /// Tells [`Cut::Answer`] which chunk ends an answer. By default the connection closes at the first chunk of the answer.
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

    /// How many connections the proxy has accepted, including those that it has refused.
    pub fn connections(&self) -> u64 {
        self.state.borrow().connections
    }

    /// Sets where new connections go, and returns the previous target. Without a target they are closed at once.
    pub fn set_target(&self, mut target: Option<SocketAddr>) -> Option<SocketAddr> {
        self.state.send_modify(|state| std::mem::swap(&mut state.target, &mut target));
        target
    }

    /// Leads new connections to another loopback port. Open connections stay.
    pub fn lead_to(&self, port: u16) {
        self.set_target(Some(loopback(port)));
    }

    /// Leads new connections to another loopback port and cuts the open ones, as a failover does.
    pub fn redirect(&self, port: u16) {
        self.lead_to(port);
        self.cut_all();
    }

    /// Starts or stops closing new connections at once.
    pub fn refuse(&self, is_refusing: bool) {
        self.state.send_modify(|state| state.is_refusing = is_refusing);
    }

    /// Closes all open connections.
    pub fn cut_all(&self) {
        self.state.send_modify(|state| state.cut_below = state.connections);
    }

    /// Drops all further data of the open connections. Their clients do not even learn that the server has closed them.
    pub fn fall_silent(&self) {
        self.state.send_modify(|state| state.silent_below = state.connections);
    }

    /// Sets the weather for this percentage of the open and future connections, which are chosen by their numbers.
    pub fn set_weather(&self, weather: Weather, percent: u64) {
        self.state.send_modify(|state| (state.weather, state.percent) = (weather, percent));
    }

    /// Clears the weather. Data that was held arrives, unless `cut` closes the open connections first.
    pub fn heal(&self, cut: bool) {
        if cut {
            self.cut_all();
        }
        self.set_weather(Weather::Clear, 100);
    }

    /// Sends a message to the server on every open connection, and drops the chunk that answers it.
    pub fn inject(&self, message: &'static [u8]) {
        self.injections.send(message).expect("a connection is open");
    }

    /// Cuts the connection on which a client next sends the pattern.
    pub fn arm(&self, cut: Cut, pattern: impl AsRef<[u8]>) {
        self.arm_after(0, cut, pattern);
    }

    /// Like [`arm`](Self::arm), after the pattern has passed `spare` times.
    pub fn arm_after(&self, spare: u32, cut: Cut, pattern: impl AsRef<[u8]>) {
        let pattern = pattern.as_ref().to_vec();
        assert!(!pattern.is_empty(), "an empty pattern is in every chunk");
        self.state.send_modify(|state| state.armed = Some(Armed { cut, pattern, spare }));
    }

    /// How many cuts at a chunk have happened. A cut is counted before the client can notice it.
    pub fn faults(&self) -> u32 {
        self.state.borrow().faults
    }

    /// Waits until this many cuts at a chunk have happened since the start.
    pub async fn fired(&self, times: u32) {
        let mut state = self.state.subscribe();
        wait::soon("the proxy's cut", state.wait_for(|state| state.faults >= times)).await.ok();
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
