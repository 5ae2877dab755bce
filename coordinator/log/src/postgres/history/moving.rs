//! Notices a copy of the server's files at another address, and forks it (`copy.rs`).
//!
//! The log lists the addresses at which it was used. While its server runs, any number may be added. A copy always begins
//! with a new start of the server. If the first connection after a start comes by an unknown address, the log has moved.

use pactum_core::id::Cluster;
use pactum_guards::publications::{self, Schema};
use sqlx::{AssertSqlSafe, PgConnection};

use crate::postgres::connections::answer::SessionError;
use crate::postgres::connections::locks::Exclusive;
use crate::postgres::connections::session::Session;
use crate::postgres::rows::get;
use crate::{DecisionLogError, LogEventKind, copy};

pub(crate) const TABLE: &str = crate::schema::migration!("postgres/addresses.sql");

/// `$1` address.
const COMPARE: &str = "\
SELECT coalesce(bool_or(address = $1 AND server_started_at = pg_postmaster_start_time()), false) AS is_listed,
       CASE WHEN NOT bool_or(address = $1 OR server_started_at = pg_postmaster_start_time())
            THEN (array_agg(address ORDER BY server_started_at DESC, address))[1] END AS moved_from
FROM pactum.addresses";

/// `$1` address. The next forced write makes it durable.
const LIST: &str = "\
INSERT INTO pactum.addresses SELECT $1, pg_postmaster_start_time()
WHERE set_config('synchronous_commit', 'off', true) = 'off'
ON CONFLICT (address) DO UPDATE SET server_started_at = excluded.server_started_at";

/// For the transaction that puts the log in doubt.
pub(crate) const FORGET: &str = "DELETE FROM pactum.addresses";

pub(crate) const LEAVE_TO_THE_ORIGINAL: &str = "\
UPDATE pactum.incarnations SET doubted = false, recovered_at = coalesce(recovered_at, now());
DELETE FROM pactum.stragglers; DELETE FROM pactum.undecided";

/// `$1` cluster.
pub(crate) const RENAME: &str = "UPDATE pactum.log_state SET cluster = $1, absent_doubted = false";

/// What the log knows of the address of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The table is missing, or this role may not use it.
    Unchecked,
    /// It was used since the server has started.
    Listed,
    /// It is not listed for this run of the server, which is no sign of a copy.
    New,
    /// The log may be a copy. Names both addresses, for people.
    Moved(String),
}

/// Makes the table of addresses if it is missing.
pub(crate) async fn migrate(connection: &mut PgConnection) -> Result<(), DecisionLogError> {
    let create = publications::guarded(Schema::Log, TABLE);
    let made = sqlx::raw_sql(AssertSqlSafe(create)).execute(connection).await;
    if let Some(refusal) = made.as_ref().err().and_then(publications::refusal) {
        let problem =
            format!("a copy of this log is not noticed without the table pactum.addresses, but {refusal}");
        return Err(DecisionLogError::SchemaNotReady { problem });
    }
    match made {
        Err(sqlx::Error::Database(error)) => Err(DecisionLogError::SchemaNotReady {
            problem: format!(
                "the table pactum.addresses cannot be made ({error}), so a copy of this log would not be noticed; run \
                 `pactum log migrate` as its owner"
            ),
        }),
        made => Ok(made.map(drop).map_err(SessionError::from)?),
    }
}

/// As [`migrate`], for a log that is opened. It works without the table.
pub(crate) async fn prepare(connection: &mut PgConnection) -> Result<(), DecisionLogError> {
    match migrate(connection).await {
        Err(DecisionLogError::SchemaNotReady { problem }) => {
            tracing::warn!("{problem}");
            Ok(())
        }
        made => made,
    }
}

impl Session {
    /// Needs the table.
    pub(crate) async fn place(&mut self) -> Result<Place, DecisionLogError> {
        let row = self.row(sqlx::query(COMPARE).bind(&self.address)).await?;
        Ok(match get::<Option<String>>(&row, "moved_from")? {
            Some(known) => Place::Moved(copy::moved(&known, &self.address)),
            None if get(&row, "is_listed")? => Place::Listed,
            None => Place::New,
        })
    }

    /// Adds this connection's address. A log that takes no writes can still be read.
    pub(crate) async fn list_address(&mut self) -> Result<(), SessionError> {
        match self.run(sqlx::query(LIST).bind(&self.address)).await {
            Err(error) if !error.refuses_writes() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// See [`DecisionLog::fork`](crate::DecisionLog::fork).
    pub(crate) async fn fork(&mut self, from: &Cluster, reason: &str) -> Result<Cluster, DecisionLogError> {
        self.begin_exclusive(Exclusive::History).await?;
        if let Err(refused) = self.status(from.clone()).await?.check_fork() {
            self.execute("ROLLBACK").await?;
            return Err(refused);
        }
        let cluster = copy::new_cluster();
        self.execute(LEAVE_TO_THE_ORIGINAL).await?;
        self.run(sqlx::query(RENAME).bind(cluster.as_str())).await?;
        self.note(LogEventKind::Released, None, &copy::forked(from, &cluster, reason)).await?;
        self.execute("COMMIT").await?;
        Ok(cluster)
    }
}
