//! The two databases of a way, read directly. Their rows and locks are the judge.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::ensure;
use pactum::Lease;
use pactum_postgres_server::{MysqlKind, MysqlServer};
use sqlx::{Connection as _, MySqlConnection, PgConnection, PgPool};

use super::Way;
use super::program::{End, Guard, Program, Session};
use crate::postgres;
use crate::wait::SOON;

/// The rows of `items` in each database, as `id amount`.
pub(super) type Rows = [Vec<String>; 2];

const ITEMS: &str =
    "CREATE TABLE items (id INT PRIMARY KEY, amount INT NOT NULL); INSERT INTO items VALUES (0, 0)";

/// `conflict()` fails every second time. A sequence is not rolled back, and neither is a `MyISAM` table.
const OF_POSTGRES: &str = "\
CREATE TABLE once (id int UNIQUE DEFERRABLE INITIALLY DEFERRED);
CREATE SCHEMA tenant; CREATE TABLE tenant.items AS TABLE items;
CREATE SEQUENCE tries;
CREATE FUNCTION conflict() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    IF nextval('tries') % 2 = 1 THEN RAISE serialization_failure; END IF; RETURN 0;
END $$";

const OF_MYSQL: &str = "\
CREATE TABLE tries (number INT) ENGINE = MyISAM;
CREATE FUNCTION conflict() RETURNS INT DETERMINISTIC BEGIN
    INSERT INTO tries VALUES (1);
    IF (SELECT count(*) FROM tries) % 2 = 1 THEN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1205; END IF; RETURN 0;
END";

static MYSQL: LazyLock<MysqlServer> = LazyLock::new(|| {
    let kind = MysqlKind::under_test().pop().expect("there is one");
    MysqlServer::start(kind).unwrap_or_else(|error| panic!("{error}"))
});

enum Database {
    Postgres(PgConnection),
    Mysql(MySqlConnection),
}

pub(super) struct Databases {
    pub(super) urls: [String; 2],
    both: [Database; 2],
}

impl Databases {
    pub(super) async fn create(way: Way) -> anyhow::Result<Self> {
        let (first_url, first) = Database::postgres().await?;
        let (second_url, second) =
            if way == Way::MariaDb { Database::mysql().await? } else { Database::postgres().await? };
        let pool = PgPool::connect(&first_url).await?;
        Lease::install(&pool).await?;
        pool.close().await;
        Ok(Self { urls: [first_url, second_url], both: [first, second] })
    }

    /// Waits until no branch is open or prepared, and returns the rows.
    pub(super) async fn settled(&mut self) -> anyhow::Result<Rows> {
        let deadline = tokio::time::Instant::now() + SOON;
        for database in &mut self.both {
            while let Err(error) = database.is_free().await {
                ensure!(tokio::time::Instant::now() < deadline, "a lock is left: {error}");
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        }
        self.rows().await
    }

    async fn rows(&mut self) -> anyhow::Result<Rows> {
        Ok([self.both[0].rows().await?, self.both[1].rows().await?])
    }

    /// Sends a statement to both.
    pub(super) async fn send(&mut self, sql: &str) -> anyhow::Result<()> {
        for database in &mut self.both {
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
        let (declared, begun): (Vec<_>, Vec<_>) = program.parts.iter().partition(|part| part.declared);
        for part in begun.into_iter().chain(declared) {
            let mut session = self.both[part.database].session();
            session.send("SAVEPOINT part").await?;
            for sql in part.statements.iter().filter(|sql| sql.guard != Guard::Conflict) {
                session.perform(sql).await?;
            }
            ensure!(!part.lost_lease);
            if part.end == End::Leave {
                session.send("ROLLBACK TO SAVEPOINT part").await?;
            }
        }
        ensure!(!program.fails);
        for database in &mut self.both {
            if matches!(database, Database::Postgres(_)) {
                database.session().send("SET CONSTRAINTS ALL IMMEDIATE").await?;
            }
        }
        self.rows().await
    }
}

impl Database {
    async fn postgres() -> anyhow::Result<(String, Self)> {
        let url = postgres::database(postgres::shared(), "way");
        let mut database = Self::Postgres(PgConnection::connect(&url).await?);
        database.session().send(&format!("{ITEMS}; {OF_POSTGRES}")).await?;
        Ok((url, database))
    }

    async fn mysql() -> anyhow::Result<(String, Self)> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("way_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let mut database = Self::Mysql(MySqlConnection::connect(&MYSQL.url("")).await?);
        database.session().send(&format!("CREATE DATABASE {name}; USE {name}; {ITEMS}; {OF_MYSQL}")).await?;
        Ok((MYSQL.url(&name), database))
    }

    fn session(&mut self) -> Session<'_> {
        match self {
            Self::Postgres(connection) => Session::Postgres(connection),
            Self::Mysql(connection) => Session::Mysql(connection),
        }
    }

    /// Fails if a branch holds a lock.
    async fn is_free(&mut self) -> sqlx::Result<u64> {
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
                let rows = sqlx::query_scalar("SELECT concat(id, ' ', amount) FROM public.items ORDER BY id");
                rows.fetch_all(connection).await
            }
            Self::Mysql(connection) => {
                let rows = sqlx::query_scalar("SELECT concat(id, ' ', amount) FROM items ORDER BY id");
                rows.fetch_all(connection).await
            }
        }
    }
}
