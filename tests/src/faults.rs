//! A TCP proxy that cuts connections at a chosen statement.
//!
//! It is between a participant and its database, or between a coordinator and its log. It cuts a connection before the
//! server receives the statement, after that, or after the server has answered. It never changes the data.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pactum_process::Forwarder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;

/// What to do when a client sends data that contains the pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// The server does not receive the statement.
    Before,
    /// The server receives the statement, and the connection is cut at once. The server may or may not carry it out.
    During,
    /// The server carries out the statement, and its answer is lost.
    Answer,
    /// The server does not receive the statement. All connections are cut, and new ones are closed at once until
    /// [`Proxy::refuse`] ends this. If the test refused connections only after the cut, a client could reconnect before
    /// that.
    Outage,
}

/// A fault that happens once.
#[derive(Clone, Debug)]
struct Armed {
    cut: Cut,
    pattern: Vec<u8>,
    /// How often the pattern may still pass before the fault.
    spare: u32,
}

/// State that the connections share.
#[derive(Debug)]
struct State {
    armed: Mutex<Option<Armed>>,
    /// The number of faults so far.
    fired: watch::Sender<u32>,
    /// How often all connections were cut.
    cut_all: watch::Sender<u32>,
    /// Whether new connections are closed at once.
    refusing: Mutex<bool>,
    /// The port to which new connections go.
    port: AtomicU16,
}

impl State {
    fn armed(&self) -> MutexGuard<'_, Option<Armed>> {
        self.armed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn refuse(&self, refusing: bool) {
        *self.refusing.lock().unwrap_or_else(PoisonError::into_inner) = refusing;
    }

    fn cut_all(&self) {
        self.cut_all.send_modify(|count| *count += 1);
    }

    /// Returns the fault if this text triggers it.
    fn strikes(&self, text: &[u8]) -> Option<Cut> {
        let mut armed = self.armed();
        let fault = armed.as_mut()?;
        if !text.windows(fault.pattern.len()).any(|window| window == fault.pattern) {
            return None;
        }
        if fault.spare > 0 {
            fault.spare -= 1;
            return None;
        }
        armed.take().map(|fault| fault.cut)
    }
}

/// A running proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    forwarder: Forwarder,
    state: Arc<State>,
}

impl Proxy {
    /// Starts a proxy on a free loopback port, in front of this loopback port.
    ///
    /// # Panics
    /// No port is free.
    pub async fn start(port: u16) -> Self {
        let state = Arc::new(State {
            armed: Mutex::default(),
            fired: watch::Sender::new(0),
            cut_all: watch::Sender::new(0),
            refusing: Mutex::default(),
            port: AtomicU16::new(port),
        });
        let shared = Arc::clone(&state);
        let forwarder = Forwarder::start(move |client| connect(client, Arc::clone(&shared))).await;
        Self { forwarder: forwarder.expect("a loopback port can be had"), state }
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.forwarder.address()
    }

    /// Changes this URL so that it goes through the proxy.
    pub fn url(&self, url: &str) -> String {
        self.forwarder.url(url)
    }

    /// Triggers the fault at the next message of a client that contains the pattern.
    ///
    /// # Panics
    /// The pattern is empty.
    pub fn arm(&self, cut: Cut, pattern: impl AsRef<[u8]>) {
        self.arm_after(0, cut, pattern);
    }

    /// The same as [`arm`](Self::arm), after the pattern has passed this many times.
    ///
    /// # Panics
    /// The pattern is empty.
    pub fn arm_after(&self, spare: u32, cut: Cut, pattern: impl AsRef<[u8]>) {
        let pattern = pattern.as_ref().to_vec();
        assert!(!pattern.is_empty(), "an empty pattern is in every message");
        *self.state.armed() = Some(Armed { cut, pattern, spare });
    }

    /// Waits until this many faults have happened since the start.
    ///
    /// # Panics
    /// They do not happen within [`SOON`](crate::wait::SOON).
    pub async fn fired(&self, times: u32) {
        let mut fired = self.state.fired.subscribe();
        let wait = fired.wait_for(|count| *count >= times);
        drop(tokio::time::timeout(crate::wait::SOON, wait).await.expect("the fault happens"));
    }

    /// Cuts all connections.
    pub fn cut_all(&self) {
        self.state.cut_all();
    }

    /// Directs connections to another loopback port from now on, like the address of a service after a failover. Open
    /// connections are cut.
    pub fn redirect(&self, port: u16) {
        self.state.port.store(port, Ordering::SeqCst);
        self.cut_all();
    }

    /// Starts or stops closing new connections at once.
    pub fn refuse(&self, refusing: bool) {
        self.state.refuse(refusing);
    }
}

/// Serves a connection, unless new ones are refused.
fn connect(client: TcpStream, state: Arc<State>) -> impl Future<Output = ()> {
    // Subscribed before `refusing` is read, so that an outage either refuses this connection or cuts it.
    let mut cut_all = state.cut_all.subscribe();
    let refusing = *state.refusing.lock().unwrap_or_else(PoisonError::into_inner);
    async move {
        if refusing {
            return;
        }
        // Read after subscribing, so that a redirection in between cuts this connection too.
        let port = state.port.load(Ordering::SeqCst);
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else { return };
        tokio::select! {
            biased;
            _ = cut_all.changed() => {}
            () = serve(client, server, &state) => {}
        }
    }
}

/// Forwards both directions until one ends or the fault happens.
async fn serve(client: TcpStream, server: TcpStream, state: &State) {
    let ((client_reads, client_writes), (server_reads, server_writes)) =
        (client.into_split(), server.into_split());
    let lose_answer = watch::Sender::new(false);
    tokio::select! {
        () = upstream(client_reads, server_writes, state, &lose_answer) => {}
        () = downstream(server_reads, client_writes, lose_answer.subscribe()) => {}
    }
    if *lose_answer.borrow() {
        state.fired.send_modify(|count| *count += 1);
    }
}

async fn upstream(
    mut client: OwnedReadHalf,
    mut server: OwnedWriteHalf,
    state: &State,
    lose_answer: &watch::Sender<bool>,
) {
    let mut bytes = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = client.read(&mut bytes).await {
        match state.strikes(&bytes[..count]) {
            Some(Cut::Before) => {
                state.fired.send_modify(|count| *count += 1);
                return;
            }
            Some(Cut::Outage) => {
                state.refuse(true);
                state.cut_all();
                state.fired.send_modify(|count| *count += 1);
                return;
            }
            Some(Cut::During) => {
                drop(server.write_all(&bytes[..count]).await);
                state.fired.send_modify(|count| *count += 1);
                return;
            }
            Some(Cut::Answer) => {
                lose_answer.send_replace(true);
            }
            None => {}
        }
        if server.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
    if *lose_answer.borrow() {
        // The client may close first. The server must still be able to carry out the statement.
        std::future::pending::<()>().await;
    }
}

async fn downstream(
    mut server: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    lose_answer: watch::Receiver<bool>,
) {
    let mut bytes = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = server.read(&mut bytes).await {
        if *lose_answer.borrow() || client.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A server that echoes each message and stores what it received.
    async fn echo() -> (u16, Arc<Mutex<Vec<u8>>>) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let got = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&got);
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let seen = Arc::clone(&seen);
                tokio::spawn(async move {
                    let mut bytes = [0; 1024];
                    while let Ok(count @ 1..) = socket.read(&mut bytes).await {
                        seen.lock().unwrap().extend_from_slice(&bytes[..count]);
                        drop(socket.write_all(&bytes[..count]).await);
                    }
                });
            }
        });
        (port, got)
    }

    async fn ask(address: SocketAddr, text: &str) -> Option<String> {
        let mut socket = TcpStream::connect(address).await.ok()?;
        socket.write_all(text.as_bytes()).await.ok()?;
        let mut bytes = [0; 1024];
        let count = socket.read(&mut bytes).await.ok()?;
        (count > 0).then(|| String::from_utf8_lossy(&bytes[..count]).into_owned())
    }

    #[tokio::test]
    async fn each_cut_loses_what_it_says() {
        let (port, got) = echo().await;
        let proxy = Proxy::start(port).await;
        assert_eq!(ask(proxy.address(), "hello").await.as_deref(), Some("hello"));
        proxy.arm(Cut::Before, "PREPARE");
        assert_eq!(ask(proxy.address(), "other").await.as_deref(), Some("other"));
        assert_eq!(ask(proxy.address(), "PREPARE one").await, None);
        proxy.fired(1).await;
        assert!(!String::from_utf8_lossy(&got.lock().unwrap()).contains("one"));
        proxy.arm_after(1, Cut::Answer, "PREPARE");
        assert_eq!(ask(proxy.address(), "PREPARE two").await.as_deref(), Some("PREPARE two"));
        assert_eq!(ask(proxy.address(), "PREPARE three").await, None);
        proxy.fired(2).await;
        assert!(String::from_utf8_lossy(&got.lock().unwrap()).contains("three"));
        proxy.refuse(true);
        assert_eq!(ask(proxy.address(), "PREPARE four").await, None);
        proxy.refuse(false);
        assert!(ask(proxy.address(), "five").await.is_some());
    }

    #[tokio::test]
    async fn an_outage_cuts_whoever_is_connected_and_lasts() {
        let (port, got) = echo().await;
        let proxy = Proxy::start(port).await;
        let mut open = TcpStream::connect(proxy.address()).await.unwrap();
        open.write_all(b"open").await.unwrap();
        assert_eq!(open.read(&mut [0; 64]).await.unwrap(), 4);
        proxy.arm(Cut::Outage, "PREPARE");
        assert_eq!(ask(proxy.address(), "PREPARE one").await, None);
        proxy.fired(1).await;
        assert!(matches!(open.read(&mut [0; 64]).await, Ok(0) | Err(_)), "what was open is cut");
        assert_eq!(ask(proxy.address(), "two").await, None);
        assert_eq!(&*got.lock().unwrap(), b"open");
        proxy.refuse(false);
        assert_eq!(ask(proxy.address(), "three").await.as_deref(), Some("three"));
    }

    #[tokio::test]
    async fn a_redirected_proxy_leads_elsewhere() {
        let ((one, got_one), (two, got_two)) = (echo().await, echo().await);
        let proxy = Proxy::start(one).await;
        let mut open = TcpStream::connect(proxy.address()).await.unwrap();
        open.write_all(b"to one").await.unwrap();
        assert_eq!(open.read(&mut [0; 64]).await.unwrap(), 6);
        proxy.redirect(two);
        assert!(matches!(open.read(&mut [0; 64]).await, Ok(0) | Err(_)), "what was open is cut");
        assert_eq!(ask(proxy.address(), "to two").await.as_deref(), Some("to two"));
        assert_eq!(&*got_one.lock().unwrap(), b"to one");
        assert_eq!(&*got_two.lock().unwrap(), b"to two");
    }

    #[tokio::test]
    async fn a_url_is_led_through_the_proxy() {
        let proxy = Proxy::start(1).await;
        let url = proxy.url("postgres://postgres:secret@127.0.0.1:5432/bank_1");
        assert_eq!(url, format!("postgres://postgres:secret@{}/bank_1", proxy.address()));
    }
}
