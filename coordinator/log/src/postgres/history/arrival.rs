//! The database's part in a move from a SQLite file (`relocation.rs`): one transaction that fills an empty log.

use pactum_timers::log::MOVE_ANSWER;
use serde_json::json;
use sqlx::postgres::PgConnectOptions;

use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::Session;
use crate::postgres::migration::{self, not_ready_if_denied};
use crate::postgres::options::PostgresLogOptions;
use crate::postgres::{rows, sql};
use crate::tables::Table;
use crate::{Access, AuditDraft, AuditKind, DecisionLogError, audit};

/// The name of a move in the audit. Logs have stored it, so it must stay.
const ACT: &str = "move-log";

/// Every process that may write stores the server's identity before it reads the cluster name (`adoption.rs`). It takes
/// the same locks for that as a move.
///
/// `$1` [`ACT`].
const LOOK: &str = "\
SELECT coalesce(a.state_before::jsonb ->> 'cluster', s.cluster), a.state_after::jsonb ->> 'cluster',
       s.system_identifier IS NOT NULL OR EXISTS (SELECT FROM pactum.incarnations)
FROM pactum.log_state s LEFT JOIN pactum.audit a ON a.act = $1 AND a.kind = 'done'";

const IS_IN_DOUBT: &str =
    "SELECT absent_doubted OR EXISTS (SELECT FROM pactum.incarnations WHERE doubted) FROM pactum.log_state";

/// The log that the database has.
#[derive(Debug)]
pub(crate) struct FoundLog {
    /// Its cluster name before any move.
    pub(crate) first_name: String,
    /// The cluster whose log was moved here.
    pub(crate) moved_from: Option<String>,
    /// Whether it was ever opened for writing, or got a moved log. Once true, this stays so.
    pub(crate) is_used: bool,
}

/// What the audit says about a move.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) first_name: &'a str,
    pub(crate) file: &'a str,
    pub(crate) who: &'a str,
}

/// The database to which a log is moved. If this is dropped before the commit, it keeps at most an empty log.
#[derive(Debug)]
pub(crate) struct Target {
    session: Session,
    primary: PgConnectOptions,
    has_log: bool,
}

impl Target {
    /// Connects, and checks the server's settings. Changes nothing.
    pub(crate) async fn connect(options: PostgresLogOptions) -> Result<Self, DecisionLogError> {
        let (mut session, primary) =
            migration::checked_session(&options.with_answer_limit(MOVE_ANSWER.get())).await?;
        let applied = migration::applied(&mut session.connection).await.map_err(not_ready_if_denied)?;
        Ok(Self { session, primary, has_log: !applied.is_empty() })
    }

    pub(crate) fn has_log(&self) -> bool {
        self.has_log
    }

    /// Makes an empty log if there is none, and begins the transaction. An unused log is locked, and so stays unused. One
    /// with coordinators is neither locked nor upgraded.
    pub(crate) async fn claim(&mut self) -> Result<FoundLog, DecisionLogError> {
        let is_served = self.has_log && migration::has_incarnations(&mut self.session).await?;
        let access = if is_served { Access::Read } else { Access::Serve };
        migration::prepare(&mut self.session, self.primary.clone(), access, false).await?;
        self.session.begin_forced().await?;
        if !is_served {
            self.session.execute(sql::LOCK_HISTORY).await?;
        }
        let statement = sqlx::query_as(LOOK).bind(ACT).fetch_optional(&mut self.session.connection);
        let (first_name, moved_from, is_used) =
            watch(MOVE_ANSWER.get(), statement).await?.ok_or_else(rows::no_state)?;
        Ok(FoundLog { first_name, moved_from, is_used })
    }

    /// Writes a page of rows, and returns their number.
    pub(crate) async fn insert(&mut self, table: &Table, page: String) -> Result<u64, DecisionLogError> {
        let statement = sqlx::query(table.write).bind(page).execute(&mut self.session.connection);
        Ok(watch(MOVE_ANSWER.get(), statement).await?.rows_affected())
    }

    /// Adds the move to the audit. Stores the server's identity, so that a restore is noticed from the start.
    pub(crate) async fn record(&mut self, arrival: Arrival<'_>) -> Result<(), DecisionLogError> {
        let Arrival { cluster, first_name, file, who } = arrival;
        let begun = audit::storable(&AuditDraft {
            kind: AuditKind::Begun,
            begun: None,
            who: who.to_owned(),
            origin: "pactum log move".to_owned(),
            act: ACT.to_owned(),
            target: format!("sqlite:{file}"),
            reason: String::new(),
            plan: "copy the log to PostgreSQL, and seal its file".to_owned(),
            before: json!({ "cluster": first_name }).to_string(),
            after: String::new(),
            result: String::new(),
            incarnation: None,
        })?;
        let begun = self.session.append_in_transaction(begun).await?;
        let done = AuditDraft {
            kind: AuditKind::Done,
            begun: Some(begun.number),
            after: json!({ "cluster": cluster }).to_string(),
            result: "the log was moved".to_owned(),
            ..begun.draft
        };
        self.session.append_in_transaction(done).await?;
        let seen = self.session.observe().await?;
        self.session.introduce(&seen).await
    }

    /// Commits. This also makes the commit of an earlier run durable. Returns whether anything is in doubt.
    pub(crate) async fn commit(mut self) -> Result<bool, DecisionLogError> {
        let statement = sqlx::query_scalar(IS_IN_DOUBT).fetch_one(&mut self.session.connection);
        let in_doubt = watch(MOVE_ANSWER.get(), statement).await?;
        self.session.barrier().await?;
        self.session.execute("COMMIT").await?;
        Ok(in_doubt)
    }
}
