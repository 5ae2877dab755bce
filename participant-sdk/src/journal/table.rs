//! The table of a journal, on the connections and with the checks of a PostgreSQL resource.
//!
//! Each fact is one durable statement. It has the result of [`rules::next`] for every entry, so the server applies the rule
//! under the row's lock. It always writes the row, so that what it returns is known to be durable, whoever wrote it before.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::{Cluster, PreparedName, ResourceName};
use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row as _};
use uuid::Uuid;

use super::rules::{self, Entry, Fact, State};
use crate::participant::hook_error::HookError;
use crate::participant::resource::Registration;
use crate::postgres::driver::{Row, ServicePool};
use crate::postgres::install::Tables;
use crate::postgres::sessions::checks;
use crate::postgres::sessions::sql::{Literal, SYNCHRONOUS, Sql};
use crate::postgres::sessions::warnings::unwarned;
use crate::postgres::state::PostgresDatabase;
use crate::sql::ending::Failed;
use crate::sql::limits::{bounded, prompt};

pub(crate) static TABLES: Tables = Tables::new(&[INSTALL]);

const INSTALL: &str = "\
DO $install$ BEGIN
IF pg_catalog.to_regclass('pactum_participant.journal') IS NOT NULL THEN RETURN; END IF;
CREATE TABLE pactum_participant.journal (
    resource   text        NOT NULL,
    -- The name of the branch.
    name       text        NOT NULL,
    -- What the remote system knows the reservation by. NULL if the branch was aborted before it began.
    key        uuid,
    -- The instance of the resource that has made the entry.
    instance   uuid        NOT NULL,
    state      text        NOT NULL,
    -- No reserve can still arrive at the remote system.
    quiet      boolean     NOT NULL,
    -- JSON. Both are erased once it is confirmed or cancelled.
    request    text,
    receipt    text,
    begun_at   timestamptz NOT NULL DEFAULT now(),
    deadline   timestamptz NOT NULL,
    attempts   integer     NOT NULL DEFAULT 0,
    -- When confirm or cancel is called again.
    retry_at   timestamptz,
    ended_at   timestamptz,
    error      text,
    PRIMARY KEY (resource, name)
);
CREATE INDEX journal_ends ON pactum_participant.journal (resource, ended_at);
END $install$;
";

/// One message is one transaction.
const BEGIN: &str =
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT set_config('lock_timeout', '5s', true), ";

/// The pause before a call is repeated doubles from half a second to about a minute.
macro_rules! retry_at {
    () => {
        "now() + interval '500 ms' * (1 << least(j.attempts, 7))"
    };
}

const USABLE: &str = "SELECT quote_ident(current_user), (SELECT has_schema_privilege(n.oid, 'USAGE') \
            AND bool_and(has_table_privilege(c.oid, needed)) \
       FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, \
            unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) AS needed \
      WHERE n.nspname = 'pactum_participant' AND c.relname = 'journal' GROUP BY n.oid)";

macro_rules! listed {
    () => {
        "SELECT name, key, state, error, extract(epoch FROM now() - begun_at)::float8 AS age, \
                CASE WHEN deadline > now() THEN instance END AS working \
         FROM pactum_participant.journal WHERE resource = $1 AND "
    };
}

const UNENDED: &str =
    concat!(listed!(), "ended_at IS NULL AND starts_with(name, $2) AND state = ANY ($3) ORDER BY begun_at");

const NAMED: &str = concat!(listed!(), "name = ANY ($2)");

/// `$4`: the prefix of the cluster's names. With `$5` it also takes what another cluster has long left alone, as after the loss of
/// a log.
const DUE: &str = "SELECT name, extract(epoch FROM now() - deadline)::float8 > $2 FROM pactum_participant.journal \
      WHERE resource = $1 AND ended_at IS NULL AND retry_at <= now() \
        AND (starts_with(name, $4) OR $5 AND retry_at < now() - interval '10 min') ORDER BY retry_at LIMIT $3";

const NOTE: &str = concat!(
    "UPDATE pactum_participant.journal j SET error = left($3, 512), attempts = attempts + 1, \
     retry_at = CASE WHEN retry_at IS NOT NULL THEN ",
    retry_at!(),
    " END WHERE resource = $1 AND name = $2"
);

const DELETE: &str = "DELETE FROM pactum_participant.journal WHERE resource = $1 AND name IN (\
     SELECT name FROM pactum_participant.journal WHERE resource = $1 AND ended_at < now() - interval '1 s' * $2 \
        AND deadline < now() AND state = ANY ($3) LIMIT $4 FOR UPDATE SKIP LOCKED)";

/// The entries of one resource.
pub(crate) struct JournalTable {
    inner: Arc<PostgresDatabase>,
    instance: Uuid,
    started: Instant,
}

/// A fact about one branch, and what is stored with it.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) name: &'a PreparedName,
    pub(crate) fact: Fact,
    /// If given, an entry with another key is left alone.
    pub(crate) key: Option<Uuid>,
    /// For a new entry: the request, and the time until the transaction's deadline.
    pub(crate) request: Option<(&'a str, Duration)>,
    pub(crate) receipt: Option<&'a str>,
    /// Set if the writer would make the call that is then owed.
    pub(crate) claim: Option<CallClaim>,
}

/// Keeps other processes from making the same call. That is only polite: calls may be repeated.
#[derive(Clone, Copy)]
pub(crate) struct CallClaim {
    pub(crate) time: Duration,
    /// It does not wait for an earlier claim, or for the pause after a failure.
    pub(crate) is_urgent: bool,
}

/// An entry after a change.
pub(crate) struct Stored {
    pub(crate) entry: Entry,
    pub(crate) key: Option<Uuid>,
    pub(crate) request: Option<String>,
    pub(crate) receipt: Option<String>,
    pub(crate) error: Option<String>,
    /// Whether the claim has succeeded.
    pub(crate) is_claimed: bool,
}

/// An entry as recovery and operators see it.
pub(crate) struct ListedEntry {
    pub(crate) name: PreparedName,
    pub(crate) key: Option<Uuid>,
    pub(crate) state: State,
    pub(crate) error: Option<String>,
    pub(crate) age: Duration,
    /// Another instance has begun it since this one started, and its deadline has not passed.
    pub(crate) is_elsewhere: bool,
}

impl<'a> Change<'a> {
    pub(crate) fn new(name: &'a PreparedName, key: Option<Uuid>, fact: Fact) -> Self {
        Self { name, fact, key, request: None, receipt: None, claim: None }
    }
}

impl JournalTable {
    /// It makes connections of its own, since branches may occupy all of the pool's.
    pub(crate) fn new(name: ResourceName, pool: PgPool) -> Self {
        let inner = PostgresDatabase::new(name, ServicePool::new(pool.clone()), pool, true);
        inner.settings().is_journal = true;
        Self { inner: Arc::new(inner), instance: Uuid::new_v4(), started: Instant::now() }
    }

    pub(crate) fn name(&self) -> &ResourceName {
        &self.inner.name
    }

    pub(crate) async fn check(&self) -> Result<Registration, HookError> {
        let database = checks::check(&self.inner).await?;
        self.check_table().await??;
        Ok(Registration::new(format!("journal:{}", database.identity)))
    }

    pub(crate) fn database_host(&self) -> Option<String> {
        self.inner.hooks().database_host()
    }

    pub(crate) async fn why_unfit(&self) -> Result<Option<String>, HookError> {
        match checks::why_unfit(&self.inner).await? {
            Some(problem) => Ok(Some(problem)),
            None => Ok(self.check_table().await?.err().map(|refusal| refusal.to_string())),
        }
    }

    /// The inner error says why the table cannot be used. The outer one means that this is not known.
    async fn check_table(&self) -> Result<Result<(), HookError>, HookError> {
        let name = self.name();
        let mut control = self.inner.control().await?;
        let usable = prompt(sqlx::query_as(USABLE).fetch_one(control.session())).await;
        Ok(match control.conclude::<(String, Option<bool>)>(usable, "looking for the journal")? {
            (_, Some(true)) => Ok(()),
            (role, Some(false)) => Err(HookError::new(format!(
                "resource {name}: role {role} may not use the journal: GRANT USAGE ON SCHEMA pactum_participant TO {role}; \
                 GRANT SELECT, INSERT, UPDATE, DELETE ON pactum_participant.journal TO {role}"
            ))),
            (_, None) => Err(HookError::new(format!(
                "resource {name}: the table of the journal is missing: call pactum::journal::install, or run the \
                 statements of install_sql"
            ))),
        })
    }

    /// Applies a fact, durably. `None` if there is no entry with the change's key.
    pub(crate) async fn apply(&self, change: Change<'_>) -> Result<Option<Stored>, HookError> {
        match self.write(change).await {
            // The connection may have been dead. A fact that is applied twice changes nothing more.
            Err(Failed::Lost(_)) => {
                // The claim that it finds may be its own.
                let claim = change.claim.map(|claim| CallClaim { is_urgent: true, ..claim });
                Ok(self.write(Change { claim, ..change }).await?)
            }
            written => Ok(written?),
        }
    }

    async fn write(&self, change: Change<'_>) -> Result<Option<Stored>, Failed> {
        let sql = Sql::default().text(BEGIN).text(SYNCHRONOUS).text("; ").append(&self.statement(change));
        let mut control = self.inner.control().await.map_err(Failed::Refused)?;
        let pid = control.known().pid().unwrap_or_default();
        let answer =
            Box::pin(bounded(self.inner.phase_two().hear_out(pid, unwarned(control.session(), sql)))).await;
        // The first row is that of the settings.
        let stored = answer.and_then(|answer| answer.rows.get(1).map(stored).transpose());
        control.conclude(stored, "writing the journal")
    }

    fn statement(&self, Change { name, fact, key, request, receipt, claim }: Change<'_>) -> Sql {
        let resource = Literal(self.name().as_str());
        let key = key.map(|key| key.to_string());
        let sql = match rules::next(None, fact) {
            None => Sql::default().text("UPDATE pactum_participant.journal j"),
            Some(new) => {
                let millis = request.map_or(0, |(_, left)| u64::try_from(left.as_millis()).unwrap_or(0));
                let sql = Sql::default().text(
                    "INSERT INTO pactum_participant.journal AS j (resource, name, key, request, deadline, instance, \
                     state, quiet, ended_at) VALUES (",
                );
                let sql =
                    optional(sql.splice(&resource).text(", '").splice(name).text("', "), key.as_deref());
                let sql = optional(sql.text(", "), request.map(|(request, _)| request));
                let sql = sql
                    .text(", now() + interval '1 ms' * ")
                    .splice(&millis)
                    .text(", '")
                    .splice(&self.instance)
                    .text("', ");
                let sql = entry(sql, new).text(if is_ended(new.state) { ", now()" } else { ", NULL" });
                sql.text(") ON CONFLICT (resource, name) DO UPDATE")
            }
        };
        let claimed_millis = claim.map_or(0, |claim| u64::try_from(claim.time.as_millis()).unwrap_or(0));
        let claimed_until = |sql: Sql| sql.text("now() + interval '1 ms' * ").splice(&claimed_millis);
        let sql = sql.text(
            " SET (state, quiet, ended_at, retry_at, attempts, error, request, receipt) = (SELECT state, quiet, \
             CASE WHEN ended THEN coalesce(j.ended_at, now()) END, CASE WHEN NOT owes THEN NULL ",
        );
        let sql = if matches!(fact, Fact::Cancelled { .. }) {
            sql.text(concat!("ELSE ", retry_at!(), " END, j.attempts + 1"))
        } else {
            let waits = claim.is_some_and(|claim| !claim.is_urgent);
            let sql = sql.text(if waits { "WHEN j.retry_at > now() THEN j.retry_at ELSE " } else { "ELSE " });
            claimed_until(sql).text(" END, j.attempts")
        };
        let sql = sql.text(
            ", CASE WHEN kept THEN j.error END, CASE WHEN kept THEN j.request END, CASE WHEN kept THEN coalesce(j.receipt, ",
        );
        let sql = transitions(optional(sql, receipt).text(") END FROM (VALUES "), fact)
            .text(") AS rule (was, was_quiet, state, quiet, ended, owes, kept) WHERE (was, was_quiet) = (j.state, j.quiet))")
            .text(" WHERE j.resource = ")
            .splice(&resource)
            .text(" AND j.name = '")
            .splice(name)
            .text("'");
        let sql = key.iter().fold(sql, |sql, key| sql.text(" AND j.key = ").splice(&Literal(key)));
        let sql = sql.text(" RETURNING j.state, j.quiet::text, j.key::text, j.request, j.receipt, j.error, ");
        claimed_until(sql.text("(j.retry_at = ")).text(")::text")
    }

    /// The cluster's entries that need a decision, oldest first.
    pub(crate) async fn undecided(&self, cluster: &Cluster) -> Result<Vec<ListedEntry>, HookError> {
        self.unended(cluster, State::needs_decision).await
    }

    /// Those that are decided, and whose confirm or cancel has not succeeded.
    pub(crate) async fn owed(&self, cluster: &Cluster) -> Result<Vec<ListedEntry>, HookError> {
        self.unended(cluster, |state| state.owes().is_some() && state.effect().is_none()).await
    }

    async fn unended(
        &self,
        cluster: &Cluster,
        wanted: fn(State) -> bool,
    ) -> Result<Vec<ListedEntry>, HookError> {
        let uptime = self.started.elapsed();
        let prefix = format!("{}{cluster}:", PreparedName::PREFIX);
        let query = sqlx::query(UNENDED).bind(self.name().as_str()).bind(prefix).bind(words(wanted));
        let mut control = self.inner.control().await?;
        let rows = bounded(query.fetch_all(control.session())).await;
        Ok(control.conclude(
            rows.and_then(|rows| rows.iter().map(|row| self.listed(row, uptime)).collect()),
            "reading the journal",
        )?)
    }

    /// For operators: the entries of these branches.
    pub(crate) async fn named(&self, names: Vec<String>) -> Result<Vec<ListedEntry>, HookError> {
        let uptime = self.started.elapsed();
        let query = sqlx::query(NAMED).bind(self.name().as_str()).bind(names);
        let mut control = self.inner.monitoring().acquire().await?;
        let rows = prompt(query.fetch_all(control.session())).await;
        Ok(control.conclude(
            rows.and_then(|rows| rows.iter().map(|row| self.listed(row, uptime)).collect()),
            "reading the journal",
        )?)
    }

    fn listed(&self, row: &PgRow, uptime: Duration) -> Result<ListedEntry, sqlx::Error> {
        let age = Duration::try_from_secs_f64(row.try_get("age")?).unwrap_or_default();
        let is_foreign =
            row.try_get::<Option<Uuid>, _>("working")?.is_some_and(|instance| instance != self.instance);
        Ok(ListedEntry {
            name: parsed(row.try_get("name")?)?,
            key: row.try_get("key")?,
            state: state(row.try_get("state")?)?,
            error: row.try_get("error")?,
            age,
            is_elsewhere: is_foreign && age < uptime,
        })
    }

    /// The entries whose call is due. Tells for each whether more than `late_for` has passed since its deadline.
    pub(crate) async fn due(
        &self,
        cluster: &Cluster,
        late_for: Duration,
        limit: u32,
    ) -> Result<Vec<(PreparedName, bool)>, HookError> {
        let query =
            sqlx::query(DUE).bind(self.name().as_str()).bind(late_for.as_secs_f64()).bind(i64::from(limit));
        let query = query.bind(PreparedName::prefix_of(cluster)).bind(!self.inner.throwaway.is_accepted());
        let mut control = self.inner.control().await?;
        let rows = bounded(query.fetch_all(control.session())).await;
        let read = |row: &PgRow| Ok((parsed(row.try_get(0)?)?, row.try_get(1)?));
        Ok(control.conclude(rows.and_then(|rows| rows.iter().map(read).collect()), "reading the journal")?)
    }

    /// Keeps the last error of a branch for operators, and sets the pause before its next call.
    pub(crate) async fn note(&self, name: &PreparedName, error: &str) -> Result<(), HookError> {
        let query =
            sqlx::query(NOTE).bind(self.name().as_str()).bind(name.to_string()).bind(error.replace('\0', ""));
        let mut control = self.inner.control().await?;
        let noted = prompt(query.execute(control.session())).await;
        Ok(control.conclude(noted.map(drop), "writing the journal")?)
    }

    /// Deletes up to `limit` entries that were confirmed or cancelled more than `age` ago, and returns how many.
    pub(crate) async fn delete_older_than(&self, age: Duration, limit: u32) -> Result<u64, HookError> {
        let query = sqlx::query(DELETE).bind(self.name().as_str()).bind(age.as_secs_f64());
        let query = query.bind(words(|state| !is_kept(state))).bind(i64::from(limit));
        let mut control = self.inner.control().await?;
        let deleted = bounded(query.execute(control.session())).await;
        Ok(control.conclude(deleted, "deleting old entries of the journal")?.rows_affected())
    }
}

/// The state as it is stored.
pub(crate) fn word(state: State) -> &'static str {
    match state {
        State::Trying => "trying",
        State::Reserved => "reserved",
        State::Confirming => "confirming",
        State::Confirmed => "confirmed",
        State::Lost => "lost",
        State::Cancelling => "cancelling",
        State::Watching => "watching",
        State::Cancelled => "cancelled",
        State::Unclear => "unclear",
    }
}

fn words(wanted: fn(State) -> bool) -> Vec<&'static str> {
    State::ALL.into_iter().filter(|state| wanted(*state)).map(word).collect()
}

fn is_ended(state: State) -> bool {
    !state.needs_decision() && state.owes().is_none()
}

/// Whether request and receipt are still needed, by a call or by an operator.
fn is_kept(state: State) -> bool {
    !matches!(state, State::Confirmed | State::Cancelled)
}

/// One row for each entry: what it is, and what it becomes.
fn transitions(mut sql: Sql, fact: Fact) -> Sql {
    let entries = State::ALL.into_iter().flat_map(|state| [false, true].map(|quiet| Entry { state, quiet }));
    for (place, was) in entries.enumerate() {
        let now = rules::next(Some(was), fact).unwrap_or(was);
        sql = entry(entry(sql.text(if place == 0 { "(" } else { ", (" }), was).text(", "), now);
        let flags = [is_ended(now.state), now.state.owes().is_some(), is_kept(now.state)];
        sql = flags.into_iter().fold(sql, flag).text(")");
    }
    sql
}

fn entry(sql: Sql, entry: Entry) -> Sql {
    flag(sql.text("'").text(word(entry.state)).text("'"), entry.quiet)
}

fn flag(sql: Sql, is_set: bool) -> Sql {
    sql.text(if is_set { ", true" } else { ", false" })
}

fn optional(sql: Sql, value: Option<&str>) -> Sql {
    match value {
        Some(value) => sql.splice(&Literal(value)),
        None => sql.text("NULL"),
    }
}

fn stored(row: &Row) -> Result<Stored, sqlx::Error> {
    let entry = Entry { state: state(&row.get::<String>(0)?)?, quiet: row.get(1)? };
    Ok(Stored {
        entry,
        key: row.optional(2)?,
        request: row.optional(3)?,
        receipt: row.optional(4)?,
        error: row.optional(5)?,
        is_claimed: row.optional(6)? == Some(true),
    })
}

fn state(text: &str) -> Result<State, sqlx::Error> {
    State::ALL.into_iter().find(|state| word(*state) == text).ok_or_else(|| unreadable("state", text))
}

fn parsed(name: &str) -> Result<PreparedName, sqlx::Error> {
    name.parse().ok().ok_or_else(|| unreadable("name", name))
}

fn unreadable(column: &str, text: &str) -> sqlx::Error {
    sqlx::Error::Decode(format!("an entry has the {column} {text:?}").into())
}
