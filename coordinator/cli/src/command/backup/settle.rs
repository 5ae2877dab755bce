//! `pactum backup settle`: what comes after `pg_restore`. Each step can be repeated until the log's mark is removed.

use std::path::Path;

use clap::Args;
use futures::future::try_join_all;
use pactum::Cluster;
use pactum_coordinator::decision_log::postgres::{Restored, is_unused_since_restore, settle_restored};
use pactum_guards::restore_mark;

use super::contents::{Contents, Difference, Weight};
use super::database::Database;
use super::prepare::A_LOG;
use super::program::printable;
use super::rows::Likeness;
use super::system::HELP;
use super::target::{BEGIN_AGAIN, Purpose, RestoreOptions, Target};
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

/// The original's processes would be reported as vanished. The notes about wrong or lost rows stay.
const FORGET_PROCESSES: &str = "\
DO $$ BEGIN
IF to_regclass('pactum.notes') IS NOT NULL THEN
    DELETE FROM pactum.notes WHERE name LIKE 'node/%' OR name LIKE 'vanished/%';
END IF;
END $$";

/// A dump does not show the triggers that check a constraint, and a restore creates them enabled.
const UNCHECKED: &str = "\
SELECT min(format('the constraint %I of %s', conname, conrelid::regclass))
FROM pg_trigger JOIN pg_constraint c ON c.oid = tgconstraint WHERE contype <> 't' AND tgenabled IN ('D', 'R')";

const MARK_IT: &str = concat!(
    "check its URL; nothing was changed. If it was just restored, mark it with CREATE SCHEMA ",
    restore_mark!()
);

/// The most differences that an error names.
const NAMED_MAX: usize = 40;

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Settle {
    #[command(flatten)]
    given: RestoreOptions,
    /// Owners and grants may differ from those in the backup
    #[arg(long)]
    no_owner: bool,
    /// Compare only Pactum's schemas with the backup; what the databases lack was left out on purpose
    #[arg(long)]
    accept_missing: bool,
}

/// What is compared with the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compared {
    Nothing,
    /// The log, and Pactum's schema in each database.
    Own,
    All,
}

impl Settle {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let mut target = self.given.open(output).await?;
        let fingerprint = target.fingerprint().await?;
        check_unused(&mut target).await?;
        let compared = if mark::is_whole(&mut target.system.logs[0], &fingerprint).await? {
            Compared::Nothing
        } else {
            check_unmarked(&mut target, self.accept_missing).await?;
            if self.accept_missing { Compared::Own } else { Compared::All }
        };
        settle(target, compared, !self.no_owner, output).await
    }
}

/// A database without the mark may be in use. It counts as restored only if it is no original, and all its rows are the backup's.
async fn check_unmarked(target: &mut Target, accept_missing: bool) -> Result<(), Failure> {
    try_join_all(target.in_mysql().map(|(database, file)| database.check_loaded(file))).await?;
    let manifest = &target.manifest;
    for database in &mut target.system.databases {
        if database.is_unfinished().await? {
            continue;
        }
        let identity = database.source().await?.identity;
        let problem = if manifest.sources.values().any(|it| it.identity == identity) {
            "is an original of this backup"
        } else if accept_missing || manifest.sources.is_empty() {
            "may be in use: `pactum backup prepare` has not marked it, and its rows would not be compared"
        } else {
            continue;
        };
        return Err(Failure::new(Exit::Refused, format!("{} {problem}", database.name)).next(MARK_IT));
    }
    Ok(())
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
    if target.log_file().is_none() {
        for log in &mut target.system.logs {
            if log.text(A_LOG).await?.is_some() {
                return Err(in_use("the log")
                    .cause("the backup has no log, so --log must name a place for a new one"));
            }
        }
        return Ok(());
    }
    if target.system.logs[0].is_unfinished().await? {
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
            check_whole(&target, compared, with_rights, output).await?;
        }
        take_over(&mut target, with_rights, output).await
    };
    let cluster = steps.await.map_err(|failure: Failure| failure.next(SETTLE_AGAIN))?;
    if !with_rights {
        output
            .note("warning: rights were not compared. Without its REVOKE, every role may execute a function");
    }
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
    target: &Target,
    compared: Compared,
    with_rights: bool,
    output: &Output,
) -> Result<(), Failure> {
    let mut found = Vec::new();
    if target.manifest.sources.is_empty() {
        output.note("warning: an older version has made this backup, so its rows are only counted");
    }
    if let Some(file) = target.log_file() {
        found = compare(target, &target.system.logs[0], &file, &["--schema=pactum"], output).await?;
    }
    if compared == Compared::Own {
        for database in &target.system.databases {
            let selection = ["--schema=pactum_participant"];
            found.extend(compare(target, database, &target.file(database), &selection, output).await?);
        }
    }
    // A dump of one schema has no publications.
    found.retain(|it| it.weight != Weight::Surroundings);
    if compared == Compared::All {
        let comparisons = target.system.databases.iter().map(|database| async move {
            let with_log = target.had_log(database) || database.is(&target.system.logs[0]);
            // Without the log, pg_dump would divide a view of it into other entries than the file has.
            let is_apart = with_log && (!target.had_log(database) || target.separate_log().is_some());
            let selection = is_apart.then_some("--exclude-schema=pactum");
            let mut found =
                compare(target, database, &target.file(database), selection.as_slice(), output).await?;
            // The log was compared above.
            found.retain(|it| !with_log || it.schema != "pactum");
            Ok::<_, Failure>(found)
        });
        found.extend(try_join_all(comparisons).await?.into_iter().flatten());
    }
    for database in &target.system.databases {
        if let Some(constraint) = database.again().await?.text(UNCHECKED).await? {
            let text = printable(&format!("{}: the triggers of {constraint} are disabled", database.name));
            found.push(Difference { weight: Weight::Data, schema: String::new(), text });
        }
    }
    for difference in found.iter().filter(|it| it.weight == Weight::Surroundings) {
        output.note(format_args!("warning: {}", difference.text));
    }
    found.retain(|it| it.weight == Weight::Data || (with_rights && it.weight == Weight::Rights));
    found.sort_by_key(|it| it.weight);
    let Some(worst) = found.first() else { return Ok(()) };
    let cannot_be_waived = |it: &Difference| {
        it.weight == Weight::Data && ["", "pactum", "pactum_participant"].contains(&it.schema.as_str())
    };
    let next = if worst.weight == Weight::Rights {
        String::from(
            "only owners and grants differ. Restore again with the original's roles, or accept that with `pactum backup settle --no-owner`",
        )
    } else if found.iter().any(cannot_be_waived) {
        String::from(BEGIN_AGAIN)
    } else {
        format!("{BEGIN_AGAIN}. If this was left out on purpose, run `pactum backup settle --accept-missing`")
    };
    let failure =
        Failure::failed(format!("the restore is not whole (differences: {})", found.len())).next(next);
    Err(found.into_iter().take(NAMED_MAX).map(|it| it.text).fold(failure, Failure::cause))
}

async fn compare(
    target: &Target,
    database: &Database,
    file: &Path,
    selection: &[&str],
    output: &Output,
) -> Result<Vec<Difference>, Failure> {
    output.hint(format_args!("comparing {} with the backup", database.name));
    let mut database = database.again().await?;
    let here = database.source().await?;
    let mut likeness = Likeness::Unknown;
    if let Some(source) = target.source_of(file) {
        likeness = if source.encoding == here.encoding { Likeness::Same } else { Likeness::Recoded };
        // A pooler may refuse options, so this one is given only where it is needed.
        if source.bytea_output != here.bytea_output {
            let style = if source.bytea_output == "hex" { "hex" } else { "escape" };
            let options = database.variables.entry(String::from("PGOPTIONS")).or_default();
            options.extend([" -c bytea_output=", style]);
        }
    }
    let dumped = Contents::of_file(file, selection, likeness).await?;
    if dumped.is_empty() {
        return Ok(Vec::new());
    }
    let restored = Contents::of_database(&database, selection, &dumped, likeness).await;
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
    let fingerprint = target.fingerprint().await?;
    mark::set_whole(&mut target.system.logs[0], &fingerprint).await?;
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
        if with_rights {
            rights::restore(log, &file, "pactum", output).await?;
        }
        log.text(FORGET_PROCESSES).await?;
        let settled = settle_restored(&log.options, &cluster, &names, purpose).await;
        name = Some(settled.map_err(|error| server::log_failure(&target.system.url, &error))?.to_string());
    }
    try_join_all(target.system.all().map(Database::revive)).await?;
    mark::remove(&mut target.system).await?;
    Ok(name)
}
