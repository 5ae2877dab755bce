//! `pactum relay` and `pactum outbox`, with clients that have no SDK.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output};
use std::sync::mpsc;

use pactum_postgres_server::PostgresServer;
use pactum_process::wait::SOON;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::running::Running;
use crate::support::{assert_exit, run, send, stderr, stdout, until, wait};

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

fn outbox(database: &str, arguments: &[&str]) -> Output {
    run(&[&["outbox"], arguments, &["--database", database]].concat())
}

#[test]
fn a_client_of_the_gateway_publishes_and_an_operator_frees_its_key() {
    let (server, (hook, bodies)) = (PostgresServer::start().unwrap(), receiver());
    let url = server.create_database("orders").unwrap();
    assert_exit(&outbox(&url, &["install"]), 0);
    let free =
        ["--listen", "--monitor-listen", "--admin-listen"].map(|option| [option, "127.0.0.1:0"]).concat();
    let gateway = Running::start(
        &[&["gateway", "--log", &url, "--database", &format!("orders={url}")], &free[..]].concat(),
    );
    let through = url.replace(pactum_process::host_and_port(&url), gateway.1["clients"].as_str().unwrap());
    for (body, end) in [("one", "COMMIT"), ("not", "ROLLBACK"), ("bad", "COMMIT"), ("two", "COMMIT")] {
        let publish = format!("SELECT pactum_participant.publish('events', 'orders', '{body}', key => 'a')");
        let mut psql = Command::new(server.bin().join("psql"));
        psql.args(["-X", &through, "-c", "BEGIN", "-c", "SELECT pactum.begin()", "-c", &publish, "-c", end]);
        assert_exit(&psql.output().unwrap(), 0);
    }
    assert_eq!(server.psql("orders", "SELECT count(branch) FROM pactum_participant.outbox").unwrap(), "3");
    let list = || serde_json::from_str::<Value>(&stdout(&outbox(&url, &["list", "-o", "json"]))).unwrap();
    assert_eq!(list()["destinations"][0]["has_relay"], false);

    let reader = "CREATE ROLE reader LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA pactum TO reader; \
                  GRANT SELECT ON ALL TABLES IN SCHEMA pactum TO reader";
    server.psql("orders", reader).unwrap();
    let log = format!("postgres://reader:secret@127.0.0.1:{}/orders", server.port());
    let relay = ["relay", "--database", &url, "--destination", "events", "--to", &hook, "--log", &log];
    let no_rounds = pactum_timers::variable(&[(pactum_timers::relay::REJECTED_PAUSE, pactum_timers::NEVER)]);
    let mut relay = crate::support::pactum(&relay);
    let mut relay = Running::spawn(relay.args(["--monitor-listen", "127.0.0.1:0"]).envs([no_rounds]));
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "one");
    let tried = |attempts: u32| {
        let first = || {
            Some(list()["messages"][0].clone())
                .filter(|it| it["state"] == "rejected" && it["attempts"] == attempts)
        };
        until("a rejection", first)["id"].as_str().unwrap().to_owned()
    };
    let id = tried(1);
    assert!(stdout(&outbox(&url, &["list"])).contains("rejected  status 422"));
    let metrics = format!("{}/metrics", relay.1["monitor"].as_str().unwrap());
    let metrics = stdout(&Command::new("curl").args(["-s", "--noproxy", "*", &metrics]).output().unwrap());
    assert!(metrics.contains("pactum_messages_rejected{destination=\"events\"} 1"), "{metrics}");
    let alerts = include_str!("../../../docs/monitoring/outbox-alerts.yaml");
    let used = alerts
        .split(|it: char| !it.is_ascii_lowercase() && it != '_')
        .filter(|word| word.starts_with("pactum_"));
    assert_eq!(used.inspect(|name| assert!(metrics.contains(&format!("{name}{{")), "{name}")).count(), 4);

    assert_exit(&outbox(&url, &["retry", &id]), 0);
    assert_eq!(tried(2), id);
    assert_exit(&outbox(&url, &["drop", &id, "--reason", "a test"]), 2);
    assert_exit(&outbox(&url, &["drop", &id, "--reason", "a test", "--yes"]), 0);
    assert_eq!(bodies.recv_timeout(SOON).unwrap(), "two");
    assert_exit(&outbox(&url, &["retry", &id]), 3);
    send(&relay.0, Signal::TERM);
    assert!(wait(&mut relay.0).success());
    assert_eq!(list()["destinations"], serde_json::json!([]));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs NATS: tests/run all")]
fn mistakes_are_refused_at_the_start_and_show_no_secret() {
    let server = PostgresServer::start().unwrap();
    let url = server.create_database("orders").unwrap();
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
        assert_exit(&output, exit);
        assert!(
            stderr(&output).contains(words) && !stderr(&output).contains("hidden"),
            "{}",
            stderr(&output)
        );
    }
}

#[test]
fn new_passwords_and_secrets_in_its_files_are_followed() {
    let (server, home) = (PostgresServer::start().unwrap(), tempfile::tempdir().unwrap());
    let sql = |sql: &str| server.psql("postgres", sql).unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(home.path().join(name), text).unwrap();
        home.path().join(name).to_str().unwrap().to_owned()
    };
    let url = |password: &str| format!("postgres://relay:{password}@127.0.0.1:{}/postgres", server.port());
    let [old, new] = ["YWFh", "YmJi"].map(|key| format!("whsec_{}\r\n", key.repeat(8)));
    sql("CREATE ROLE relay SUPERUSER LOGIN PASSWORD 'old'");
    assert_exit(&outbox(&url("old"), &["install"]), 0);
    assert_exit(&run(&["log", "migrate", "--log", &url("old")]), 0);
    let (login, secrets, hook) =
        (write("login", &url("old")), write("secrets", &old), TcpListener::bind("127.0.0.1:0").unwrap());
    let to = format!("http://{}/", hook.local_addr().unwrap());
    let files = ["--database-file", &login, "--log-file", &login, "--credentials", &secrets];
    let relay = Running::start(
        &[&["relay", "--destination=events", "--monitor-listen=127.0.0.1:0", "--to", &to], &files[..]]
            .concat(),
    );

    sql("ALTER ROLE relay PASSWORD 'new'");
    sql("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'relay'");
    write("login", &url("new"));
    write("secrets", &(old + &new));
    sql("SELECT pactum_participant.publish('events', 't', '')");
    hook.set_nonblocking(true).unwrap();
    until("a request with two signatures", || {
        let head = BufReader::new(hook.accept().ok()?.0).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).find(|line| line.matches(" v1,").count() == 2)
    });
    let ready = format!("{}/health/ready", relay.1["monitor"].as_str().unwrap());
    let asked = || Command::new("curl").args(["-sf", "--noproxy", "*", &ready]).output().unwrap();
    until("it reads the log", || asked().status.success().then_some(()));
}

/// A message for a topic that the broker lacks must wait there. One for a topic that it has must leave the outbox.
fn relays_to(to: &str, credentials: &[&str]) {
    let server = PostgresServer::start().unwrap();
    let url = server.create_database("orders").unwrap();
    assert_exit(&outbox(&url, &["install"]), 0);
    server.psql("orders", "SELECT pactum_participant.publish('events', topic, '') FROM unnest('{orders,no!}'::text[]) topic").unwrap();
    let relay = ["relay", "--database", &url, "--destination", "events", "--to", to, "--at-once"];
    let _relay = Running::start(&[&relay, credentials].concat());
    let left = || server.psql("orders", "SELECT topic FROM pactum_participant.outbox").unwrap();
    until("one message is sent", || (left() == "no!").then_some(()));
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
    let (broker, settings) = (
        pactum_postgres_server::Broker::kafka(jars.as_ref()).unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    std::fs::write(&settings, "# for this test\r\nclient.id = relay\r\n").unwrap();
    relays_to(
        &format!("kafka://{}", broker.address()),
        &["--credentials", settings.path().to_str().unwrap()],
    );
}
