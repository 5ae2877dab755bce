//! A decision log on three PostgreSQL servers, which tests stop, pause and replace.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::majority::majority;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use uuid::Uuid;

/// The name of the database on each server.
pub const DATABASE: &str = "pactum_log";

/// The `application_name` of connections that only read.
pub const READER: &str = "pactum-tests";

/// The servers, with an empty database each.
#[derive(Debug)]
pub struct LogServers {
    servers: Vec<Arc<PostgresServer>>,
    votes: Votes,
}

impl LogServers {
    /// Starts three servers.
    ///
    /// # Panics
    /// One does not start.
    pub fn start() -> Self {
        let servers = std::thread::scope(|scope| {
            let starting: Vec<_> = (0..3).map(|_| scope.spawn(|| Arc::new(postgres::own(&[])))).collect();
            starting.into_iter().map(|server| server.join().expect("it starts")).collect::<Vec<_>>()
        });
        let urls: Vec<String> =
            servers.iter().map(|server| server.create_database(DATABASE).expect("it is new")).collect();
        Self { votes: Votes::read_from(&urls), servers }
    }

    /// The address of the log: those of all servers, separated by blanks.
    pub fn url(&self) -> String {
        self.servers.iter().map(|server| server.url(DATABASE)).collect::<Vec<_>>().join(" ")
    }

    /// Does something to one server, in a thread where it may block.
    ///
    /// # Panics
    /// It fails.
    pub async fn with<T: Send + 'static>(
        &self,
        place: usize,
        action: impl FnOnce(&PostgresServer) -> Result<T, pactum_postgres_server::ServerError> + Send + 'static,
    ) -> T {
        let server = Arc::clone(&self.servers[place]);
        let done = tokio::task::spawn_blocking(move || action(&server)).await.expect("it does not panic");
        done.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits until every server votes on the transactions of all coordinators. Before that, the log may not do without
    /// another one.
    ///
    /// # Panics
    /// It takes longer than [`SOON`](pactum_test_kit::wait::SOON).
    pub async fn whole(&self) {
        until("votes of all servers", async || self.votes.live().await).await;
    }
}

/// Reads from the servers which coordinators they vote on.
#[derive(Clone, Debug)]
pub struct Votes(Vec<PgPool>);

impl Votes {
    /// Connects to the databases when it is asked, and again after a failure.
    ///
    /// # Panics
    /// A URL is malformed.
    pub fn read_from(urls: &[String]) -> Self {
        let pool = |url: &String| {
            let options: PgConnectOptions = url.parse().expect("it is a URL");
            PgPoolOptions::new().max_connections(1).connect_lazy_with(options.application_name(READER))
        };
        Self(urls.iter().map(pool).collect())
    }

    /// Whether every server votes on all coordinators, past ones too. One that only a minority ever knew has decided
    /// nothing.
    pub async fn are_all(&self) -> bool {
        let trusted = self.0.iter().map(|server| {
            let trusted = "select id from pactum.incarnations where not doubted";
            sqlx::query_scalar::<_, Uuid>(trusted).fetch_all(server)
        });
        let Ok(trusted) = futures::future::try_join_all(trusted).await else { return false };
        let mut counts: BTreeMap<Uuid, usize> = BTreeMap::new();
        for coordinator in trusted.into_iter().flatten() {
            *counts.entry(coordinator).or_default() += 1;
        }
        let all = self.0.len();
        self.live().await.is_some() && counts.values().all(|votes| *votes == all || *votes < majority(all))
    }

    /// The coordinators whose commits all servers accept. `None` if a server does not answer, or lacks one of them.
    pub async fn live(&self) -> Option<Vec<Uuid>> {
        let live = self.0.iter().map(|server| {
            let live = "select id from pactum.incarnations where ended_at is null order by id";
            sqlx::query_scalar::<_, Uuid>(live).fetch_all(server)
        });
        let mut live = futures::future::try_join_all(live).await.ok()?;
        live.dedup();
        live.pop().filter(|same| live.is_empty() && !same.is_empty())
    }
}
