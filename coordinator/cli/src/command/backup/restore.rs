//! `pactum backup restore`. The log comes last, so that its presence shows that all databases are complete.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use futures::future::try_join_all;
use pactum::Cluster;
use pactum_coordinator::decision_log::postgres::{Restored, settle_restored};

use super::database::{A_TABLE, Database};
use super::folder::{self, Manifest, Origin};
use super::program::Program;
use super::published;
use super::system::{HELP, Places, System};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::{server, typed};

pub(super) const BEGIN_AGAIN: &str =
    "the databases may be restored in part: drop and create them, and run the command again";

const A_LOG: &str = "SELECT 'the schema ' || to_regnamespace('pactum')";

/// Each message of a dump belongs to a transaction that is whole, so no relay has to ask a log. The holders of leases are
/// processes of the original.
const TAKE_OVER: &str = "\
DO $$ BEGIN
IF to_regclass('pactum_participant.outbox') IS NOT NULL THEN
    UPDATE pactum_participant.outbox SET branch = NULL WHERE branch IS NOT NULL;
END IF;
IF to_regclass('pactum_participant.lease') IS NOT NULL THEN
    UPDATE pactum_participant.lease SET until = now() WHERE until > now();
END IF;
END $$";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Restore {
    /// The folder that `pactum backup dump` has written
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// What the restored system is for
    #[arg(long = "as", value_name = "PURPOSE")]
    purpose: Purpose,
    #[command(flatten)]
    places: Places,
    /// Give everything to the logins in the URLs, and restore no grants; for servers that lack the original's roles
    #[arg(long)]
    no_owner: bool,
    /// Restore into databases that publish new tables by logical replication; their subscribers have the tables
    #[arg(long)]
    subscribers_ready: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Purpose {
    /// The original is gone
    Replacement,
    /// For tests, while the original goes on
    Copy,
}

impl Restore {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let from = typed::meant(&self.from);
        let manifest = Manifest::verified(&from).await?;
        let cluster = Cluster::new(&manifest.cluster).context("the manifest is invalid")?;
        let mut system = self.places.connect().await?;
        let names: Vec<String> = manifest.databases.iter().map(|entry| entry.name.clone()).collect();
        check(&mut system, &names, manifest.log.is_some()).await?;
        if self.purpose == Purpose::Replacement {
            check_gone(&mut system, &manifest.origins).await?;
        }
        if !self.subscribers_ready {
            published::check(&mut system, &from, manifest.log.is_some()).await?;
        }
        let restore = async |database: &Database| {
            // Only a superuser could restore grants on the server's own functions.
            let options = ["--single-transaction", "--exclude-schema=pg_catalog"]
                .into_iter()
                .chain(["--no-owner", "--no-acl"].into_iter().filter(|_| self.no_owner));
            let mut arguments: Vec<OsString> = options.chain(["--"]).map(Into::into).collect();
            arguments.push(folder::file(&from, database.name.as_str()).into());
            Program::start("pg_restore", &arguments, database, output)?.finish().await.map_err(in_part)
        };
        try_join_all(system.databases.iter().map(&restore)).await?;
        for database in &mut system.databases {
            database.text(TAKE_OVER).await.map_err(in_part)?;
        }
        let mut restored = None;
        if let (Some(_), [log]) = (&manifest.log, &system.logs[..]) {
            restore(log).await?;
            let purpose = if self.purpose == Purpose::Copy { Restored::Copy } else { Restored::Replacement };
            let settled = settle_restored(&log.options, &cluster, &names, purpose).await;
            restored =
                Some(settled.map_err(|error| in_part(server::log_failure(&system.url, &error)))?.to_string());
        }
        if !output.for_people() {
            return output.document(&serde_json::json!({ "databases": names, "taken_at": manifest.taken_at, "cluster": restored }));
        }
        let log = restored.map_or(String::from("the first coordinator makes a new log"), |name| {
            format!("the cluster is {name}")
        });
        output.text(format_args!("restored {} as of {}; {log}", names.join(", "), manifest.taken_at))?;
        if self.purpose == Purpose::Copy {
            output
                .hint("A relay sends the messages that waited in the original. Give it a broker for tests.");
        }
        Ok(())
    }
}

/// Refuses what does not fit the backup, before anything is changed.
async fn check(system: &mut System, names: &[String], has_log: bool) -> Result<(), Failure> {
    let given: BTreeSet<&str> = system.databases.iter().map(|database| database.name.as_str()).collect();
    if given != names.iter().map(String::as_str).collect() {
        return Err(Failure::usage(format!("the backup has the databases {}", names.join(", ")))
            .next("give --database NAME=URL for exactly these: they agree only with each other"));
    }
    if has_log && system.logs.len() > 1 {
        return Err(Failure::usage("the backup has a log for one server")
            .next("give one --log, and run `pactum log found` afterwards"));
    }
    let logs = system.logs.iter_mut().map(|log| (log, A_LOG));
    for (database, question) in system.databases.iter_mut().map(|database| (database, A_TABLE)).chain(logs) {
        if let Some(found) = database.text(question).await? {
            let problem = format!("the database for {} is not empty: it has {found}", database.name);
            return Err(
                Failure::new(Exit::Refused, problem).next("create new databases; nothing was changed")
            );
        }
    }
    Ok(())
}

/// Refuses an original that is still open on one of these servers. A URL that was not changed would go on writing there.
async fn check_gone(system: &mut System, origins: &[Origin]) -> Result<(), Failure> {
    let targets: Vec<Origin> = system.databases.iter().map(Database::origin).collect();
    for origin in origins.iter().filter(|origin| !targets.contains(origin)) {
        for database in &mut system.databases {
            if database.is_beside(origin).await? {
                let problem = format!("the original database {} still accepts connections", origin.database);
                return Err(Failure::new(Exit::Refused, problem)
                    .next("rename it, so that an old URL fails; or use --as copy. Nothing was changed"));
            }
        }
    }
    Ok(())
}

fn in_part(failure: Failure) -> Failure {
    let for_roles =
        if failure.line().contains(" role ") { "; create the role first, or add --no-owner" } else { "" };
    failure.next(format!("{BEGIN_AGAIN}{for_roles}"))
}
