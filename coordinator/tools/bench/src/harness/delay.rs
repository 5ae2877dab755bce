//! A child process that puts databases at a distance. It is a forwarder that holds back everything that is sent to a
//! database for the same time, and passes answers on at once. So each round trip takes that much longer.
//!
//! The forwarder reads on while earlier data waits, so that pipelined statements are delayed once. A thread of its own
//! waits, because tokio's timer rounds up to whole milliseconds.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use pactum_process::{Forwarder, Parent, report};
use pactum_terminal::{Context as _, Failure};
use sqlx::Connection as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::runtime::Handle;

use super::place::connect;
use super::proxy::forward;
use super::wire::{DelayOrders, Report, RoundTrip};
use crate::report::sample::Spread;

/// The size of a read.
const BUFFER_BYTES: usize = 16 * 1024;
/// How many round trips are timed.
const PINGS: usize = 101;

/// Runs until the parent ends.
pub(crate) async fn run(orders: DelayOrders, parent: &mut Parent) -> Result<(), Failure> {
    report(&Report::READY);
    let line = Line::start(orders.delay);
    let (mut forwarders, mut databases) = (Vec::new(), Vec::new());
    for url in &orders.databases {
        let forwarder = line.forward(url).await?;
        databases.push(forwarder.url(url));
        forwarders.push(forwarder);
    }
    let (Some(direct), Some(delayed)) = (orders.databases.first(), databases.first()) else {
        return Err(Failure::usage("there is no database to delay"));
    };
    let round_trip = RoundTrip {
        delay_ms: orders.delay.as_secs_f64() * 1000.0,
        direct_ms: ping(direct).await?,
        measured_ms: ping(delayed).await?,
    };
    report(&Report::Delaying { databases, round_trip });
    parent.gone().await;
    Ok(())
}

/// The median time of an empty request to a database, in milliseconds.
async fn ping(url: &str) -> Result<f64, Failure> {
    let (mut connection, mut times) = (connect(url).await?, Vec::new());
    for _ in 0..PINGS {
        let began = Instant::now();
        connection.ping().await.context("a database does not answer")?;
        times.push(began.elapsed().as_micros() as f64 / 1000.0);
    }
    Ok(Spread::of(times).median)
}

/// Data on its way to a server. The server sees the connection's end when the last of them is dropped.
struct Parcel {
    due: Instant,
    server: Arc<OwnedWriteHalf>,
    bytes: Vec<u8>,
}

/// The queue of all connections. All data waits equally long, so the first in the queue is the next that is due.
#[derive(Clone)]
struct Line {
    delay: Duration,
    queue: mpsc::Sender<Parcel>,
}

impl Line {
    /// Starts the thread, which ends with the last clone.
    fn start(delay: Duration) -> Self {
        let (queue, parcels) = mpsc::channel::<Parcel>();
        let runtime = Handle::current();
        std::thread::spawn(move || {
            for parcel in parcels {
                std::thread::sleep(parcel.due.saturating_duration_since(Instant::now()));
                // After an error the client sees that its connection has ended.
                runtime.block_on(parcel.deliver()).ok();
            }
        });
        Self { delay, queue }
    }

    async fn forward(&self, url: &str) -> Result<Forwarder, Failure> {
        let line = self.clone();
        forward(url, move |client, server| line.clone().serve(client, server)).await
    }

    async fn serve(self, mut client: TcpStream, server: TcpStream) -> io::Result<()> {
        let ((mut from_client, mut to_client), (mut from_server, to_server)) =
            (client.split(), server.into_split());
        let there = async {
            let (server, mut buffer) = (Arc::new(to_server), vec![0; BUFFER_BYTES]);
            while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
                let (due, bytes) = (Instant::now() + self.delay, buffer[..length].to_vec());
                self.queue.send(Parcel { due, server: Arc::clone(&server), bytes }).ok();
            }
            drop(server);
            // The server may still answer.
            std::future::pending().await
        };
        tokio::select! {
            ended = there => ended,
            ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
        }
    }
}

impl Parcel {
    async fn deliver(&self) -> io::Result<()> {
        let mut rest = &self.bytes[..];
        while !rest.is_empty() {
            match self.server.try_write(rest) {
                Ok(written) => rest = &rest[written..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.server.writable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// A client and a server with the line between them.
    async fn ends(line: &Line) -> (TcpStream, TcpStream, Forwarder) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let forwarder = line.forward(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let client = TcpStream::connect(forwarder.address()).await.unwrap();
        (client, listener.accept().await.unwrap().0, forwarder)
    }

    #[tokio::test]
    async fn data_arrives_in_order_and_before_the_end_and_is_answered() {
        let (mut client, mut server, _relay) = ends(&Line::start(Duration::from_millis(1))).await;
        // More than the buffers of a socket hold.
        let sent: Vec<u8> = (0..=250).cycle().take(8 << 20).collect();
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
        let (mut heard, mut answer) = (Vec::new(), Vec::new());
        server.read_to_end(&mut heard).await.unwrap();
        assert!(heard == sent, "the data has changed");
        server.write_all(b"done").await.unwrap();
        drop(server);
        client.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, b"done");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn later_data_is_read_while_earlier_data_waits() {
        let (queue, parcels) = mpsc::channel();
        let (delay, began) = (Duration::from_hours(1), Instant::now());
        let (mut client, _server, _relay) = ends(&Line { delay, queue }).await;
        let mut waiting = Vec::new();
        for byte in 0..3 {
            client.write_all(&[byte]).await.unwrap();
            let parcel = parcels.recv().unwrap();
            assert!(parcel.bytes == [byte] && (began + delay..=Instant::now() + delay).contains(&parcel.due));
            waiting.push(parcel);
        }
    }
}
