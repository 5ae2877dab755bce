//! Ports for servers that cannot take port 0, or that must come back at the same address.
//!
//! A port that the system chose and that was released again can go to any other listener or outgoing connection. So
//! these ports lie below the range from which systems choose. A UDP socket with the same number reserves each of them
//! against other processes that use this module: the system releases it at exit, and it leaves no file.
//!
//! `free_address` in the tests of the Python SDK follows the same convention.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

use tokio::net::TcpSocket;

/// By default, Linux chooses from 32768 upwards, and macOS from 49152.
const PORTS: Range<u16> = 15_000..30_000;

/// A TCP port of 127.0.0.1 that is reserved until this is dropped, whether a server listens on it or not.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _reservation: UdpSocket,
    /// Linux never chooses a bound port, even if its range is set to include ours, and still lets a server listen on it.
    _bound: Option<TcpSocket>,
}

impl Port {
    /// Reserves a port. Its server must set `SO_REUSEADDR`, as servers usually do.
    ///
    /// # Errors
    /// All ports are taken, or the system refuses a socket.
    pub fn reserve() -> io::Result<Self> {
        // From a random start, so that the clients of an ended server seldom reach a new one.
        let start = RandomState::new().hash_one(()) % PORTS.len() as u64;
        Self::first_of(PORTS.cycle().skip(start.try_into().unwrap_or(0)).take(PORTS.len()))
    }

    /// Reserves this port.
    ///
    /// # Errors
    /// It is reserved already, or a server listens on it.
    pub fn reserve_exactly(number: u16) -> io::Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, number));
        let reservation = UdpSocket::bind(address)?;
        // Fails if a server is there. It does not listen: a child that another thread is starting would hold a copy of
        // the listener for a moment, and keep our own server out.
        let bound = TcpSocket::new_v4()?;
        bound.set_reuseaddr(true)?;
        bound.bind(address)?;
        Ok(Self { number, _reservation: reservation, _bound: cfg!(target_os = "linux").then_some(bound) })
    }

    /// The port on 127.0.0.1.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }

    /// The port's number.
    pub fn number(&self) -> u16 {
        self.number
    }

    fn first_of(numbers: impl IntoIterator<Item = u16>) -> io::Result<Self> {
        for number in numbers {
            match Self::reserve_exactly(number) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }
}

/// Reserves a [`Port`] until this process ends. Connections to it are refused while no server listens.
///
/// # Panics
/// All ports are taken, or the system refuses a socket.
pub fn free_port() -> u16 {
    Box::leak(Box::new(Port::reserve().expect("a port can be reserved"))).number()
}

/// The address of a [`free_port`].
///
/// # Panics
/// As [`free_port`].
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn is_taken(number: u16) -> bool {
        Port::reserve_exactly(number).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    }

    #[test]
    fn a_port_stays_reserved_while_no_server_listens() {
        let address = free_address();
        assert!(is_taken(address.port()));
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let server = TcpListener::bind(address).unwrap();
        TcpStream::connect(address).unwrap();
        drop(server);
        assert!(is_taken(address.port()));
    }

    #[test]
    fn the_port_of_another_server_is_passed_over() {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = other.local_addr().unwrap().port();
        assert_ne!(Port::first_of([taken].into_iter().chain(PORTS)).unwrap().number(), taken);
    }
}
