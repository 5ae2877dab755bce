//! `pactum backup dump`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use futures::future::try_join_all;
use pactum::ResourceName;
use pactum_coordinator::decision_log::Access;
use pactum_coordinator::decision_log::snapshots::{Prepared, Reader, SnapshotError};

use super::database::Database;
use super::folder::{self, Draft, Entry, FORMAT, Manifest};
use super::program::Program;
use super::system::{HELP, LOG, Places, System, at_one_moment};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::typed;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const EXPORT: &str = "ROLLBACK AND CHAIN; SELECT pg_export_snapshot()";

/// A table that has got another file since the snapshot. After TRUNCATE or ALTER TABLE it would be dumped without rows.
const REWRITTEN: &str = "\
SELECT relname::text FROM pg_class
WHERE relkind = 'r' AND relpersistence <> 't' AND relfilenode <> 0 AND relfilenode IS DISTINCT FROM pg_relation_filenode(oid)
LIMIT 1; ROLLBACK";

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
        let (draft, mut exports) = (Draft::begin(&to)?, Exports { system, ids: Vec::new() });
        for database in exports.all() {
            database.text(BEGIN).await?;
        }
        let held = at_one_moment(&log, &mut exports).await?;
        let (cluster, taken_at) = (log.cluster().to_string(), format!("{:.0}", jiff::Timestamp::now()));
        drop(log);
        output.hint(format_args!("took the snapshots; commits were held for {held} ms"));
        let dumps = std::mem::take(&mut exports.ids).into_iter().zip(exports.all()).map(|(id, database)| {
            let mut arguments = vec![OsString::from(format!("--snapshot={id}"))];
            if database.name.as_str() == LOG {
                arguments.push("--schema=pactum".into());
            } else if with_log.contains(&database.name) {
                arguments.push("--exclude-schema=pactum".into());
            }
            dump(database, arguments, &draft.incomplete, output)
        });
        let (mut logs, databases): (Vec<_>, _) =
            try_join_all(dumps).await?.into_iter().partition(|it| it.name == LOG);
        let origins = exports.system.databases.iter().map(Database::origin).collect();
        let manifest = Manifest { format: FORMAT, cluster, taken_at, log: logs.pop(), databases, origins };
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

async fn dump(
    database: &mut Database,
    mut arguments: Vec<OsString>,
    to: &Path,
    output: &Output,
) -> Result<Entry, Failure> {
    arguments.extend([
        "--format=custom".into(),
        "--file".into(),
        folder::file(to, database.name.as_str()).into(),
    ]);
    let mut program = Program::start("pg_dump", &arguments, database, output)?;
    // It then has the snapshot, and has locked all tables.
    program.next_table().await;
    if let Some(table) = database.text(REWRITTEN).await? {
        let problem = format!(
            "the table {table} in {} was truncated, rewritten or dropped as the dump began",
            database.name
        );
        return Err(Failure::new(Exit::Refused, problem).next("run the command again"));
    }
    program.finish().await?;
    Entry::read(to, database.name.as_str()).await
}

struct Exports {
    system: System,
    /// In the order of [`all`](Self::all).
    ids: Vec<String>,
}

impl Exports {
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
