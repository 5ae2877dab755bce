//! Wrong and large input ends its own connection, and costs no memory.

use pactum_gateway::protocol::{BUFFER_MAX, Protocol as _, Proxy};
use pactum_test_kit::wait::until;

use crate::client::{Client, SSL_REQUEST, message, query, start_message, sync};
use crate::stand::{NONE, Stand};

#[tokio::test]
async fn a_malformed_message_ends_its_connection_and_its_transaction_alone() {
    let (stand, mut bystander) = Stand::with_client("a").await;
    for bytes in [
        &b"Q\0\0\0\x03"[..],
        b"Q\xff\xff\xff\xff",
        b"Q\x40\0\0\0",
        b"E\0\x01\0\0",
        b"?\0\0\0\x04",
        b"p\0\0\0\x04",
    ] {
        let (mut a, _b) = stand.prepared(1).await;
        assert_eq!(a.exchange(&[bytes.to_vec()]).await, ["F 08P01"], "{bytes:?}");
        assert_eq!(stand.items().await, NONE);
    }
    assert!(stand.counts("connections_malformed_total 6"));
    for kind in *b"QPBECD" {
        let answers = bystander.exchange(&[message(kind, b"COMMIT"), sync()]).await;
        assert_eq!(answers, ["E 08P01", "Z I"], "{}", char::from(kind));
        if kind == b'Q' {
            bystander.answers().await;
        }
    }
    assert_eq!(bystander.run("SELECT 1").await, "1");
}

#[tokio::test]
async fn a_wrong_start_is_refused_with_an_error() {
    let stand = Stand::start().await;
    let cases: [(&[u8], &str); 5] = [
        (b"GET ", "F 08P01"),
        (&[0, 0, 0, 4], "F 08P01"),
        (&[0, 0, 0, 8, 0, 2, 0, 0], "F 0A000"),
        (&[0, 0, 0, 9, 0, 3, 0, 0, b'x'], "F 08P01"),
        (&[start_message("app", "a"), query("SELECT 1")].concat(), "F 08P01"),
    ];
    for (bytes, error) in cases {
        let mut client = Client::open(stand.port).await;
        client.send(&SSL_REQUEST).await;
        assert_eq!(tokio::io::AsyncReadExt::read_u8(&mut client.socket).await.unwrap(), b'N');
        assert_eq!(client.exchange(&[bytes.to_vec()]).await.last().unwrap(), error, "{bytes:?}");
    }
}

#[tokio::test]
async fn a_client_beyond_the_limit_is_refused_until_another_leaves() {
    let stand = Stand::with_options(|options| options.connections_max = 2).await;
    let both = stand.both().await;
    assert!(Client::log_in(stand.port, "app", "a").await.err().unwrap().starts_with("F 53300"));
    drop(both);
    until("room", async || Client::log_in(stand.port, "app", "a").await.ok()).await;
}

/// The shell reads no more into a full buffer.
#[test]
fn a_message_of_a_gigabyte_is_streamed_and_waits_for_a_slow_reader() {
    let (mut proxy, piece, pieces) = (Proxy::default(), vec![b' '; 1 << 16], 16_000);
    let head = |kind| [&[kind], &u32::try_from(4 + (pieces << 16)).unwrap().to_be_bytes()[..]].concat();
    proxy.from_client.extend(head(b'Q'));
    for to_server in [true, false] {
        let (mut written, mut passed) = (0, 0);
        for turn in 0.. {
            let from = if to_server { &mut proxy.from_client } else { &mut proxy.from_server };
            if from.len() < BUFFER_MAX && written < pieces {
                from.extend_from_slice(&piece);
                written += 1;
            }
            assert_eq!(proxy.advance(), Ok(None));
            let to = if to_server { &mut proxy.to_server } else { &mut proxy.to_client };
            assert!(to.len() < 4 * BUFFER_MAX);
            if turn % 9 == 0 {
                passed += to.len();
                to.clear();
            }
            if passed == 5 + (pieces << 16) {
                break;
            }
        }
        proxy.from_server.extend(head(b'D'));
    }
}

#[test]
fn calls_wait_for_a_slow_reader() {
    let mut proxy = Proxy::default();
    let mut calls = 0;
    while calls < BUFFER_MAX {
        proxy.from_client.extend(query("SELECT pactum.catch_up('')"));
        let Ok(Some(_)) = proxy.advance() else { break };
        proxy.answer("ok");
        calls += 1;
    }
    assert!(calls > 0 && proxy.to_client.len() < 2 * BUFFER_MAX, "{calls} calls");

    proxy.to_client.clear();
    assert!(matches!(proxy.advance(), Ok(Some(_))));
}
