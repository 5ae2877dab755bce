//! Counts messages and bytes with forwarders between two processes. A forwarder reads all data and changes none. It costs
//! processor time, so there are separate runs for counting and for timing.

mod grpc;
mod postgres;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::TryFutureExt as _;
use pactum_process::{Forwarder, host_and_port};
use pactum_terminal::{Context as _, Failure};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The size of a read: more than a process sends at once.
const BUFFER_BYTES: usize = 64 * 1024;

/// The least time between two entries in the history of the counts.
const RESOLUTION: Duration = Duration::from_micros(500);

/// The traffic of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// How often statements were sent to PostgreSQL and their answer awaited.
    pub sql_round_trips: u64,
    /// Bytes to and from PostgreSQL.
    pub sql_bytes: u64,
    /// gRPC messages in both directions. One message of a stream can have many entries.
    pub messages: u64,
    /// Bytes of those connections in both directions, including the overhead of HTTP/2.
    pub bytes: u64,
}

impl Traffic {
    /// The difference from an earlier count.
    fn since(self, before: Self) -> Self {
        Self {
            sql_round_trips: self.sql_round_trips - before.sql_round_trips,
            sql_bytes: self.sql_bytes - before.sql_bytes,
            messages: self.messages - before.messages,
            bytes: self.bytes - before.bytes,
        }
    }
}

/// How processes reach each other: directly, or through forwarders that count.
#[derive(Debug, Default)]
pub struct Wires {
    counts: Option<Arc<Mutex<Counts>>>,
    forwarders: Vec<Forwarder>,
}

impl Wires {
    /// Direct connections: nothing is counted.
    pub fn direct() -> Self {
        Self::default()
    }

    /// Connections through forwarders, which end when this is dropped.
    pub fn counting() -> Self {
        Self { counts: Some(Arc::default()), forwarders: Vec::new() }
    }

    /// How many transactions a measurement needs at least. Counting traffic needs more, because the first
    /// transactions also open connections and prepare statements, which takes about 50 round trips.
    pub fn done_min(&self) -> u64 {
        if self.counts.is_some() { 300 } else { 60 }
    }

    /// The URL at which to reach a log or a database. Only PostgreSQL can have a forwarder.
    pub async fn sql(&mut self, url: String) -> Result<String, Failure> {
        if !url.starts_with("postgres") {
            return Ok(url);
        }
        // A log on several servers has an address for each.
        let mut forwarded = Vec::new();
        for url in url.split(' ') {
            forwarded.push(self.through(url.to_owned(), Protocol::Postgres).await?);
        }
        Ok(forwarded.join(" "))
    }

    /// The URL at which to reach a coordinator.
    pub async fn grpc(&mut self, url: String) -> Result<String, Failure> {
        self.through(url, Protocol::Grpc).await
    }

    /// The traffic of all forwarders in a past period. `None` if there are none. The counts have a history, because on a
    /// busy machine this process hears late that a measurement has begun or ended.
    ///
    /// # Errors
    /// A forwarder has read data that it does not understand.
    pub fn traffic(&self, period: &Range<SystemTime>) -> Result<Option<Traffic>, Failure> {
        let Some(counts) = &self.counts else { return Ok(None) };
        let counts = counts.lock();
        if counts.unclear {
            return Err(Failure::failed(
                "cannot count the traffic: it does not follow the expected protocol",
            ));
        }
        Ok(Some(counts.during(period)))
    }

    async fn through(&mut self, url: String, kind: Protocol) -> Result<String, Failure> {
        let Some(counts) = &self.counts else { return Ok(url) };
        let counts = Arc::clone(counts);
        let forwarder =
            forward(&url, move |client, server| count(client, server, kind, Arc::clone(&counts))).await?;
        let new_url = forwarder.url(&url);
        self.forwarders.push(forwarder);
        Ok(new_url)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Postgres,
    Grpc,
}

/// What all forwarders of a measurement have counted.
#[derive(Debug, Default)]
struct Counts {
    total: Traffic,
    /// Whether a forwarder has read data that it does not understand.
    unclear: bool,
    /// The totals at earlier times, oldest first.
    history: Vec<(SystemTime, Traffic)>,
}

impl Counts {
    /// Adds the total to the history. Call it before the total grows.
    fn remember(&mut self, now: SystemTime) {
        if self.history.last().is_none_or(|(last, _)| now >= *last + RESOLUTION) {
            self.history.push((now, self.total));
        }
    }

    fn during(&self, period: &Range<SystemTime>) -> Traffic {
        let at = |time| {
            self.history.iter().find(|(noted, _)| *noted >= time).map_or(self.total, |(_, then)| *then)
        };
        at(period.end).since(at(period.start))
    }
}

/// The protocol parser for both directions of one connection.
enum Conversation {
    Postgres(postgres::Conversation),
    Grpc(grpc::Conversation),
}

/// The data breaks the protocol, or uses a part of it that these processes do not use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Unclear;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Client,
    Server,
}

impl Conversation {
    /// Reads data that one side has sent, and adds it to the counts.
    fn hear(&mut self, from: Side, bytes: &[u8], counts: &mut Counts) {
        counts.remember(SystemTime::now());
        let total = &mut counts.total;
        let (heard, events, volume) = match (self, from) {
            (Self::Postgres(own), Side::Client) => {
                own.client(bytes);
                (Ok(0), &mut total.sql_round_trips, &mut total.sql_bytes)
            }
            (Self::Postgres(own), Side::Server) => {
                (own.server(bytes), &mut total.sql_round_trips, &mut total.sql_bytes)
            }
            (Self::Grpc(own), Side::Client) => (own.client(bytes), &mut total.messages, &mut total.bytes),
            (Self::Grpc(own), Side::Server) => (own.server(bytes), &mut total.messages, &mut total.bytes),
        };

        counts.unclear |= heard.is_err();
        *events += heard.unwrap_or(0);
        *volume += bytes.len() as u64;
    }
}

/// Starts a forwarder in front of the server at `url`. For each client it opens a connection to the server, and calls `serve`
/// with both connections.
pub(super) async fn forward<F>(
    url: &str,
    serve: impl Fn(TcpStream, TcpStream) -> F + Clone + Send + 'static,
) -> Result<Forwarder, Failure>
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let target: SocketAddr =
        host_and_port(url).parse().context("only an address of this machine can have a forwarder")?;
    let started = Forwarder::start(move |client| {
        let serve = serve.clone();
        let served = async move {
            let server = TcpStream::connect(target).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            serve(client, server).await
        };
        // After an error, both processes see that their connection has ended.
        served.unwrap_or_else(move |error| tracing::debug!(%error, %target, "a forwarded connection ended"))
    });
    started.await.context("cannot start a forwarder")
}

async fn count(
    client: TcpStream,
    server: TcpStream,
    kind: Protocol,
    counts: Arc<Mutex<Counts>>,
) -> io::Result<()> {
    let conversation = Mutex::new(match kind {
        Protocol::Postgres => Conversation::Postgres(postgres::Conversation::default()),
        Protocol::Grpc => Conversation::Grpc(grpc::Conversation::default()),
    });
    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    let there = pump(from_client, to_server, Side::Client, &conversation, &counts);
    let back = pump(from_server, to_client, Side::Server, &conversation, &counts);
    tokio::try_join!(there, back).map(drop)
}

async fn pump(
    mut read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    from: Side,
    conversation: &Mutex<Conversation>,
    counts: &Mutex<Counts>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = read.read(&mut buffer).await?;
        if length == 0 {
            return write.shutdown().await;
        }
        let bytes = &buffer[..length];
        // Counted before it is forwarded, so that a request is always counted before its answer.
        conversation.lock().hear(from, bytes, &mut counts.lock());
        write.write_all(bytes).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::TcpListener;

    use super::*;

    fn so_far() -> Range<SystemTime> {
        SystemTime::UNIX_EPOCH..SystemTime::now()
    }

    #[test]
    fn traffic_before_and_after_a_period_is_left_out() {
        let at = |second| SystemTime::UNIX_EPOCH + Duration::from_secs(second);
        let mut counts = Counts::default();
        for (second, messages) in [(1, 1), (3, 10), (5, 100)] {
            counts.remember(at(second));
            counts.total.messages += messages;
        }
        assert_eq!(counts.during(&(at(2)..at(4))).messages, 10);
        assert_eq!(counts.during(&(at(2)..at(6))).messages, 110);
    }

    #[tokio::test]
    async fn a_relay_passes_everything_on_and_counts_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let url = format!("postgres://postgres@{}/postgres", listener.local_addr().unwrap());
        let mut wires = Wires::counting();
        let forwarded = wires.sql(url.clone()).await.unwrap();
        assert_ne!(forwarded, url);
        let mut client = TcpStream::connect(host_and_port(&forwarded)).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();

        let start_up = [0, 0, 0, 9, 0, 3, 0, 0, 0];
        client.write_all(&start_up).await.unwrap();
        let mut heard = [0; 9];
        server.read_exact(&mut heard).await.unwrap();
        assert_eq!(heard, start_up);
        let ready = [b'Z', 0, 0, 0, 5, b'I'];
        for _ in 0..2 {
            client.write_all(b"Q").await.unwrap();
            server.read_exact(&mut [0]).await.unwrap();
            server.write_all(&ready).await.unwrap();
            let mut heard = [0; 6];
            client.read_exact(&mut heard).await.unwrap();
            assert_eq!(heard, ready);
        }
        let expected = Traffic { sql_round_trips: 1, sql_bytes: 9 + 2 * 7, ..Traffic::default() };
        assert_eq!(wires.traffic(&so_far()).unwrap(), Some(expected));

        drop(client);
        assert_eq!(server.read(&mut heard).await.unwrap(), 0, "the end is passed on");
    }

    #[tokio::test]
    async fn straight_ways_are_not_counted() {
        let mut wires = Wires::direct();
        assert_eq!(wires.grpc("http://127.0.0.1:1".to_owned()).await.unwrap(), "http://127.0.0.1:1");
        assert_eq!(wires.traffic(&so_far()).unwrap(), None);
    }
}
