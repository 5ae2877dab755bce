//! A session of the gateway, with any bytes from both sides: it never panics or spins, and its buffers stay small.
//!
//! The input is a list of pieces. The first byte of each has its length, and in its highest bit the side that sends it.

#![no_main]

use pactum_gateway::protocol::{BUFFER_MAX, Event, Protocol as _, Proxy, Report, Role};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (mut proxy, mut rest) = (Proxy::default(), bytes);
    (proxy.is_strict, proxy.is_leaving) = (bytes.len() % 2 == 0, bytes.len() % 5 == 0);
    while let [head, after @ ..] = rest {
        let (piece, after) = after.split_at(usize::from(head & 0x7f).min(after.len()));
        rest = after;
        if head & 0x80 == 0 { &mut proxy.from_client } else { &mut proxy.from_server }
            .extend_from_slice(piece);
        loop {
            match proxy.advance() {
                Err(_) | Ok(Some(Event::Escaped | Event::Chore(_) | Event::Ping | Event::NotBegun(_) | Event::ByHand(_))) => return,
                Ok(None) => break,
                Ok(Some(Event::Call(..))) => {
                    proxy.joined(Role::Root);
                    proxy.took_snapshot(bytes.len() % 3 == 0);
                    proxy.answer("x");
                }
                Ok(Some(
                    Event::Commit(_)
                    | Event::LocalCommit
                    | Event::Clear
                    | Event::BeginAgain(_)
                    | Event::Unmarked,
                )) => proxy.run(["ROLLBACK"].into_iter()),
                Ok(Some(Event::Replied(_))) => proxy.refuse(Report::error("40000", "x")),
                Ok(Some(Event::RolledBack)) => {}
            }
        }
        if piece.is_empty() {
            proxy.block().doom(Report::error("40001", "x"));
        }
        assert!(proxy.to_client.len() < 3 * BUFFER_MAX && proxy.to_server.len() < 3 * BUFFER_MAX);
        proxy.to_client.clear();
        proxy.to_server.clear();
    }
});
