//! The port that participants connect to. It can be closed, with all connections, and opened again.
//!
//! ```text
//! participant ──▶ Port ──▶ the scripted coordinator, on another port
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pactum_process::Forwarder;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// After so long without data, a ping is meant to find out whether the connection still works. Before, some libraries
/// send pings to measure its speed.
const QUIET: Duration = Duration::from_secs(3);

/// A port with a coordinator behind it.
#[derive(Debug)]
pub(crate) struct Port {
    forwarder: Forwarder,
    is_open: watch::Sender<bool>,
    pings: Arc<AtomicU64>,
}

impl Port {
    /// Listens at this address, and forwards connections to `inner`.
    pub(crate) async fn open(address: SocketAddr, inner: SocketAddr) -> std::io::Result<Self> {
        let (is_open, pings) = (watch::Sender::new(true), Arc::default());
        let (opened, counted) = (is_open.subscribe(), Arc::clone(&pings));
        let serve = move |participant| {
            let (mut opened, counted) = (opened.clone(), Arc::clone(&counted));
            async move {
                tokio::select! {
                    biased;
                    _ = opened.wait_for(|is_open| !is_open) => {}
                    () = forward(participant, inner, counted) => {}
                }
            }
        };
        Ok(Self { forwarder: Forwarder::start_at(address, serve).await?, is_open, pings })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.forwarder.address()
    }

    /// Closes all connections, and new ones at once, until it is opened again. The port itself stays bound, or another
    /// program could take it.
    pub(crate) fn set_open(&self, is_open: bool) {
        self.is_open.send_replace(is_open);
    }

    /// How many pings have arrived on quiet connections.
    pub(crate) fn pings(&self) -> u64 {
        self.pings.load(Ordering::Relaxed)
    }
}

/// Forwards until one side closes. The other side then sees that, too.
async fn forward(participant: TcpStream, inner: SocketAddr, pings: Arc<AtomicU64>) {
    let Ok(coordinator) = TcpStream::connect(inner).await else { return };
    // Without this, messages wait for the acknowledgement of earlier ones.
    if participant.set_nodelay(true).and(coordinator.set_nodelay(true)).is_err() {
        return;
    }
    let (mut from_participant, mut to_participant) = participant.into_split();
    let (mut from_coordinator, mut to_coordinator) = coordinator.into_split();
    let requests = async {
        let mut frames = Frames::default();
        let mut buffer = vec![0; 16 * 1024];
        while let Some(bytes) = read(&mut from_participant, &mut buffer).await {
            pings.fetch_add(frames.pings(bytes, Instant::now()), Ordering::Relaxed);
            if to_coordinator.write_all(bytes).await.is_err() {
                break;
            }
        }
    };
    let responses = tokio::io::copy(&mut from_coordinator, &mut to_participant);
    tokio::select! {
        () = requests => {}
        _ = responses => {}
    }
}

async fn read<'a>(from: &mut (impl AsyncRead + Unpin), buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let length = from.read(buffer).await.ok().filter(|length| *length > 0)?;
    Some(&buffer[..length])
}

/// Finds the frames in what a client sends (RFC 9113, section 4.1).
#[derive(Debug)]
struct Frames {
    /// How many bytes come before the next frame.
    skip: usize,
    /// The beginning of a frame's header that is not complete yet.
    header: Vec<u8>,
    /// When the last frame with data came.
    data: Option<Instant>,
}

impl Default for Frames {
    fn default() -> Self {
        Self { skip: PREFACE_BYTES, header: Vec::new(), data: None }
    }
}

const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
const PING: u8 = 6;
const ACK: u8 = 1;

impl Frames {
    /// Reads on, and counts the pings on a quiet connection.
    fn pings(&mut self, mut bytes: &[u8], now: Instant) -> u64 {
        let mut pings = 0;
        while !bytes.is_empty() {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            let taken = (HEADER_BYTES - self.header.len()).min(bytes.len());
            self.header.extend_from_slice(&bytes[..taken]);
            bytes = &bytes[taken..];
            let [high, middle, low, kind, flags, ..] = self.header[..] else { continue };
            if self.header.len() < HEADER_BYTES {
                continue;
            }
            self.skip = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
            self.header.clear();
            if kind == DATA {
                self.data = Some(now);
            }
            let quiet = self.data.is_some_and(|data| now.duration_since(data) >= QUIET);
            pings += u64::from(kind == PING && flags & ACK == 0 && quiet);
        }
        pings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_pings_on_a_quiet_connection_count_however_the_bytes_are_cut() {
        let ping = frame(PING, 0, &[PING; 8]);
        let busy = [vec![7; PREFACE_BYTES], frame(DATA, 0, &[PING; 30]), ping.clone()].concat();
        let quiet = [ping.clone(), frame(PING, ACK, &[0; 8]), ping].concat();
        for size in 1..50 {
            let (mut frames, began) = (Frames::default(), Instant::now());
            let mut count =
                |bytes: &[u8], at| bytes.chunks(size).map(|part| frames.pings(part, at)).sum::<u64>();
            assert_eq!(count(&busy, began), 0);
            assert_eq!(count(&quiet, began + QUIET), 2);
        }
    }
}
