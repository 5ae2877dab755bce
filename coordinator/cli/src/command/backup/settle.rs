//! `pactum backup settle`: what comes after `pg_restore`. Each step can be repeated until the log's mark is removed.

use std::path::Path;

use clap::Args;
use futures::future::try_join_all;
use pactum::Cluster;
use pactum_coordinator::decision_log::postgres::{Restored, is_unused_since_restore, settle_restored};

use super::contents::{Contents, Difference, Weight};
use super::database::Database;
use super::system::HELP;
use super::target::{BEGIN_AGAIN, Given, Purpose, Target};
use super::{folder, mark, rights, settings};
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::server;

pub(super) const SETTLE_AGAIN: &str = "the restore is unfinished: run `pactum backup settle`";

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

/// The most differences that an error names.
const NAMED_MAX: usize = 40;

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Settle {
    #[command(flatten)]
    given: Given,
    /// Owners and grants may differ from those in the backup
    #[arg(long)]
    no_owner: bool,
    /// Compare only the log with the backup; what the databases lack was left out on purpose
    #[arg(long)]
    accept_missing: bool,
}

/// What is compared with the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compared {
    Nothing,
    Log,
    All,
}

impl Settle {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let mut target = self.given.open(output).await?;
        check_unused(&mut target).await?;
        let compared = if self.accept_missing { Compared::Log } else { Compared::All };
        settle(target, compared, !self.no_owner, output).await
    }
}

/// In a system that is in use, settling would drop unfinished commits.
async fn check_unused(target: &mut Target) -> Result<(), Failure> {
    let in_use = |what: &str| {
        Failure::new(
            Exit::Refused,
            format!("{what} is settled already, or was used, or is not from this backup"),
        )
        .next("give the URLs of databases that were just restored; nothing was changed")
    };
    let prepared = target.system.prepared().await.context("cannot list the prepared branches")?;
    if let Some((name, _)) = prepared.first() {
        return Err(in_use(name.as_str()).cause("it has a prepared branch"));
    }
    if target.log_file().is_none() || target.system.logs[0].is_unfinished().await? {
        return Ok(());
    }
    let log = &mut target.system.logs[0];
    // If the table or its row is missing, the comparison says so.
    if log.text("SELECT to_regclass('pactum.log_state')::text").await?.is_none() {
        return Ok(());
    }
    let Some(cluster) = log.text("SELECT cluster FROM pactum.log_state").await? else { return Ok(()) };
    let is_unused = is_unused_since_restore(&log.options).await;
    let is_unused = is_unused.map_err(|error| server::log_failure(&target.system.url, &error))?;
    if is_unused && cluster == target.manifest.cluster { Ok(()) } else { Err(in_use("the log")) }
}

pub(super) async fn settle(
    mut target: Target,
    compared: Compared,
    with_rights: bool,
    output: &Output,
) -> Result<(), Failure> {
    let steps = async {
        if compared != Compared::Nothing {
            check_whole(&mut target, compared, with_rights, output).await?;
        }
        take_over(&mut target, with_rights, output).await
    };
    let cluster = steps.await.map_err(|failure: Failure| failure.next(SETTLE_AGAIN))?;
    let names = target.names();
    let taken_at = &target.manifest.taken_at;
    if !output.for_people() {
        return output
            .document(&serde_json::json!({ "databases": names, "taken_at": taken_at, "cluster": cluster }));
    }
    let log = cluster.map_or(String::from("the first coordinator makes a new log"), |name| {
        format!("the cluster is {name}")
    });
    output.text(format_args!("restored {} as of {taken_at}; {log}", names.join(", ")))?;
    output.hint(match target.purpose {
        Purpose::Copy => {
            "A relay sends the messages that waited in the original. Give it a broker for tests."
        }
        Purpose::Replacement => {
            "Make sure that the original's log and databases cannot be reached on other servers."
        }
    });
    Ok(())
}

async fn check_whole(
    target: &mut Target,
    compared: Compared,
    with_rights: bool,
    output: &Output,
) -> Result<(), Failure> {
    let mut found = Vec::new();
    target.system.logs[0].reconnect().await?;
    if let Some(file) = target.log_file()
        && !mark::is_whole(&mut target.system.logs[0]).await?
    {
        found = compare(&target.system.logs[0], &file, &["--schema=pactum"], output).await?;
        // A dump of one schema has no publications.
        found.retain(|it| it.weight != Weight::Surroundings);
    }
    let log_is_whole = found.iter().all(|it| it.weight != Weight::Data);
    if compared == Compared::All {
        let target = &*target;
        let comparisons = target.system.databases.iter().map(|database| async move {
            let with_log = target.had_log(database) || database.is(&target.system.logs[0]);
            // Without the log, pg_dump would divide a view of it into other entries than the file has.
            let is_apart = with_log && (!target.had_log(database) || target.separate_log().is_some());
            let selection = is_apart.then_some("--exclude-schema=pactum");
            let mut found = compare(database, &target.file(database), selection.as_slice(), output).await?;
            // The log was compared above.
            found.retain(|it| !with_log || it.schema != "pactum");
            Ok::<_, Failure>(found)
        });
        found.extend(try_join_all(comparisons).await?.into_iter().flatten());
    }
    for difference in found.iter().filter(|it| it.weight == Weight::Surroundings) {
        output.note(format_args!("warning: {}", difference.text));
    }
    found.retain(|it| it.weight == Weight::Data || (with_rights && it.weight == Weight::Rights));
    found.sort_by_key(|it| it.weight);
    let Some(worst) = found.first() else { return Ok(()) };
    let next = if worst.weight == Weight::Rights {
        String::from(
            "only owners and grants differ. Restore again with the original's roles, or accept that with `pactum backup settle --no-owner`",
        )
    } else if log_is_whole {
        format!("{BEGIN_AGAIN}. If this was left out on purpose, run `pactum backup settle --accept-missing`")
    } else {
        String::from(BEGIN_AGAIN)
    };
    let failure =
        Failure::failed(format!("the restore is not whole (differences: {})", found.len())).next(next);
    Err(found.into_iter().take(NAMED_MAX).map(|it| it.text).fold(failure, Failure::cause))
}

async fn compare(
    database: &Database,
    file: &Path,
    selection: &[&str],
    output: &Output,
) -> Result<Vec<Difference>, Failure> {
    output.hint(format_args!("comparing {} with the backup", database.name));
    let dumped = Contents::of_file(file, selection).await?;
    let restored = Contents::of_database(database, selection, &dumped).await;
    let restored = restored.map_err(|failure| {
        Failure::failed(format!("{} cannot be compared with the backup", database.name))
            .cause(failure.line())
            .next("if it was restored, mend the cause and run `pactum backup settle`; otherwise restore into new databases")
    })?;
    Ok(dumped.missing_in(&restored, database.name.as_str()))
}

/// Returns the cluster's name, if the backup has a log.
async fn take_over(
    target: &mut Target,
    with_rights: bool,
    output: &Output,
) -> Result<Option<String>, Failure> {
    // A proxy may have closed the sessions while the programs worked.
    try_join_all(target.system.all().map(Database::reconnect)).await?;
    for database in &mut target.system.databases {
        database.text(TAKE_OVER).await?;
        if target.manifest.log_in.as_deref() == Some(database.name.as_str())
            && !database.is(&target.system.logs[0])
        {
            // The log has moved out. This fails if a second one was restored here.
            database.text("DROP SCHEMA IF EXISTS pactum").await?;
        }
        settings::restore(database, &target.manifest.settings, output).await?;
        if with_rights {
            let file = folder::file(&target.from, database.name.as_str());
            rights::restore(database, &file, "pactum_participant", output).await?;
        }
    }
    let mut name = None;
    if let Some(file) = target.log_file() {
        let cluster = Cluster::new(&target.manifest.cluster).context("the manifest is invalid")?;
        let purpose = if target.purpose == Purpose::Copy { Restored::Copy } else { Restored::Replacement };
        let names = target.names();
        let log = &mut target.system.logs[0];
        mark::set_whole(log).await?;
        if with_rights {
            rights::restore(log, &file, "pactum", output).await?;
        }
        let settled = settle_restored(&log.options, &cluster, &names, purpose).await;
        name = Some(settled.map_err(|error| server::log_failure(&target.system.url, &error))?.to_string());
    }
    try_join_all(target.system.all().map(Database::revive)).await?;
    mark::remove(&mut target.system).await?;
    Ok(name)
}
