//! The living coordinators, as a Welcome names them, and how to connect to them.
//!
//! Applications and participants connect to every coordinator that they hear of. So one address is enough to
//! find all, and the loss of one coordinator does no harm. A wrong address only costs attempts.

use std::net::IpAddr;
use std::time::Duration;

use pactum_core::id::Incarnation;
use pactum_proto::v1;
use tracing::debug;

use crate::error::ConnectError;
use crate::transport::connector::Connector;
use crate::transport::endpoint::Tls;
use crate::transport::endpoint::{Target, target};
use crate::transport::here::{Calls, HERE};

/// The most coordinators that one process connects to, given and learned. The protocol sets the limit.
pub(crate) const MEMBERS_MAX: usize = 64;

/// A living coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) incarnation: Incarnation,
    /// `host:port`.
    pub(crate) authority: String,
}

/// Reads the coordinators that a Welcome names. Leaves out invalid addresses.
pub(crate) fn read(welcome: &v1::Welcome) -> Vec<Member> {
    let named = welcome.coordinators.iter().take(MEMBERS_MAX);
    let members = named.filter_map(|named| {
        let incarnation = Incarnation::from_slice(&named.incarnation).ok();
        let member = incarnation.filter(|_| can_be_dialled(&named.address));
        if member.is_none() {
            debug!(address = named.address, "a coordinator was listed with an unusable address");
        }
        Some(Member { incarnation: member?, authority: named.address.clone() })
    });
    members.collect()
}

fn can_be_dialled(authority: &str) -> bool {
    let Ok(authority) = authority.parse::<http::uri::Authority>() else { return false };
    let host = authority.host();
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    let somewhere = !ip.is_ok_and(|ip| ip.is_unspecified());
    let no_user = !authority.as_str().contains('@');
    !host.is_empty() && somewhere && no_user && authority.port_u16().is_some_and(|port| port != 0)
}

/// How to connect to coordinators. Learned ones use the same settings as given ones.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) tls: Option<Tls>,
    pub(crate) connector: Option<Connector>,
    pub(crate) connect_timeout: Duration,
    /// The coordinator in this process, whose address is [`HERE`].
    pub(crate) here: Option<Calls>,
}

impl Dialer {
    /// A member's address, in the form of a given address.
    pub(crate) fn address(&self, member: &Member) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", member.authority)
    }

    /// Prepares a connection to an address.
    ///
    /// # Errors
    /// The address or a setting is invalid.
    pub(crate) fn target(&self, address: &str) -> Result<Target, ConnectError> {
        if let (HERE, Some(calls)) = (address, &self.here) {
            return Ok(Target::Here(calls.clone()));
        }
        target(address, self.tls.as_ref(), self.connect_timeout, self.connector.as_ref())
    }

    /// The same for an address that another coordinator named. `None` if it cannot be used.
    pub(crate) fn learned(&self, address: &str) -> Option<Target> {
        match self.target(address) {
            Ok(target) => Some(target),
            Err(error) => {
                debug!(address, %error, "a coordinator was listed with an invalid address");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_be_dialled_is_heard() {
        let named = |address: &str, incarnation: &[u8]| v1::Coordinator {
            incarnation: incarnation.to_vec(),
            address: address.to_owned(),
        };
        let coordinators = vec![
            named("10.0.0.1:7600", &[1; 16]),
            named("[::1]:7600", &[2; 16]),
            named("pactum-2:7600", &[3; 16]),
            named("0.0.0.0:7600", &[4; 16]),
            named("[::]:7600", &[5; 16]),
            named("10.0.0.1", &[6; 16]),
            named("10.0.0.1:0", &[7; 16]),
            named("", &[8; 16]),
            named("user@host:1", &[9; 16]),
            named("http://host:1", &[10; 16]),
            named("10.0.0.2:7600", &[11; 3]),
        ];
        let welcome = v1::Welcome { coordinators, ..v1::Welcome::default() };
        let heard: Vec<String> = read(&welcome).into_iter().map(|member| member.authority).collect();
        assert_eq!(heard, ["10.0.0.1:7600", "[::1]:7600", "pactum-2:7600"]);
    }

    #[test]
    fn at_most_as_many_as_the_protocol_allows_are_heard() {
        let named = |n: u8| v1::Coordinator { incarnation: vec![n; 16], address: format!("host-{n}:1") };
        let welcome = v1::Welcome { coordinators: (0..100).map(named).collect(), ..v1::Welcome::default() };
        assert_eq!(read(&welcome).len(), MEMBERS_MAX);
    }
}
