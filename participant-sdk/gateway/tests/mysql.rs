//! MySQL and MariaDB behind the gateway. Each test runs on all kinds of server that are [under test](MysqlKind::under_test).

mod aborts;
mod branches;
mod logins;
mod packets;
mod replicas;

use std::sync::atomic::{AtomicU32, Ordering};

use pactum::Pactum;
use pactum_gateway::{ClientTls, Database, Gateway, Listener, Options};
use pactum_test_kit::mysql::{self, MysqlKind, MysqlServer};
use pactum_test_kit::wait::{soon, until};
use pactum_test_kit::{Shop, Sql as _};
use pactum_timers::NEVER;
use pactum_timers::gateway::{ATTACH_WITHIN, FIRST_ANSWER_WITHIN, FIRST_LOOK_WITHIN};
use sqlx::mysql::MySqlDatabaseError;
use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, MySqlPool, Row as _};
use tokio::net::TcpListener;

use crate::client::Client;
use crate::stand::{listen, server};

/// Runs a test on each kind of server, with a new stand.
async fn on_each(test: impl AsyncFn(Stand)) {
    for kind in MysqlKind::under_test() {
        test(Stand::on(mysql::shared(kind), Options::default()).await).await;
    }
}

/// A gateway with PostgreSQL as `orders`, which also has the log, and MySQL or MariaDB as `stock`.
struct Stand {
    gateway: Gateway,
    postgres_port: u16,
    port: u16,
    shop: Shop,
    kind: MysqlKind,
    /// The name of `stock` at its server, and of the account that may use it, whose password is `secret`.
    name: String,
    /// For the gateway's account, which has all rights.
    url: String,
    direct: MySqlPool,
}

impl Stand {
    async fn on(mysql: &MysqlServer, options: Options) -> Self {
        Self::through(mysql, options, str::to_owned).await
    }

    /// `change` gets the URL of `stock`, and returns the one for the gateway.
    async fn through(mysql: &MysqlServer, options: Options, change: impl FnOnce(&str) -> String) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("stock{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let mut admin = MySqlConnection::connect(&mysql.url("shop")).await.unwrap();
        admin
            .run(&format!(
                "CREATE DATABASE {name}; CREATE TABLE {name}.items (id INT PRIMARY KEY); \
                 CREATE USER {name} IDENTIFIED BY 'secret'; GRANT ALL ON {name}.* TO {name}"
            ))
            .await;

        let (shop, url) = (Shop::open_on(server()).await, mysql.url(&name));
        let (gateway, postgres_port, port) = start(&shop, &change(&url), options).await;
        let direct = MySqlPool::connect_lazy(&url).unwrap();
        Self { gateway, postgres_port, port, shop, kind: mysql.kind(), name, url, direct }
    }

    fn url_at(&self, port: u16) -> String {
        format!("mysql://{0}:secret@localhost:{port}/{0}", self.name)
    }

    async fn stock(&self) -> Session {
        Session(MySqlConnection::connect(&self.url_at(self.port)).await.unwrap())
    }

    /// Begins a root in `orders` that has inserted this item. Also returns the options with which `stock` joins it.
    async fn root(&self, id: i32) -> (Client, String) {
        let mut orders = Client::log_in(self.postgres_port, "app", "orders").await.unwrap();
        orders.run("BEGIN").await;
        let context = orders.run("SELECT pactum.enter('timeout_ms=600000')").await;
        orders.insert(id).await;
        (orders, format!("enter('context={context}')"))
    }

    /// A root in `orders` and a joined branch in `stock`, which have both inserted this item.
    async fn open(&self, id: i32) -> (Client, Session) {
        let ((orders, enter), mut stock) = (self.root(id).await, self.stock().await);
        stock.call(&enter).await;
        stock.insert(id).await;
        (orders, stock)
    }

    /// The items of `orders` and `stock`, once no branch has a lock.
    async fn items(&self) -> [Vec<i32>; 2] {
        let unlocked = async || self.direct.try_run("SELECT id FROM items FOR UPDATE NOWAIT").await;
        until("the end of all locks", unlocked).await;
        let [orders, _] = self.shop.items().await;
        [orders, self.direct.column("SELECT id FROM items ORDER BY id").await]
    }

    /// Waits until so many statements with this beginning run in `stock`.
    async fn running(&self, start: &str, count: i64) {
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE '{start}%'"
        );
        until("the statement", async || self.direct.value::<i64>(&sql).await == count).await;
    }
}

/// Returns the gateway, and its ports for PostgreSQL and for `stock`.
async fn start(shop: &Shop, stock: &str, options: Options) -> (Gateway, u16, u16) {
    for timer in [&FIRST_ANSWER_WITHIN, &ATTACH_WITHIN, &FIRST_LOOK_WITHIN] {
        timer.set(NEVER);
    }
    let orders = format!("postgres://app:secret@localhost:{}/{}", server().port(), shop.orders.name);
    let databases = vec![Database::new("orders", &orders).unwrap(), Database::new("stock", stock).unwrap()];
    let pactum = Pactum::embedded_strict(&shop.orders.url).await.unwrap();
    let gateway = Gateway::start(pactum, databases, options).await.unwrap();
    let ports = (listen(&gateway).await, listen_for_stock(&gateway, None).await);
    (gateway, ports.0, ports.1)
}

async fn listen_for_stock(gateway: &Gateway, tls: Option<ClientTls>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    assert!(gateway.listen_for("stock", Listener::Tcp(listener), tls));
    port
}

/// Commits a root of PostgreSQL with these branches, and returns the answer's first message.
async fn commit(root: &mut Client, branches: &str) -> String {
    root.run(&format!("SELECT pactum.finish('{branches}')")).await;
    root.ask("COMMIT").await.remove(0)
}

const COMMITTED: &str = "C COMMIT";

/// A client of `stock`.
struct Session(MySqlConnection);

impl Session {
    /// Returns the first value, or the error as `NUMBER SQLSTATE MESSAGE`.
    async fn ask(&mut self, sql: &str) -> Result<String, String> {
        match soon(sql, sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut self.0)).await {
            Ok(rows) => Ok(rows.first().map_or_default(|row| row.get_unchecked(0))),
            Err(sqlx::Error::Database(error)) => {
                let error: &MySqlDatabaseError = error.downcast_ref();
                Err(format!("{} {} {}", error.number(), error.code().unwrap_or_default(), error.message()))
            }
            Err(error) => Err(format!("lost: {error}")),
        }
    }

    async fn run(&mut self, sql: &str) -> String {
        self.ask(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Checks that the statement fails with an error that has all these words.
    async fn fails(&mut self, sql: &str, words: &[&str]) {
        let answer = self.ask(sql).await;
        assert!(
            answer.as_ref().is_err_and(|error| words.iter().all(|it| error.contains(it))),
            "{sql}: {answer:?}"
        );
    }

    async fn call(&mut self, call: &str) -> String {
        self.run(&format!("SELECT pactum.{call}")).await
    }

    async fn insert(&mut self, id: i32) {
        self.run(&format!("INSERT INTO items VALUES ({id})")).await;
    }

    /// Prepares a joined branch, and returns its name.
    async fn prepare(&mut self) -> String {
        let branch = self.call("finish('')").await;
        assert_eq!(self.call("commit()").await, "prepared");
        branch
    }

    /// Commits an item in a transaction that has only this root.
    async fn commit_item(&mut self, id: i32) {
        self.call("enter('')").await;
        self.insert(id).await;
        self.call("finish('')").await;
        assert_eq!(self.call("commit()").await, "committed");
    }
}
