//! What operators do with a gateway, and how much it bears.

#![allow(clippy::print_stdout, reason = "a full run shows the memory that was needed")]

use std::io::Write as _;
use std::process::{Command, Stdio};

use pactum_test_kit::Psql as _;
use rustix::process::Signal;
use sqlx::{Connection as _, PgConnection};

use super::{ORDER, Shop, TAKE_LAMP, url};
use crate::support::{Run as _, Running, column, gateway, pactum, until};

#[test]
fn operators_see_its_health_its_metrics_and_its_coordinator_and_stop_it() {
    let shop = Shop::open();
    let mut gateway = Running::start(shop.command());
    shop.through(&gateway, "orders", &ORDER).exits(0);
    for state in ["live", "ready"] {
        let page = gateway.monitor(&format!("/health/{state}"));
        assert_eq!((page.status, page.body), (200, format!("{state}\n")));
    }
    let (metrics, manual) =
        (gateway.monitor("/metrics").body, include_str!("../../../../docs/reference/gateway.md"));
    let committed = "pactum_gateway_branches_total{database=\"orders\",result=\"committed\"} 1\n";
    assert!(metrics.contains(committed), "{metrics}");
    for line in metrics.lines().filter(|line| line.starts_with("pactum_")) {
        assert!(manual.contains(&format!("| `{}` |", line.split(['{', ' ']).next().unwrap())), "{line}");
    }
    gateway.ask(&["participant", "list"]).prints("stock");
    gateway.stop(Signal::TERM);
}

#[test]
fn without_its_coordinator_it_relays_and_is_not_ready() {
    let (shop, directory) = (Shop::open(), tempfile::tempdir().unwrap());
    let coordinator = Running::dev(directory.path());
    let database = format!("orders={}", shop.url("orders"));
    let gateway = Running::start(gateway(&["--coordinator", coordinator.public(), "--database", &database]));
    shop.through(&gateway, "orders", &ORDER).exits(0);
    drop(coordinator);
    until("it is not ready", || {
        let page = gateway.monitor("/health/ready");
        page.status == 503 && page.body.ends_with("orders\n")
    });
    shop.through(&gateway, "orders", &ORDER).says("no transaction was begun");
    assert_eq!(shop.through(&gateway, "orders", &["SELECT count(*) FROM orders"]).stdout, "1\n");
}

#[tokio::test]
async fn gateways_with_an_address_for_peers_share_transactions() {
    let shop = Shop::open();
    let gateways = [(); 2].map(|()| Running::start(shop.command().arg("--peer-listen=127.0.0.1:0")));
    for gateway in &gateways {
        until("both coordinators", || {
            gateway.monitor("/metrics").body.contains("attached{database=\"stock\"} 2")
        });
    }
    let mut root = PgConnection::connect(&url(gateways[0].port(), "orders")).await.unwrap();
    for _ in 0..8 {
        let mut local = root.begin().await.unwrap();
        let context: String = sqlx::query_scalar(ORDER[1]).fetch_one(&mut *local).await.unwrap();
        sqlx::raw_sql(ORDER[2]).execute(&mut *local).await.unwrap();
        let work = ["BEGIN", &format!("SELECT pactum.join('{context}')"), TAKE_LAMP, "COMMIT"];
        let branch = shop.through(&gateways[1], "stock", &work).stdout;
        sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut *local).await.unwrap();
        local.commit().await.unwrap();
    }
    assert_eq!(shop.sold(), 8);
}

#[test]
fn it_passes_the_conformance_check() {
    let (shop, port) = (Shop::open(), pactum_process::Port::reserve().unwrap());
    let psql = format!("{} -XAtq {}", shop.0.bin().join("psql").display(), url(port.number(), "orders"));
    // It fails if it cannot join, and goes on after any other error.
    let work = |rest: &str| {
        let insert = "INSERT INTO orders (item) VALUES ('lamp')";
        let join = "SELECT pactum.join('$PACTUM_CONTEXT')";
        format!(
            "branch=$({psql} -c BEGIN -c \"{join}\" -c \"{insert}\" {rest}); [ \"$branch\" ] && echo \"pactum-enlisted: $branch\""
        )
    };
    let program = format!(
        "exec {} gateway --listen {} --monitor-listen 127.0.0.1:0 --coordinator $PACTUM_COORDINATOR --database orders={}",
        env!("CARGO_BIN_EXE_pactum"),
        port.address(),
        shop.url("orders")
    );
    let mut command = pactum(&["conformance", "-o", "json", "--database", &shop.url("orders")]);
    // The server writes more after the PREPARE, as it does by itself from time to time.
    let commit = "-c COMMIT -c '\\o /dev/null' -c \"SELECT pg_logical_emit_message(true, '', '')\"";
    command.args(["--work", &work(commit), "--failing-work", &work("-c 'SELECT 1/0' -c COMMIT")]);
    command.args(["--ending-work", &work("-c 'COMMIT; BEGIN' -c COMMIT"), "--abandoned-work", &work("")]);
    let output = command.args(["--", "sh", "-c", &program]).run();
    let report = output.exits(0).json();
    assert!(!column(&report["rules"], "result").iter().any(|result| *result == "broken"), "{report:#}");
    // Three rules need a branch that is still open. The tests of the gateway's crate have these cases.
    assert_eq!([&report["broken"], &report["not_checked"]], [0, 3], "{report:#}");
}

/// The most memory that the process has had, in MiB.
#[cfg(target_os = "linux")]
fn peak(gateway: &Running) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", gateway.child.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "tests/full gateway"]
fn a_copy_of_a_gigabyte_and_a_slow_reader_cost_no_memory() {
    let shop = Shop::open();
    let gateway = Running::start(shop.command());
    let through = url(gateway.port(), "orders");
    shop.through(&gateway, "orders", &ORDER).exits(0);
    let (before, psql) = (peak(&gateway), || Command::new(shop.0.bin().join("psql")));
    let copy = ["-X", &through, "-c", "COPY orders (item) FROM STDIN WHERE item = ''"];
    let mut writer = psql().args(copy).stdin(Stdio::piped()).spawn().unwrap();
    let (mut input, lines) = (writer.stdin.take().unwrap(), ("x".repeat(1023) + "\n").repeat(1024));
    (0..1024).for_each(|_| input.write_all(lines.as_bytes()).unwrap());
    drop(input);
    assert!(writer.wait().unwrap().success());
    let copy =
        ["-X", &through, "-c", "COPY (SELECT repeat('x', 1048575) FROM generate_series(1, 1024)) TO STDOUT"];
    let mut reader = psql().args(copy).stdout(Stdio::piped()).spawn().unwrap();
    let waiting = "pg_stat_activity WHERE wait_event = 'ClientWrite'";
    until("the server waits for the reader", || shop.0.count("orders", waiting) == 1);
    assert_eq!(std::io::copy(reader.stdout.as_mut().unwrap(), &mut std::io::sink()).unwrap(), 1 << 30);
    assert!(reader.wait().unwrap().success());
    println!("peak: {before} MiB before, {} MiB after", peak(&gateway));
    assert!(peak(&gateway) < before + 16);
}

#[tokio::test]
#[cfg(target_os = "linux")]
#[ignore = "tests/full gateway"]
async fn a_thousand_clients_commit_at_once() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let shop = Shop::with(&[("max_connections", "1100"), ("max_prepared_transactions", "1100")]);
    let gateway = Running::start(shop.command().arg("--set=timeout_default=5min"));
    let (before, mut clients) = (peak(&gateway), Vec::new());
    for _ in 0..1000 {
        clients.push(PgConnection::connect(&url(gateway.port(), "orders")).await.unwrap());
    }
    for sql in ORDER {
        let statements = clients.iter_mut().map(|client| sqlx::raw_sql(sql).execute(client));
        futures::future::try_join_all(statements).await.unwrap();
    }
    assert_eq!(shop.0.sql("orders", "SELECT count(*) FROM orders"), "1000");
    println!("peak: {before} MiB before, {} MiB after", peak(&gateway));
    assert!(peak(&gateway) < before + 256);
}
