//! Keeps a client from getting an account of MySQL that is meant for the gateway's address, such as `dba@localhost`.
//!
//! The server chooses the account by the address that it sees. So the gateway asks which one it has chosen, and compares that
//! account's host with the client's address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use pactum::__private::ClientSession as _;

use crate::link::Link;
use crate::protocol::mysql::{Proxy, packet};
use crate::protocol::{Protocol as _, Report};

/// The address of a client that is not on the gateway's machine.
pub(crate) fn remote(address: Option<IpAddr>) -> Option<IpAddr> {
    let local = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    address.map(|address| address.to_canonical()).filter(|address| !local.contains(address))
}

/// Call this when the server has accepted a login. If it fails, the client gets the error in place of the server's answer.
pub(crate) async fn check(link: &mut Link<Proxy>, client: IpAddr) -> Result<(), Report> {
    let accepted = link.proxy.buffers().to_client.split();
    let answer = link.send("SELECT CAST(CURRENT_USER() AS BINARY) LIMIT 1").await;
    let account = answer.ok().and_then(|mut answer| answer.rows.pop()?.pop()).unwrap_or_default();
    let to_client = link.proxy.buffers().to_client;
    if account.rsplit_once('@').is_some_and(|(_, host)| includes(host, client)) {
        to_client.unsplit(accepted);
        return Ok(());
    }

    let error = Report::error("28000", &format!("this account is not one for your address {client}")).hint(
        "The server sees the gateway's address. Create an account whose host includes both addresses, as a pattern or a network. \
         If everyone who reaches the gateway may use its accounts, start it with --unsafe-trust.",
    );
    packet::put_error(to_client, packet::Head::of(&accepted).map_or(2, |head| head.sequence), &error);
    Err(error)
}

/// Whether an account's host includes an address. A host name includes none, since only the server could resolve it.
fn includes(host: &str, client: IpAddr) -> bool {
    let Some((network, mask)) = host.split_once('/') else {
        let pattern = regex::escape(host).replace('%', ".*").replace('_', ".");
        let is_like =
            regex::Regex::new(&format!("(?i)^{pattern}$")).is_ok_and(|it| it.is_match(&client.to_string()));
        return host.is_empty() || is_like;
    };
    let of_length = || Some(u32::MAX.checked_shl(32u32.checked_sub(mask.parse().ok()?)?).unwrap_or(0));
    let mask = mask.parse().ok().map(Ipv4Addr::to_bits).or_else(of_length);
    match (client, network.parse::<Ipv4Addr>(), mask) {
        (IpAddr::V4(client), Ok(network), Some(mask)) => client.to_bits() & mask == network.to_bits(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_includes_the_addresses_of_its_pattern_or_network() {
        let client = "10.1.2.3".parse().unwrap();
        for host in
            ["%", "", "10.1.2.3", "10.%", "10.1.2._", "10.1.0.0/255.255.0.0", "10.1.2.0/24", "0.0.0.0/0"]
        {
            assert!(includes(host, client), "{host}");
        }
        for host in [
            "localhost",
            "127.0.0.1",
            "10.1.2.30",
            "10.1.2",
            "1.1.2.3",
            "%.example",
            "10.2.0.0/16",
            "10.1.2.0/99",
        ] {
            assert!(!includes(host, client), "{host}");
        }
    }
}
