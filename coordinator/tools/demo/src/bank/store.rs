//! A bank's SQLite file, with accounts, holds, and the outcomes of ended branches.
//!
//! Only one task changes the file, the [`Writer`]. Every request can be repeated.
//!
//! The file uses WAL with `synchronous = FULL`, so a commit is on disk when it returns.

mod writer;

use std::path::Path;
use std::str::FromStr;

use pactum::resource::PreparedBranch;
use pactum_core::id::{Cluster, PreparedName};
use pactum_core::vote::Evidence;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions, Connection, Row};
use tokio::sync::{mpsc, oneshot};

use self::writer::Writer;

const SCHEMA: &str = "
CREATE TABLE bank (identity TEXT NOT NULL);
CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL CHECK (balance >= 0));
-- Changes of prepared branches, which are not applied yet. `evidence` is the execution.
CREATE TABLE holds (
    name TEXT PRIMARY KEY, evidence TEXT NOT NULL,
    account INTEGER NOT NULL REFERENCES accounts (id), amount INTEGER NOT NULL
) WITHOUT ROWID;
CREATE INDEX holds_by_account ON holds (account);
-- Outcomes of ended branches. They distinguish a repeated commit from the commit of an unknown branch.
CREATE TABLE ended (name TEXT PRIMARY KEY, evidence TEXT NOT NULL, committed INTEGER NOT NULL) WITHOUT ROWID;
";

/// The most requests that wait for the writer. Callers wait for their answers, so there are never more requests than
/// open branches.
const QUEUE_MAX: usize = 1024;

/// A request failed. The file may have been changed or not.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// An error of SQLite.
    #[error("the bank's file cannot be read or written")]
    Database(#[from] sqlx::Error),
    /// The batch with this request failed.
    #[error("the bank's file cannot be read or written: {0}")]
    Batch(String),
    /// With this setting, a prepared branch could be lost.
    #[error("{setting} is {found}, so prepared branches could be lost")]
    Setting {
        /// The pragma.
        setting: &'static str,
        /// Its value.
        found: String,
    },
    /// The bank is being closed.
    #[error("the bank is closed")]
    Closed,
}

/// A requested change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    pub(super) account: i64,
    pub(super) amount: i64,
}

/// The result of [`StoreFile::hold`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HoldAnswer {
    /// The hold is durable.
    Held(Evidence),
    /// The bank's rules do not allow it. Nothing was written.
    Refused(String),
}

/// The result of [`StoreFile::commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitAnswer {
    /// The decided execution is durably committed, now or by an earlier call.
    Committed,
    /// The decided execution was aborted.
    AbortedBefore,
    /// The file has no record of the decided execution.
    NotFound,
}

/// An open file.
#[derive(Clone, Debug)]
pub(super) struct StoreFile {
    requests: mpsc::Sender<Request>,
    options: SqliteConnectOptions,
    identity: String,
}

#[derive(Debug)]
enum Request {
    Hold { name: PreparedName, asked: Asked, reply: Reply<HoldAnswer> },
    Commit { name: PreparedName, decided: Evidence, reply: Reply<CommitAnswer> },
    Abort { name: PreparedName, reply: Reply<bool> },
    Forget { name: PreparedName },
}

type Reply<T> = oneshot::Sender<Result<T, StoreError>>;

/// Creates a bank's file with this many accounts.
pub(crate) async fn create(path: &Path, accounts: u32, balance: i64) -> Result<(), StoreError> {
    let mut connection = options(path).create_if_missing(true).connect().await?;
    sqlx::raw_sql(SCHEMA).execute(&mut connection).await?;
    let identity = format!("bank-{:032x}", rand::random::<u128>());
    sqlx::query("INSERT INTO bank (identity) VALUES (?)").bind(identity).execute(&mut connection).await?;
    let fill = "WITH RECURSIVE n (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM n WHERE id + 1 < ?)
                INSERT INTO accounts (id, balance) SELECT id, ? FROM n";
    sqlx::query(fill).bind(accounts).bind(balance).execute(&mut connection).await?;
    connection.close().await?;
    Ok(())
}

/// Reads the total of all balances and the names of prepared branches, without the bank's process.
pub(crate) async fn survey(path: &Path) -> Result<(i64, Vec<String>), StoreError> {
    let mut connection = options(path).read_only(true).connect().await?;
    let sum = sqlx::query_scalar("SELECT coalesce(sum(balance), 0) FROM accounts")
        .fetch_one(&mut connection)
        .await?;
    let held = sqlx::query_scalar("SELECT name FROM holds").fetch_all(&mut connection).await?;
    connection.close().await?;
    Ok((sum, held))
}

fn options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full)
        .foreign_keys(true)
}

impl StoreFile {
    pub(super) async fn open(path: &Path) -> Result<Self, StoreError> {
        let options = options(path);
        let mut connection = options.connect().await?;
        let identity: String =
            sqlx::query_scalar("SELECT identity FROM bank").fetch_one(&mut connection).await?;
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(Writer::new(options.clone(), identity.clone(), connection).run(queue));
        Ok(Self { requests, options, identity })
    }

    /// The id that distinguishes this file from any other.
    pub(super) fn identity(&self) -> &str {
        &self.identity
    }

    /// Checks that commits are durable with the file's settings.
    pub(super) async fn check(&self) -> Result<(), StoreError> {
        let mut connection = self.options.connect().await?;
        let mode: String = sqlx::query_scalar("PRAGMA journal_mode").fetch_one(&mut connection).await?;
        let synchronous: i64 = sqlx::query_scalar("PRAGMA synchronous").fetch_one(&mut connection).await?;
        connection.close().await?;
        match (mode.as_str(), synchronous) {
            ("wal", FULL..) => Ok(()),
            ("wal", _) => Err(StoreError::Setting { setting: "synchronous", found: synchronous.to_string() }),
            _ => Err(StoreError::Setting { setting: "journal_mode", found: mode }),
        }
    }

    /// Writes a hold if the balance suffices for it and all other holds. Durable on return. A repeated call returns
    /// the existing evidence.
    pub(super) async fn hold(&self, name: &PreparedName, asked: Asked) -> Result<HoldAnswer, StoreError> {
        self.ask(|reply| Request::Hold { name: name.clone(), asked, reply }).await
    }

    /// Applies the hold of the decided execution. Durable on return. Can be repeated.
    pub(super) async fn commit(
        &self,
        name: &PreparedName,
        decided: &Evidence,
    ) -> Result<CommitAnswer, StoreError> {
        self.ask(|reply| Request::Commit { name: name.clone(), decided: decided.clone(), reply }).await
    }

    /// Deletes the hold, if there is one. Returns `false` if the branch was already committed.
    pub(super) async fn abort(&self, name: &PreparedName) -> Result<bool, StoreError> {
        self.ask(|reply| Request::Abort { name: name.clone(), reply }).await
    }

    /// Deletes the outcome of an ended branch, with the next write.
    pub(super) async fn forget(&self, name: &PreparedName) {
        // If the bank is closed, the outcome is kept, which is harmless.
        drop(self.requests.send(Request::Forget { name: name.clone() }).await);
    }

    /// All holds of this cluster.
    pub(super) async fn held(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, StoreError> {
        let mut connection = self.options.connect().await?;
        let rows = sqlx::query("SELECT name, evidence FROM holds").fetch_all(&mut connection).await?;
        connection.close().await?;
        let mut held = Vec::with_capacity(rows.len());
        for row in rows {
            let (name, evidence): (String, String) = (row.try_get("name")?, row.try_get("evidence")?);
            // Only the bank writes to this table, and only names of this form.
            let name = PreparedName::from_str(&name).map_err(|error| StoreError::Batch(error.to_string()))?;
            if name.cluster == *cluster {
                held.push(PreparedBranch { name, evidence: self.evidence(evidence) });
            }
        }
        Ok(held)
    }

    fn evidence(&self, execution: String) -> Evidence {
        Evidence::new(execution, self.identity.as_str())
    }

    async fn ask<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T, StoreError> {
        let (reply, answer) = oneshot::channel();
        if self.requests.send(request(reply)).await.is_err() {
            return Err(StoreError::Closed);
        }
        let dropped = || Err(StoreError::Batch("another request in the same batch failed".to_owned()));
        answer.await.unwrap_or_else(|_closed| dropped())
    }
}

/// The value of `PRAGMA synchronous` with which each commit waits for the disk.
const FULL: i64 = 2;

#[cfg(test)]
mod tests {
    use pactum_core::id::{BranchId, Gid, Incarnation, TransactionId};
    use uuid::Uuid;

    use super::*;

    fn name(gid: u128) -> PreparedName {
        let incarnation = Incarnation::from_uuid(Uuid::from_u128(1));
        PreparedName {
            cluster: "test".parse().unwrap(),
            id: TransactionId { incarnation, gid: Gid::from_uuid(Uuid::from_u128(gid)) },
            branch: BranchId::new(7),
        }
    }

    async fn bank() -> (tempfile::TempDir, std::path::PathBuf, StoreFile) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bank.db");
        create(&path, 4, 100).await.unwrap();
        let store = StoreFile::open(&path).await.unwrap();
        store.check().await.unwrap();
        (directory, path, store)
    }

    fn held(answer: HoldAnswer) -> Evidence {
        match answer {
            HoldAnswer::Held(evidence) => evidence,
            HoldAnswer::Refused(why) => panic!("{why}"),
        }
    }

    #[tokio::test]
    async fn a_hold_takes_effect_at_commit_and_only_once() {
        let (_directory, path, store) = bank().await;
        let evidence = held(store.hold(&name(1), Asked { account: 0, amount: -30 }).await.unwrap());
        assert_eq!(survey(&path).await.unwrap(), (400, vec![name(1).to_string()]));
        for _ in 0..2 {
            assert_eq!(store.commit(&name(1), &evidence).await.unwrap(), CommitAnswer::Committed);
            assert_eq!(survey(&path).await.unwrap(), (370, vec![]));
        }
        // An abort after the commit returns false.
        assert!(!store.abort(&name(1)).await.unwrap());
    }

    #[tokio::test]
    async fn held_debits_count_as_gone_and_held_credits_do_not_count() {
        let (_directory, _path, store) = bank().await;
        let hold = |gid, amount| {
            let store = store.clone();
            async move { store.hold(&name(gid), Asked { account: 1, amount }).await.unwrap() }
        };
        held(hold(1, 1000).await);
        held(hold(2, -60).await);
        assert!(matches!(hold(3, -60).await, HoldAnswer::Refused(_)));
        assert!(store.abort(&name(2)).await.unwrap());
        held(hold(4, -60).await);
    }

    #[tokio::test]
    async fn a_repeated_hold_answers_the_evidence_that_stands() {
        let (_directory, _path, store) = bank().await;
        let asked = Asked { account: 1, amount: -60 };
        let first = held(store.hold(&name(1), asked).await.unwrap());
        assert_eq!(held(store.hold(&name(1), asked).await.unwrap()), first);
    }

    #[tokio::test]
    async fn commit_of_another_execution_changes_nothing() {
        let (_directory, path, store) = bank().await;
        held(store.hold(&name(1), Asked { account: 0, amount: -30 }).await.unwrap());
        let other = Evidence::new("other", "x");
        assert_eq!(store.commit(&name(1), &other).await.unwrap(), CommitAnswer::NotFound);
        assert_eq!(survey(&path).await.unwrap().0, 400);
    }

    #[tokio::test]
    async fn commit_after_an_abort_by_hand_says_so() {
        let (_directory, _path, store) = bank().await;
        let evidence = held(store.hold(&name(1), Asked { account: 0, amount: -30 }).await.unwrap());
        assert!(store.abort(&name(1)).await.unwrap());
        assert_eq!(store.commit(&name(1), &evidence).await.unwrap(), CommitAnswer::AbortedBefore);
    }

    #[tokio::test]
    async fn what_is_held_is_found_again_after_a_restart_for_its_own_cluster() {
        let (_directory, path, store) = bank().await;
        let evidence = held(store.hold(&name(1), Asked { account: 0, amount: -30 }).await.unwrap());
        drop(store);
        let store = StoreFile::open(&path).await.unwrap();
        let found = store.held(&"test".parse().unwrap()).await.unwrap();
        assert_eq!(found, [PreparedBranch { name: name(1), evidence }]);
        assert_eq!(store.held(&"other".parse().unwrap()).await.unwrap(), []);
    }
}
