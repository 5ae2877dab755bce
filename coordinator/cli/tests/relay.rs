//! `pactum relay` and `pactum outbox`, with clients that have no SDK.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use pactum_test_kit::Psql as _;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Ran, Running, SOON, Site, gateway_on, pactum, psql, relay, run, server_with, until};

/// A webhook that passes on bodies of three bytes, and rejects `bad`.
pub(crate) fn receiver() -> (String, mpsc::Receiver<String>) {
    let (listener, (got, bodies)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten().map(BufReader::new) {
            socket.by_ref().lines().map_while(Result::ok).find(String::is_empty);
            let mut body = String::new();
            socket.by_ref().take(3).read_to_string(&mut body).unwrap();
            let status = if body == "bad" { 422 } else { got.send(body).map_or(500, |()| 200) };
            write!(socket.get_mut(), "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
                .unwrap();
        }
    });
    (url, bodies)
}

pub(crate) fn outbox(database: &str, arguments: &[&str]) -> Ran {
    run(&[&["outbox"], arguments, &["--database", database]].concat())
}

#[test]
fn a_client_of_the_gateway_publishes_and_an_operator_frees_its_key() {
    let ((server, url), (hook, bodies)) = (server_with("orders"), receiver());
    outbox(&url, &["install"]).exits(0);
    let gateway = Running::start(gateway_on(&url, &[&format!("orders={url}")]));
    for (body, end) in [("one", "COMMIT"), ("not", "ROLLBACK"), ("bad", "COMMIT"), ("two", "COMMIT")] {
        let publish = format!("SELECT pactum_participant.publish('events', 'orders', '{body}', key => 'a')");
        psql(&server, &gateway.through(&url), &["BEGIN", "SELECT pactum.begin()", &publish, end]).exits(0);
    }
    assert_eq!(server.sql("orders", "SELECT count(branch) FROM pactum_participant.outbox"), "3");
    let list = || outbox(&url, &["list", "-o", "json"]).json();
    assert_eq!(list()["destinations"][0]["has_relay"], false);

    let reader = "CREATE ROLE reader LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA pactum TO reader; \
                  GRANT SELECT ON ALL TABLES IN SCHEMA pactum TO reader";
    server.sql("orders", reader);
    let log = format!("postgres://reader:secret@127.0.0.1:{}/orders", server.port());
    let no_rounds = pactum_timers::variable(&[(pactum_timers::relay::REJECTED_PAUSE, pactum_timers::NEVER)]);
    let options = ["--log", &log, "--monitor-listen", "127.0.0.1:0"];
    let mut relay = Running::start(relay(&url, &hook, &options).envs([no_rounds]));
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "one");
    let tried = |attempts: u32| {
        let is_tried = |message: &Value| message["state"] == "rejected" && message["attempts"] == attempts;
        let first = || Some(list()["messages"][0].take()).filter(is_tried);
        until("a rejection", first)["id"].as_str().unwrap().to_owned()
    };
    let id = tried(1);
    outbox(&url, &["list"]).prints("rejected  status 422");
    let metrics = relay.monitor("/metrics").body;
    assert!(metrics.contains("pactum_messages_rejected{destination=\"events\"} 1"), "{metrics}");
    let alerts = include_str!("../../../docs/monitoring/outbox-alerts.yaml");
    let used = alerts
        .split(|it: char| !it.is_ascii_lowercase() && it != '_')
        .filter(|word| word.starts_with("pactum_"));
    assert_eq!(used.inspect(|name| assert!(metrics.contains(&format!("{name}{{")), "{name}")).count(), 4);

    outbox(&url, &["retry", &id]).exits(0);
    assert_eq!(tried(2), id);
    outbox(&url, &["drop", &id, "--reason", "a test"]).exits(2);
    outbox(&url, &["drop", &id, "--reason", "a test", "--yes"]).exits(0);
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "two");
    outbox(&url, &["retry", &id]).exits(3);
    relay.stop(Signal::TERM);
    assert_eq!(list()["destinations"], serde_json::json!([]));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs NATS: tests/run all")]
fn mistakes_are_refused_at_the_start_and_show_no_secret() {
    let (_server, url) = server_with("orders");
    let nats = pactum_postgres_server::Broker::nats().unwrap();
    let nats = format!("nats://me:hidden@{}", nats.address());
    for (more, exit, words) in [
        (&["--to", &nats, "--at-once", "-vvv"][..], 1, "pactum outbox install"),
        (&["--to", "http://127.0.0.1:1/"], 2, "--at-once"),
        (&["--to", "amqp://me:hidden@127.0.0.1:1", "--at-once"], 2, "nats://"),
        (&["--to", "http://me:hidden@127.0.0.1:1/", "--at-once"], 2, "no login"),
        (&["--to", "http://127.0.0.1:1/", "--at-once"], 1, "pactum outbox install"),
        (&["--to", "http://127.0.0.1:1/", "--log", "sqlite:log.db"], 2, "--coordinator"),
    ] {
        let output = run(&[&["relay", "--database", &url, "--destination", "events"], more].concat());
        output.exits(exit).says(words).omits("hidden");
    }
}

#[test]
fn new_passwords_and_secrets_in_its_files_are_followed() {
    let Site { server, home } = Site::start(&[]);
    let sql = |sql: &str| server.sql("postgres", sql);
    let url = |password: &str| format!("postgres://relay:{password}@127.0.0.1:{}/postgres", server.port());
    let [old, new] = ["YWFh", "YmJi"].map(|key| format!("whsec_{}\r\n", key.repeat(8)));
    sql("CREATE ROLE relay SUPERUSER LOGIN PASSWORD 'old'");
    outbox(&url("old"), &["install"]).exits(0);
    run(&["log", "migrate", "--log", &url("old")]).exits(0);
    let (login, secrets, hook) = (
        home.write("login", url("old")),
        home.write("secrets", &old),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let to = format!("http://{}/", hook.local_addr().unwrap());
    let files = ["--database-file", &login, "--log-file", &login, "--credentials", &secrets];
    let options =
        ["relay", "--destination=events", "--monitor-listen=127.0.0.1:0", "--to", &to, "-o", "json"];
    let relay = Running::start(pactum(&options).args(files));

    sql("ALTER ROLE relay PASSWORD 'new'");
    sql("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'relay'");
    home.write("login", url("new"));
    home.write("secrets", old + &new);
    sql("SELECT pactum_participant.publish('events', 't', '')");
    hook.set_nonblocking(true).unwrap();
    until("a request with two signatures", || {
        let head = BufReader::new(hook.accept().ok()?.0).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).find(|line| line.matches(" v1,").count() == 2)
    });
    until("it reads the log", || relay.monitor("/health/ready").status == 200);
}

/// A message for a topic that the broker lacks must wait there. One for a topic that it has must leave the outbox.
fn relays_to(to: &str, credentials: &[&str]) {
    let (server, url) = server_with("orders");
    outbox(&url, &["install"]).exits(0);
    server.sql(
        "orders",
        "SELECT pactum_participant.publish('events', topic, '') FROM unnest('{orders,no!}'::text[]) topic",
    );
    let _relay = Running::start(relay(&url, to, credentials).arg("--at-once"));
    let left = || server.sql("orders", "SELECT topic FROM pactum_participant.outbox");
    until("one message is sent", || left() == "no!");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs NATS: tests/run all")]
async fn it_sends_to_nats() {
    use pactum_relay::async_nats::{connect, jetstream};
    let broker = pactum_postgres_server::Broker::nats().unwrap();
    jetstream::new(connect(broker.address()).await.unwrap()).create_stream("orders").await.unwrap();
    relays_to(&format!("nats://{}", broker.address()), &[]);
}

#[test]
#[cfg(feature = "kafka")]
#[ignore = "tests/full brokers"]
fn it_sends_to_kafka() {
    let jars = std::env::var_os("PACTUM_KAFKA_JARS").unwrap();
    let (broker, folder) =
        (pactum_postgres_server::Broker::kafka(jars.as_ref()).unwrap(), crate::support::Folder::new());
    let settings = folder.write("settings", "# for this test\r\nclient.id = relay\r\n");
    relays_to(&format!("kafka://{}", broker.address()), &["--credentials", &settings]);
}
