//! A database fails behind two gateways. Each has a coordinator inside, and no setting for its peer.

use pactum_postgres_server::PostgresServer;
use serde_json::Value;
use sqlx::{Connection as _, PgConnection};
use tokio::runtime::Runtime;

use super::{admin, document, gateway, json, only_problem, problems_when, until_no_problem};
use crate::support::running::Running;
use crate::support::{ask_at, assert_exit, stdout, until};

/// Two servers, of which `orders` has the log.
struct Shop {
    gateways: [Running; 2],
    orders: PostgresServer,
    stock: PostgresServer,
    runtime: Runtime,
}

impl Shop {
    fn open() -> Self {
        let [orders, stock] = ["orders", "stock"].map(|name| {
            let server = PostgresServer::start().unwrap();
            server.create_database(name).unwrap();
            server.psql(name, "CREATE TABLE sales (number int)").unwrap();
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
        self.gateways.each_ref().map(admin)
    }

    fn stock_host(&self) -> String {
        format!("127.0.0.1:{}", self.stock.port())
    }

    /// Does all of a sale through one gateway, except for the COMMIT in `orders`. Returns the session that can send it.
    fn begin(&self, gateway: usize) -> Result<PgConnection, sqlx::Error> {
        const INSERT: &str = "INSERT INTO sales VALUES (1)";
        let clients = self.gateways[gateway].1["clients"].as_str().unwrap();
        let port = clients.rsplit_once(':').unwrap().1;
        let connect = async |server: &PostgresServer, name| {
            let url = server.url(name).replace(&format!(":{}/", server.port()), &format!(":{port}/"));
            let mut session = PgConnection::connect(&url).await?;
            sqlx::raw_sql("BEGIN").execute(&mut session).await.map(|_| session)
        };

        self.runtime.block_on(async {
            let mut root = connect(&self.orders, "orders").await?;
            let context: String = sqlx::query_scalar("SELECT pactum.begin(300)").fetch_one(&mut root).await?;
            sqlx::raw_sql(INSERT).execute(&mut root).await?;

            let mut inner = connect(&self.stock, "stock").await?;
            let join = sqlx::query_scalar("SELECT pactum.join($1)").bind(context);
            let branch: String = join.fetch_one(&mut inner).await?;
            sqlx::raw_sql(INSERT).execute(&mut inner).await?;
            sqlx::raw_sql("COMMIT").execute(&mut inner).await?;

            sqlx::query("SELECT pactum.include($1)").bind(branch).execute(&mut root).await?;
            Ok(root)
        })
    }

    fn commit(&self, mut root: PgConnection) -> Result<(), sqlx::Error> {
        self.runtime.block_on(async move { sqlx::raw_sql("COMMIT").execute(&mut root).await.map(drop) })
    }

    fn sell(&self, gateway: usize) -> Result<(), sqlx::Error> {
        self.commit(self.begin(gateway)?)
    }
}

fn sales(server: &PostgresServer, database: &str) -> String {
    server.psql(database, "SELECT count(*) FROM sales").unwrap().trim().to_owned()
}

#[test]
fn a_database_that_is_down_is_one_problem_at_both_gateways_and_one_action_frees_all_locks() {
    let shop = Shop::open();
    let [one, two] = shop.admins();
    let begun: Vec<_> = (0..8).map(|number| until("a sale begins", || shop.begin(number % 2).ok())).collect();

    // An outage aborts undecided transactions. So stock first only holds up their commits, by waiting for a standby.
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

    let page = stdout(&ask_at(two, &["status"]));
    assert!(page.starts_with("CRITICAL  database_down:stock\n") && !page.contains("WAITS SINCE"), "{page}");
    assert!(page.contains("2 gateways"), "{page}");
    assert_exit(&ask_at(two, &["check"]), 2);
    let participants = document(two, &["participant", "list"]);
    let stock = participants["participants"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["resource"] == "stock")
        .unwrap();
    assert_eq!((&stock["host"], &stock["problems"][0]), (&problem["host"], &problem["id"]));
    let found = json(&ask_at(two, &["doctor", "-o", "json"]));
    assert_eq!(found["findings"][0]["what"], problem["id"], "{found:#}");
    assert_eq!(sales(&shop.orders, "orders"), "0");

    document(one, &["problem", "unblock", "stock", "--reason", "stock is down until noon", "--yes"]);
    assert_eq!(sales(&shop.orders, "orders"), "8");
    let audit = document(two, &["audit", "list"]);
    let kinds: Vec<&Value> =
        audit["entries"].as_array().unwrap().iter().map(|entry| &entry["kind"]).collect();
    assert_eq!(kinds, ["done", "begun"]);

    // The commits out of order may have lost updates, so that problem outlasts the outage.
    shop.stock.restart().unwrap();
    shop.stock.set("synchronous_standby_names", "").unwrap();
    until("stock has committed", || (sales(&shop.stock, "stock") == "8").then_some(()));
    let suspect = only_problem(two, |problem| {
        problem["kind"] == "rows_suspect" && problem["transactions_affected"] == 8
    });
    document(two, &["problem", "dismiss", suspect["id"].as_str().unwrap(), "--reason", "compared", "--yes"]);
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

    // Only the first gateway has clients.
    let names_it = |problem: &Value| {
        problem["part"] == "stock" && problem["cause"].as_str().unwrap().contains("max_prepared_transactions")
    };
    for admin in shop.admins() {
        problems_when(admin, |problems| {
            shop.sell(0).unwrap_err();
            matches!(problems, [only] if names_it(only))
        });

        let check = ask_at(admin, &["check"]);
        assert_exit(&check, 2);
        for page in [stdout(&check), stdout(&ask_at(admin, &["status"]))] {
            let first = page.split("\n\n").next().unwrap();
            assert!(
                first.contains("max_prepared_transactions") && first.contains(&shop.stock_host()),
                "{page}"
            );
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

    shop.orders.psql("orders", "ALTER TABLE pactum.notes RENAME content TO damaged").unwrap();
    let problem = only_problem(admin, |problem| problem["id"] == "notes_missing:log");
    assert!(problem["cause"].as_str().unwrap().contains("content"), "{problem}");
    assert_exit(&ask_at(admin, &["check"]), 1);

    shop.orders.psql("orders", "ALTER TABLE pactum.notes RENAME damaged TO content").unwrap();
    until_no_problem(admin);
}
