//! A gateway drains before it stops, and says so if a part of it has died.

use std::time::Duration;

use pactum::observe::{Observer, Step};
use pactum_gateway::{Database, Options};
use pactum_process::wait::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::client::{Client, extended, sync};
use crate::stand::{Stand, items, server};

#[tokio::test]
async fn nothing_is_refused_and_a_connection_ends_when_its_pool_checks_it() {
    let mut options = Options::default();
    options.drain = Duration::from_hours(1);
    let stand = Stand::with(server(), options, |name, url| Database::new(name, url).unwrap()).await;
    let mut a = stand.client("a").await;
    let mut context = a.begin().await;
    let Stand { gateway, direct, port, .. } = stand;
    let stopping = tokio::spawn(gateway.stop());
    let mut b = Client::log_in(port, "app", "b").await.unwrap();
    for id in [1, 2] {
        a.include(&b.join(&context).await).await;
        for client in [&mut b, &mut a] {
            client.run(&format!("INSERT INTO items VALUES ({id})")).await;
            client.run("SELECT 1").await;
            client.run("COMMIT").await;
        }
        let connecting = async || TcpStream::connect(("127.0.0.1", port)).await.err();
        eventually("the end of the listener", connecting).await;
        context = a.begin().await;
    }
    a.run("ROLLBACK").await;
    assert_eq!(a.ask("SELECT 1").await, ["F 57P01"]);
    assert_eq!(b.exchange(&[extended("-- ping"), sync()]).await, ["F 57P01"]);
    stopping.await.unwrap();
    assert_eq!(items(&direct).await, [[1, 2], [1, 2]]);
}

#[tokio::test]
async fn other_connections_end_when_they_are_idle() {
    let stand = Stand::start().await;
    let (mut idle, mut plain) = stand.both().await;
    plain.run("BEGIN; INSERT INTO items VALUES (2)").await;
    assert_eq!(stand.gateway.not_ready(), [""; 0]);
    let Stand { gateway, direct, .. } = stand;
    let stopping = tokio::spawn(gateway.stop());
    assert_eq!(idle.answers().await, ["F 57P01"]);
    plain.run("COMMIT").await;
    assert_eq!(plain.answers().await, ["F 57P01"]);
    stopping.await.unwrap();
    assert_eq!(items(&direct).await, [vec![], vec![2]]);
}

#[tokio::test]
async fn a_dead_task_fails_the_health_checks_and_another_gateway_ends_its_branch() {
    let mut options = Options::default();
    options.observer =
        Observer::new(|step| assert!(!matches!(step, Step::PrepareReceived { .. }), "a defect"));
    let stand = Stand::with(server(), options, |name, url| Database::new(name, url).unwrap()).await;
    let monitor = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = monitor.local_addr().unwrap();
    stand.gateway.monitor(monitor);
    let (mut a, mut b) = stand.open(1).await;
    b.run("COMMIT").await;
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
