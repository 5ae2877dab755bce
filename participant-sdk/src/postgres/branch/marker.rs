//! The marker table. It holds the outcome of transactions with a single branch (`sql/register.rs`), and proof that
//! others committed.
//!
//! Both inserts read the floor `FOR SHARE`, so that raising it waits for them. Rows are deleted only after the new floor is committed. The share lock also
//! assigns an xid. So the COMMIT of a transaction that only read a marker still waits for the standby, and
//! the marker is replicated.
//!
//! With [`PostgresResource::witnessed`](crate::postgres::PostgresResource::witnessed) every prepared branch contains
//! its marker. It proves the commit even after a failover or restore, when an xid does not (H6).

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::id::{Gid, PreparedName};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::{RAISE_LOCK_TIME_MAX, SETTLE_LOCK_TIME_MAX};
use sqlx::{PgConnection, Row as _};

use super::settings::milliseconds;
use crate::participant::hook_error::HookError;
use crate::postgres::driver::Answer;
use crate::postgres::install::Tables;
use crate::postgres::sessions::sql::{KnownError, SYNCHRONOUS, Sql, guard, guarded_reason, is_lost, refusal};
use crate::postgres::sessions::warnings::{listen, unwarned};
use crate::postgres::state::{Open, PostgresDatabase};
use crate::sql::database::Local as _;
use crate::sql::errors::unsettled;
use crate::sql::limits::bounded;
use crate::sql::register::{self, Register};

pub(crate) static TABLES: Tables = Tables::new(&[INSTALL]);

const INSTALL: &str = "\
CREATE TABLE IF NOT EXISTS pactum_participant.marker (
    gid         uuid    NOT NULL,
    incarnation uuid    NOT NULL,
    branch      text    NOT NULL CHECK (branch ~ '^[0-9a-f]{16}$'),
    -- Whether the branch committed; false was written by whoever asked before it could.
    committed   boolean NOT NULL,
    PRIMARY KEY (gid, incarnation, branch)
);

-- One row: nothing is written at or under the floor, and nothing can be known there.
CREATE TABLE IF NOT EXISTS pactum_participant.marker_floor (
    one   boolean PRIMARY KEY DEFAULT true CHECK (one),
    floor uuid    NOT NULL
);

INSERT INTO pactum_participant.marker_floor (floor)
VALUES ('00000000-0000-0000-0000-000000000000')
ON CONFLICT DO NOTHING;
";

/// Rows that one transaction deletes. Few enough to hold locks only briefly.
const DELETE_BATCH: i64 = 1_000;

fn key(sql: Sql, name: &PreparedName) -> Sql {
    let (gid, incarnation) = (name.id.gid.as_uuid(), name.id.incarnation.as_uuid());
    sql.text("'")
        .splice(gid)
        .text("'::uuid, '")
        .splice(incarnation)
        .text("'::uuid, '")
        .splice(&name.branch)
        .text("'")
}

/// Inserts the branch's marker. Fails with 23505 if there is one.
pub(crate) fn insert(sql: Sql, name: &PreparedName, committed: &'static str) -> Sql {
    let sql =
        sql.text("INSERT INTO pactum_participant.marker (gid, incarnation, branch, committed) VALUES (");
    key(sql, name).text(", ").text(committed).text(")")
}

/// A condition that is true only above the floor. It locks the floor against being raised.
fn above_floor(sql: Sql, gid: Gid) -> Sql {
    sql.text("(SELECT count(*)::int FROM (SELECT FROM pactum_participant.marker_floor WHERE floor < '")
        .splice(gid.as_uuid())
        .text("'::uuid FOR SHARE) above)")
}

/// Inserts the marker and commits. The branch's role may have no right to the marker table.
pub(crate) fn commit_sql(sql: Sql, inner: &PostgresDatabase, name: &PreparedName, other_role: bool) -> Sql {
    let mark = |sql: Sql| {
        let sql = above_floor(sql.text("SELECT ").text(SYNCHRONOUS).text(", 1/"), name.id.gid).text("; ");
        insert(sql, name, "true")
    };
    super::role::as_owner(sql, inner, other_role, mark).text("COMMIT")
}

/// After a warning, only the marker shows whether a commit in one phase is durable.
pub(crate) fn replicated(commit: &Answer) -> Result<(), AbortReason> {
    let Some(warning) = &commit.warning else { return Ok(()) };
    let message = format!("the commit may not have reached the synchronous standby: {warning}");
    Err(AbortReason::new(AbortKind::LocalFailure, &message))
}

impl Register for PostgresDatabase {
    async fn commit_open(&self, name: &PreparedName, open: Open) -> Result<(), AbortReason> {
        let Open { mut local, checked: probe } = open;
        let sql = probe.before_the_end(local.unguarded(), local.deadline);
        let sql =
            commit_sql(guard(sql.text("SELECT 1/"), name).text("::int; "), self, name, probe.other_role);
        let sql = local.then().after_end(sql, name);
        match self.phase_two().hear_out(probe.pid, listen(local.session(), sql)).await {
            Ok(answer) => {
                local.let_go();
                replicated(&answer)
            }
            Err(error) => {
                let reason = guarded_reason("one-phase commit failed", &error);
                if is_lost(&error) {
                    local.close();
                } else {
                    local.roll_back().await;
                }
                Err(reason)
            }
        }
    }

    async fn record_committed(&self, name: &PreparedName) -> bool {
        let Ok(mut control) = self.control().await else { return false };
        let sql = Sql::default()
            .text("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = ")
            .splice(&milliseconds(SETTLE_LOCK_TIME_MAX.get()))
            .text("; SELECT ")
            .text(SYNCHRONOUS)
            .text(", 1/");
        let sql = above_floor(sql, name.id.gid).text("; ");
        let sql = insert(sql, name, "true").text("; COMMIT");
        let written = bounded(unwarned(control.session(), sql)).await.is_ok();
        if written {
            control.answered();
        }
        written
    }

    async fn settle(&self, name: &PreparedName) -> RegisterAnswer {
        settle(self, name).await
    }
}

/// The hook `settle`.
pub(crate) async fn settle(inner: &PostgresDatabase, name: &PreparedName) -> RegisterAnswer {
    let Ok(mut control) = inner.control().await else {
        return RegisterAnswer::Unknown;
    };
    let asked = bounded(ask(control.session(), name)).await;
    match asked {
        Ok(answer) => {
            control.answered();
            answer
        }
        Err(error) => {
            // The session may be inside a transaction. Close it.
            if refusal(&error) != Some(KnownError::Lock) {
                tracing::warn!(branch = %name, %error, "the marker could not be read");
            }
            RegisterAnswer::Unknown
        }
    }
}

/// Inserts *aborted* unless there is a marker, then reads the marker in a second statement, whose snapshot is
/// newer. The answer is valid once COMMIT has succeeded.
async fn ask(session: &mut PgConnection, name: &PreparedName) -> Result<RegisterAnswer, sqlx::Error> {
    let gid = name.id.gid;
    let sql = Sql::default()
        .text("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = ")
        .splice(&milliseconds(SETTLE_LOCK_TIME_MAX.get()))
        .text("; SELECT ")
        .text(SYNCHRONOUS)
        .text(", ''; INSERT INTO pactum_participant.marker (gid, incarnation, branch, committed) SELECT ");
    let sql = key(sql, name).text(", false WHERE ");
    let sql = above_floor(sql, gid).text(
        " > 0 ON CONFLICT DO NOTHING; \
         SELECT coalesce((SELECT committed::text FROM pactum_participant.marker WHERE (gid, incarnation, branch) = (",
    );
    let sql = key(sql, name)
        .text(")), 'none'), (SELECT floor >= '")
        .splice(gid.as_uuid())
        .text("'::uuid FROM pactum_participant.marker_floor)::text; COMMIT");
    let answer = unwarned(session, sql).await?;
    let row = answer.last_row()?;
    let below = row.optional::<String>(1)?;
    Ok(match (row.get::<String>(0)?.as_str(), below.as_deref()) {
        ("true", _) => RegisterAnswer::Committed,
        ("false", _) => register::aborted(),
        (_, Some("true")) => RegisterAnswer::Forgotten,
        _ => RegisterAnswer::Unknown,
    })
}

/// Whether a branch that contained its marker committed. `None` if it had none, or if it may have been
/// deleted. Ask only after the branch is no longer prepared.
pub(crate) async fn witness(
    session: &mut PgConnection,
    name: &PreparedName,
    kept: bool,
) -> Result<Option<bool>, sqlx::Error> {
    if !kept {
        return Ok(None);
    }
    let row = sqlx::query(
        "SELECT EXISTS (SELECT FROM pactum_participant.marker \
                         WHERE gid = $1 AND incarnation = $2 AND branch = $3 AND committed), \
                coalesce((SELECT floor < $1 FROM pactum_participant.marker_floor), false)",
    )
    .bind(name.id.gid.as_uuid())
    .bind(name.id.incarnation.as_uuid())
    .bind(name.branch.to_string())
    .fetch_one(session)
    .await?;
    let (stands, above): (bool, bool) = (row.try_get(0)?, row.try_get(1)?);
    Ok(match (stands, above) {
        (true, _) => Some(true),
        (false, true) => Some(false),
        (false, false) => None,
    })
}

/// Reads the branch's marker without writing one.
pub(crate) async fn stands(
    session: &mut PgConnection,
    name: &PreparedName,
) -> Result<Option<bool>, sqlx::Error> {
    let query = sqlx::query_scalar(
        "SELECT committed FROM pactum_participant.marker WHERE gid = $1 AND incarnation = $2 AND branch = $3",
    );
    let query = query.bind(name.id.gid.as_uuid()).bind(name.id.incarnation.as_uuid());
    query.bind(name.branch.to_string()).fetch_optional(session).await
}

/// Raises the floor to `gid`, then deletes the markers below it, oldest first. Returns the number of deleted
/// rows.
pub(crate) async fn forget_up_to(inner: &PostgresDatabase, gid: Gid) -> Result<u64, HookError> {
    let mut control = inner.control().await?;
    let raise = Sql::default()
        .text("BEGIN; SET LOCAL lock_timeout = ")
        .splice(&milliseconds(RAISE_LOCK_TIME_MAX.get()))
        .text("; UPDATE pactum_participant.marker_floor SET floor = '")
        .splice(gid.as_uuid())
        .text("'::uuid WHERE floor < '")
        .splice(gid.as_uuid())
        .text("'::uuid; SELECT ")
        .text(SYNCHRONOUS)
        .text("; COMMIT");
    bounded(unwarned(control.session(), raise))
        .await
        .map_err(|error| unsettled("raising the marker floor", &error))?;
    let mut deleted = 0;
    loop {
        // Reads the floor again, so that only markers below a committed floor are deleted.
        let batch = sqlx::query(
            "DELETE FROM pactum_participant.marker WHERE ctid = ANY (ARRAY( \
                SELECT ctid FROM pactum_participant.marker \
                 WHERE gid <= (SELECT floor FROM pactum_participant.marker_floor) \
                 ORDER BY gid LIMIT $1))",
        )
        .bind(DELETE_BATCH)
        .execute(control.session());
        let batch = bounded(batch).await.map_err(|error| unsettled("deleting forgotten markers", &error))?;
        deleted += batch.rows_affected();
        if batch.rows_affected() < DELETE_BATCH.unsigned_abs() {
            control.answered();
            return Ok(deleted);
        }
    }
}
