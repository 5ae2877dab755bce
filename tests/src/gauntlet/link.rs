//! A proxy with a name, between two parts of a run. Its address stays the same while the process behind it restarts at
//! another one.

use std::net::SocketAddr;
use std::ops::Deref;

use pactum_test_kit::Proxy;

/// A link. It dereferences to its proxy, which makes the faults.
#[derive(Debug)]
pub(crate) struct Link {
    /// For messages.
    pub(crate) name: String,
    proxy: Proxy,
}

impl Link {
    /// Listens on a free loopback port. Without a target, connections are closed at once.
    pub(crate) async fn start(name: impl Into<String>, target: Option<SocketAddr>) -> Self {
        let proxy = Proxy::start(0).await;
        proxy.set_target(target);
        Self { name: name.into(), proxy }
    }

    /// Its URL for clients of coordinators.
    pub(crate) fn http_url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Sets the address behind the link, and closes all connections. Returns the address before.
    pub(crate) fn switch_to(&self, target: Option<SocketAddr>) -> Option<SocketAddr> {
        let before = self.set_target(target);
        self.cut_all();
        before
    }
}

impl Deref for Link {
    type Target = Proxy;

    fn deref(&self) -> &Proxy {
        &self.proxy
    }
}
