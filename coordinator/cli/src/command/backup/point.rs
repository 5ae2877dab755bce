//! `pactum backup point`.
//!
//! Prepared branches are restored with their server, so this needs no drain. A recovery stops at the first point of a name. So a
//! name is used once, also if the attempt fails, and the audit remembers it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;
use pactum::ResourceName;
use pactum_coordinator::decision_log::snapshots::{Prepared, Reader, SnapshotError};
use pactum_coordinator::decision_log::{
    Access, AuditDraft, AuditKind, AuditPage, DecisionLog, DecisionLogError, HOLD_MAX, ListPage, StoredState,
};
use pactum_core::snapshot::Standing;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::archive;
use super::database::Database;
use super::system::{HELP, Places, System, at_one_moment, refused};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::duration;
use crate::output::Output;
use crate::{act, server};

pub(super) const DO_NOT_USE: &str = "do not restore to this name, and choose another one";

/// Its name in the audit.
const ACT: &str = "restore-point";

const OBSTACLE: &str = "\
SELECT CASE WHEN current_setting('wal_level') = 'minimal' THEN 'its wal_level is minimal'
            WHEN NOT (has_function_privilege('pg_create_restore_point(text)', 'EXECUTE')
                      AND has_function_privilege('pg_switch_wal()', 'EXECUTE'))
            THEN 'it needs GRANT EXECUTE ON FUNCTION pg_create_restore_point, pg_switch_wal TO ' || quote_ident(current_user) END";

const CREATE: &str = "SELECT lsn::text, pg_walfile_name(lsn) FROM pg_create_restore_point($1) lsn";

/// Makes the point durable, and lets its file be archived.
const SWITCH: &str = "SELECT pg_switch_wal()::text";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Point {
    /// A name that no earlier point has
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    places: Places,
    /// How long to wait until the servers have archived the point
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    archive_timeout: Duration,
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_name = (1..64).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_.:+ ".contains(it));
    if is_name && text.trim() == text {
        Ok(text.to_owned())
    } else {
        Err("use 1 to 63 letters, digits and - _ . : +")
    }
}

#[derive(Serialize)]
struct Made {
    server: String,
    lsn: String,
    wal_file: String,
}

impl Point {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let (name, mut system) = (self.name, self.places.connect().await?);
        if let Some(database) = system.mysql.first() {
            return Err(Failure::usage(format!(
                "restore points need PostgreSQL, which {} is not in",
                database.name
            ))
            .next("use `pactum backup dump`"));
        }
        let log = system.open_log(Access::Change, output).await?;
        check_branches(&mut system, &*log).await?;
        let not_written = |error| server::log_failure(&system.url, &error);
        let mut seen = BTreeSet::new();
        // The log comes first. So it calls no commit finished of which a restored database has a prepared branch.
        let mut servers: Vec<_> = system
            .logs
            .into_iter()
            .chain(system.databases)
            .filter(|it| seen.insert(it.server.clone()))
            .collect();
        for server in &mut servers {
            if let Some(obstacle) = server.text(OBSTACLE).await? {
                let problem = format!("the server of {} cannot make a restore point", server.name);
                return Err(Failure::new(Exit::Refused, problem).cause(obstacle));
            }
            if server.text("SHOW archive_mode").await?.as_deref() == Some("off") {
                output.note(format_args!(
                    "warning: archive_mode is off in the server of {}, and a recovery needs its WAL",
                    server.name
                ));
            }
        }
        let begun = log.append_audit(&entry(&name)).await.map_err(not_written)?.number;
        let mut points = Points { name: &name, log: Arc::clone(&log), servers, made: None };
        let held = if is_used(&*log, &name, begun).await.map_err(not_written)? {
            Err(Failure::new(Exit::Refused, format!("the name {name} was used before"))
                .next("choose another: a recovery stops at the first point of a name"))
        } else {
            points.make(self.archive_timeout).await
        };
        let (kind, result) = match (&held, &points.made) {
            (Ok(_), _) => (AuditKind::Done, String::from("made in each server")),
            (Err(failure), Some(_)) => (AuditKind::Failed, failure.line()),
            (Err(failure), None) => (AuditKind::Refused, failure.line()),
        };
        let document = serde_json::json!({ "name": name, "points": points.made });
        let end =
            AuditDraft { kind, begun: Some(begun), after: document.to_string(), result, ..entry(&name) };
        let written = log.append_audit(&end).await;
        let held = held
            .map_err(|failure| if kind == AuditKind::Failed { failure.next(DO_NOT_USE) } else { failure })?;
        written.map_err(not_written)?;
        if !output.for_people() {
            return output.document(&document);
        }
        output.text(format_args!("made the restore point {name}; commits were held for {held} ms"))?;
        for Made { server, lsn, wal_file } in points.made.iter().flatten() {
            output.text(format_args!("  {server}: at {lsn}, in the WAL file {wal_file}"))?;
        }
        Ok(())
    }
}

/// The release after a recovery would abort a branch whose commit the log has lost.
async fn check_branches(system: &mut System, log: &dyn DecisionLog) -> Result<(), Failure> {
    let prepared = system.prepared().await.map_err(|error| refused(&error))?;
    let ids: Vec<_> = prepared.iter().map(|(_, name)| name.id).collect();
    let standings = log.standings(&ids).await.map_err(|error| refused(&error.into()))?;
    match prepared.into_iter().zip(standings).find(|(_, standing)| *standing == Standing::Unclear) {
        Some(((resource, name), _)) => Err(refused(&SnapshotError::Unclear(name.id.gid, resource))),
        None => Ok(()),
    }
}

fn entry(name: &str) -> AuditDraft {
    AuditDraft {
        kind: AuditKind::Begun,
        begun: None,
        who: act::who(),
        origin: String::from("pactum backup"),
        act: String::from(ACT),
        target: name.to_owned(),
        reason: String::from("backup"),
        plan: String::new(),
        before: String::from("{}"),
        after: String::new(),
        result: String::new(),
        incarnation: None,
    }
}

/// Whether another attempt than `own` may have made a point of this name.
async fn is_used(log: &dyn DecisionLog, name: &str, own: u64) -> Result<bool, DecisionLogError> {
    let (mut begun, mut harmless, mut after) = (BTreeSet::new(), BTreeSet::from([own]), 0);
    loop {
        let page = log.audit(AuditPage::After(after), 1000).await?;
        let Some(last) = page.last() else { return Ok(!begun.is_subset(&harmless)) };
        after = last.number;
        for entry in page.iter().filter(|entry| entry.draft.act == ACT && entry.draft.target == name) {
            let attempts = if entry.draft.kind == AuditKind::Refused { &mut harmless } else { &mut begun };
            attempts.insert(entry.draft.begun.unwrap_or(entry.number));
        }
    }
}

struct Points<'a> {
    name: &'a str,
    log: Arc<dyn DecisionLog>,
    servers: Vec<Database>,
    /// Set before the first one is made.
    made: Option<Vec<Made>>,
}

impl Points<'_> {
    async fn make(&mut self, archive_timeout: Duration) -> Result<u128, Failure> {
        let held = at_one_moment(&Arc::clone(&self.log), self).await?;
        for server in &mut self.servers {
            server.text(SWITCH).await?;
        }
        let points = self.servers.iter_mut().zip(self.made.iter().flatten());
        try_join_all(points.map(|(server, made)| archive::wait_for(server, &made.wal_file, archive_timeout)))
            .await?;
        Ok(held)
    }
}

/// A recovered server has a new timeline, and cannot prove that a branch had committed. So the log should know of its end.
async fn wait_for_end_records(log: &dyn DecisionLog) {
    let page = ListPage { limit: 1000, unfinished_only: true, ..ListPage::default() };
    while log
        .list(&page)
        .await
        .is_ok_and(|all| all.iter().any(|it| matches!(it.state, StoredState::Decided { .. })))
    {
        sleep(Duration::from_millis(10)).await;
    }
}

#[tonic::async_trait]
impl Reader for Points<'_> {
    async fn list(&mut self) -> Result<Prepared, SnapshotError> {
        match self.made {
            Some(_) => {
                Err(SnapshotError::Reader(String::from("the hold has ended before all points were made")))
            }
            None => Ok(Prepared::new()),
        }
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        timeout(HOLD_MAX * 3 / 5, wait_for_end_records(&*self.log)).await.ok();
        let made = self.made.insert(Vec::new());
        for it in &mut self.servers {
            let created = sqlx::query_as(CREATE).bind(self.name).fetch_one(&mut it.session).await;
            let (lsn, wal_file) = created.map_err(|error| it.failed(error))?;
            made.push(Made {
                server: format!("{}:{}", it.options.get_host(), it.options.get_port()),
                lsn,
                wal_file,
            });
        }
        Ok(())
    }

    /// The log is restored with its heuristic outcomes.
    fn reads(&self, _: &ResourceName) -> bool {
        false
    }
}
