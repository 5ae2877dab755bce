//! A gateway in this process, with an embedded coordinator and the databases `a` and `b`.

use std::sync::OnceLock;

use pactum::Pactum;
use pactum_gateway::{Database, Gateway, Listener, Options};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::{Psql as _, Shop, Sql as _, postgres};
use pactum_timers::NEVER;
use pactum_timers::gateway::{ATTACH_WITHIN, FIRST_ANSWER_WITHIN, FIRST_LOOK_WITHIN};
use tokio::net::TcpListener;

use crate::client::Client;

/// Writes a file in the server's data directory, as the server's user.
pub(crate) fn write_file(server: &PostgresServer, name: &str, text: &str) {
    let lines = format!("SELECT string_to_table('{text}', chr(10))");
    server.sql("postgres", &format!("COPY ({lines}) TO PROGRAM 'umask 077; cat > {name}'"));
}

/// A server with the logins `app` and `other`, which send their passwords in clear text, `scram`, and `trusted`, which needs
/// none.
pub(crate) fn start_server() -> PostgresServer {
    let server = postgres::own(&[]);
    let roles = ["app", "other", "scram", "trusted"]
        .map(|role| format!("CREATE ROLE {role} LOGIN PASSWORD '{}'", postgres::STORED_PASSWORD));
    server.sql("postgres", &roles.join("; "));
    let hba = ["app,other all password", "trusted all trust", "all all scram-sha-256"];
    write_file(&server, "pg_hba.conf", &hba.map(|rule| format!("host all {rule}")).join("\n"));
    server.set("log_min_messages", "warning").unwrap();
    server
}

pub(crate) fn server() -> &'static PostgresServer {
    static SERVER: OnceLock<PostgresServer> = OnceLock::new();
    SERVER.get_or_init(start_server)
}

pub(crate) fn as_given(name: &str, url: &str) -> Database {
    Database::new(name, url).unwrap()
}

/// Lets a gateway listen on a free port, and returns the port.
pub(crate) async fn listen(gateway: &Gateway) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    gateway.listen(Listener::Tcp(listener));
    port
}

pub(crate) struct Stand {
    pub(crate) gateway: Gateway,
    pub(crate) pactum: Pactum,
    pub(crate) port: u16,
    /// The databases behind `a` and `b`, for the superuser and without the gateway.
    pub(crate) shop: Shop,
}

impl Stand {
    pub(crate) async fn start() -> Self {
        Self::with_options(|_| {}).await
    }

    /// Like [`Self::start`], and logs a client in to this database.
    pub(crate) async fn with_client(database: &str) -> (Self, Client) {
        let stand = Self::start().await;
        let client = stand.client(database).await;
        (stand, client)
    }

    /// Like [`Self::start`], and logs a client in to each of the databases `a` and `b`.
    pub(crate) async fn with_both() -> (Self, Client, Client) {
        let stand = Self::start().await;
        let (a, b) = stand.both().await;
        (stand, a, b)
    }

    pub(crate) async fn with_options(change: impl FnOnce(&mut Options)) -> Self {
        let mut options = Options::default();
        change(&mut options);
        Self::on(server(), Shop::open_on(server()).await, options, as_given).await
    }

    /// `database` gets the name, and a URL with the login `app`.
    pub(crate) async fn with(server: &PostgresServer, database: impl Fn(&str, &str) -> Database) -> Self {
        Self::on(server, Shop::open_on(server).await, Options::default(), database).await
    }

    /// Another gateway with the same log and databases.
    pub(crate) async fn second(&self) -> Self {
        Self::on(server(), self.shop.clone(), Options::default(), as_given).await
    }

    async fn on(
        server: &PostgresServer,
        shop: Shop,
        options: Options,
        database: impl Fn(&str, &str) -> Database,
    ) -> Self {
        // Tests begin with a gateway that is ready, however long that takes.
        FIRST_ANSWER_WITHIN.set(NEVER);
        ATTACH_WITHIN.set(NEVER);
        FIRST_LOOK_WITHIN.set(NEVER);
        let pactum = Pactum::embedded_strict(&shop.orders.url).await.unwrap();
        let url = |name| format!("postgres://app:secret@localhost:{}/{name}", server.port());
        let databases = vec![database("a", &url(&shop.orders.name)), database("b", &url(&shop.stock.name))];
        let gateway = Gateway::start(pactum.clone(), databases, options).await.unwrap();
        let port = listen(&gateway).await;
        Self { gateway, pactum, port, shop }
    }

    pub(crate) async fn client(&self, database: &str) -> Client {
        Client::log_in(self.port, "app", database).await.unwrap()
    }

    pub(crate) async fn both(&self) -> (Client, Client) {
        (self.client("a").await, self.client("b").await)
    }

    /// A root in `a` and a joined branch in `b`, which have both inserted this item. Nothing has committed.
    pub(crate) async fn open(&self, id: i32) -> (Client, Client) {
        self.open_with(self, id).await
    }

    /// The same with the branch at another gateway.
    pub(crate) async fn open_with(&self, other: &Self, id: i32) -> (Client, Client) {
        let (mut a, mut b) = (self.client("a").await, other.client("b").await);
        a.begin_with(&mut b).await;
        for client in [&mut a, &mut b] {
            client.insert(id).await;
        }
        (a, b)
    }

    /// Like [`open`](Self::open), after the COMMIT of the joined branch. That branch is prepared.
    pub(crate) async fn prepared(&self, id: i32) -> (Client, Client) {
        let (a, mut b) = self.open(id).await;
        b.run("COMMIT").await;
        (a, b)
    }

    /// Like [`prepared`](Self::prepared), at another gateway. Then it makes the log unreadable, so that this gateway cannot tell
    /// whether that transaction has committed. Returns the other gateway and the transaction's root.
    pub(crate) async fn unclear(&self, id: i32) -> (Self, Client) {
        let other = self.second().await;
        let (root, _) = other.prepared(id).await;
        self.send(0, "ALTER TABLE pactum.decisions RENAME decision TO unreadable").await;
        (other, root)
    }

    /// Undoes what [`unclear`](Self::unclear) has done to the log.
    pub(crate) async fn repair_log(&self) {
        self.send(0, "ALTER TABLE pactum.decisions RENAME unreadable TO decision").await;
    }

    /// The items of both databases, once no branch has a lock.
    pub(crate) async fn items(&self) -> [Vec<i32>; 2] {
        self.shop.items().await
    }

    /// Waits until so many sessions of a database wait for a lock.
    pub(crate) async fn waiting(&self, database: usize, count: usize) {
        postgres::until_sessions(self.shop.databases()[database], postgres::WAITS_FOR_LOCK, count).await;
    }

    pub(crate) async fn send(&self, database: usize, sql: &str) {
        self.shop.databases()[database].run(sql).await;
    }

    /// Whether the metrics have this line.
    pub(crate) fn counts(&self, line: &str) -> bool {
        self.gateway.metrics().lines().any(|found| found.strip_prefix("pactum_gateway_") == Some(line))
    }
}

pub(crate) const NONE: [[i32; 0]; 2] = [[], []];
