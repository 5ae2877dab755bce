//! A TCP link that can delay data, lose it in one direction, or be cut. Its address stays the same while the process
//! behind it restarts at another one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pactum_process::Forwarder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;

/// What happens to the data on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weather {
    /// Nothing.
    Clear,
    /// Each read is delayed by this time, in both directions.
    Delay(Duration),
    /// Data of the client is lost. Data of the server arrives.
    LostUp,
    /// Data of the server is lost. Data of the client arrives.
    LostDown,
    /// All data is lost, and both sides still seem to be connected.
    Lost,
    /// The connection to the server is closed, and the client does not notice.
    HalfOpen,
}

impl Weather {
    fn holds(self, direction: Direction) -> bool {
        matches!(
            (self, direction),
            (Self::LostUp, Direction::Up)
                | (Self::LostDown, Direction::Down)
                | (Self::Lost | Self::HalfOpen, _)
        )
    }
}

#[derive(Clone, Copy, Debug)]
enum Direction {
    Up,
    Down,
}

/// The weather, and the percentage of connections that it affects.
#[derive(Clone, Copy, Debug)]
struct Sky {
    weather: Weather,
    percent: u64,
    /// How often all connections were cut.
    cuts: u64,
}

/// A link. Dropping it closes all connections.
#[derive(Debug)]
pub(crate) struct Link {
    /// For messages.
    pub(crate) name: String,
    forwarder: Forwarder,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    target: watch::Sender<Option<SocketAddr>>,
    sky: watch::Sender<Sky>,
    connections: AtomicU64,
}

impl Link {
    /// Listens on a free loopback port. Without a target, connections are closed at once.
    pub(crate) async fn start(name: impl Into<String>, target: Option<SocketAddr>) -> std::io::Result<Self> {
        let sky = Sky { weather: Weather::Clear, percent: 100, cuts: 0 };
        let state = Arc::new(State {
            target: watch::Sender::new(target),
            sky: watch::Sender::new(sky),
            connections: AtomicU64::new(0),
        });
        let shared = Arc::clone(&state);
        let forwarder = Forwarder::start(move |client| connect(client, &shared)).await?;
        Ok(Self { name: name.into(), forwarder, state })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.forwarder.address()
    }

    /// Its URL for clients of coordinators.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Changes a PostgreSQL URL so that it goes through this link.
    pub(crate) fn lead(&self, url: &str) -> String {
        self.forwarder.url(url)
    }

    /// Sets the address behind the link. Existing connections stay as they are.
    pub(crate) fn lead_to(&self, target: Option<SocketAddr>) {
        self.state.target.send_replace(target);
    }

    /// Sets the address behind the link, and closes all connections. Returns the address before.
    pub(crate) fn switch_to(&self, target: Option<SocketAddr>) -> Option<SocketAddr> {
        let before = self.state.target.send_replace(target);
        self.state.sky.send_modify(|sky| sky.cuts += 1);
        before
    }

    /// How many connections it has accepted.
    pub(crate) fn connections(&self) -> u64 {
        self.state.connections.load(Ordering::Relaxed)
    }

    /// Sets the weather for this percentage of the connections, chosen by their numbers.
    pub(crate) fn set(&self, weather: Weather, percent: u64) {
        self.state.sky.send_modify(|sky| (sky.weather, sky.percent) = (weather, percent));
    }

    /// Clears the weather. Held data is delivered, or with `cut` all connections are closed.
    pub(crate) fn heal(&self, cut: bool) {
        self.state.sky.send_modify(|sky| {
            sky.weather = Weather::Clear;
            sky.cuts += u64::from(cut);
        });
    }
}

/// Serves a connection, if there is an address behind the link.
fn connect(client: TcpStream, state: &State) -> impl Future<Output = ()> + use<> {
    // Before the target, so that a connection to an earlier one is closed by the cut that follows the change.
    let cuts = state.sky.borrow().cuts;
    let target = *state.target.borrow();
    // Distributes the numbers of connections evenly over 0 to 99.
    let luck = state.connections.fetch_add(1, Ordering::Relaxed).wrapping_mul(61) % 100;
    let sky = state.sky.subscribe();
    async move {
        let Some(target) = target else { return };
        let Ok(server) = TcpStream::connect(target).await else { return };
        drop(client.set_nodelay(true));
        drop(server.set_nodelay(true));
        serve(client, server, Conditions { sky, luck }, cuts).await;
    }
}

/// The weather for one connection.
#[derive(Clone, Debug)]
struct Conditions {
    sky: watch::Receiver<Sky>,
    luck: u64,
}

impl Conditions {
    fn weather(&mut self) -> Weather {
        let sky = *self.sky.borrow_and_update();
        if self.luck < sky.percent { sky.weather } else { Weather::Clear }
    }

    /// Waits until the weather meets the condition. Returns false when the link is gone.
    async fn wait_for(&mut self, asked: impl Fn(Weather) -> bool) -> bool {
        loop {
            if asked(self.weather()) {
                return true;
            }
            if self.sky.changed().await.is_err() {
                return false;
            }
        }
    }
}

/// Forwards both directions until one ends or the connection is cut.
async fn serve(client: TcpStream, server: TcpStream, conditions: Conditions, cuts: u64) {
    let ((mut client_reads, mut client_writes), (mut server_reads, mut server_writes)) =
        (client.into_split(), server.into_split());
    let (mut cut, mut half_open) = (conditions.clone(), conditions.clone());
    let carried = async {
        let is_half_open = tokio::select! {
            biased;
            there = half_open.wait_for(|weather| weather == Weather::HalfOpen) => there,
            () = carry(&mut client_reads, &mut server_writes, conditions.clone(), Direction::Up) => false,
            () = carry(&mut server_reads, &mut client_writes, conditions, Direction::Down) => false,
        };
        drop((server_reads, server_writes));
        if is_half_open {
            // The client's side stays open. Nothing is read from it or written to it.
            half_open.wait_for(|weather| weather != Weather::HalfOpen).await;
        }
    };
    tokio::select! {
        biased;
        _ = cut.sky.wait_for(|sky| sky.cuts != cuts) => {}
        () = carried => {}
    }
}

async fn carry(
    from: &mut OwnedReadHalf,
    to: &mut OwnedWriteHalf,
    mut conditions: Conditions,
    direction: Direction,
) {
    let mut bytes = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        if let Weather::Delay(time) = conditions.weather() {
            tokio::time::sleep(time).await;
        }
        if !conditions.wait_for(|weather| !weather.holds(direction)).await
            || to.write_all(&bytes[..count]).await.is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A link to a server that echoes each message.
    async fn link() -> Link {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let target = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut bytes = [0; 64];
                    while let Ok(count @ 1..) = socket.read(&mut bytes).await {
                        drop(socket.write_all(&bytes[..count]).await);
                    }
                });
            }
        });
        Link::start("a test", Some(target)).await.unwrap()
    }

    async fn ask(socket: &mut TcpStream) -> Option<u8> {
        socket.write_all(b"x").await.ok()?;
        let mut byte = [0];
        matches!(socket.read(&mut byte).await, Ok(1)).then_some(byte[0])
    }

    #[tokio::test]
    async fn what_is_lost_in_one_direction_is_held_until_the_link_heals() {
        let link = link().await;
        for weather in [Weather::LostUp, Weather::LostDown, Weather::Lost] {
            let mut socket = TcpStream::connect(link.address()).await.unwrap();
            assert_eq!(ask(&mut socket).await, Some(b'x'));
            link.set(weather, 100);
            let (answer, ()) = tokio::join!(ask(&mut socket), async {
                tokio::task::yield_now().await;
                link.heal(false);
            });
            assert_eq!(answer, Some(b'x'), "{weather:?}");
        }
    }

    #[tokio::test]
    async fn a_cut_and_a_half_open_link_end_their_connections() {
        let link = link().await;
        let mut socket = TcpStream::connect(link.address()).await.unwrap();
        assert_eq!(ask(&mut socket).await, Some(b'x'));
        link.heal(true);
        assert_eq!(ask(&mut socket).await, None);
        let mut socket = TcpStream::connect(link.address()).await.unwrap();
        assert_eq!(ask(&mut socket).await, Some(b'x'));
        link.set(Weather::HalfOpen, 100);
        let (answer, ()) = tokio::join!(ask(&mut socket), async {
            tokio::task::yield_now().await;
            link.heal(false);
        });
        // The server may have answered before its side was closed. Any answer must be the echo.
        assert!(matches!(answer, None | Some(b'x')), "{answer:?}");
        link.lead_to(None);
        let mut socket = TcpStream::connect(link.address()).await.unwrap();
        assert_eq!(ask(&mut socket).await, None);
    }
}
