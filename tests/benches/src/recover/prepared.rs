//! Branches that are prepared in PostgreSQL, and the bare loop that ends them with COMMIT PREPARED.

use std::sync::Arc;
use std::time::Duration;

use pactum::Cluster;
use pactum_bench::harness::place::{ask, connect, execute, settings, start_server};
use pactum_core::id::{BranchId, Gid, Incarnation, InstanceId, PreparedName, TransactionId};
use pactum_postgres_server::PostgresServer;
use pactum_terminal::{Context as _, Failure};
use sqlx::{AssertSqlSafe, Connection as _, Row as _};
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use super::unfinished::{Commit, Voted, branches_text, gids};

const REFUSED: &str = "unexpected answer from the databases";

/// The two banks: the name of the resource, and that of the database.
pub(super) const BANKS: [(&str, &str); 2] = [("bank-a", "bank_a"), ("bank-b", "bank_b")];

/// The position of the server, as in the vote of a branch: system identifier, timeline and log position.
const ANCHOR: &str = "\
SELECT (SELECT system_identifier::text FROM pg_control_system()) || '/' ||
       substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) || '/' || pg_current_wal_flush_lsn()::text";

/// A server with two databases.
#[derive(Debug)]
pub(super) struct Banks {
    /// Never read: dropping the server stops it.
    _server: Arc<PostgresServer>,
    /// The URLs of the databases, in the order of [`BANKS`].
    pub(super) urls: Vec<String>,
    connections: usize,
}

/// Transactions whose branches are prepared in both databases.
#[derive(Debug)]
pub(super) struct Set {
    /// The incarnation in the names of the branches.
    pub(super) id: Incarnation,
    cluster: Cluster,
    gids: Vec<Gid>,
    /// For each database, the transaction ids in the order of the gids, and the anchor.
    evidence: Vec<(Vec<String>, String)>,
}

impl Banks {
    /// Starts a server in which this many branches can be prepared, with this many connections to each database.
    pub(super) async fn start(branches: u32, connections: u32) -> Result<Self, Failure> {
        let mut settings = settings(None);
        // With some spare for a service that continues to work.
        settings.push(("max_prepared_transactions", (branches + 100).to_string()));
        settings.push(("max_connections", (connections * 4 + 50).to_string()));
        let server = Arc::new(start_server(settings).await?);
        let mut urls = Vec::new();
        for (_, database) in BANKS {
            let server = Arc::clone(&server);
            let made = tokio::task::spawn_blocking(move || server.create_database(database)).await;
            let made = made.context("cannot create a database")?;
            let url = made.context("cannot create a database")?;
            let table = "CREATE TABLE entry (number bigint PRIMARY KEY, amount bigint NOT NULL)";
            execute(&url, table).await?;
            urls.push(url);
        }
        Ok(Self { _server: server, urls, connections: connections as usize })
    }

    /// Empties both databases, and makes a checkpoint.
    pub(super) async fn empty(&self) -> Result<(), Failure> {
        for url in &self.urls {
            execute(url, "TRUNCATE entry; CHECKPOINT").await?;
        }
        Ok(())
    }

    /// Prepares a branch in each database for this many transactions.
    pub(super) async fn prepare(&self, cluster: &Cluster, transactions: u32) -> Result<Set, Failure> {
        let id = Incarnation::from_uuid(Uuid::now_v7());
        let mut set = Set { id, cluster: cluster.clone(), gids: gids(transactions), evidence: Vec::new() };
        for (place, url) in self.urls.iter().enumerate() {
            let texts = set.names(place).into_iter().enumerate().map(|(number, name)| {
                format!(
                    "BEGIN; INSERT INTO entry VALUES ({number}, 1); \
                     SELECT pg_current_xact_id()::text; PREPARE TRANSACTION '{name}'"
                )
            });
            let xids = run_all(url, self.connections, texts.collect()).await?;
            set.evidence.push((xids, ask(url, ANCHOR).await?));
        }
        Ok(set)
    }

    /// Commits all branches of both databases at the same time, with COMMIT PREPARED only. Returns the duration. It
    /// includes connecting, because a recovery also has to connect.
    pub(super) async fn bare_loop(&self, set: &Set) -> Result<Duration, Failure> {
        let [one, other] = [0, 1]
            .map(|place| set.names(place).iter().map(|name| format!("COMMIT PREPARED '{name}'")).collect());

        let began = Instant::now();
        tokio::try_join!(
            run_all(&self.urls[0], self.connections, one),
            run_all(&self.urls[1], self.connections, other)
        )?;
        Ok(began.elapsed())
    }

    /// Checks that no branch is prepared and that each branch of these transactions has taken effect once.
    pub(super) async fn check(&self, transactions: u32) -> Result<(), Failure> {
        for url in &self.urls {
            let prepared: i64 = ask(url, "SELECT count(*) FROM pg_prepared_xacts").await?;
            let effects: i64 = ask(url, "SELECT count(*) FROM entry").await?;
            if (prepared, effects) != (0, i64::from(transactions)) {
                let sentence = format!(
                    "{prepared} branches are still prepared and {effects} of {transactions} have their effect"
                );
                return Err(Failure::failed(sentence));
            }
        }
        Ok(())
    }
}

impl Set {
    /// The commits of these branches, for the log.
    pub(super) fn commits(&self) -> Result<Vec<Commit>, Failure> {
        let instance = InstanceId::from_uuid(Uuid::new_v4());
        let commit = |(place, gid): (usize, &Gid)| {
            let mut voted = Vec::new();
            for (((resource, _), (xids, anchor)), branch) in BANKS.iter().zip(&self.evidence).zip(1..) {
                voted.push(Voted::new(branch, resource, instance, &xids[place], anchor));
            }
            let branches = branches_text(&voted)?;
            Ok(Commit { gid: *gid, branches })
        };
        self.gids.iter().enumerate().map(commit).collect()
    }

    /// The names of the branches in one database.
    fn names(&self, place: usize) -> Vec<PreparedName> {
        let branch = BranchId::new(place as u64 + 1);
        let name = |gid: &Gid| PreparedName {
            cluster: self.cluster.clone(),
            id: TransactionId { incarnation: self.id, gid: *gid },
            branch,
        };
        self.gids.iter().map(name).collect()
    }
}

/// Executes the statements over this many connections, which take them in turn. Returns the first row of each
/// statement's result, or an empty text.
async fn run_all(url: &str, connections: usize, texts: Vec<String>) -> Result<Vec<String>, Failure> {
    let texts: Arc<[String]> = texts.into();
    let mut tasks = JoinSet::new();
    for first in 0..connections {
        let (url, texts) = (url.to_owned(), Arc::clone(&texts));
        tasks.spawn(async move {
            let mut connection = connect(&url).await?;
            let mut answers = Vec::new();
            for (place, text) in texts.iter().enumerate().skip(first).step_by(connections) {
                let rows = sqlx::raw_sql(AssertSqlSafe(text.as_str())).fetch_all(&mut connection).await;
                let rows = rows.context(REFUSED)?;
                let said = rows.first().map(|row| row.try_get::<String, _>(0)).transpose();
                answers.push((place, said.context(REFUSED)?.unwrap_or_default()));
            }
            connection.close().await.context(REFUSED)?;
            Ok::<_, Failure>(answers)
        });
    }
    let mut all = vec![String::new(); texts.len()];
    while let Some(ended) = tasks.join_next().await {
        let answers = ended.context("a connection failed")?;
        for (place, said) in answers? {
            all[place] = said;
        }
    }
    Ok(all)
}
