//! The connections to clients and to servers, and how the system notices that their peer is gone.

use std::io;
use std::time::Duration;

use socket2::TcpKeepalive;
use tokio::io::{AsyncRead, AsyncWrite, Empty};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::{client, server};

/// A client's own keepalives reach only the gateway. These keep firewalls open, and notice a dead peer within a minute. But the
/// system sends none while it has bytes that are not acknowledged.
pub(crate) const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);

/// A connection by TCP, TLS or a Unix socket.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

impl Socket for UnixStream {}

impl Socket for Empty {}

impl Socket for Box<dyn Socket> {
    fn tcp(&self) -> Option<&TcpStream> {
        (**self).tcp()
    }
}

impl Socket for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Socket for client::TlsStream<TcpStream> {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0)
    }
}

impl Socket for server::TlsStream<Box<dyn Socket>> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.get_ref().0.tcp()
    }
}

/// The parameter `tcp_user_timeout` of a database's URL: how long bytes may stay unacknowledged. There is no default, because the
/// system also ends a connection whose living peer reads nothing for that long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UserTimeout(Option<Duration>);

impl UserTimeout {
    /// Also returns the URL without the parameter, which the gateway's own connections would ignore with a warning. A malformed
    /// value stays in the URL, and so gets that warning.
    pub(crate) fn take_from(url: &str) -> (Self, String) {
        let milliseconds = |pair: &str| pair.strip_prefix("tcp_user_timeout=")?.parse::<i32>().ok();
        let (place, query) = url.trim().split_once('?').unwrap_or((url, ""));
        let Some(limit) = query.rsplit('&').find_map(milliseconds) else {
            return (Self(None), url.to_owned());
        };
        let others: Vec<_> = query.split('&').filter(|pair| milliseconds(pair).is_none()).collect();
        let limit = (limit > 0).then(|| Duration::from_millis(limit.unsigned_abs().into()));
        (Self(limit), format!("{place}?{}", others.join("&")))
    }

    /// As with libpq, it has no effect on other systems than Linux.
    pub(crate) fn apply(self, socket: &dyn Socket) -> io::Result<()> {
        match self.0.zip(socket.tcp()) {
            #[cfg(target_os = "linux")]
            Some((limit, tcp)) => socket2::SockRef::from(tcp).set_tcp_user_timeout(Some(limit)),
            _ => Ok(()),
        }
    }
}
