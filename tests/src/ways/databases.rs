//! The databases of a way, read directly. Their rows and locks are the judge.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::ensure;
use pactum::Lease;
use pactum_postgres_server::{MysqlKind, MysqlServer, PostgresServer};
use pactum_process::host_and_port;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::SOON;
use sqlx::{Connection as _, MySqlConnection, PgConnection, PgPool};

use super::messages;
use super::program::Program;
use super::session::Session;
use super::way::Way;

/// The rows of `items` in each database, as `id amount`, followed by the other values that are not NULL.
pub(super) type Rows = Vec<Vec<String>>;

const ITEMS: &str = "\
CREATE TABLE items (
    id INT PRIMARY KEY, amount INT NOT NULL, large INT, price FLOAT4, moment DATE, ratio FLOAT8, note TEXT
);
INSERT INTO items (id, amount) VALUES (0, 0)";

/// `conflict()` fails every second time. A sequence is not rolled back, and neither is `AUTO_INCREMENT`.
const OF_POSTGRES: &str = "\
ALTER TABLE items ADD data bytea;
CREATE TABLE once (id int UNIQUE DEFERRABLE INITIALLY DEFERRED);
GRANT ALL ON items, once TO tenant;
CREATE SCHEMA tenant; CREATE TABLE tenant.items AS TABLE items;
CREATE SEQUENCE tries;
CREATE FUNCTION conflict() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    IF nextval('tries') % 2 = 1 THEN RAISE serialization_failure; END IF; RETURN 0;
END $$";

const OF_MYSQL: &str = "\
ALTER TABLE items ADD data BLOB, CONVERT TO CHARACTER SET utf8mb4;
CREATE TABLE tries (number INT AUTO_INCREMENT PRIMARY KEY);
CREATE FUNCTION conflict() RETURNS INT DETERMINISTIC BEGIN
    INSERT INTO tries VALUES (NULL);
    IF LAST_INSERT_ID() % 2 = 1 THEN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1205; END IF; RETURN 0;
END";

/// Tests that share a server race to make it.
const TENANT: &str =
    "DO $$ BEGIN CREATE ROLE tenant; EXCEPTION WHEN duplicate_object OR unique_violation THEN NULL; END $$";

const FIRST_PASSWORD: &str = "first";

/// That password as PostgreSQL stores it (RFC 5803), with one iteration. The usual 4096 would be computed for each connection.
const FIRST_SECRET: &str = "SCRAM-SHA-256$1:c2FsdA==$b6blYIadMDWG7OHeycu2fM2fzcepSqCnWWcZQLZa1Ws=:\
     8rFMvdTpC1IBSuIoEjXZONv51WECKAhffkKWGIIlQ8A=";

static MYSQL: LazyLock<MysqlServer> = LazyLock::new(|| {
    let kind = MysqlKind::under_test().pop().expect("there is one");
    MysqlServer::start(kind).unwrap_or_else(|error| panic!("{error}"))
});

enum Database {
    Postgres(PgConnection),
    Mysql(MySqlConnection),
}

/// A service's user in both databases. At PostgreSQL it is no superuser, since that may end all branches.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) name: String,
    pub(super) password: &'static str,
}

impl Login {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        Self { name: format!("service_{}", NEXT.fetch_add(1, Ordering::Relaxed)), password: FIRST_PASSWORD }
    }

    /// The URL with this login.
    pub(super) fn url(&self, url: &str) -> String {
        let (scheme, _) = url.split_once("://").expect("it is a URL");
        let (_, address) = url.rsplit_once('@').expect("it has a login");
        format!("{scheme}://{}:{}@{address}", self.name, self.password)
    }
}

/// The name of a URL's database.
pub(super) fn name(url: &str) -> &str {
    url.rsplit('/').next().expect("there is a last part")
}

pub(super) struct Databases {
    /// For the administrator.
    pub(super) urls: Vec<String>,
    all: Vec<Database>,
    has_messages: bool,
}

impl Databases {
    /// Makes one on each of these servers. Returns them, and the login that owns them.
    pub(super) async fn create(way: Way, servers: &[&PostgresServer]) -> anyhow::Result<(Self, Login)> {
        let mut databases = Self { urls: Vec::new(), all: Vec::new(), has_messages: way == Way::Messages };
        for (place, server) in servers.iter().enumerate() {
            let is_mysql = way == Way::MariaDb && place == 1;
            let (url, database) =
                if is_mysql { Database::mysql().await? } else { Database::postgres(server).await? };
            databases.urls.push(url);
            databases.all.push(database);
        }
        let login = databases.add_login("tenant").await?;
        for (database, url) in databases.all.iter_mut().zip(&databases.urls) {
            let (name, owner) = (name(url), &login.name);
            let sql = match database {
                Database::Postgres(_) => format!(
                    "ALTER DATABASE {name} OWNER TO {owner}; SET LOCAL ROLE {owner}; {ITEMS}; {OF_POSTGRES}"
                ),
                Database::Mysql(_) => format!("{ITEMS}; {OF_MYSQL}"),
            };
            database.session().send(&sql).await?;
        }
        if way.has_last_branch() {
            let grant = |what| format!("ALTER DEFAULT PRIVILEGES GRANT ALL ON {what} TO {};", login.name);
            databases.all[0].session().send(&["SCHEMAS", "TABLES"].map(grant).concat()).await?;
        }
        for url in databases.urls.iter().filter(|_| databases.has_messages) {
            messages::install(&PgPool::connect(&login.url(url)).await?).await?;
        }
        let pool = PgPool::connect(&login.url(&databases.urls[0])).await?;
        Lease::install(&pool).await?;
        pool.close().await;
        Ok((databases, login))
    }

    /// Whether a branch has written a commit into the log in the first database.
    pub(super) async fn had_last_branch(&self) -> anyhow::Result<bool> {
        let mut log = PgConnection::connect(&self.urls[0]).await?;
        Ok(sqlx::query_scalar::<_, i64>(crate::evidence::COUNT_LAST_BRANCHES).fetch_one(&mut log).await? > 0)
    }

    /// Makes a login that is a member of this role at PostgreSQL.
    pub(super) async fn add_login(&mut self, role: &str) -> anyhow::Result<Login> {
        let login = Login::new();
        let Login { name, password } = &login;
        self.send_to_servers(
            &format!("CREATE ROLE {name} LOGIN PASSWORD '{FIRST_SECRET}' IN ROLE {role}"),
            &format!("CREATE USER {name} IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO {name}"),
        )
        .await?;
        Ok(login)
    }

    pub(super) async fn set_password(&mut self, Login { name, password }: &Login) -> anyhow::Result<()> {
        self.send_to_servers(
            &format!("ALTER ROLE {name} PASSWORD '{password}'"),
            &format!("ALTER USER {name} IDENTIFIED BY '{password}'"),
        )
        .await
    }

    async fn send_to_servers(&mut self, postgres: &str, mysql: &str) -> anyhow::Result<()> {
        let mut servers = BTreeSet::new();
        for (database, url) in self.all.iter_mut().zip(&self.urls) {
            if servers.insert(host_and_port(url)) {
                let sql = if matches!(database, Database::Mysql(_)) { mysql } else { postgres };
                database.session().send(sql).await?;
            }
        }
        Ok(())
    }

    /// Needed after the restart of a server.
    pub(super) async fn connect_again(&mut self) -> anyhow::Result<()> {
        self.all = Worker::connect(self).await?.0;
        Ok(())
    }

    /// Changes the types of three columns. The narrow ones round or refuse many values.
    pub(super) async fn set_columns(&mut self, is_wide: bool) -> anyhow::Result<()> {
        for database in &mut self.all {
            let (alter, to, time) = match database {
                Database::Postgres(_) => ("ALTER", "TYPE", "TIMESTAMP"),
                Database::Mysql(_) => ("MODIFY", "", "DATETIME(6)"),
            };
            let [large, price, moment] =
                if is_wide { ["BIGINT", "DECIMAL(40, 10)", time] } else { ["INT", "FLOAT4", "DATE"] };
            let sql = format!(
                "ALTER TABLE items {alter} large {to} {large}, {alter} price {to} {price}, {alter} moment {to} {moment}"
            );
            database.session().send(&sql).await?;
        }
        Ok(())
    }

    /// Waits until no branch is open or prepared and all messages have arrived, and returns the rows.
    pub(super) async fn settled(&mut self) -> anyhow::Result<Rows> {
        let deadline = tokio::time::Instant::now() + SOON;
        for database in &mut self.all {
            while let Err(error) = database.is_free().await {
                ensure!(tokio::time::Instant::now() < deadline, "a lock is left: {error}");
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            while self.has_messages
                && let Err(error) = database.session().send(messages::JUDGE).await
            {
                ensure!(tokio::time::Instant::now() < deadline, "{error}");
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        }
        self.rows().await
    }

    async fn rows(&mut self) -> anyhow::Result<Rows> {
        Ok(futures::future::try_join_all(self.all.iter_mut().map(Database::rows)).await?)
    }

    /// Sends a statement to all.
    pub(super) async fn send(&mut self, sql: &str) -> anyhow::Result<()> {
        for database in &mut self.all {
            database.session().send(sql).await?;
        }
        Ok(())
    }

    /// The rows after the program in one plain transaction of each database, which is then rolled back. `None` if it
    /// cannot commit.
    pub(super) async fn locally(&mut self, program: &Program) -> anyhow::Result<Option<Rows>> {
        self.send("BEGIN").await?;
        let rows = self.perform(program).await.ok();
        self.send("ROLLBACK").await?;
        Ok(rows)
    }

    async fn perform(&mut self, program: &Program) -> anyhow::Result<Rows> {
        for part in &program.parts {
            self.all[part.database].session().perform_part(part).await?;
        }
        ensure!(!program.fails);
        for database in &mut self.all {
            if matches!(database, Database::Postgres(_)) {
                database.session().send("SET CONSTRAINTS ALL IMMEDIATE").await?;
            }
        }
        self.rows().await
    }
}

/// Takes jobs from one database, and reads the others. It does not use Pactum.
pub(super) struct Worker(Vec<Database>);

impl Worker {
    pub(super) async fn connect(databases: &Databases) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        for url in &databases.urls {
            all.push(if url.starts_with("mysql:") {
                Database::Mysql(MySqlConnection::connect(url).await?)
            } else {
                Database::Postgres(PgConnection::connect(url).await?)
            });
        }
        Ok(Self(all))
    }

    /// Each job of the outer database must have its row in the inner one. Returns how many there are.
    pub(super) async fn look(&mut self, outer: usize, inner: usize) -> anyhow::Result<usize> {
        let jobs: Vec<i32> = match &mut self.0[outer] {
            Database::Postgres(connection) => {
                sqlx::query_scalar("SELECT id FROM items WHERE id > 0 FOR UPDATE SKIP LOCKED")
                    .fetch_all(connection)
                    .await?
            }
            // MariaDB 10.5 has no SKIP LOCKED.
            Database::Mysql(connection) => {
                sqlx::query_scalar("SELECT id FROM items WHERE id > 0").fetch_all(connection).await?
            }
        };
        let rows = self.0[inner].rows().await?;
        for job in &jobs {
            ensure!(
                rows.iter().any(|row| row.starts_with(&format!("{job} "))),
                "a worker has taken job {job} before its rows were there"
            );
        }
        Ok(jobs.len())
    }
}

impl Database {
    async fn postgres(server: &PostgresServer) -> anyhow::Result<(String, Self)> {
        let url = postgres::database(server, "way");
        let mut database = Self::Postgres(PgConnection::connect(&url).await?);
        database.session().send(TENANT).await?;
        // A custom plan refuses a value that is out of range even if no row gets it, and a generic one does not. So the
        // result of a statement would depend on how often its session has run it.
        let set = "SET plan_cache_mode = force_custom_plan";
        database.session().send(&format!("ALTER DATABASE {} {set}; {set}", name(&url))).await?;
        Ok((url, database))
    }

    async fn mysql() -> anyhow::Result<(String, Self)> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("way_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let mut database = Self::Mysql(MySqlConnection::connect(&MYSQL.url("")).await?);
        database.session().send(&format!("CREATE DATABASE {name}; USE {name}")).await?;
        Ok((MYSQL.url(&name), database))
    }

    fn session(&mut self) -> Session<'_> {
        match self {
            Self::Postgres(connection) => Session::Postgres(connection),
            Self::Mysql(connection) => Session::Mysql(connection),
        }
    }

    /// Fails if a branch holds a lock.
    async fn is_free(&mut self) -> anyhow::Result<u64> {
        let sql = match self {
            Self::Postgres(_) => {
                "LOCK items, once IN EXCLUSIVE MODE NOWAIT; \
                 SELECT 1 / (count(*) = 0)::int FROM pg_prepared_xacts WHERE database = current_database()"
            }
            Self::Mysql(_) => "SELECT id FROM items FOR UPDATE NOWAIT",
        };
        self.session().send(sql).await
    }

    async fn rows(&mut self) -> sqlx::Result<Vec<String>> {
        match self {
            Self::Postgres(connection) => {
                let rows = sqlx::query_scalar(
                    "SELECT concat_ws(' ', id, amount, 'large=' || large, 'price=' || price, 'moment=' || moment, \
                     'ratio=' || ratio, 'note=' || note, 'data=' || data::text) FROM public.items ORDER BY id",
                );
                rows.fetch_all(connection).await
            }
            Self::Mysql(connection) => {
                let rows = sqlx::query_scalar(
                    "SELECT concat_ws(' ', id, amount, concat('large=', large), concat('price=', price), \
                     concat('moment=', moment), concat('ratio=', ratio), concat('note=', note), \
                     concat('data=', hex(data))) FROM items ORDER BY id",
                );
                rows.fetch_all(connection).await
            }
        }
    }
}
