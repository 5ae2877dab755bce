//! The host names under which browsers may reach the admin address.
//!
//! In a DNS rebinding attack, a foreign page makes its own host name resolve to 127.0.0.1 after it has loaded. The
//! browser then treats our pages as part of that site. The `Host` header shows the attack: it holds the foreign name.

use std::net::IpAddr;

use http::request::Parts;
use http::uri::Authority;

use crate::gate::Access;

#[derive(Debug)]
pub(super) struct Hosts {
    names: Vec<String>,
    bound: IpAddr,
}

impl Hosts {
    pub(super) fn new(access: &Access) -> Self {
        let advertised = access.advertised.as_ref().and_then(|address| address.rsplit_once(':'));
        let names = access.hosts.iter().map(String::as_str).chain(advertised.map(|(host, _)| host));
        Self { names: names.map(str::to_ascii_lowercase).collect(), bound: access.bound.ip() }
    }

    /// Whether the name is ours. The port is ignored: it may be that of a tunnel.
    pub(super) fn is_ours(&self, authority: &Authority) -> bool {
        if authority.as_str().contains('@') {
            return false;
        }
        let host = authority.host().to_ascii_lowercase();
        let host = host.strip_suffix('.').unwrap_or(&host);
        if host == "localhost" || self.names.iter().any(|name| name == host) {
            return true;
        }
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        match bare.parse::<IpAddr>() {
            // IP addresses are safe: they are not resolved. If we are bound to any address, we cannot tell which are
            // ours.
            Ok(address) => address.is_loopback() || address == self.bound || self.bound.is_unspecified(),
            Err(_name) => false,
        }
    }
}

/// The host that a request names; `None` if it names none, two different ones, or an invalid one.
pub(super) fn authority(request: &Parts) -> Option<Authority> {
    let mut hosts = request.headers.get_all(http::header::HOST).iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return None;
    }
    let host = match host {
        Some(host) => Some(host.to_str().ok()?.parse::<Authority>().ok()?),
        None => None,
    };
    match (request.uri.authority(), host) {
        (Some(uri), Some(host)) if *uri != host => None,
        (Some(uri), _) => Some(uri.clone()),
        (None, host) => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access() -> Access {
        Access {
            identities: None,
            own_token: None,
            read_only: false,
            tls: false,
            bound: ([127, 0, 0, 1], 7601).into(),
            hosts: Vec::new(),
            advertised: None,
            peer: |_| None,
            certificate: |_| None,
        }
    }

    fn ours(access: &Access, bound: [u8; 4], host: &str) -> bool {
        let hosts = Hosts::new(&Access { bound: (bound, 7601).into(), ..access.clone() });
        host.parse::<Authority>().is_ok_and(|authority| hosts.is_ours(&authority))
    }

    #[test]
    fn loopback_is_ours_under_its_own_names_only() {
        let access = access();
        for good in
            ["localhost:7601", "LOCALHOST", "127.0.0.1:7601", "127.0.0.1:9999", "[::1]:7601", "localhost."]
        {
            assert!(ours(&access, [127, 0, 0, 1], good), "{good}");
        }
        for bad in [
            "evil.example",
            "evil.example:7601",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "localhost@evil.example",
            "10.0.0.7",
            "[::2]",
            "2130706433",
        ] {
            assert!(!ours(&access, [127, 0, 0, 1], bad), "{bad}");
        }
    }

    #[test]
    fn other_names_are_ours_if_they_were_set_or_advertised() {
        let access = Access {
            advertised: Some("coordinator-1:7600".into()),
            hosts: vec!["Pactum.Example".into()],
            ..access()
        };
        for good in ["coordinator-1:7601", "pactum.example", "PACTUM.example:443", "10.9.8.7:7601"] {
            assert!(ours(&access, [0, 0, 0, 0], good), "{good}");
        }
        assert!(!ours(&access, [0, 0, 0, 0], "coordinator-2:7601"));
        assert!(!ours(&access, [10, 0, 0, 1], "10.9.8.7:7601"));
        assert!(ours(&access, [10, 0, 0, 1], "10.0.0.1:7601"));
    }

    #[test]
    fn a_request_that_says_two_things_says_nothing() {
        let parts = |uri: &str, hosts: &[&str]| {
            let request = hosts.iter().fold(http::Request::get(uri), |all, host| all.header("host", *host));
            request.body(()).unwrap().into_parts().0
        };
        assert_eq!(authority(&parts("/", &["a:1"])).unwrap().as_str(), "a:1");
        assert_eq!(authority(&parts("http://a:1/", &[])).unwrap().as_str(), "a:1");
        assert!(authority(&parts("http://a:1/", &["a:1"])).is_some());
        for (uri, hosts) in [("/", &[][..]), ("/", &["a", "b"]), ("http://a/", &["b"]), ("/", &["a b"])] {
            assert_eq!(authority(&parts(uri, hosts)), None, "{uri} {hosts:?}");
        }
    }
}
