//! A gateway drains before it stops, and says so if a part of it has died.

use std::time::Duration;

use pactum::observe::{Observer, Step};
use pactum_test_kit::wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::client::Client;
use crate::stand::Stand;

#[tokio::test]
async fn nothing_is_refused_and_a_connection_ends_when_its_pool_checks_it() {
    let stand = Stand::with_options(|options| options.drain = Duration::from_hours(1)).await;
    let mut a = stand.client("a").await;
    let mut context = a.begin().await;
    let Stand { gateway, shop, port, .. } = stand;
    let stopping = tokio::spawn(gateway.stop());
    let mut b = Client::log_in(port, "app", "b").await.unwrap();
    for id in [1, 2] {
        a.include(&b.join(&context).await).await;
        for client in [&mut b, &mut a] {
            client.insert(id).await;
            client.run("SELECT 1").await;
            client.run("COMMIT").await;
        }
        let connecting = async || TcpStream::connect(("127.0.0.1", port)).await.err();
        until("the end of the listener", connecting).await;
        context = a.begin().await;
    }
    a.run("ROLLBACK").await;
    assert_eq!(a.ask("SELECT 1").await, ["F 57P01"]);
    assert_eq!(b.pipeline(&["-- ping"]).await, ["F 57P01"]);
    stopping.await.unwrap();
    assert_eq!(shop.items().await, [[1, 2], [1, 2]]);
}

#[tokio::test]
async fn other_connections_end_when_they_are_idle() {
    let (stand, mut idle, mut plain) = Stand::with_both().await;
    plain.run("BEGIN; INSERT INTO items VALUES (2)").await;
    assert_eq!(stand.gateway.not_ready(), [""; 0]);
    let Stand { gateway, shop, .. } = stand;
    let stopping = tokio::spawn(gateway.stop());
    assert_eq!(idle.answers().await, ["F 57P01"]);
    plain.run("COMMIT").await;
    assert_eq!(plain.answers().await, ["F 57P01"]);
    stopping.await.unwrap();
    assert_eq!(shop.items().await, [vec![], vec![2]]);
}

#[tokio::test]
async fn a_dead_task_fails_the_health_checks_and_another_gateway_ends_its_branch() {
    let observer = Observer::new(|step| assert!(!matches!(step, Step::PrepareReceived { .. }), "a defect"));
    let stand = Stand::with_options(|options| options.observer = observer).await;
    let monitor = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = monitor.local_addr().unwrap();
    stand.gateway.monitor(monitor);
    let (mut a, _b) = stand.prepared(1).await;
    let answers = a.ask("COMMIT").await;
    assert!(answers[0].starts_with(['E', 'F']), "{answers:?}");
    for path in ["live", "ready"] {
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe.write_all(format!("GET /health/{path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        let mut page = String::new();
        probe.read_to_string(&mut page).await.unwrap();
        assert!(page.contains(" 503 ") && page.contains("a defect"), "{page}");
    }
    let second = stand.second().await;
    drop(stand);
    assert_eq!(second.items().await, [[0; 0]; 2]);
}
