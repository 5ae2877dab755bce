//! Three servers for all tests, with a database on each for each test.

use std::sync::OnceLock;

use pactum_coordinator::decision_log::postgres::migrate_as_member;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::{Psql as _, postgres};
use sqlx::{AssertSqlSafe, PgPool, Row as _};
use tokio::sync::OnceCell;

/// The password `same` as PostgreSQL stores it, with one iteration. Each connection would compute the usual 4096.
const SAME: &str = "SCRAM-SHA-256$1:if97RykjrkE6ApOjDyZVrQ==$\
    HmBXY99STfL/dhM8mfWzLMKC15jbK8kYn0sV14KHemE=:28R3cjRSNYaE70mAqhCUyVW+QHlsQrqUJKQNK2afnYM=";

/// All servers have the same role `keeper`, so that one URL fits any of them.
pub(crate) fn start_server() -> PostgresServer {
    // Autovacuum would start a process for each database of the earlier tests.
    let server = postgres::own(&[("autovacuum", "off")]);
    server.sql("postgres", &format!("CREATE ROLE keeper SUPERUSER LOGIN PASSWORD '{SAME}'"));
    server
}

pub(crate) fn servers() -> &'static [PostgresServer; 3] {
    static SERVERS: OnceLock<[PostgresServer; 3]> = OnceLock::new();
    SERVERS.get_or_init(|| std::array::from_fn(|_| start_server()))
}

/// The name and the addresses of an empty database on each server.
pub(crate) fn new_databases() -> (String, Vec<String>) {
    copies_of("template1")
}

/// The same for databases that have the tables, and belong to no log yet. A copy costs less than the migrations.
pub(crate) async fn migrated_databases() -> (String, Vec<String>) {
    static TEMPLATES: OnceCell<()> = OnceCell::const_new();
    let make = async || {
        for server in servers() {
            migrate_as_member(&server.create_database("migrated").unwrap()).await.unwrap();
        }
    };
    TEMPLATES.get_or_init(make).await;
    copies_of("migrated")
}

fn copies_of(template: &str) -> (String, Vec<String>) {
    let name = postgres::unique_name("log");
    let urls = servers().iter().map(|server| server.copy_database(template, &name).unwrap()).collect();
    (name, urls)
}

/// The test's own session on each server. It is opened when it is needed, and again after it was ended.
#[derive(Clone, Debug)]
pub(crate) struct Sessions([PgPool; 3]);

impl Sessions {
    pub(crate) fn to(database: &str) -> Self {
        Self(servers().each_ref().map(|server| postgres::pool(&server.url(database), 1)))
    }

    /// Runs statements, and returns the first column as text, with a line for each row.
    pub(crate) async fn run(&self, place: usize, sql: &str) -> String {
        let rows = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).fetch_all(&self.0[place]).await.unwrap();
        let values = rows.iter().map(|row| row.get_unchecked::<Option<&str>, _>(0).unwrap_or_default());
        values.collect::<Vec<_>>().join("\n")
    }

    /// Whether a query returns true on each of these servers.
    pub(crate) async fn is_true(&self, places: &[usize], query: &str) -> bool {
        for place in places {
            if self.run(*place, query).await != "t" {
                return false;
            }
        }
        true
    }
}
