//! Connections over HTTP/1.1 whose peers are slow, silent or gone, in simulated time.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic like the test itself")]

use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::{Config, Coordinator};
use pactum_simulation::transport::{ADMIN_PORT, PUBLIC_PORT, listeners};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};
use turmoil::net::TcpStream;

/// Far longer than any limit of a connection. In simulated time this takes a moment.
const LONG: Duration = Duration::from_mins(10);

/// Runs a program on a host of its own, beside a coordinator.
fn beside_a_coordinator(program: impl AsyncFnOnce() + 'static) {
    let mut simulation = turmoil::Builder::new()
        .simulation_duration(10 * LONG)
        .tick_duration(Duration::from_millis(50))
        .build();
    simulation.host("coordinator", || async {
        let any = |port| ([0, 0, 0, 0], port).into();
        let config = Config {
            listen: any(PUBLIC_PORT),
            admin_listen: any(ADMIN_PORT),
            unsafe_plaintext: true,
            unsafe_admin: true,
            participant_grace: Duration::from_mins(2),
            ..Config::default()
        };
        let coordinator = Coordinator::start(listeners().await?, Arc::new(MemoryLog::new()), config)?;
        Err(coordinator.failed().await.into())
    });
    simulation.client("application", async move {
        program().await;
        Ok(())
    });
    simulation.run().unwrap();
}

fn call(path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: coordinator\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// Sends this, and returns what comes until the coordinator closes the connection.
async fn send(port: u16, text: &str) -> String {
    let mut stream = TcpStream::connect(("coordinator", port)).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    let closed = timeout(LONG, stream.read_to_string(&mut answer)).await;
    assert!(closed.is_ok(), "port {port}: the connection stays open after {text:?}");
    answer
}

#[test]
fn a_connection_without_a_call_is_closed() {
    beside_a_coordinator(async || {
        let whole = call("/v1/begin", "{}");
        for port in [PUBLIC_PORT, ADMIN_PORT] {
            for part in ["", "P", "PRI * HTTP/2", "POST /v1/beg", whole.trim_end_matches("\r\n{}")] {
                assert_eq!(send(port, part).await, "", "{part:?}");
            }
        }
        let answer = send(PUBLIC_PORT, whole.trim_end_matches('}')).await;
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("did not arrive in time"), "{answer}");
        let answer = send(PUBLIC_PORT, &whole).await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    });
}

#[test]
fn the_preface_of_http_2_may_arrive_in_pieces() {
    const SETTINGS: u8 = 4;
    beside_a_coordinator(async || {
        let mut stream = TcpStream::connect(("coordinator", PUBLIC_PORT)).await.unwrap();
        for piece in ["PRI * HTTP/2", ".0\r\n\r\nSM", "\r\n\r\n"] {
            stream.write_all(piece.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let mut frame = [0; 4];
        stream.read_exact(&mut frame).await.unwrap();
        assert_eq!(frame[3], SETTINGS, "{frame:?}");
    });
}

#[test]
fn a_call_that_takes_long_keeps_its_connection() {
    beside_a_coordinator(async || {
        // The participant is missing, and the coordinator waits for it.
        let drawn = send(PUBLIC_PORT, &call("/v1/draw", "{}")).await;
        let transaction = drawn.split('"').nth(3).unwrap();
        let submit = format!(
            r#"{{"transaction": "{transaction}", "timeout_seconds": 100,
                 "operations": [{{"resource": "absent", "name": "wait"}}]}}"#
        );
        let begun = Instant::now();
        let answer = send(PUBLIC_PORT, &call("/v1/submit", &submit)).await;
        assert!(answer.contains("not_attached"), "{answer}");
        assert!(begun.elapsed() > Duration::from_mins(1), "the call ended early");
    });
}
