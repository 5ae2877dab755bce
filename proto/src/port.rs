//! Connections to a coordinator's ports.
//!
//! A port speaks TLS or it does not, and the first byte of its answer tells which. Without this check a caller with
//! the wrong scheme sees only a broken frame or a lost connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::codegen::{BoxFuture, Service, StdError, http::Uri};

/// The error if we spoke plain text.
pub const SPEAKS_TLS: &str = "this port speaks TLS: its address begins with https://";

/// The error if we spoke TLS.
pub const SPEAKS_NO_TLS: &str = "this port does not speak TLS: its address begins with http://";

/// What a coordinator's TLS alert in an error's text means. The handshake has succeeded for us by then, and the library reports only the
/// alert's name.
pub fn refused_certificate(problem: &str) -> Option<&'static str> {
    const ALERTS: [(&str, &str); 5] = [
        (
            "CertificateExpired",
            "the coordinator refused our certificate: it has expired, or is not valid yet",
        ),
        (
            "UnknownCA",
            "the coordinator refused our certificate: it does not know the authority that signed it",
        ),
        (
            "UnsupportedCertificate",
            "the coordinator refused our certificate: it is not for clients (extendedKeyUsage)",
        ),
        ("CertificateRequired", "the coordinator needs a client certificate"),
        ("BadCertificate", "the coordinator refused our certificate: it is not valid"),
    ];
    let (_, alert) = problem.split_once("received fatal alert: ")?;
    ALERTS.iter().find(|(name, _)| alert.starts_with(name)).map(|(_, meaning)| *meaning)
}

/// Whether the other side of a connection spoke TLS. Clones share it. An error of the connection does not tell
/// this: it may be that of a write which failed because the other side had hung up.
#[derive(Clone, Debug, Default)]
pub struct Heard(Arc<AtomicU8>);

const NOTHING_WRONG: u8 = 0;
const TLS: u8 = 1;
const NO_TLS: u8 = 2;

impl Heard {
    /// The error, if the last connection failed because only one side speaks TLS. No request was received then.
    pub fn mismatch(&self) -> Option<&'static str> {
        match self.0.load(Ordering::Relaxed) {
            TLS => Some(SPEAKS_TLS),
            NO_TLS => Some(SPEAKS_NO_TLS),
            _ => None,
        }
    }

    /// Resets it for the next connection.
    pub fn forget(&self) {
        self.set(NOTHING_WRONG);
    }

    fn set(&self, heard: u8) {
        self.0.store(heard, Ordering::Relaxed);
    }
}

/// A connection that checks the first byte that it receives.
#[derive(Debug)]
pub struct Checked<S> {
    stream: S,
    /// Whether we speak TLS; `None` once it is known that the other side does the same.
    tls: Option<bool>,
    heard: Heard,
    /// The error of a write, while the last bytes of the other side are awaited.
    failed: Option<io::Error>,
}

/// The types of TLS's records (RFC 8446, section 5.1): a server begins with a handshake or an alert.
const RECORDS: std::ops::RangeInclusive<u8> = 20..=24;

impl<S> Checked<S> {
    /// Wraps a stream for TLS or plain HTTP/2, as the scheme of the address says.
    pub fn new(stream: S, address: &Uri, heard: Heard) -> Self {
        Self { stream, tls: Some(address.scheme_str() == Some("https")), heard, failed: None }
    }

    fn first(&mut self, byte: u8) -> io::Result<()> {
        // HTTP/2 begins with the length of a short frame, so its first byte is 0.
        match (self.tls, RECORDS.contains(&byte)) {
            (Some(false), true) => self.heard.set(TLS),
            (Some(true), false) => self.heard.set(NO_TLS),
            _ => self.tls = None,
        }
        self.heard
            .mismatch()
            .filter(|_| self.tls.is_some())
            .map_or(Ok(()), |text| Err(io::Error::other(text)))
    }
}

impl<S: AsyncRead + Unpin> Checked<S> {
    /// Returns the error of a write only after reading what the other side sent before it hung up.
    fn after_last_words(
        &mut self,
        context: &mut Context<'_>,
        written: io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ok() || self.tls.is_none() {
            return Poll::Ready(written);
        }
        self.failed = written.err();
        let mut bytes = [0];
        let mut buffer = ReadBuf::new(&mut bytes);
        // A failed read also means that nothing more will come.
        drop(ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer)));
        if let [byte] = buffer.filled() {
            drop(self.first(*byte));
        }
        Poll::Ready(self.failed.take().map_or(Ok(0), Err))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Checked<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if self.tls.is_some()
            && let Some(first) = buffer.filled().get(before)
        {
            let first = *first;
            // A read that fails must not return bytes.
            self.first(first).inspect_err(|_| buffer.set_filled(before))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Checked<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = match self.failed.take() {
            Some(failed) => Err(failed),
            None => ready!(Pin::new(&mut self.stream).poll_write(context, bytes)),
        };
        self.after_last_words(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = match self.failed.take() {
            Some(failed) => Err(failed),
            None => ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices)),
        };
        self.after_last_words(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Opens such connections over TCP, for [`Endpoint::connect_with_connector`](tonic::transport::Endpoint::connect_with_connector).
#[derive(Clone, Debug)]
pub struct Tcp(HttpConnector, Heard);

impl Tcp {
    /// Gives up on an address after `connect_timeout`. Small messages are sent at once.
    pub fn new(connect_timeout: Duration, heard: Heard) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        Self(tcp, heard)
    }
}

impl Service<Uri> for Tcp {
    type Response = TokioIo<Checked<TcpStream>>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let (connecting, heard) = (self.0.call(address.clone()), self.1.clone());
        Box::pin(
            async move { Ok(TokioIo::new(Checked::new(connecting.await?.into_inner(), &address, heard))) },
        )
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_first_byte_tells_whether_both_sides_speak_the_same() {
        for (address, answer, problem) in [
            ("http://h:1", &b"\x00\x00\x12\x04"[..], None),
            ("http://h:1", b"\x15\x03\x03", Some(SPEAKS_TLS)),
            ("https://h:1", b"\x16\x03\x03", None),
            ("https://h:1", b"\x00\x00\x12\x04", Some(SPEAKS_NO_TLS)),
            ("https://h:1", b"HTTP/1.1 400 Bad Request", Some(SPEAKS_NO_TLS)),
        ] {
            let heard = Heard::default();
            let mut checked = Checked::new(answer, &address.parse().unwrap(), heard.clone());
            let read = checked.read_to_end(&mut Vec::new()).await;
            assert_eq!(
                (read.is_err(), heard.mismatch()),
                (problem.is_some(), problem),
                "{address} {answer:x?}"
            );
        }
    }

    /// The other side of this sent these bytes and hung up.
    struct HungUp(&'static [u8]);

    impl AsyncRead for HungUp {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(context, buffer)
        }
    }

    impl AsyncWrite for HungUp {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn what_was_said_before_a_write_failed_is_heard() {
        let heard = Heard::default();
        let mut checked = Checked::new(HungUp(b"\x15"), &"http://h:1".parse().unwrap(), heard.clone());
        checked.write_all(b"PRI").await.unwrap_err();
        assert_eq!(heard.mismatch(), Some(SPEAKS_TLS));
    }
}
