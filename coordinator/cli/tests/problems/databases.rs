//! Tests the problems that are listed when a database fails behind two gateways. Each gateway has an embedded
//! coordinator. The two share a decision log, but neither is configured with the other's address.
//!
//! A *sale* is a transaction that inserts one row into each of the databases `orders` and `stock`.

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use serde_json::Value;
use sqlx::PgConnection;
use tokio::runtime::Runtime;

use super::{gateway, only_problem, problems_when, until_no_problem};
use crate::support::{Running, ask_at, document_at, find, server_with, until};

/// Two gateways in front of the databases `orders` and `stock`. Each database has a server of its own, and `orders`
/// also holds the decision log.
struct Shop {
    gateways: [Running; 2],
    orders: PostgresServer,
    stock: PostgresServer,
    runtime: Runtime,
}

impl Shop {
    fn open() -> Self {
        let [orders, stock] = ["orders", "stock"].map(|name| {
            let (server, _) = server_with(name);
            server.sql(name, "CREATE TABLE sales (number int)");
            server
        });
        let gateways = [(); 2].map(|()| {
            gateway(&[
                "--admin-listen=127.0.0.1:0",
                "--set=finished_bound=100ms",
                &format!("--log={}", orders.url("orders")),
                &format!("--database=orders={}", orders.url("orders")),
                &format!("--database=stock={}", stock.url("stock")),
            ])
        });
        Self { gateways, orders, stock, runtime: Runtime::new().unwrap() }
    }

    fn admins(&self) -> [&str; 2] {
        self.gateways.each_ref().map(Running::admin)
    }

    fn stock_host(&self) -> String {
        format!("127.0.0.1:{}", self.stock.port())
    }

    /// Runs a sale through the gateway with this index, but leaves out the final COMMIT in `orders`. Returns the
    /// connection to `orders`, on which the caller can send that COMMIT.
    fn begin(&self, gateway: usize) -> Result<PgConnection, sqlx::Error> {
        let urls = [self.orders.url("orders"), self.stock.url("stock")]
            .map(|url| self.gateways[gateway].through(&url));
        self.runtime.block_on(crate::gateway::begin_in_both(urls, ["INSERT INTO sales VALUES (1)"; 2]))
    }

    fn commit(&self, mut root: PgConnection) -> Result<(), sqlx::Error> {
        self.runtime.block_on(async move { sqlx::raw_sql("COMMIT").execute(&mut root).await.map(drop) })
    }

    fn sell(&self, gateway: usize) -> Result<(), sqlx::Error> {
        self.commit(self.begin(gateway)?)
    }
}

#[test]
fn a_database_that_is_down_is_one_problem_at_both_gateways_and_one_action_frees_all_locks() {
    let shop = Shop::open();
    let [one, two] = shop.admins();
    let begun: Vec<_> = (0..8).map(|number| until("a sale begins", || shop.begin(number % 2).ok())).collect();

    // The sales must be decided before `stock` is killed, because an outage aborts undecided transactions. So first
    // make `stock` wait for a standby that does not exist, which only blocks the commits of its branches.
    shop.stock.set("synchronous_standby_names", "absent").unwrap();
    for root in begun {
        shop.commit(root).unwrap();
    }
    shop.stock.kill().unwrap();

    let is_whole =
        |problem: &Value| problem["id"] == "database_down:stock" && problem["transactions_affected"] == 8;
    let problem = until("both answer alike", || {
        let [first, second] = [one, two].map(|admin| only_problem(admin, is_whole));
        (first == second).then_some(first)
    });
    assert_eq!(problem["host"], shop.stock_host());

    let page = ask_at(two, &["status"]).stdout;
    assert!(page.starts_with("CRITICAL  database_down:stock\n") && !page.contains("WAITS SINCE"), "{page}");
    assert!(page.contains("2 gateways"), "{page}");
    ask_at(two, &["check"]).exits(2);
    let participants = document_at(two, &["participant", "list"]);
    let stock = find(&participants["participants"], "resource", "stock");
    assert_eq!((&stock["host"], &stock["problems"][0]), (&problem["host"], &problem["id"]));
    let found = ask_at(two, &["doctor", "-o", "json"]).json();
    assert_eq!(found["findings"][0]["what"], problem["id"], "{found:#}");
    assert_eq!(shop.orders.count("orders", "sales"), 0);

    document_at(one, &["problem", "unblock", "stock", "--reason", "stock is down until noon", "--yes"]);
    assert_eq!(shop.orders.count("orders", "sales"), 8);
    let audit = document_at(two, &["audit", "list"]);
    let of_operators = audit["entries"].as_array().unwrap().iter().filter(|entry| entry["act"] != "notice");
    assert_eq!(Vec::from_iter(of_operators.map(|entry| &entry["kind"])), ["done", "begun"]);

    // `unblock` has committed `orders` before `stock`, against the commit order, which may have lost updates. The
    // problem `rows_suspect` warns of that, and stays listed after `stock` is back.
    shop.stock.restart().unwrap();
    shop.stock.set("synchronous_standby_names", "").unwrap();
    until("stock has committed", || shop.stock.count("stock", "sales") == 8);
    let suspect = only_problem(two, |problem| {
        problem["kind"] == "rows_suspect" && problem["transactions_affected"] == 8
    });
    let id = suspect["id"].as_str().unwrap();
    let plan = document_at(two, &["problem", "dismiss", id, "--dry-run"]);
    assert!(plan.to_string().contains("an earlier check of the rows may miss it"), "{plan}");
    document_at(two, &["problem", "dismiss", id, "--reason", "compared", "--yes"]);
    for admin in [one, two] {
        until_no_problem(admin);
    }
}

#[test]
fn check_and_status_name_a_database_that_cannot_prepare_until_it_can_again() {
    let shop = Shop::open();
    let restart_with = |prepared_max| {
        shop.stock.set("max_prepared_transactions", prepared_max).unwrap();
        shop.stock.restart().unwrap();
    };
    restart_with("0");

    // All sales go through the first gateway, but both gateways must list the problem.
    let names_it = |problem: &Value| {
        problem["part"] == "stock" && problem["cause"].as_str().unwrap().contains("max_prepared_transactions")
    };
    for admin in shop.admins() {
        problems_when(admin, |problems| {
            shop.sell(0).unwrap_err();
            matches!(problems, [only] if names_it(only))
        });

        let check = ask_at(admin, &["check"]).exits(2);
        for page in [check.stdout, ask_at(admin, &["status"]).stdout] {
            let first = page.split("\n\n").next().unwrap();
            let words = ["max_prepared_transactions", &shop.stock_host()];
            assert!(words.iter().all(|word| first.contains(word)), "{page}");
        }
    }

    restart_with("10");
    until("a sale commits", || shop.sell(0).ok());
    for admin in shop.admins() {
        until_no_problem(admin);
    }
}

#[test]
fn notes_that_cannot_be_read_are_a_problem_until_they_can() {
    let shop = Shop::open();
    let [admin, _] = shop.admins();
    until("a sale commits", || shop.sell(0).ok());

    shop.orders.sql("orders", "ALTER TABLE pactum.notes RENAME content TO damaged");
    let problem = only_problem(admin, |problem| problem["id"] == "notes_missing:log");
    assert!(problem["cause"].as_str().unwrap().contains("content"), "{problem}");
    ask_at(admin, &["check"]).exits(1);

    shop.orders.sql("orders", "ALTER TABLE pactum.notes RENAME damaged TO content");
    until_no_problem(admin);
}
