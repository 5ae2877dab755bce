//! The task that writes to a bank's file. It writes all waiting requests as one batch in one SQLite transaction, so
//! that they share one sync to disk. If the batch fails, each of its requests gets an error, and the SDK calls the
//! hooks again.

use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Row, SqliteConnection};
use tokio::sync::mpsc;

use super::{Asked, CommitAnswer, HoldAnswer, Reply, Request, StoreError};

/// The most requests in a batch. More requests share a sync, but wait longer for it.
const BATCH_MAX: usize = 256;

/// The task that writes.
#[derive(Debug)]
pub(super) struct Writer {
    options: SqliteConnectOptions,
    identity: String,
    /// `None` after an error. The next batch then opens a new connection.
    connection: Option<SqliteConnection>,
}

/// An answer that waits for its batch to be durable.
type Answered = Box<dyn FnOnce(Result<(), String>) + Send>;

impl Writer {
    pub(super) fn new(options: SqliteConnectOptions, identity: String, connection: SqliteConnection) -> Self {
        Self { options, identity, connection: Some(connection) }
    }

    /// Runs until the last sender is dropped.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Request>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let mut answers = Vec::with_capacity(batch.len());
            let written = self.write(&mut batch, &mut answers).await;
            let result = written.map_err(|error| {
                self.connection = None;
                error.to_string()
            });
            // Requests that were not processed get an error as well, since their reply senders are dropped.
            for answer in answers {
                answer(result.clone());
            }
            batch.clear();
        }
    }

    async fn write(
        &mut self,
        batch: &mut Vec<Request>,
        answers: &mut Vec<Answered>,
    ) -> Result<(), sqlx::Error> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(self.options.connect().await?),
        };
        sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut *connection).await?;
        for request in batch.drain(..) {
            match request {
                Request::Hold { name, asked, reply } => {
                    answers.push(later(reply, hold(connection, &name, asked, &self.identity).await?));
                }
                Request::Commit { name, decided, reply } => {
                    answers.push(later(reply, commit(connection, &name, &decided).await?));
                }
                Request::Abort { name, reply } => answers.push(later(reply, abort(connection, &name).await?)),
                Request::Forget { name } => {
                    let forget = "DELETE FROM ended WHERE name = ?";
                    sqlx::query(forget).bind(name.to_string()).execute(&mut *connection).await?;
                }
            }
        }
        sqlx::raw_sql("COMMIT").execute(&mut *connection).await?;
        Ok(())
    }
}

fn later<T: Send + 'static>(reply: Reply<T>, answer: T) -> Answered {
    Box::new(move |written| {
        // An error means that the caller no longer waits.
        drop(reply.send(written.map(|()| answer).map_err(StoreError::Batch)));
    })
}

async fn hold(
    connection: &mut SqliteConnection,
    name: &PreparedName,
    asked: Asked,
    identity: &str,
) -> Result<HoldAnswer, sqlx::Error> {
    let name = name.to_string();
    let stands: Option<String> = sqlx::query_scalar("SELECT evidence FROM holds WHERE name = ?")
        .bind(&name)
        .fetch_optional(&mut *connection)
        .await?;
    if let Some(execution) = stands {
        return Ok(HoldAnswer::Held(Evidence::new(execution, identity)));
    }
    // Held debits reduce the available balance, and held credits do not increase it. So the balance never becomes
    // negative, whichever of them commit.
    let free: Option<i64> = sqlx::query_scalar(
        "SELECT balance + (SELECT coalesce(sum(amount), 0) FROM holds WHERE account = ?1 AND amount < 0)
         FROM accounts WHERE id = ?1",
    )
    .bind(asked.account)
    .fetch_optional(&mut *connection)
    .await?;
    match free {
        None => return Ok(HoldAnswer::Refused(format!("there is no account {}", asked.account))),
        Some(free) if free + asked.amount.min(0) < 0 => {
            let (account, wanted) = (asked.account, -asked.amount);
            return Ok(HoldAnswer::Refused(format!("account {account} has {free} available, not {wanted}")));
        }
        Some(_) => {}
    }
    let execution = format!("{:032x}", rand::random::<u128>());
    sqlx::query("INSERT INTO holds (name, evidence, account, amount) VALUES (?, ?, ?, ?)")
        .bind(&name)
        .bind(&execution)
        .bind(asked.account)
        .bind(asked.amount)
        .execute(&mut *connection)
        .await?;
    Ok(HoldAnswer::Held(Evidence::new(execution, identity)))
}

async fn commit(
    connection: &mut SqliteConnection,
    name: &PreparedName,
    decided: &Evidence,
) -> Result<CommitAnswer, sqlx::Error> {
    let name = name.to_string();
    let held = sqlx::query("SELECT evidence, account, amount FROM holds WHERE name = ?")
        .bind(&name)
        .fetch_optional(&mut *connection)
        .await?;
    let held_execution: Option<String> = held.as_ref().map(|row| row.try_get("evidence")).transpose()?;
    if let Some(row) = held.filter(|_| held_execution.as_deref() == Some(&*decided.execution)) {
        let (account, amount): (i64, i64) = (row.try_get("account")?, row.try_get("amount")?);
        sqlx::query("UPDATE accounts SET balance = balance + ? WHERE id = ?")
            .bind(amount)
            .bind(account)
            .execute(&mut *connection)
            .await?;
        end(connection, &name, &decided.execution, true).await?;
        return Ok(CommitAnswer::Committed);
    }
    let ended: Option<bool> =
        sqlx::query_scalar("SELECT committed FROM ended WHERE name = ? AND evidence = ?")
            .bind(&name)
            .bind(&*decided.execution)
            .fetch_optional(&mut *connection)
            .await?;
    if ended == Some(true) && held_execution.is_some() {
        // The hold belongs to another execution. The decided one is committed, so this one must not be (law 1).
        sqlx::query("DELETE FROM holds WHERE name = ?").bind(&name).execute(&mut *connection).await?;
    }
    Ok(match ended {
        Some(true) => CommitAnswer::Committed,
        Some(false) => CommitAnswer::AbortedBefore,
        None => CommitAnswer::NotFound,
    })
}

async fn abort(connection: &mut SqliteConnection, name: &PreparedName) -> Result<bool, sqlx::Error> {
    let name = name.to_string();
    let held: Option<String> = sqlx::query_scalar("SELECT evidence FROM holds WHERE name = ?")
        .bind(&name)
        .fetch_optional(&mut *connection)
        .await?;
    if let Some(execution) = held {
        end(connection, &name, &execution, false).await?;
        return Ok(true);
    }
    let committed: Option<bool> = sqlx::query_scalar("SELECT committed FROM ended WHERE name = ?")
        .bind(&name)
        .fetch_optional(&mut *connection)
        .await?;
    Ok(committed != Some(true))
}

/// Deletes a hold and stores its outcome.
async fn end(
    connection: &mut SqliteConnection,
    name: &str,
    execution: &str,
    committed: bool,
) -> Result<(), sqlx::Error> {
    sqlx::query("DELETE FROM holds WHERE name = ?").bind(name).execute(&mut *connection).await?;
    sqlx::query("INSERT OR REPLACE INTO ended (name, evidence, committed) VALUES (?, ?, ?)")
        .bind(name)
        .bind(execution)
        .bind(committed)
        .execute(&mut *connection)
        .await?;
    Ok(())
}
