//! `pactum backup dump`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;
use pactum::ResourceName;
use pactum_coordinator::decision_log::snapshots::{Prepared, Reader, SnapshotError};
use pactum_coordinator::decision_log::{Access, DecisionLog};

use super::catalog::{Catalog, Stage};
use super::database::Database;
use super::folder::{self, Draft, Entry, FORMAT, Manifest};
use super::program::Program;
use super::system::{HELP, LOG, Places, System, at_one_moment};
use crate::command::log::Opened;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::typed;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const EXPORT: &str = "ROLLBACK AND CHAIN; SELECT pg_export_snapshot()";

/// The pauses before the repetitions of a dump that a migration has spoiled. A migration often has several steps.
const PAUSES: [Duration; 2] = [Duration::ZERO, Duration::from_secs(2)];

const JOURNAL: &str = "SELECT to_regclass('pactum_participant.journal')::text";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Dump {
    #[command(flatten)]
    places: Places,
    /// A new or empty folder for the backup
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

impl Dump {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let mut system = self.places.connect().await?;
        let log = system.open_log(Access::Read, output).await?;
        let with_log = system.databases.iter().filter(|it| system.logs.iter().any(|log| log.is(it)));
        let with_log: Vec<ResourceName> = with_log.map(|it| it.name.clone()).collect();
        if system.logs.len() > 1 {
            leave_out_the_log(&mut system, output).await?;
        }
        let to = typed::meant(&self.to);
        let draft = Draft::begin(&to)?;
        let mut exports = Exports { system, with_log, ids: Vec::new() };
        let manifest = exports.dump_until_unspoiled(log, &draft.incomplete, output).await?;
        draft.complete(&manifest)?;
        if !output.for_people() {
            return output.document(&manifest);
        }
        let bytes: u64 = manifest.entries().map(|entry| entry.bytes).sum();
        output.text(format_args!(
            "the backup in {} is complete: {bytes} bytes, as of {}",
            to.display(),
            manifest.taken_at
        ))
    }
}

/// The databases are whole without it. Only a journal needs decisions after a restore.
async fn leave_out_the_log(system: &mut System, output: &Output) -> Result<(), Failure> {
    for database in &mut system.databases {
        if database.text(JOURNAL).await?.is_some() {
            let problem = format!(
                "a log on several servers cannot be dumped, and the journal in {} needs it",
                database.name
            );
            return Err(
                Failure::new(Exit::Refused, problem).next("use base backups and `pactum backup point`")
            );
        }
    }
    system.logs.clear();
    output.note("a log on several servers is not dumped: the restored databases get a new one");
    Ok(())
}

/// Why an attempt has given no backup.
enum Spoiled {
    /// A definition has changed. The text names it.
    Migrated(String),
    Failed(Failure),
}

impl From<Failure> for Spoiled {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// The session must be in the transaction that has exported the snapshot.
async fn dump(
    database: &mut Database,
    mut arguments: Vec<OsString>,
    to: &Path,
    output: &Output,
) -> Result<Entry, Spoiled> {
    let not_written = format!("cannot write to {}", to.display());
    // If `pg_dump` is a script, the program behind it outlives a spoiled attempt. It must not reach the next one's file.
    let own_folder = tempfile::tempdir_in(to).context(&not_written)?;
    let file = folder::file(own_folder.path(), database.name.as_str());
    arguments.extend(["--format=custom".into(), "--file".into(), file.clone().into()]);
    let mut program = Program::start("pg_dump", &arguments, database, output)?;
    let at_snapshot = read_catalog(database).await?;
    // It then has the snapshot and all definitions, and has locked all tables.
    program.next_table().await;
    database.text("ROLLBACK").await?;
    compare(database, &at_snapshot, Stage::Definitions).await?;

    let finished = program.finish().await;
    let compared = compare(database, &at_snapshot, Stage::Rows).await;
    // A migration can also be why the program has failed.
    if !matches!(compared, Err(Spoiled::Migrated(_))) {
        finished?;
    }
    compared?;
    std::fs::rename(file, folder::file(to, database.name.as_str())).context(not_written)?;
    Ok(Entry::read(to, database.name.as_str()).await?)
}

async fn compare(database: &mut Database, at_snapshot: &Catalog, stage: Stage) -> Result<(), Spoiled> {
    database.revive().await?;
    database.text(BEGIN).await?;
    let now = read_catalog(database).await?;
    database.text("ROLLBACK").await?;
    match at_snapshot.changed(&now, stage) {
        Some(object) => Err(Spoiled::Migrated(format!(
            "{object} in {} was altered, truncated, rewritten or dropped during the dump",
            database.name
        ))),
        None => Ok(()),
    }
}

async fn read_catalog(database: &mut Database) -> Result<Catalog, Failure> {
    let only_schema = (database.name.as_str() == LOG).then_some("pactum");
    let catalog = Catalog::read(&mut database.session, only_schema).await;
    catalog.context(format!("cannot read the catalog of {}", database.name))
}

struct Exports {
    system: System,
    /// The databases that also contain the log.
    with_log: Vec<ResourceName>,
    /// In the order of [`all`](Self::all).
    ids: Vec<String>,
}

impl Exports {
    /// All databases are dumped again, since they agree only at one moment.
    async fn dump_until_unspoiled(
        &mut self,
        mut log: Arc<dyn DecisionLog>,
        to: &Path,
        output: &Output,
    ) -> Result<Manifest, Failure> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let problem = match self.dump_all(log, to, output).await {
                Ok(manifest) => return Ok(manifest),
                Err(Spoiled::Failed(failure)) => return Err(failure),
                Err(Spoiled::Migrated(problem)) => problem,
            };
            let Some(pause) = pauses.next() else {
                return Err(Failure::new(Exit::Refused, problem)
                    .next("run the command again when the migration has ended"));
            };
            output.note(format_args!("{problem}; beginning again"));
            // The other dumps were cancelled, perhaps amid a statement.
            try_join_all(self.all().map(Database::reconnect)).await?;
            tokio::time::sleep(pause).await;
            log = Opened::at(self.system.url.clone(), Access::Read).await?.log;
        }
    }

    async fn dump_all(
        &mut self,
        log: Arc<dyn DecisionLog>,
        to: &Path,
        output: &Output,
    ) -> Result<Manifest, Spoiled> {
        for database in self.all() {
            database.text(BEGIN).await?;
        }
        let held = at_one_moment(&log, self).await?;
        let taken_at = format!("{:.0}", jiff::Timestamp::now());
        let cluster = log.cluster().to_string();
        drop(log);
        output.hint(format_args!("took the snapshots; commits were held for {held} ms"));
        let with_log = self.with_log.clone();
        let dumps = std::mem::take(&mut self.ids).into_iter().zip(self.all()).map(|(id, database)| {
            let mut arguments = vec![OsString::from(format!("--snapshot={id}"))];
            if database.name.as_str() == LOG {
                arguments.push("--schema=pactum".into());
            } else if with_log.contains(&database.name) {
                arguments.push("--exclude-schema=pactum".into());
            }
            dump(database, arguments, to, output)
        });
        let (mut logs, databases): (Vec<_>, _) =
            try_join_all(dumps).await?.into_iter().partition(|it| it.name == LOG);
        let origins = self.system.databases.iter().map(Database::origin).collect();
        Ok(Manifest { format: FORMAT, cluster, taken_at, log: logs.pop(), databases, origins })
    }

    /// The log comes first. So it calls no commit finished of which a journal lacks the end.
    fn all(&mut self) -> impl Iterator<Item = &mut Database> {
        self.system.logs.iter_mut().chain(&mut self.system.databases)
    }
}

#[tonic::async_trait]
impl Reader for Exports {
    async fn list(&mut self) -> Result<Prepared, SnapshotError> {
        self.system.prepared().await
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        let mut ids = Vec::new();
        for database in self.all() {
            let id = database.text(EXPORT).await.map_err(|failure| SnapshotError::Reader(failure.line()))?;
            ids.push(id.ok_or_else(|| database.failed("it has exported no snapshot"))?);
        }
        self.ids = ids;
        Ok(())
    }

    /// The given names need not be those of the resources.
    fn reads(&self, _: &ResourceName) -> bool {
        true
    }
}
