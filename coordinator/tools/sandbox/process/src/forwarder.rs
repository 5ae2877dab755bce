//! A forwarder between the two ends of connections. It can count, change or drop the data.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Listens on a free port of this machine. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Forwarder {
    address: SocketAddr,
    _tasks: JoinSet<()>,
}

impl Forwarder {
    /// Starts a forwarder. Each connection is served by `serve` in its own task, as soon as it is accepted.
    ///
    /// # Errors
    /// No port is available.
    pub async fn start<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> std::io::Result<Self>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into(), serve).await
    }

    /// The same at this address.
    ///
    /// # Errors
    /// The port is not available.
    pub async fn start_at<F>(
        address: SocketAddr,
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> std::io::Result<Self>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let Ok((client, _)) = listener.accept().await else {
                    // Probably out of file descriptors: tries again.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };
                while connections.try_join_next().is_some() {}
                connections.spawn(serve(client));
            }
        });
        Ok(Self { address, _tasks: tasks })
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL with its host and port replaced by those of this forwarder.
    pub fn url(&self, url: &str) -> String {
        let mut forwarded = url.to_owned();
        forwarded.replace_range(authority(url), &self.address.to_string());
        forwarded
    }
}

/// The host and port of a URL.
pub fn host_and_port(url: &str) -> &str {
    &url[authority(url)]
}

fn authority(url: &str) -> Range<usize> {
    let start = url.find("://").map_or(0, |scheme| scheme + 3);
    let end = url[start..].find(['/', '?']).map_or(url.len(), |path| start + path);
    let start = url[start..end].rfind('@').map_or(start, |user| start + user + 1);
    start..end
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn connections_end_with_their_relay() {
        let forwarder = Forwarder::start(|_client| std::future::pending()).await.unwrap();
        assert_eq!(forwarder.url("http://u@127.0.0.1:1/x"), format!("http://u@{}/x", forwarder.address()));
        let mut client = TcpStream::connect(forwarder.address()).await.unwrap();
        drop(forwarder);
        assert!(matches!(client.read(&mut [0]).await, Ok(0) | Err(_)));
    }

    #[test]
    fn the_address_is_found_in_a_url() {
        assert_eq!(
            host_and_port("postgres://postgres:p@ss@127.0.0.1:5432/postgres?sslmode=disable"),
            "127.0.0.1:5432"
        );
        assert_eq!(host_and_port("http://127.0.0.1:7600"), "127.0.0.1:7600");
        assert_eq!(host_and_port("http://127.0.0.1:7600/"), "127.0.0.1:7600");
    }
}
