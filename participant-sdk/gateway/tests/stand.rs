//! A gateway in this process, with an embedded coordinator and the databases `a` and `b`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum::Pactum;
use pactum_gateway::{Database, Gateway, Listener, Options};
use pactum_postgres_server::PostgresServer;
use pactum_process::wait::{eventually, until_ok};
use pactum_timers::NEVER;
use pactum_timers::gateway::{ATTACH_WITHIN, FIRST_ANSWER_WITHIN, FIRST_LOOK_WITHIN};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::net::TcpListener;

use crate::client::Client;

/// Writes a file in the server's data directory, as the server's user.
pub(crate) fn write_file(server: &PostgresServer, name: &str, text: &str) {
    let lines = format!("SELECT string_to_table('{text}', chr(10))");
    server.psql("postgres", &format!("COPY ({lines}) TO PROGRAM 'umask 077; cat > {name}'")).unwrap();
}

/// The password `secret`, hashed once. The usual 4096 rounds would be repeated at each login.
const STORED_PASSWORD: &str = "SCRAM-SHA-256$1:c2FsdCBmb3IgYSB0ZXN0Lg==$\
    OnYYUUjqrDMAWSZjihVQRUFRLbHVsX57Ee5a4p8oTw0=:JsvCBZtP0nifNL4H9KEtMW6gjy5pAtM7DrKGGY52Puo=";

/// A server with the logins `app` and `other`, which send their passwords in clear text, `scram`, and `trusted`, which needs
/// none.
pub(crate) fn start_server(settings: &[(&str, &str)]) -> PostgresServer {
    let server = PostgresServer::start_with(settings).unwrap();
    let roles = ["app", "other", "scram", "trusted"]
        .map(|role| format!("CREATE ROLE {role} LOGIN PASSWORD '{STORED_PASSWORD}'"));
    server.psql("postgres", &roles.join("; ")).unwrap();
    let hba = ["app,other all password", "trusted all trust", "all all scram-sha-256"];
    write_file(&server, "pg_hba.conf", &hba.map(|rule| format!("host all {rule}")).join("\n"));
    server.set("log_min_messages", "warning").unwrap();
    server
}

pub(crate) fn server() -> &'static PostgresServer {
    static SERVER: OnceLock<PostgresServer> = OnceLock::new();
    SERVER.get_or_init(|| start_server(&[("max_connections", "300")]))
}

const TABLES: &str = "CREATE TABLE items (id int PRIMARY KEY); CREATE VIEW no_copy AS SELECT 1 AS id; \
    CREATE TABLE once (id int UNIQUE DEFERRABLE INITIALLY DEFERRED); GRANT ALL ON items, once, no_copy TO PUBLIC";

pub(crate) struct Stand {
    pub(crate) gateway: Gateway,
    pub(crate) pactum: Pactum,
    pub(crate) port: u16,
    /// The names at the server.
    pub(crate) names: [String; 2],
    /// For the superuser, without the gateway.
    pub(crate) direct: [PgPool; 2],
}

impl Stand {
    pub(crate) async fn start() -> Self {
        Self::with(server(), Options::default(), |name, url| Database::new(name, url).unwrap()).await
    }

    /// `database` gets the name, and a URL with the login `app`.
    pub(crate) async fn with(
        server: &PostgresServer,
        options: Options,
        database: impl Fn(&str, &str) -> Database,
    ) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let names = ["a", "b"].map(|name| format!("{name}_{number}"));
        let urls = names.each_ref().map(|name| server.create_database(name).unwrap());
        let direct = urls.each_ref().map(|url| PgPool::connect_lazy(url).unwrap());
        for pool in &direct {
            sqlx::raw_sql(TABLES).execute(pool).await.unwrap();
        }
        Self::on(server, names, direct, options, database).await
    }

    /// Another gateway with the same log and databases.
    pub(crate) async fn second(&self) -> Self {
        let database = |name: &str, url: &str| Database::new(name, url).unwrap();
        Self::on(server(), self.names.clone(), self.direct.clone(), Options::default(), database).await
    }

    async fn on(
        server: &PostgresServer,
        names: [String; 2],
        direct: [PgPool; 2],
        options: Options,
        database: impl Fn(&str, &str) -> Database,
    ) -> Self {
        // Tests begin with a gateway that is ready, however long that takes.
        FIRST_ANSWER_WITHIN.set(NEVER);
        ATTACH_WITHIN.set(NEVER);
        FIRST_LOOK_WITHIN.set(NEVER);
        let pactum = Pactum::embedded(server.url(&names[0])).await.unwrap();
        let url = |name| format!("postgres://app:secret@localhost:{}/{name}", server.port());
        let databases = vec![database("a", &url(&names[0])), database("b", &url(&names[1]))];
        let gateway = Gateway::start(pactum.clone(), databases, options).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        gateway.listen(Listener::Tcp(listener));
        Self { gateway, pactum, port, names, direct }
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
        let branch = b.join(&a.begin().await).await;
        a.include(&branch).await;
        for client in [&mut a, &mut b] {
            client.run(&format!("INSERT INTO items VALUES ({id})")).await;
        }
        (a, b)
    }

    /// The items of both databases, once no branch has a lock.
    pub(crate) async fn items(&self) -> [Vec<i32>; 2] {
        items(&self.direct).await
    }

    /// Waits until so many sessions of a database wait for a lock.
    pub(crate) async fn waiting(&self, database: usize, count: i64) {
        let ask = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        let found =
            async || sqlx::query_scalar::<_, i64>(ask).fetch_one(&self.direct[database]).await.unwrap();
        eventually("a wait for a lock", async || (found().await == count).then_some(())).await;
    }

    pub(crate) async fn send(&self, database: usize, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&self.direct[database]).await.unwrap();
    }

    /// Whether the metrics have this line.
    pub(crate) fn counts(&self, line: &str) -> bool {
        self.gateway.metrics().lines().any(|found| found.strip_prefix("pactum_gateway_") == Some(line))
    }
}

pub(crate) async fn items(direct: &[PgPool; 2]) -> [Vec<i32>; 2] {
    let mut all = [Vec::new(), Vec::new()];
    for (pool, items) in direct.iter().zip(&mut all) {
        let is_free = "SELECT 1; LOCK items, once IN EXCLUSIVE MODE NOWAIT";
        let locking =
            async || sqlx::raw_sql(is_free).execute(pool).await.map(drop).map_err(|error| error.to_string());
        until_ok("the end of all locks", locking).await;
        *items = sqlx::query_scalar("SELECT id FROM items ORDER BY id").fetch_all(pool).await.unwrap();
    }
    all
}

pub(crate) const NONE: [[i32; 0]; 2] = [[], []];
