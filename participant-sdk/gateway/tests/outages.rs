//! What happens to plain sessions while their database is down, and when it is back.

use std::time::Duration;

use pactum::Pactum;
use pactum_gateway::{Database, Gateway, Options};
use pactum_test_kit::proxy::{Proxy, Weather};
use pactum_test_kit::wait::eventually;
use pactum_test_kit::{Psql as _, Shop};

use crate::client::{Client, query};
use crate::stand::{listen, server};

/// A gateway that reaches its one database through a proxy.
struct Site {
    proxy: Proxy,
    port: u16,
    shop: Shop,
    _gateway: Gateway,
}

impl Site {
    async fn start(parameters: &str) -> Self {
        let site = Self::without_branch(parameters).await;
        let mut client = site.client().await;
        client.begin().await;
        client.run("ROLLBACK").await;
        site
    }

    async fn without_branch(parameters: &str) -> Self {
        let (shop, proxy) = (Shop::open_on(server()).await, Proxy::start(server().port()).await);
        let config = pactum::embedded::Config { unknown_bound: Duration::from_secs(4), ..Default::default() };
        let pactum = Pactum::embedded_strict_with(&shop.orders.url).config(config).start().await.unwrap();
        let url = format!("postgres://app:secret@{}/{}?{parameters}", proxy.address(), shop.stock.name);
        let databases = vec![Database::new("b", &url).unwrap()];
        let gateway = Gateway::start(pactum, databases, Options::default()).await.unwrap();
        Self { proxy, port: listen(&gateway).await, shop, _gateway: gateway }
    }

    async fn client(&self) -> Client {
        eventually("a login", async || Client::log_in(self.port, "app", "b").await.ok()).await
    }

    /// Holds back all data, lets the client send a statement, and returns when the gateway has listed the database as down.
    async fn outage_during(&self, client: &mut Client, statement: &str) {
        let mut witness = self.client().await;
        self.proxy.set_weather(Weather::Lost, 100);
        client.send(&query(statement)).await;
        assert!(witness.ask("SELECT 1").await[0].starts_with('F'));
    }
}

#[tokio::test]
async fn begin_is_no_work_that_has_begun() {
    let site = Site::start("").await;
    let (mut empty, mut beginning, mut delayed) =
        (site.client().await, site.client().await, site.client().await);
    empty.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    // After a branch, the gateway answers a BEGIN itself.
    delayed.begin().await;
    delayed.run("ROLLBACK").await;
    site.outage_during(&mut beginning, "BEGIN READ ONLY").await;

    delayed.run("BEGIN").await;
    for client in [&mut empty, &mut delayed] {
        client.send(&query("SELECT 2")).await;
    }
    for client in [&mut empty, &mut beginning, &mut delayed] {
        assert!(client.next().await.unwrap().starts_with('F'));
        assert!(client.report.contains("b is down"), "{}", client.report);
    }
}

#[tokio::test]
async fn a_branch_is_refused_without_the_server_that_is_listed_as_down() {
    let site = Site::start("").await;
    let mut clients = Vec::new();
    for has_had_branch in [false, true] {
        for call in ["BEGIN; SELECT pactum.enter()", "SELECT pactum.enter()", "SELECT pactum.begin()"] {
            let mut client = site.client().await;
            if has_had_branch {
                client.begin().await;
                client.run("ROLLBACK").await;
            }
            if !call.starts_with("BEGIN") {
                client.run("BEGIN").await;
            }
            clients.push((client, call));
        }
    }
    site.outage_during(&mut site.client().await, "SELECT 2").await;

    // The server stays silent, so an answer proves that nothing has waited for it.
    for (mut client, call) in clients {
        client.send(&query(call)).await;
        assert_eq!(client.next().await.unwrap(), "F 08006", "{call}");
    }
}

#[tokio::test]
async fn a_session_at_a_replaced_machine_is_closed_in_a_database_that_has_had_no_branch() {
    let site = Site::without_branch("").await;
    let mut dead = site.client().await;
    let process = dead.run("SELECT pg_backend_pid()").await;
    // By then the gateway has seen that logins name their real processes.
    tokio::time::sleep(2 * pactum_timers::gateway::VANISHED_EVERY.get()).await;
    site.outage_during(&mut dead, "SELECT 2").await;
    site.proxy.fall_silent();
    server().sql(&site.shop.stock.name, &format!("SELECT pg_terminate_backend({process})"));
    site.proxy.heal(false);
    assert_eq!(dead.next().await, None);
}

#[tokio::test]
async fn after_an_outage_only_sessions_without_a_server_process_are_closed() {
    let site = Site::start("").await;
    let mut dead = site.client().await;
    let process = dead.run("SELECT pg_backend_pid()").await;
    site.outage_during(&mut dead, "SELECT 2").await;
    site.proxy.fall_silent();
    server().sql(&site.shop.stock.name, &format!("SELECT pg_terminate_backend({process})"));
    site.proxy.heal(false);
    assert_eq!(dead.next().await, None);

    // This connection is only held up, as by a network that comes back.
    let mut living = site.client().await;
    living.run("BEGIN; SELECT 2").await;
    site.outage_during(&mut living, "SELECT 3 FROM pg_sleep(4)").await;
    site.proxy.heal(false);
    assert!(living.answers().await.contains(&String::from("D 3")));
}

/// Linux treats a peer that reads nothing like one that acknowledges nothing.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_user_timeout_of_the_url_ends_the_session_of_a_client_that_takes_no_bytes() {
    let site = Site::start("tcp_user_timeout=2000").await;
    let mut client = site.client().await;
    let process = client.run("SELECT pg_backend_pid()").await;
    client.send(&query("SELECT repeat('x', 1 << 20) FROM generate_series(1, 200)")).await;
    let left = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {process}");
    eventually("the end of its process", async || (server().sql("postgres", &left) == "0").then_some(()))
        .await;
}

/// Released gateways start with any value.
#[tokio::test]
async fn a_malformed_user_timeout_does_not_stop_the_start() {
    for value in ["6s", "-1", "", "3000000000"] {
        Database::new("b", &format!("postgres://localhost/b?tcp_user_timeout={value}")).unwrap();
    }
}
