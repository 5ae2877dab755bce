//! A gateway drains before it stops.

use std::time::Duration;

use pactum_gateway::{Database, Options};
use pactum_process::wait::eventually;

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
        let connecting = async || tokio::net::TcpStream::connect(("127.0.0.1", port)).await.err();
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
