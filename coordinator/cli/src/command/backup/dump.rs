//! `pactum backup dump`.

use std::collections::{BTreeMap, BTreeSet};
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
use super::folder::{self, Draft, Entry, FORMAT, Manifest, Origin};
use super::mysql::{Dumping, Mysql};
use super::program::Program;
use super::settings;
use super::system::{HELP, LOG, Places, System, at_one_moment};
use crate::command::log::Opened;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::typed;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const EXPORT: &str = "ROLLBACK AND CHAIN; SELECT pg_export_snapshot()";

/// The pauses before the repetitions of a dump that a migration has spoiled. A migration often has several steps. A spoiled
/// attempt usually ends before it has copied rows, so several quick ones look for a gap between frequent TRUNCATEs.
const PAUSES: [Duration; 7] = {
    let mut pauses = [Duration::ZERO; 7];
    pauses[6] = Duration::from_secs(2);
    pauses
};

/// `$1` table. It, its partitions and their sequences, each with its oid, and with its name if it is a table.
const WITH_PARTS: &str = "\
WITH tables AS (
    SELECT oid FROM pg_class
    WHERE oid IN (SELECT to_regclass($1) UNION SELECT relid FROM pg_partition_tree(to_regclass($1)))
      AND relkind IN ('r', 'p') AND relnamespace::regnamespace::text NOT IN ('pactum', 'pactum_participant'))
SELECT oid::int8, oid::regclass::text FROM tables
UNION SELECT objid::int8, NULL FROM pg_depend JOIN pg_sequence ON seqrelid = objid
      WHERE classid = 'pg_class'::regclass AND refclassid = classid AND refobjid IN (TABLE tables)";

const AFTER_MIGRATION: &str = "run the command again when the migration has ended. For a table that is truncated all \
                               the time, add --without-rows SCHEMA.TABLE";

/// A part of the log that this login may not read. The log's own login then dumps it into a file of its own.
const UNREADABLE_LOG: &str = "\
SELECT relname::text FROM pg_class WHERE relnamespace = to_regnamespace('pactum') AND relkind IN ('r', 'S')
AND NOT (has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT'))";

const JOURNAL: &str = "SELECT to_regclass('pactum_participant.journal')::text";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Dump {
    #[command(flatten)]
    places: Places,
    /// A new or empty folder for the backup
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// All resources are always required
    #[arg(long = "require-all", hide = true)]
    _require_all: bool,
    /// A resource that may be missing, or on another server than at its last transaction; can be repeated
    #[arg(long, value_name = "NAME")]
    except: Vec<String>,
    /// Dump this table without its rows, so that it may be truncated meanwhile; can be repeated
    #[arg(long, value_name = "SCHEMA.TABLE")]
    without_rows: Vec<String>,
}

impl Dump {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let mut system = self.places.connect().await?;
        let log = system.open_log(Access::Read, output).await?;
        let omitted = system.omitted().await?;
        if let Some(name) = omitted.iter().find(|name| !self.except.contains(name)) {
            return Err(Failure::new(Exit::Refused, format!("the backup would be partial, without {name}"))
                .next(format!("add --database {name}=URL, or --except {name}")));
        }
        if let Some(name) = system.moved.iter().find(|name| !self.except.contains(name)) {
            return Err(Failure::new(
                Exit::Refused,
                format!("the last transaction in {name} ran on another server, or in another database"),
            )
            .next(format!(
                "give the URL that the services use. If the database has just moved, add --except {name}"
            )));
        }
        try_join_all(system.all().map(Database::revive)).await?;
        try_join_all(system.mysql.iter().map(Mysql::check_rights)).await?;
        let mut exports = Exports::new(system, &self.without_rows, output).await?;
        let to = typed::meant(&self.to);
        let draft = Draft::begin(&to)?;
        let mut manifest = exports.dump_until_unspoiled(log, &draft.incomplete, output).await?;
        manifest.omitted = omitted;
        draft.complete(&manifest)?;
        if output.for_people() { output.text(manifest.summary(&to)) } else { output.document(&manifest) }
    }
}

/// What is dumped of one database.
#[derive(Default)]
struct Selection {
    /// For `pg_dump`.
    arguments: Vec<OsString>,
    /// The oids of the relations that may be truncated.
    without_rows: Vec<i64>,
}

impl Selection {
    /// Returns whether the database has this table.
    async fn leave_out_rows(&mut self, database: &mut Database, table: &str) -> Result<bool, Failure> {
        let parts = sqlx::query_as(WITH_PARTS).bind(table).fetch_all(&mut database.session).await;
        let parts: Vec<(i64, Option<String>)> =
            parts.context(format!("cannot look for the table {table}"))?;
        for (oid, name) in &parts {
            self.without_rows.push(*oid);
            self.arguments
                .extend(name.iter().map(|name| OsString::from(format!("--exclude-table-data={name}"))));
        }
        Ok(!parts.is_empty())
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
    snapshot: &str,
    selection: &Selection,
    to: &Path,
    output: &Output,
) -> Result<Entry, Spoiled> {
    let not_written = format!("cannot write to {}", to.display());
    // If `pg_dump` is a script, the program behind it outlives a spoiled attempt. It must not reach the next one's file.
    let own_folder = tempfile::tempdir_in(to).context(&not_written)?;
    let file = folder::file(own_folder.path(), database.name.as_str());
    let mut arguments = selection.arguments.clone();
    arguments.push(format!("--snapshot={snapshot}").into());
    arguments.extend(["--format=custom".into(), "--file".into(), file.clone().into()]);
    let mut program = Program::start("pg_dump", &arguments, database, output)?;
    let at_snapshot = read_catalog(database, selection).await?;
    // It then has the snapshot and all definitions, and has locked all tables.
    program.next_table().await;
    database.revive().await?;
    database.text("ROLLBACK").await?;
    compare(database, selection, &at_snapshot, Stage::Definitions).await?;

    let finished = program.finish().await;
    let compared = compare(database, selection, &at_snapshot, Stage::Rows).await;
    // A migration can also be why the program has failed.
    if !matches!(compared, Err(Spoiled::Migrated(_))) {
        finished?;
    }
    compared?;
    std::fs::rename(file, folder::file(to, database.name.as_str())).context(not_written)?;
    Ok(Entry::read(to, database.name.as_str()).await?)
}

/// `before` has the definitions from before the program's snapshot.
async fn finish_mysql(
    (database, before): (&Mysql, BTreeSet<String>),
    dumping: Dumping,
    to: &Path,
    output: &Output,
) -> Result<Entry, Spoiled> {
    let finished = dumping.finish(to, output).await;
    // A migration can also be why the program has failed.
    match before.symmetric_difference(&database.definitions().await?).next() {
        Some(object) => {
            Err(Spoiled::Migrated(format!("{object} in {} has changed during the dump", database.name)))
        }
        None => Ok(finished?),
    }
}

async fn compare(
    database: &mut Database,
    selection: &Selection,
    at_snapshot: &Catalog,
    stage: Stage,
) -> Result<(), Spoiled> {
    database.revive().await?;
    database.text(BEGIN).await?;
    let now = read_catalog(database, selection).await?;
    database.text("ROLLBACK").await?;
    match at_snapshot.changed(&now, stage) {
        Some(object) => Err(Spoiled::Migrated(format!(
            "{object} in {} was altered, truncated, rewritten or dropped during the dump",
            database.name
        ))),
        None => Ok(()),
    }
}

async fn read_catalog(database: &mut Database, selection: &Selection) -> Result<Catalog, Failure> {
    let only_schema = (database.name.as_str() == LOG).then_some("pactum");
    let catalog = Catalog::read(&mut database.session, only_schema, &selection.without_rows).await;
    catalog.context(format!("cannot read the catalog of {}", database.name))
}

struct Exports {
    system: System,
    /// The database whose dump contains the log.
    log_in: Option<String>,
    log_origin: Option<Origin>,
    /// In the order of [`all`](Self::all).
    selections: Vec<Selection>,
}

/// The snapshots of one attempt: the exported ones of PostgreSQL, and the running dumps of MySQL and MariaDB.
struct Snapshots<'a> {
    system: &'a mut System,
    to: &'a Path,
    ids: Vec<String>,
    dumping: Vec<Dumping>,
}

impl Exports {
    async fn new(mut system: System, without_rows: &[String], output: &Output) -> Result<Self, Failure> {
        let mut log_in = None;
        let mut log_origin = None;
        let shared = system.databases.iter().filter(|it| system.logs.iter().any(|log| log.is(it)));
        let with_log: Vec<ResourceName> = shared.map(|it| it.name.clone()).collect();
        if let [log] = &system.logs[..] {
            log_origin = Some(log.origin());
            // Objects of the user may depend on the log, and only one dump can put both in order.
            if let Some(place) = system.databases.iter().position(|it| it.is(log))
                && system.databases[place].text(UNREADABLE_LOG).await?.is_none()
            {
                system.databases[..=place].rotate_right(1);
                log_in = Some(system.databases[0].name.to_string());
                system.logs.clear();
            }
        } else {
            leave_out_the_log(&mut system, output).await?;
        }
        let mut selections = Vec::new();
        let mut unknown: Vec<&String> = without_rows.iter().collect();
        for database in system.all() {
            let mut selection = Selection::default();
            if database.name.as_str() == LOG {
                selection.arguments.push("--schema=pactum".into());
            } else if log_in.is_none() && with_log.contains(&database.name) {
                selection.arguments.push("--exclude-schema=pactum".into());
            }
            for table in without_rows {
                if selection.leave_out_rows(database, table).await? {
                    unknown.retain(|it| *it != table);
                }
            }
            selections.push(selection);
        }
        if let Some(table) = unknown.first() {
            return Err(Failure::usage(format!("--without-rows: no database has a table {table} of yours"))
                .next("name it with its schema, like public.imports"));
        }
        Ok(Self { system, log_in, log_origin, selections })
    }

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
                return Err(Failure::new(Exit::Refused, problem).next(AFTER_MIGRATION));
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
        let mut settings = Vec::new();
        for database in &mut self.system.databases {
            settings.extend(settings::read(database).await?);
        }
        let mut sources = BTreeMap::new();
        for database in self.all() {
            let source = database.source().await?;
            sources.insert(database.name.to_string(), source);
            database.text(BEGIN).await?;
        }
        let definitions = try_join_all(self.system.mysql.iter().map(Mysql::definitions)).await?;
        let mut snapshots = Snapshots { system: &mut self.system, to, ids: Vec::new(), dumping: Vec::new() };
        let held = at_one_moment(&log, &mut snapshots).await?;
        let Snapshots { ids, dumping, .. } = snapshots;
        let taken_at = format!("{:.0}", jiff::Timestamp::now());
        let cluster = log.cluster().to_string();
        drop(log);
        output.hint(format_args!("took the snapshots; commits were held for {held} ms"));
        let System { logs, databases, mysql: in_mysql, .. } = &mut self.system;
        let dumps = logs.iter_mut().chain(databases).zip(&ids).zip(&self.selections);
        let dumps = dumps.map(|((database, id), selection)| dump(database, id, selection, to, output));
        let running = in_mysql.iter().zip(definitions).zip(dumping);
        let running = running.map(|(database, dumping)| finish_mysql(database, dumping, to, output));
        let (of_postgres, of_mysql) = tokio::try_join!(try_join_all(dumps), try_join_all(running))?;
        let (mut logs, databases): (Vec<_>, _) =
            of_postgres.into_iter().chain(of_mysql).partition(|it| it.name == LOG);
        let mut mysql = BTreeMap::new();
        for database in &self.system.mysql {
            mysql.insert(database.name.to_string(), database.original().await);
        }
        let origins = self.system.databases.iter().map(Database::origin).collect();
        Ok(Manifest {
            format: FORMAT,
            cluster,
            taken_at,
            log: logs.pop(),
            log_in: self.log_in.clone(),
            databases,
            origins,
            log_origin: self.log_origin.clone(),
            omitted: Vec::new(),
            settings,
            sources,
            mysql,
        })
    }

    /// The log, or the database that contains it, comes first. So it calls no commit finished of which a journal lacks the end.
    fn all(&mut self) -> impl Iterator<Item = &mut Database> {
        self.system.all()
    }
}

#[tonic::async_trait]
impl Reader for Snapshots<'_> {
    async fn list(&mut self) -> Result<Prepared, SnapshotError> {
        self.system.prepared().await
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        self.dumping.clear();
        let mut ids = Vec::new();
        for database in self.system.all() {
            let id = database.text(EXPORT).await.map_err(|failure| SnapshotError::Reader(failure.line()))?;
            ids.push(id.ok_or_else(|| database.failed("it has exported no snapshot"))?);
        }
        let dumping = try_join_all(self.system.mysql.iter().map(|it| Dumping::start(it, self.to))).await;
        (self.ids, self.dumping) = (ids, dumping.map_err(|failure| SnapshotError::Reader(failure.line()))?);
        Ok(())
    }

    /// The given names need not be those of the resources.
    fn reads(&self, _: &ResourceName) -> bool {
        true
    }
}
