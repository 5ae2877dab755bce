//! A proxy that can cut connections, drop their data, or lead to another server.

#![cfg_attr(not(feature = "all-tests"), allow(dead_code, reason = "a part is for MariaDB"))]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use pactum_process::Forwarder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::broadcast;

/// Forwards connections to a server, until it is dropped.
pub(crate) struct Proxy {
    forwarder: Forwarder,
    shared: Arc<Shared>,
}

struct Shared {
    server_port: AtomicU16,
    ends_answer: fn(&[u8]) -> bool,
    made: AtomicU64,
    /// Connections with a lower number forward nothing.
    silent_below: AtomicU64,
    cut: broadcast::Sender<()>,
    mute_on: std::sync::Mutex<Option<&'static str>>,
    muted: AtomicBool,
    away_after_loss: AtomicBool,
    inject: broadcast::Sender<&'static [u8]>,
}

impl Proxy {
    /// In front of a PostgreSQL server. Each of its answers ends with `ReadyForQuery`: Z, length 5, state.
    pub(crate) async fn start(server_port: u16) -> Self {
        Self::start_for(server_port, |answer| answer.windows(5).any(|part| part == b"Z\0\0\0\x05")).await
    }

    /// In front of a MariaDB server without TLS. Its answers to the orders of these tests end with an OK packet without
    /// the flag for more results.
    pub(crate) async fn start_for_mariadb(server_port: u16) -> Self {
        Self::start_for(
            server_port,
            |answer| matches!(answer, [.., 7, 0, 0, _, 0, _, _, status, _, _, _] if status & 8 == 0),
        )
        .await
    }

    async fn start_for(server_port: u16, ends_answer: fn(&[u8]) -> bool) -> Self {
        let shared = Arc::new(Shared {
            server_port: AtomicU16::new(server_port),
            ends_answer,
            made: AtomicU64::new(0),
            silent_below: AtomicU64::new(0),
            cut: broadcast::channel(1).0,
            mute_on: std::sync::Mutex::new(None),
            muted: AtomicBool::new(false),
            away_after_loss: AtomicBool::new(false),
            inject: broadcast::channel(1).0,
        });
        let served = Arc::clone(&shared);
        let forwarder = Forwarder::start(move |client| serve(client, Arc::clone(&served))).await.unwrap();
        Self { forwarder, shared }
    }

    /// The URL that leads through the proxy.
    pub(crate) fn url(&self, url: &str, server_port: u16) -> String {
        url.replace(&format!(":{server_port}/"), &format!(":{}/", self.forwarder.address().port()))
    }

    /// Drops all data on existing connections without closing them, like a firewall that has forgotten them.
    pub(crate) fn fall_silent(&self) {
        self.shared.silent_below.store(self.shared.made.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// How many connections were made.
    pub(crate) fn connections_made(&self) -> u64 {
        self.shared.made.load(Ordering::SeqCst)
    }

    /// Leads new connections to another server. Existing ones stay.
    pub(crate) fn lead_to(&self, server_port: u16) {
        self.shared.server_port.store(server_port, Ordering::SeqCst);
    }

    /// Cuts all connections to clients and to the server.
    pub(crate) fn cut(&self) {
        self.shared.cut.send(()).ok();
    }

    /// Sends a message of its own on every connection, and drops the answers.
    pub(crate) fn inject(&self, message: &'static [u8]) {
        self.shared.inject.send(message).unwrap();
    }

    /// Forwards the first message that contains this text, but not its answer. The connection is cut once the
    /// server has answered.
    pub(crate) fn lose_answer_to(&self, text: &'static str) {
        *self.shared.mute_on.lock().unwrap() = Some(text);
    }

    /// While this is set, the server cannot be reached once an answer was dropped.
    pub(crate) fn stay_away_after_loss(&self, away: bool) {
        self.shared.away_after_loss.store(away, Ordering::SeqCst);
    }

    /// Whether an answer was dropped this way.
    pub(crate) fn has_lost_an_answer(&self) -> bool {
        self.shared.muted.load(Ordering::SeqCst)
    }
}

async fn serve(client: TcpStream, shared: Arc<Shared>) {
    let is_away = || shared.away_after_loss.load(Ordering::SeqCst) && shared.muted.load(Ordering::SeqCst);
    if is_away() {
        return;
    }
    let server = TcpStream::connect(("127.0.0.1", shared.server_port.load(Ordering::SeqCst))).await.unwrap();
    let mut cut = shared.cut.subscribe();
    tokio::select! {
        _ = cut.recv() => {}
        () = forward(client, server, &shared) => {}
    }
    if is_away() {
        shared.cut.send(()).ok();
    }
}

async fn forward(client: TcpStream, server: TcpStream, shared: &Shared) {
    let Shared { ends_answer, made, silent_below, mute_on, muted, inject, .. } = shared;
    let (number, mut inject) = (made.fetch_add(1, Ordering::SeqCst), inject.subscribe());
    let silent = || number < silent_below.load(Ordering::SeqCst);
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let (mut asked, mut answered) = (vec![0; 64 * 1024], vec![0; 64 * 1024]);
    let mut lose = false;
    loop {
        tokio::select! {
            Ok(message) = inject.recv() => {
                if to_server.write_all(message).await.is_err() { return }
                if from_server.read(&mut answered).await.is_err() { return }
            }
            read = from_client.read(&mut asked) => {
                let Ok(length @ 1..) = read else { return };
                if silent() { continue }
                {
                    let mut mute_on = mute_on.lock().unwrap();
                    if let Some(text) = *mute_on
                        && asked[..length].windows(text.len()).any(|part| part == text.as_bytes())
                    {
                        *mute_on = None;
                        lose = true;
                    }
                }
                if to_server.write_all(&asked[..length]).await.is_err() { return }
            }
            read = from_server.read(&mut answered) => {
                let Ok(length @ 1..) = read else {
                    // Do not forward the end of the connection either.
                    if silent() { std::future::pending::<()>().await }
                    return
                };
                if silent() { continue }
                if lose {
                    if ends_answer(&answered[..length]) {
                        muted.store(true, Ordering::SeqCst);
                        return;
                    }
                } else if to_client.write_all(&answered[..length]).await.is_err() {
                    return;
                }
            }
        }
    }
}
