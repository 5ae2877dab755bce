//! Forwards one connection through the test proxy, and applies the faults that the test has set. The two directions are
//! forwarded independently of each other.
//!
//! A *chunk* is the data that one read from a socket returns. A *cut* closes the connection, and is *armed* if it waits
//! for a client to send certain bytes. The *weather* is the simulated state of the network, such as a delay. An
//! *inspector* is a test's callback that sees each chunk.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Mutex, broadcast, watch};

use super::{Cut, Direction, Inspector, State, Weather, contains};

const CHUNK_BYTES_MAX: usize = 64 * 1024;

type Injections = broadcast::Receiver<&'static [u8]>;

/// What the proxy does with the next data that the server sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Forward,
    /// Discard one chunk, because it answers a message that the proxy has injected and the client has not sent.
    Skip,
    /// Discard the server's whole answer, and then carry out this cut.
    Lose(Cut),
}

struct Connection<I> {
    number: u64,
    state: watch::Sender<State>,
    inspector: Mutex<I>,
    answer: watch::Sender<Answer>,
}

/// Gives a new connection the next sequence number, and returns the future that forwards its data.
pub(super) fn accept<I: Inspector>(
    client: TcpStream,
    state: watch::Sender<State>,
    injections: Injections,
    inspector: I,
) -> impl Future<Output = ()> {
    // Take the connection's number and read the target address under one lock. Otherwise an outage that starts in
    // between could miss this connection, by neither refusing nor closing it.
    let (mut number, mut target) = (0, None);
    state.send_if_modified(|state| {
        (number, target) = (state.connections, state.target.filter(|_| !state.is_refusing));
        state.connections += 1;
        false
    });

    let answer = watch::Sender::new(Answer::Forward);
    let connection = Connection { number, state, inspector: Mutex::new(inspector), answer };
    async move {
        let Some(target) = target else { return };
        tokio::select! {
            biased;
            () = connection.until(|state| number < state.cut_below) => {}
            // An I/O error can be ignored: it closes both sockets, so client and server see the connection end.
            _ = connection.serve(client, target, injections) => {}
        }
    }
}

impl<I: Inspector> Connection<I> {
    /// Connects to the server, and forwards data in both directions until one side closes or a fault ends the
    /// connection.
    async fn serve(
        &self,
        mut client: TcpStream,
        target: SocketAddr,
        injections: Injections,
    ) -> io::Result<()> {
        let mut server = TcpStream::connect(target).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;

        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::select! {
            biased;
            () = self.until(|state| self.weather(state) == Weather::HalfOpen) => {}
            ended = self.upstream(from_client, to_server, injections) => return ended,
            ended = self.downstream(from_server, to_client) => return ended,
        }

        // Simulate a half-open connection: close the socket to the server, but leave the socket to the client open and
        // unused until the weather changes.
        drop(server);
        self.until(|state| self.weather(state) != Weather::HalfOpen).await;
        Ok(())
    }

    async fn upstream(
        &self,
        mut client: ReadHalf<'_>,
        mut server: WriteHalf<'_>,
        mut injections: Injections,
    ) -> io::Result<()> {
        let mut chunk = Vec::new();
        loop {
            tokio::select! {
                biased;
                Ok(message) = injections.recv() => {
                    self.answer.send_replace(Answer::Skip);
                    server.write_all(message).await?;
                    self.answer.subscribe().wait_for(|answer| *answer != Answer::Skip).await.ok();
                    continue;
                }
                is_open = read(&mut client, &mut chunk) => if !is_open { break },
            }
            if self.is_silent() {
                continue;
            }

            match self.admit(Direction::Up, &mut chunk).await {
                Some(cut @ (Cut::Answer | Cut::AnswerAndOutage)) => {
                    self.answer.send_replace(Answer::Lose(cut));
                }
                Some(cut) => return self.cut(cut, &chunk, &mut server).await,
                None => {}
            }
            server.write_all(&chunk).await?;
        }

        // The client has disconnected. If the proxy is still waiting to discard an answer, keep the connection to the
        // server open, so that the server can finish the statement.
        if matches!(*self.answer.borrow(), Answer::Forward | Answer::Skip) {
            return Ok(());
        }
        std::future::pending().await
    }

    async fn downstream(&self, mut server: ReadHalf<'_>, mut client: WriteHalf<'_>) -> io::Result<()> {
        let mut chunk = Vec::new();
        while read(&mut server, &mut chunk).await {
            let answer = *self.answer.borrow();
            match answer {
                _ if self.is_silent() => {}
                Answer::Skip => {
                    self.answer.send_replace(Answer::Forward);
                }
                Answer::Lose(_) if (self.state.borrow().ends_answer)(&chunk) => {
                    self.state.send_modify(|state| state.answers_lost += 1);
                    break;
                }
                Answer::Lose(_) => {}
                Answer::Forward => match self.admit(Direction::Down, &mut chunk).await {
                    Some(cut) => return self.cut(cut, &chunk, &mut client).await,
                    None => client.write_all(&chunk).await?,
                },
            }
        }

        if self.is_silent() {
            return std::future::pending().await;
        }
        let answer = *self.answer.borrow();
        match answer {
            Answer::Lose(cut) => self.cut(cut, &[], &mut client).await,
            Answer::Forward | Answer::Skip => Ok(()),
        }
    }

    /// Delays a chunk for as long as the weather demands, and then shows it to the inspector. Returns the cut that this
    /// chunk triggers, if any.
    async fn admit(&self, direction: Direction, chunk: &mut Vec<u8>) -> Option<Cut> {
        let weather = self.weather(&self.state.borrow());
        if let Weather::Delay(time) = weather {
            tokio::time::sleep(time).await;
        }
        self.until(|state| match self.weather(state) {
            Weather::Clear | Weather::Delay(_) => true,
            Weather::LostUp => direction == Direction::Down,
            Weather::LostDown => direction == Direction::Up,
            Weather::Lost | Weather::HalfOpen => false,
        })
        .await;

        let mut cut = self.inspector.lock().await.inspect(direction, chunk).await;
        if cut.is_none() && direction == Direction::Up {
            self.state.send_if_modified(|state| {
                cut = take_armed_cut(state, chunk);
                false
            });
        }
        cut
    }

    /// Counts a cut, forwards the chunk for `Cut::During`, and starts an outage if the cut asks for one. The caller
    /// then closes this connection by returning.
    async fn cut(&self, cut: Cut, chunk: &[u8], receiver: &mut WriteHalf<'_>) -> io::Result<()> {
        let sent = if cut == Cut::During { receiver.write_all(chunk).await } else { Ok(()) };
        self.state.send_modify(|state| {
            state.faults += 1;
            if matches!(cut, Cut::Outage | Cut::AnswerAndOutage) {
                state.is_refusing = true;
                state.cut_below = state.connections;
            }
        });
        sent
    }

    fn weather(&self, state: &State) -> Weather {
        // Multiplying by 61 spreads consecutive connection numbers evenly over 0 to 99. So the weather affects about
        // the right percentage even of a few connections.
        if self.number.wrapping_mul(61) % 100 < state.percent { state.weather } else { Weather::Clear }
    }

    fn is_silent(&self) -> bool {
        self.number < self.state.borrow().silent_below
    }

    async fn until(&self, condition: impl FnMut(&State) -> bool) {
        self.state.subscribe().wait_for(condition).await.ok();
    }
}

/// Reads the next data from the socket into `chunk`, replacing its content. Returns false if the connection has ended.
async fn read(from: &mut ReadHalf<'_>, chunk: &mut Vec<u8>) -> bool {
    chunk.clear();
    chunk.reserve(CHUNK_BYTES_MAX);
    matches!(from.read_buf(chunk).await, Ok(1..))
}

/// If this chunk from a client triggers the armed cut, disarms the cut and returns it.
fn take_armed_cut(state: &mut State, chunk: &[u8]) -> Option<Cut> {
    let armed = state.armed.as_mut().filter(|armed| contains(chunk, &armed.pattern))?;
    if armed.spare > 0 {
        armed.spare -= 1;
        return None;
    }
    state.armed.take().map(|armed| armed.cut)
}
