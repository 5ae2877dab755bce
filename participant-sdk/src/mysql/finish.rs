//! Phase 2: ends a prepared branch, in its own session if that is here.
//!
//! On MariaDB, `XA COMMIT` from another session can be answered with OK and commit nothing: shortly after the branch's own
//! session has ended, or while that is reset (`docs/evidence/failures.md`, M2, seen). The branch is then stuck until the server is
//! restarted. So another session follows these steps:
//!
//! ```text
//! 1. Is it prepared?                                XA RECOVER
//! 2. Has InnoDB let go of its own session?          sessions.rs      no ─▶ ask again
//! 3. XA COMMIT                                      1397 ─▶ missing: the marker decides
//! 4. Is the marker committed, and not locked?       no ─▶ alarm, never an acknowledgement
//! ```
//! The first two are not needed for a proxied session of this process, which has let go of its branch (`proxy/mysql.rs`). The last two are
//! one message.
//!
//! A branch without a session has no locks on its tables at MariaDB, so it could commit in the middle of a dump that has locked
//! them all. Step 3 therefore takes the lock of a writer on the marker table, which is in each such dump.
//!
//! At MySQL any session may end any branch at once, and only step 3 is needed. A second order would wait for the first, which
//! may wait for a replica, and hold one more session each time. So the order takes a lock of the branch's name first.

use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use sqlx::MySqlConnection;

use super::marker::{self, Anchor, Marker, is_locked};
use super::names::Xid;
use super::prepare::{HELD_TIME_MAX, verb_text};
use super::server::{MysqlServer, ServerKind};
use super::sql::{Answers, NO_SUCH_XID, OUT_OF_RANGE, ROLLED_BACK, Sql, is_lost, is_on, number, send};
use super::state::MysqlDatabase;
use super::{guards, sessions};
use crate::participant::hook_error::HookError;
use crate::sql::ending::{Ended, EvidenceOutcome, Failed, Phase2, Verb};
use crate::sql::errors::describe;
use crate::sql::limits::bounded;

/// How many statements come before the order at MariaDB.
const UP_TO_LOCK: usize = 2;

impl Phase2 for MysqlDatabase {
    type Anchor = Anchor;

    const KIND: &'static str = "MySQL or MariaDB";

    fn read(evidence: &Evidence) -> Option<(u64, Anchor)> {
        Some((evidence.execution.parse().ok()?, Anchor::parse(&evidence.anchor)?))
    }

    async fn attempt(&self, name: &PreparedName, verb: Verb) -> Result<Ended, Failed> {
        let Some(held) = self.held.take(name) else {
            // In a box, since this rare case needs a large future.
            return Box::pin(end_from_elsewhere(self, name, verb)).await;
        };
        match held.end(verb, &self.cancelling).await {
            Ok(()) => Ok(Ended::Done),
            Err(error) => Err(Failed::Lost(HookError::new(format!(
                "{name} could not be ended in its own session: {}",
                describe(&error)
            )))),
        }
    }

    async fn prepared(&self, name: &PreparedName) -> Result<Option<u64>, HookError> {
        if let Some(held) = self.held.evidence(name) {
            return Ok(Self::read(&held).map(|(execution, _)| execution));
        }
        Ok(self.listed(name).await?.map(|listed| listed.execution))
    }

    async fn execution_outcome(
        &self,
        name: &PreparedName,
        execution: u64,
        anchor: &Anchor,
    ) -> Result<EvidenceOutcome, HookError> {
        let server = self.server().await?;
        let mut control = self.control().await?;
        let looked = async {
            let execution_outcome =
                read_outcome(self, control.session(), &server, name, execution, anchor).await?;
            if execution_outcome == EvidenceOutcome::Committed {
                send(control.session(), marker::make_durable(&server, name)).await?;
            }
            Ok(execution_outcome)
        };
        let execution_outcome = bounded(looked).await;
        control.conclude(execution_outcome, "finding out how the branch ended").map_err(HookError::from)
    }

    fn elsewhere(&self, name: &PreparedName, anchor: &Anchor) -> HookError {
        let resource = &self.name;
        HookError::new(format!(
            "{name} is not prepared here. It was prepared in another database (identity {}, server {}) than the one \
             that resource {resource} leads to. If two databases share the name {resource}, give each its own. If a \
             failover is under way, the address may lead to the old primary. If this database has replaced the other \
             for good, call MysqlResource::replaces(\"{anchor}\"), or add replaces={anchor} to its URL at a gateway",
            anchor.identity, anchor.server
        ))
    }

    fn in_progress(&self, name: &PreparedName, _execution: u64) -> HookError {
        HookError::new(format!(
            "{name} is not listed as prepared, but its rows are still locked: another session is ending it. If this \
             lasts for minutes on MariaDB, restart the server, which then lists the branch again"
        ))
    }
}

/// How an execution ended that is not prepared. A commit that is visible may not be durable yet.
pub(super) async fn read_outcome(
    inner: &MysqlDatabase,
    session: &mut MySqlConnection,
    server: &MysqlServer,
    name: &PreparedName,
    execution: u64,
    anchor: &Anchor,
) -> Result<EvidenceOutcome, sqlx::Error> {
    match marker::stands(session, server, name).await {
        Ok(Some(marker)) if marker.committed && marker.execution == execution => {
            return Ok(EvidenceOutcome::Committed);
        }
        Ok(_) => {}
        Err(error) if is_locked(&error) => {
            // Two executions cannot both have a marker. So if another one is prepared, this one was rolled back.
            let other = sessions::list(session, server, |listed| listed == name).await?;
            let is_other = other.first().is_some_and(|(_, listed)| listed.execution != execution);
            return Ok(if is_other { EvidenceOutcome::Aborted } else { EvidenceOutcome::InProgress });
        }
        Err(error) => return Err(error),
    }
    let sql = marker::anchor(Sql::default().text("SELECT "), server).text(", floor >= x'");
    let sql = sql.splice(&name.id.gid.as_uuid().simple()).text("' FROM ");
    let rows = send(session, marker::floor_table(sql, server)).await?;
    let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
    Ok(if Anchor::read(row, 0)? != *anchor && !inner.replaces(anchor) {
        EvidenceOutcome::Elsewhere
    } else if is_on(row, 1)? {
        EvidenceOutcome::Unprovable
    } else {
        EvidenceOutcome::Aborted
    })
}

/// Ends a branch whose session is not here.
async fn end_from_elsewhere(inner: &MysqlDatabase, name: &PreparedName, verb: Verb) -> Result<Ended, Failed> {
    let server = inner.server().await.map_err(Failed::Refused)?;
    match server.kind {
        ServerKind::MariaDb => end_at_mariadb(inner, &server, name, verb).await,
        ServerKind::Mysql => end_at_mysql(inner, &server, name, verb).await,
    }
}

async fn end_at_mysql(
    inner: &MysqlDatabase,
    server: &MysqlServer,
    name: &PreparedName,
    verb: Verb,
) -> Result<Ended, Failed> {
    // The semaphore is never closed.
    let _turn = inner.turns.acquire().await;
    let mut control = inner.control().await.map_err(Failed::Refused)?;
    let (gid, branch) = (name.id.gid.as_uuid().simple(), name.branch);
    let sql =
        guards::on_primary(Sql::default()).text("SELECT 18446744073709551615 + (COALESCE(GET_LOCK('pactum:");
    let sql = sql.splice(&gid).text(":").splice(&branch).text("', 0), 0) = 0); ");
    let sql = verb_text(sql, verb, &Xid::new(name, server)).text("; DO RELEASE_ALL_LOCKS()");
    let Err(error) = bounded(send(control.session(), sql)).await.map_err(guards::explain) else {
        control.answered();
        return Ok(Ended::Done);
    };
    if !is_lost(&error) {
        let release = bounded(send(control.session(), Sql::default().text("DO RELEASE_ALL_LOCKS()"))).await;
        control.conclude(release, "releasing the lock of a branch")?;
    }
    match number(&error) {
        Some(NO_SUCH_XID | ROLLED_BACK) => Ok(Ended::Missing),
        Some(OUT_OF_RANGE) => Err(Failed::Refused(HookError::new(format!(
            "another session is ending {name}, or waits for a replica"
        )))),
        _ => control.conclude(Err(error), &format!("ending {name}")),
    }
}

async fn end_at_mariadb(
    inner: &MysqlDatabase,
    server: &MysqlServer,
    name: &PreparedName,
    verb: Verb,
) -> Result<Ended, Failed> {
    if !inner.detached.take(name) {
        let Some(listed) = inner.listed(name).await.map_err(Failed::Refused)? else {
            return Ok(Ended::Missing);
        };
        if inner.is_attached(&listed).await.map_err(Failed::Refused)? {
            return Err(Failed::Refused(HookError::new(format!(
                "{name} still belongs to the session that prepared it (connection {}). Its process ends it, or the session \
                 is closed after {} s",
                listed.owner,
                HELD_TIME_MAX.as_secs()
            ))));
        }
    }
    let _turn = inner.turns.acquire().await;
    let mut control = inner.control().await.map_err(Failed::Refused)?;
    let sql = marker::table(guards::on_primary(Sql::default()).text("LOCK TABLES "), server)
        .text(" WRITE CONCURRENT; ");
    let sql = verb_text(sql, verb, &Xid::new(name, server)).text("; UNLOCK TABLES; ");
    let (sql, mut answers) = (Marker::select(sql, server, name), Answers::default());
    let sent = bounded(answers.gather(control.session(), sql)).await.map_err(guards::explain);
    let is_accepted = answers.statements > UP_TO_LOCK;
    if answers.statements == UP_TO_LOCK && sent.as_ref().is_err_and(|error| !is_lost(error)) {
        let unlocked = bounded(send(control.session(), Sql::default().text("UNLOCK TABLES"))).await;
        control.conclude(unlocked, "unlocking the marker table")?;
    }
    let stands = match sent {
        Err(error) if matches!(number(&error), Some(NO_SUCH_XID | ROLLED_BACK)) => {
            control.answered();
            return Ok(Ended::Missing);
        }
        // XA COMMIT itself can wait for the lock of a backup.
        Err(error) if is_accepted && is_locked(&error) => Ok(None),
        sent => sent.and_then(|()| Marker::read(&answers.rows)).map(Some),
    };
    let doing =
        if is_accepted { format!("checking that {name} has ended") } else { format!("ending {name}") };
    let stands = control.conclude(stands, &doing)?;
    let as_ordered = match verb {
        Verb::Commit => stands.is_some_and(|marker| marker.is_some_and(|marker| marker.committed)),
        // Whoever asks for the outcome may have written *aborted* already.
        Verb::RollBack => stands.is_some_and(|marker| marker.is_none_or(|marker| !marker.committed)),
    };
    if as_ordered {
        return Ok(Ended::Done);
    }
    tracing::error!(
        branch = %name, ?verb,
        "MariaDB answered OK and did not end the branch, whose rows stay locked: restart the server, which then lists the \
         branch again"
    );
    Err(Failed::Refused(HookError::new(format!(
        "MariaDB answered OK and did not end {name}: restart the server to get the branch back"
    ))))
}
