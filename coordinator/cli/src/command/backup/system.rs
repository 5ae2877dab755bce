//! The log and the databases that a command names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use futures::future::try_join_all;
use pactum::__private::{evidence, list_prepared};
use pactum::ResourceName;
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::snapshots::{Prepared, Reader, SnapshotError, Snapshots};
use pactum_coordinator::decision_log::{Access, DecisionLog, ListPage, StoredState};
use pactum_core::id::{BranchId, PreparedName};
use pactum_guards::restore::DEMO_PREFIX;

use super::database::{A_TABLE, Database};
use super::location::{self, XIDS_MAX};
use super::mysql::Mysql;
use crate::command::log::{Opened, Which};
use crate::config::gateway::{named, read_databases};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::{server, typed};

/// The name of the log among the databases.
pub(super) const LOG: &str = "decision-log";

pub(super) const HELP: &str =
    "To keep passwords out of the command line, use --log-file and --database-file.";

/// When the log was last restored or put in doubt. Older transactions may have run in the databases of an original.
const LAST_EVENT: &str = "SELECT coalesce(extract(epoch FROM max(at)) * 1000000, 0)::int8 FROM pactum.events";

/// Each resource of the log's commits, with one of its branches.
const RESOURCES: &str = "\
SELECT b ->> 'resource', min(b ->> 'branch') FROM pactum.decisions, json_array_elements(branches::json) b GROUP BY 1 ORDER BY 1";

#[derive(Debug, Args)]
pub(super) struct Places {
    #[command(flatten)]
    log: Which,
    /// A database, by the name of its resource; give this once for each
    #[arg(long, value_name = "NAME=URL", required_unless_present = "database_file")]
    database: Vec<String>,
    /// File with a line NAME=URL for each database, as for the gateway
    #[arg(long, value_name = "FILE")]
    database_file: Option<PathBuf>,
}

pub(super) struct System {
    pub(super) url: LogUrl,
    /// One for each server of the log.
    pub(super) logs: Vec<Database>,
    /// The databases in PostgreSQL, and those in MySQL or MariaDB.
    pub(super) databases: Vec<Database>,
    pub(super) mysql: Vec<Mysql>,
    /// The databases whose last transaction ran on another server, and not before a restore. `open_log` finds them.
    pub(super) moved: Vec<String>,
}

impl Places {
    pub(super) async fn connect(self) -> Result<System, Failure> {
        let url = self.log.url()?;
        if !url.reveal().starts_with("postgres") {
            return Err(Failure::new(Exit::Usage, "this command needs a log in PostgreSQL")
                .next("`pactum log move` moves it there"));
        }
        let mut given =
            self.database.iter().map(|text| named(text, "--database")).collect::<Result<Vec<_>, _>>()?;
        if let Some(path) = &self.database_file {
            given.extend(read_databases(&typed::meant(path))?);
        }
        let mut names = BTreeSet::from([LOG]);
        if let Some((name, _)) = given.iter().find(|(name, _)| !names.insert(name)) {
            return Err(Failure::new(Exit::Usage, format!("the name {name} is used twice")));
        }
        if given.is_empty() {
            return Err(Failure::new(Exit::Usage, "no database is given: use --database NAME=URL"));
        }
        let servers = url.servers().unwrap_or_else(|| vec![url.clone()]);
        let (in_mysql, given): (Vec<_>, Vec<_>) =
            given.iter().partition(|(_, url)| pactum_gateway::Database::is_mysql(url.reveal()));
        let (logs, databases, mysql) = tokio::try_join!(
            try_join_all(servers.iter().map(|url| Database::connect(LOG, url))),
            try_join_all(given.iter().map(|(name, url)| Database::connect(name, url))),
            try_join_all(in_mysql.iter().map(|(name, url)| Mysql::connect(name, url)))
        )?;
        let twins = same(&databases, Database::is).map(|both| both.map(|it| &it.name));
        if let Some([one, other]) = twins.or(same(&mysql, Mysql::is).map(|both| both.map(|it| &it.name))) {
            return Err(Failure::new(Exit::Usage, format!("{one} and {other} are the same database")));
        }
        Ok(System { url, logs, databases, mysql, moved: Vec::new() })
    }
}

fn same<T>(all: &[T], is: fn(&T, &T) -> bool) -> Option<[&T; 2]> {
    let with_earlier = |(place, one)| Some([all[..place].iter().find(|other| is(other, one))?, one]);
    all.iter().enumerate().find_map(with_earlier)
}

impl System {
    pub(super) fn names(&self) -> BTreeSet<&str> {
        let in_mysql = self.mysql.iter().map(|it| it.name.as_str());
        self.databases.iter().map(|it| it.name.as_str()).chain(in_mysql).collect()
    }

    /// Those in PostgreSQL. The log comes first.
    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Database> {
        self.logs.iter_mut().chain(&mut self.databases)
    }

    /// As [`all`](Self::all), but a database with both the log and data comes once.
    pub(super) fn distinct(&mut self) -> Vec<&mut Database> {
        let others: Vec<_> =
            self.databases.iter_mut().filter(|it| !self.logs.iter().any(|log| log.is(it))).collect();
        self.logs.iter_mut().chain(others).collect()
    }

    /// The resources that any commit in the log has changed, and that are not among the databases.
    pub(super) async fn omitted(&mut self) -> Result<Vec<String>, Failure> {
        let all = sqlx::query_as(RESOURCES).fetch_all(&mut self.logs[0].session).await;
        let mut all: Vec<(String, String)> = all.context("cannot read the resources of the log")?;
        all.retain(|(_, branch)| !branch.parse::<BranchId>().is_ok_and(BranchId::is_remote));
        all.retain(|(name, _)| !name.starts_with(DEMO_PREFIX));
        all.retain(|(name, _)| !self.names().contains(name.as_str()));
        Ok(all.into_iter().map(|(name, _)| name).collect())
    }

    /// Opens the log, and compares it with the databases.
    pub(super) async fn open_log(
        &mut self,
        access: Access,
        output: &Output,
    ) -> Result<Arc<dyn DecisionLog>, Failure> {
        for database in self.all() {
            database.refuse_unfinished().await?;
        }
        try_join_all(self.mysql.iter().map(Mysql::refuse_unfinished)).await?;
        let log = Opened::at(self.url.clone(), access).await?.log;
        // Only a prepared branch tells which log a database uses, and it lasts for milliseconds.
        for _ in 0..40 {
            let prepared = self.prepared().await.map_err(|error| refused(&error))?;
            if let Some((resource, name)) =
                prepared.into_iter().find(|(_, name)| name.cluster != *log.cluster())
            {
                return Err(refused(&SnapshotError::OtherLog(name.cluster, resource)));
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        let newest = log.list(&ListPage { limit: 1000, ..ListPage::default() }).await;
        let newest = newest.map_err(|error| server::log_failure(&self.url, &error))?;
        if newest.is_empty() {
            output.note("warning: the log has no transactions. If the services use another log, these databases may not agree");
        }
        let last_event = sqlx::query_scalar::<_, i64>(LAST_EVENT).fetch_one(&mut self.logs[0].session).await;
        let last_event = last_event.context("cannot read the events of the log")?;
        let last_event = UNIX_EPOCH + Duration::from_micros(last_event.unsigned_abs());
        // For each resource, the server of its newest transaction, and its newest xids there.
        let mut changed = BTreeMap::new();
        let mut newest_branches = BTreeMap::new();
        for stored in newest {
            let StoredState::Decided { record, decided_at, .. } = stored.state else { continue };
            for it in record.branches.iter().filter(|it| !it.branch.id.is_remote()) {
                if decided_at > last_event {
                    let name =
                        PreparedName { cluster: log.cluster().clone(), id: record.id, branch: it.branch.id };
                    newest_branches
                        .entry(it.branch.resource.clone())
                        .or_insert_with(|| (name, it.evidence.anchor.clone()));
                }
                let (xid, system) =
                    evidence::read(&it.evidence).map(|(xid, anchor)| (xid, anchor.system)).unzip();
                let (newest_system, xids) = changed
                    .entry(it.branch.resource.clone())
                    .or_insert_with(|| (system.clone(), Vec::<u64>::new()));
                if *newest_system == system && decided_at > last_event && xids.len() < XIDS_MAX {
                    xids.extend(xid);
                }
            }
        }
        for database in &self.mysql {
            changed.remove(&database.name);
            if let Some((branch, anchor)) = newest_branches.get(&database.name)
                && !database.has(branch, anchor).await?
            {
                self.moved.push(database.name.to_string());
            }
        }
        changed.retain(|resource, _| !resource.as_str().starts_with(DEMO_PREFIX));
        for (resource, (system, xids)) in &changed {
            if self.compare(resource, system.as_deref(), output).await? && !xids.is_empty() {
                self.moved.push(resource.to_string());
            }
        }
        let mut doubtful = Vec::new();
        for database in &mut self.databases {
            if let Some((Some(system), xids)) = changed.get(&database.name)
                && system == database.system()
            {
                let unseen = location::unseen(database, xids).await;
                doubtful.push((database, unseen));
            }
        }
        location::check(doubtful).await?;
        Ok(log)
    }

    /// Checks the database of a resource that the log's transactions change, most recently on the server `system`. Returns
    /// whether it is on another one.
    async fn compare(
        &mut self,
        resource: &ResourceName,
        system: Option<&str>,
        output: &Output,
    ) -> Result<bool, Failure> {
        let Some(database) = self.databases.iter_mut().find(|it| it.name == *resource) else {
            output.note(format_args!(
                "warning: transactions of this log also change {resource}, which no --database names"
            ));
            return Ok(false);
        };
        if database.text(A_TABLE).await?.is_none() {
            let problem =
                format!("transactions of this log change {resource}, but its database has no table");
            return Err(Failure::new(Exit::Refused, problem).next("give the URL that the services use"));
        }
        // That is right just after a restore or an upgrade.
        let has_moved = system.is_some_and(|system| system != database.system());
        if has_moved {
            output.note(format_args!(
                "warning: the last transaction in {resource} ran on another server. Check its URL"
            ));
        }
        Ok(has_moved)
    }

    pub(super) async fn prepared(&mut self) -> Result<Prepared, SnapshotError> {
        let mut prepared = Prepared::new();
        for database in &mut self.databases {
            let names = list_prepared(&mut database.session).await.map_err(|error| database.failed(error))?;
            prepared
                .extend(names.iter().filter_map(|name| Some((database.name.clone(), name.parse().ok()?))));
        }
        for database in &self.mysql {
            prepared.extend(database.prepared().await?);
        }
        Ok(prepared)
    }
}

/// Takes the reader's snapshots, and returns for how many milliseconds commits were held.
pub(super) async fn at_one_moment(
    log: &Arc<dyn DecisionLog>,
    reader: &mut dyn Reader,
) -> Result<u128, Failure> {
    let (measure, lengths) = std::sync::mpsc::channel();
    let snapshots = Snapshots::new(Arc::clone(log), move |length| measure.send(length).unwrap_or_default());
    snapshots.take(reader).await.map_err(|error| refused(&error))?;
    snapshots.rested().await;
    Ok(lengths.try_iter().sum::<Duration>().as_millis())
}

pub(super) fn refused(error: &SnapshotError) -> Failure {
    Failure::new(Exit::Refused, "there is no consistent view of the databases").because(error)
}
