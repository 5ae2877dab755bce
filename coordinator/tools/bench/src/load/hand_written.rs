//! A service that does two-phase commit by hand, without a coordinator, for comparison. It runs the same statements
//! with the same driver, and keeps one connection for each branch through both phases. It changes both banks at once or
//! one after the other, and prepares and commits both at once. It writes its decisions one by one or in groups. A
//! second service here makes the same two updates in a single database.

use pactum::BoxError;
use pactum_terminal::Failure;
use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, PgPool, Postgres};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::script::{Query, Script, Session};
use super::worker::Worker;
use crate::harness::wire::HandWrittenWork;
use crate::participant::bank::{Change, Transfers, UPDATE, pool};

/// The table in which the safe variant writes its decisions: one row for each committed transaction.
pub(crate) const DECISIONS: &str = "CREATE TABLE hand_written_decisions (gid uuid PRIMARY KEY)";
/// Empties the table.
pub(crate) const FORGET: &str = "TRUNCATE hand_written_decisions";
/// The decision is durable when this returns.
const DECIDE: &str = "INSERT INTO hand_written_decisions (gid) VALUES ($1)";
/// Writes several decisions in one statement.
const DECIDE_ALL: &str = "INSERT INTO hand_written_decisions (gid) SELECT * FROM unnest($1::uuid[])";
/// The most decisions in a group.
const GROUP_MAX: usize = 1024;
/// The most connections for decisions in a bank's database, beside those for its accounts.
const DECIDING_MAX: u32 = 16;

/// A service that does two-phase commit by itself. Its clones share the pools.
#[derive(Clone)]
pub(crate) struct HandWritten {
    banks: [PgPool; 2],
    decisions: Decisions,
    in_turn: bool,
    accounts: Option<u32>,
    script: Script,
}

/// How decisions are written.
#[derive(Clone)]
enum Decisions {
    /// Decisions are not written. After a crash, nobody knows what to do with the prepared branches.
    None,
    Each(PgPool),
    /// One task collects the waiting decisions, and writes them in one statement.
    Grouped(mpsc::Sender<Waiting>),
}

/// A decision, and a channel for the error if it cannot be written.
type Waiting = (Uuid, oneshot::Sender<Option<String>>);

impl Decisions {
    /// The decision is durable when this returns.
    async fn write(&self, transaction: Uuid) -> Result<(), BoxError> {
        match self {
            Self::None => Ok(()),
            Self::Each(pool) => Ok(sqlx::query(DECIDE).bind(transaction).execute(pool).await.map(drop)?),
            Self::Grouped(writer) => {
                let (answer, written) = oneshot::channel();
                // If the writer has ended, `answer` is dropped, and the wait below reports the error.
                writer.send((transaction, answer)).await.ok();
                written.await?.map_or(Ok(()), |error| Err(error.into()))
            }
        }
    }
}

/// Writes groups until all tasks of the service have ended.
async fn write_groups(pool: PgPool, mut waiting: mpsc::Receiver<Waiting>) {
    let mut group = Vec::new();
    while waiting.recv_many(&mut group, GROUP_MAX).await > 0 {
        let gids: Vec<Uuid> = group.iter().map(|(gid, _)| *gid).collect();
        let written = sqlx::query(DECIDE_ALL).bind(gids).execute(&pool).await;
        let error = written.err().map(|error| error.to_string());
        for (_, answer) in group.drain(..) {
            answer.send(error.clone()).ok();
        }
    }
    pool.close().await;
}

impl HandWritten {
    /// Opens the connections to both banks, and those for the decisions.
    pub(crate) async fn open(work: &HandWrittenWork, script: Script) -> Result<Self, Failure> {
        let banks =
            [pool(&work.banks[0], work.connections).await?, pool(&work.banks[1], work.connections).await?];
        let decisions = match &work.decisions {
            Some(url) if work.grouped => {
                let (writer, waiting) = mpsc::channel(GROUP_MAX);
                tokio::spawn(write_groups(pool(url, 1).await?, waiting));
                Decisions::Grouped(writer)
            }
            Some(url) if *url == work.banks[0] => {
                Decisions::Each(pool(url, work.connections.min(DECIDING_MAX)).await?)
            }
            Some(url) => Decisions::Each(pool(url, work.connections).await?),
            None => Decisions::None,
        };
        Ok(Self { banks, decisions, in_turn: work.in_turn, accounts: work.accounts, script })
    }

    /// Closes all connections. The servers' statistics are read after that.
    pub(crate) async fn close(self) {
        for pool in self.banks {
            pool.close().await;
        }
        if let Decisions::Each(pool) = self.decisions {
            pool.close().await;
        }
    }
}

impl Worker for HandWritten {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let transaction = Uuid::now_v7();
        let [from, to] = transfers.hot(self.accounts).draw();
        let mut banks =
            self.banks.each_ref().map(|pool| LazyBranch { pool, name: transaction, branch: None });
        let (one, other) = if self.in_turn {
            // On hot rows, all transfers lock in the same order, so there is no deadlock.
            self.script.run([from, to], &mut banks).await?;
            let [one, other] = banks;
            tokio::join!(one.prepare(), other.prepare())
        } else {
            let [one, other] = banks;
            tokio::join!(one.change_and_prepare(from), other.change_and_prepare(to))
        };
        let (one, other) = match (one, other) {
            (Ok(one), Ok(other)) => (one, other),
            (Ok(prepared), Err(error)) | (Err(error), Ok(prepared)) => {
                prepared.end("ROLLBACK PREPARED").await.ok();
                return Err(error);
            }
            (Err(error), Err(_)) => return Err(error),
        };
        // After an error it is unknown whether the decision was written. Both branches stay prepared, and the audit finds
        // them.
        self.decisions.write(transaction).await?;
        let (one, other) = tokio::join!(one.end("COMMIT PREPARED"), other.end("COMMIT PREPARED"));
        Ok(one.and(other).map(|()| 1)?)
    }
}

/// A bank whose branch begins at its first statement.
struct LazyBranch<'a> {
    pool: &'a PgPool,
    name: Uuid,
    branch: Option<Branch>,
}

impl Session for LazyBranch<'_> {
    async fn run(&mut self, query: Query) -> Result<(), BoxError> {
        let branch = match &mut self.branch {
            Some(branch) => branch,
            none => none.insert(Branch::begin(self.pool, self.name).await?),
        };
        query.run(&mut *branch.connection).await
    }
}

impl LazyBranch<'_> {
    async fn prepare(self) -> Result<Branch, BoxError> {
        Ok(self.branch.ok_or("a transfer must use both banks")?.prepare().await?)
    }

    async fn change_and_prepare(mut self, change: Change) -> Result<Branch, BoxError> {
        self.run(Query::update(change)).await?;
        self.prepare().await
    }
}

/// A branch and its connection.
struct Branch {
    connection: PoolConnection<Postgres>,
    name: Uuid,
    is_prepared: bool,
}

impl Drop for Branch {
    fn drop(&mut self) {
        if !self.is_prepared {
            // A transaction may still be open on the connection, so the connection must not return to the pool.
            self.connection.close_on_drop();
        }
    }
}

impl Branch {
    async fn begin(bank: &PgPool, name: Uuid) -> Result<Self, sqlx::Error> {
        let mut branch = Self { connection: bank.acquire().await?, name, is_prepared: false };
        sqlx::raw_sql("BEGIN").execute(&mut *branch.connection).await?;
        Ok(branch)
    }

    async fn prepare(mut self) -> Result<Self, sqlx::Error> {
        // The statement takes no parameters. A UUID has no characters that need escaping.
        let prepare = format!("PREPARE TRANSACTION '{}'", self.name);
        sqlx::raw_sql(AssertSqlSafe(prepare)).execute(&mut *self.connection).await?;
        self.is_prepared = true;
        Ok(self)
    }

    async fn end(mut self, verb: &'static str) -> Result<(), sqlx::Error> {
        let end = format!("{verb} '{}'", self.name);
        sqlx::raw_sql(AssertSqlSafe(end)).execute(&mut *self.connection).await.map(drop)
    }
}

/// A service whose accounts are all in one database.
#[derive(Clone)]
pub(crate) struct OneDatabase(pub(crate) PgPool);

impl Worker for OneDatabase {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let mut local = self.0.begin().await?;
        for Change { account, amount } in transfers.draw() {
            sqlx::query(UPDATE).bind(amount).bind(account).execute(&mut *local).await?;
        }
        local.commit().await?;
        Ok(1)
    }
}
