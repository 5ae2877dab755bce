//! What operators see of an outbox, and what they can do. None of it needs a relay or a coordinator.

use std::time::Duration;

use pactum_guards::no_time_limits;
use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row as _};
use uuid::Uuid;

use crate::encoding::{self, ascii};
use crate::statement::{self, Statement, in_time};

/// A relay's lease has this name, followed by its destination.
pub(crate) const LEASE_PREFIX: &str = "pactum-relay:";

/// The server gives up when the caller does, and not at the limits of the application's role.
const BEGIN: &str = concat!(
    "BEGIN ISOLATION LEVEL READ COMMITTED; ",
    no_time_limits!(is_local = true),
    "; SET LOCAL statement_timeout = '30s'; SET LOCAL idle_in_transaction_session_timeout = '30s'"
);

/// Needs the rights of a relay, and changes nothing.
const CHECK: &str = "UPDATE pactum_participant.outbox SET attempts = attempts WHERE false; \
     DELETE FROM pactum_participant.outbox WHERE false; UPDATE pactum_participant.lease SET until = until WHERE false; \
     INSERT INTO pactum_participant.lease SELECT * FROM pactum_participant.lease WHERE false";

const BACKLOG: &str = "\
SELECT destination, coalesce(waiting, 0), coalesce(rejected, 0), extract(epoch FROM now() - oldest)::float8,
       until IS NOT NULL
  FROM (SELECT destination, count(*) AS waiting, count(*) FILTER (WHERE retry_at = 'infinity') AS rejected,
               min(created_at) AS oldest FROM pactum_participant.outbox GROUP BY destination) messages
  FULL JOIN (SELECT substr(name, length($1) + 1) AS destination, until
               FROM pactum_participant.lease WHERE starts_with(name, $1) AND until > now()) relays USING (destination)
 ORDER BY destination";

/// `$1` whether to escape the bytes of texts that are not ASCII.
macro_rules! waiting {
    () => {
        "id, destination, topic, CASE WHEN $1 THEN encode(convert_to(key, getdatabaseencoding()), 'escape') ELSE key END, \
         octet_length(body), extract(epoch FROM now() - created_at)::float8, attempts, coalesce(retry_at = 'infinity', false), \
         CASE WHEN $1 THEN encode(convert_to(error, getdatabaseencoding()), 'escape') ELSE error END"
    };
}

const LIST: &str = concat!(
    "SELECT ",
    waiting!(),
    " FROM pactum_participant.outbox WHERE destination = coalesce($2, destination) \
     ORDER BY retry_at IS DISTINCT FROM 'infinity', retry_at IS NULL, position LIMIT $3"
);

const FIND: &str =
    concat!("SELECT ", waiting!(), " FROM pactum_participant.outbox WHERE id = ANY ($2) ORDER BY position");

const RETRY: &str = "UPDATE pactum_participant.outbox SET retry_at = NULL WHERE id = ANY ($1) RETURNING id";

const RETRY_ALL: &str = "WITH retried AS (UPDATE pactum_participant.outbox SET retry_at = NULL \
     WHERE retry_at IS NOT NULL AND destination = coalesce($1, destination) RETURNING id) SELECT count(*) FROM retried";

const DROP: &str = "WITH gone AS (DELETE FROM pactum_participant.outbox WHERE id = ANY ($1) RETURNING *), \
     kept AS (INSERT INTO pactum_participant.outbox_dropped SELECT *, now(), $2 || ' as ' || session_user, $3 FROM gone) \
     SELECT id FROM gone";

/// The outbox of one database.
#[derive(Clone)]
pub struct Outbox {
    pool: PgPool,
}

/// What waits for one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// Its name.
    pub destination: String,
    /// Committed messages that were not delivered yet.
    pub waiting: u64,
    /// Those of them whose last try was rejected.
    pub rejected: u64,
    /// How long ago the oldest was published.
    pub oldest: Option<Duration>,
    /// Whether a relay has the destination's lease.
    pub has_relay: bool,
}

/// A message in the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiting {
    /// Its id.
    pub id: Uuid,
    /// As it was published.
    pub destination: String,
    /// As it was published.
    pub topic: String,
    /// As it was published.
    pub key: Option<String>,
    /// The size of its body.
    pub bytes: u32,
    /// How long ago it was published.
    pub age: Duration,
    /// How often its delivery has failed.
    pub attempts: u32,
    /// Whether its last try was rejected.
    pub is_rejected: bool,
    /// Why it was last held back.
    pub error: Option<String>,
}

impl Outbox {
    /// That of the pool's database. This does not connect yet.
    pub fn new(pool: PgPool) -> Self {
        Self { pool }
    }

    /// Checks that a relay could use it now.
    ///
    /// # Errors
    /// It could not.
    pub async fn check(&self) -> Result<(), OutboxError> {
        Ok(in_time(sqlx::raw_sql(CHECK).execute(&self.pool)).await.map(drop)?)
    }

    /// Each destination that has messages or a relay. This counts all rows.
    ///
    /// # Errors
    /// The outbox cannot be read.
    pub async fn backlog(&self) -> Result<Vec<Backlog>, OutboxError> {
        let read = |row: &PgRow| {
            Ok(Backlog {
                destination: row.try_get(0)?,
                waiting: row.try_get::<i64, _>(1)?.unsigned_abs(),
                rejected: row.try_get::<i64, _>(2)?.unsigned_abs(),
                oldest: row.try_get::<Option<f64>, _>(3)?.map(seconds),
                has_relay: row.try_get(4)?,
            })
        };
        self.run(sqlx::query(BACKLOG).bind(LEASE_PREFIX), read).await
    }

    /// Up to `limit` messages: first the rejected ones, then others that were held back, then the oldest.
    ///
    /// # Errors
    /// The outbox cannot be read.
    pub async fn list(&self, destination: Option<&str>, limit: u32) -> Result<Vec<Waiting>, OutboxError> {
        self.run_with_texts(
            |escapes| sqlx::query(LIST).bind(escapes).bind(destination).bind(i64::from(limit)),
            waiting,
        )
        .await
    }

    /// Those of these messages that are in the outbox.
    ///
    /// # Errors
    /// The outbox cannot be read.
    pub async fn find(&self, ids: &[Uuid]) -> Result<Vec<Waiting>, OutboxError> {
        self.run_with_texts(|escapes| sqlx::query(FIND).bind(escapes).bind(ids), waiting).await
    }

    /// Lets the relay send these messages again now. Returns those that are in the outbox.
    ///
    /// # Errors
    /// It may or may not have been done. You can repeat it.
    pub async fn retry(&self, ids: &[Uuid]) -> Result<Vec<Uuid>, OutboxError> {
        self.run(sqlx::query(RETRY).bind(ids), |row| row.try_get(0)).await
    }

    /// The same for all messages that were rejected or held back. Returns their number.
    ///
    /// # Errors
    /// As [`retry`](Self::retry).
    pub async fn retry_all(&self, destination: Option<&str>) -> Result<u64, OutboxError> {
        let counts = self.run(sqlx::query(RETRY_ALL).bind(destination), |row| row.try_get(0)).await?;
        Ok(counts.into_iter().map(i64::unsigned_abs).sum())
    }

    /// Moves these messages to the table `pactum_participant.outbox_dropped`, with who did it and why, so that their keys
    /// go on. Returns those that were in the outbox. One that a relay has read already may still arrive.
    ///
    /// # Errors
    /// As [`retry`](Self::retry).
    pub async fn drop_messages(
        &self,
        ids: &[Uuid],
        by: &str,
        reason: &str,
    ) -> Result<Vec<Uuid>, OutboxError> {
        let statement = |escapes| {
            let [by, reason] = [by, reason].map(|text| if escapes { ascii(text) } else { text.to_owned() });
            sqlx::query(DROP).bind(ids).bind(by).bind(reason)
        };
        self.run_with_texts(statement, |row| row.try_get(0)).await
    }

    /// Runs it again with escaped texts, if one does not fit the encoding.
    async fn run_with_texts<T>(
        &self,
        statement: impl Fn(bool) -> Statement<'static>,
        read: fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>, OutboxError> {
        match self.run(statement(false), read).await {
            Err(OutboxError::Database(error)) if encoding::is_cause_of(&error) => {
                self.run(statement(true), read).await
            }
            result => result,
        }
    }

    async fn run<T>(
        &self,
        statement: Statement<'static>,
        read: impl Fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>, OutboxError> {
        let mut connection = in_time(self.pool.acquire()).await?;
        // In a task, so that a caller who hangs up leaves no open transaction in the service's pool.
        let running = tokio::spawn(async move {
            statement::run(&mut connection, BEGIN, vec![statement])
                .await
                .inspect_err(|_| connection.close_on_drop())
        });
        let rows = running.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))?;
        Ok(rows.iter().map(read).collect::<sqlx::Result<_>>()?)
    }
}

/// Does not print the pool: its options contain the database's password.
impl std::fmt::Debug for Outbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outbox").finish_non_exhaustive()
    }
}

fn waiting(row: &PgRow) -> sqlx::Result<Waiting> {
    Ok(Waiting {
        id: row.try_get(0)?,
        destination: row.try_get(1)?,
        topic: row.try_get(2)?,
        key: row.try_get(3)?,
        bytes: row.try_get::<i32, _>(4)?.unsigned_abs(),
        age: seconds(row.try_get(5)?),
        attempts: row.try_get::<i32, _>(6)?.unsigned_abs(),
        is_rejected: row.try_get(7)?,
        error: row.try_get(8)?,
    })
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// An outbox cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// The name of a destination is invalid.
    #[error("a destination must have 1 to 64 characters of a-z 0-9 - _ . and begin with a letter or digit")]
    Destination,
    /// Its tables are missing.
    #[error("this database has no outbox: call pactum::outbox::install, or run `pactum outbox install`")]
    NotInstalled,
    /// The database has refused, or did not answer.
    #[error("the outbox cannot be used")]
    Database(#[source] sqlx::Error),
}

impl From<sqlx::Error> for OutboxError {
    fn from(error: sqlx::Error) -> Self {
        let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
        if matches!(code.as_deref(), Some("42P01" | "3F000")) {
            Self::NotInstalled
        } else {
            Self::Database(error)
        }
    }
}
