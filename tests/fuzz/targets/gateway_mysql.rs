//! A session of MySQL at the gateway, with any bytes from both sides: it never panics or spins, and its buffers stay small.
//!
//! The input is a list of pieces. The first byte of each has its length, and in its highest bit the side that sends it. The first
//! two pieces are the server's greeting and the client's response.

#![no_main]

use pactum_gateway::protocol::mysql::handshake::{Response, narrow_greeting};
use pactum_gateway::protocol::mysql::{Event, Proxy};
use pactum_gateway::protocol::scan::Function;
use pactum_gateway::protocol::{BUFFER_MAX, Protocol as _, Report, Role};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut rest = bytes;
    let mut pieces = std::iter::from_fn(|| {
        let (head, after) = rest.split_first()?;
        let piece;
        (piece, rest) = after.split_at(usize::from(head & 0x7f).min(after.len()));
        Some((head & 0x80 == 0, piece))
    });

    let (Some((_, greeting)), Some((_, response))) = (pieces.next(), pieces.next()) else { return };
    let _has_tls = narrow_greeting(&mut greeting.to_vec(), true);
    let Ok(response) = Response::read(response.to_vec(), 1) else { return };
    let mut proxy = Proxy::new(&response, bytes.len() % 2 == 0);
    if bytes.len() % 5 == 0 {
        proxy.leave();
    }

    for (is_of_client, piece) in pieces {
        let buffers = proxy.buffers();
        if is_of_client { buffers.from_client } else { buffers.from_server }.extend_from_slice(piece);
        if !react(&mut proxy) {
            return proxy.end_with(&Report::error("08P01", "x"));
        }
        if piece.is_empty() {
            proxy.block().doom(Report::error("40001", "x"));
        }
        for sent in [proxy.buffers().to_client.split(), proxy.buffers().to_server.split()] {
            assert!(sent.len() < 3 * BUFFER_MAX);
        }
    }
});

/// Does what a session does at each event. Returns whether it goes on.
fn react(proxy: &mut Proxy) -> bool {
    loop {
        match proxy.advance() {
            Err(_) | Ok(Some(Event::NoPassword | Event::Ping | Event::Reset | Event::LoggedIn(Err(_)))) => {
                return false;
            }
            Ok(None) => return true,
            Ok(Some(Event::Call(Function::Enter, _))) => {
                proxy.block().joined(Role::Root);
                proxy.answer("x");
            }
            Ok(Some(Event::Call(..) | Event::Clear)) => proxy.run("DO 0"),
            Ok(Some(Event::Replied(_))) => {
                proxy.ended();
                proxy.refuse(Report::error("40000", "x"));
            }
            Ok(Some(Event::LoggedIn(Ok(())))) => {}
        }
    }
}
