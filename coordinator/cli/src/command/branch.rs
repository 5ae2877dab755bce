//! `pactum branch`: ends prepared branches when no coordinator runs. It connects directly to participants'
//! databases and to the decision log, and ends each branch as the log says.
//!
//! ```text
//!  database ─▶ scan: prepared branches, locks, waiters ──┐
//!                                                        ├─▶ plan (pure) ─▶ close in the log ─▶ end ─▶ evidence
//!  log ──────▶ answer: decided? no record? forgotten? ───┘        └─ an audit entry before and after
//! ```
//!
//! A running coordinator does the same by itself. Using both at once is safe: both follow the log, and the second
//! finds the branch already ended as decided.

mod act;
mod confirm;
mod database;
mod finish;
mod hooks;
mod list;
mod log;
mod mysql;
mod others;
mod plan;
mod postgres;
mod record;
mod scan;
mod select;
mod turn;
mod view;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::Access;
use pactum_core::id::{Cluster, PreparedName};
use pactum_core::verdict::{Execution, ExecutionOutcome};
use pactum_core::vote::Evidence;
use pactum_proto::error::ErrorCode;

use self::database::Database;
use self::finish::Planned;
use self::log::{LogAnswer, LogReader};
use self::plan::Known;
use self::scan::Prepared;
use crate::address;
use crate::config::Sources;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;

/// The subcommands of `branch`.
#[derive(Debug, Subcommand)]
pub(crate) enum Branch {
    /// List a database's prepared branches, the sessions they block, and the decision for each
    #[command(visible_alias = "ls")]
    List(list::List),
    /// End prepared branches as the log says; undecided transactions are aborted in the log first
    Finish(finish::Finish),
}

impl Branch {
    /// Runs the subcommand.
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::List(list) => list.run(global, output).await,
            Self::Finish(finish) => finish.run(global, output).await,
        }
    }
}

/// The options that name the database and the log.
#[derive(Debug, Args)]
pub(super) struct Places {
    /// A participant's database: PostgreSQL, MySQL or MariaDB; may be repeated
    #[arg(
        long,
        env = "PACTUM_DATABASE",
        value_name = "URL",
        hide_env_values = true,
        required_unless_present = "database_file"
    )]
    database: Vec<String>,
    /// A file that holds a database's URL; may be repeated
    #[arg(long, env = "PACTUM_DATABASE_FILE", value_name = "FILE", conflicts_with = "database")]
    database_file: Vec<PathBuf>,
    /// The decision log
    #[arg(long, env = "PACTUM_LOG", value_name = "URL", hide_env_values = true)]
    log: Vec<String>,
    /// A file that holds the log's URL
    #[arg(long, env = "PACTUM_LOG_FILE", value_name = "FILE", conflicts_with = "log")]
    log_file: Option<PathBuf>,
    /// A coordinator's configuration file; its log is used if no other is given
    #[arg(long, env = "PACTUM_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only branches of this cluster [default: the log's cluster; all clusters if no log can be read]
    #[arg(long, value_name = "NAME")]
    cluster: Option<Cluster>,
}

/// Shown below the help of each subcommand.
pub(super) const PLACES: &str = "Keep passwords in files: --database-file, --log-file.\n\
     Give the log of the branch's own cluster. Other logs know nothing about the branch, and are refused.";

/// The open databases, and the log if it could be opened.
#[derive(Debug)]
pub(super) struct Site {
    /// At least one.
    databases: Vec<Database>,
    log: LogReader,
    log_url: Option<LogUrl>,
    cluster: Option<Cluster>,
}

impl Places {
    async fn open(self, global: &Global, access: Access) -> Result<Site, Failure> {
        let typed = self.database.into_iter().map(|url| address::of_database(Some(url), None));
        let in_files = self.database_file.iter().map(|file| address::of_database(None, Some(file)));
        let urls: Vec<_> = typed.chain(in_files).filter_map(Result::transpose).collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err(Failure::usage("no database was given: use --database URL"));
        }
        let log_url = match (address::of_log(&self.log, self.log_file.as_deref())?, self.config) {
            (None, Some(file)) => {
                let place = format!("log in {}", file.display());
                let url = Sources { file: Some(file), ..Sources::default() }.read()?.log;
                url.as_ref().map_or(Ok(()), |url| address::check(url, &place))?;
                url
            }
            (url, _) => url,
        };
        let mut databases = Vec::new();
        for url in &urls {
            databases.push(Database::connect(url, global.timeout).await?);
        }
        let log = LogReader::open(log_url.clone(), access).await?;
        let cluster = self.cluster.or_else(|| log.cluster().cloned());
        Ok(Site { databases, log, log_url, cluster })
    }
}

impl Site {
    /// The prepared branches, each with what is known about it.
    async fn look(&mut self) -> Result<Vec<(Prepared, Known)>, Failure> {
        let mut found: Vec<Prepared> = Vec::new();
        for (place, database) in self.databases.iter_mut().enumerate() {
            let there = database.prepared(self.cluster.as_ref()).await;
            let mut there = there.map_err(|trouble| database.unreachable(&trouble))?;
            // Two URLs may lead to one database.
            there.retain(|branch| found.iter().all(|it| (&it.name, it.xid) != (&branch.name, branch.xid)));
            found.extend(there.into_iter().map(|branch| Prepared { database: place, ..branch }));
        }
        let names: Vec<_> = found.iter().map(|branch| branch.name.clone()).collect();
        let answers = self.log.answers(&names).await;
        let mut looked = Vec::with_capacity(found.len());
        for (branch, answer) in found.into_iter().zip(answers) {
            let facts = self.known(&branch, answer).await?;
            looked.push((branch, facts));
        }
        Ok(looked)
    }

    /// Adds to the log's answer what the database knows about the decided execution.
    async fn known(&mut self, branch: &Prepared, answer: LogAnswer) -> Result<Known, Failure> {
        let execution = match &answer {
            LogAnswer::Commit { decided: None, .. } => Some(Execution::NotNamed),
            LogAnswer::Commit { decided: Some(decided), .. } => match decided.execution.parse::<u64>() {
                // Still prepared, so this is the execution that voted, even if its server was replaced since.
                Ok(execution) if execution == branch.xid => Some(Execution::Decided),
                Ok(_) => {
                    // A marker row is committed together with the work. It is valid longer than the xid.
                    let database = &mut self.databases[branch.database];
                    let execution_outcome = database.execution_outcome(&branch.name, decided).await;
                    let mut execution_outcome =
                        execution_outcome.map_err(|trouble| database.unreachable(&trouble))?;
                    if execution_outcome == ExecutionOutcome::Unprovable && branch.marker == Some(true) {
                        execution_outcome = ExecutionOutcome::Committed;
                    }
                    Some(Execution::Other(Some(execution_outcome)))
                }
                Err(_) => None,
            },
            LogAnswer::NotAsked
            | LogAnswer::Unreachable { .. }
            | LogAnswer::OtherCluster(_)
            | LogAnswer::Abort { .. }
            | LogAnswer::TakenByAnother
            | LogAnswer::NoRecord(_)
            | LogAnswer::Doubted
            | LogAnswer::Survives
            | LogAnswer::Unsettled(_)
            | LogAnswer::Forgotten
            | LogAnswer::Unreadable => None,
        };
        Ok(Known { answer, execution, marked_committed: branch.marker == Some(true) })
    }

    /// How an execution has ended, according to the database that knows it. In any other, its anchor does not hold.
    async fn execution_outcome(
        &mut self,
        name: &PreparedName,
        evidence: &Evidence,
    ) -> Result<ExecutionOutcome, Failure> {
        for database in &mut self.databases {
            let execution_outcome = database
                .execution_outcome(name, evidence)
                .await
                .map_err(|trouble| database.unreachable(&trouble))?;
            if execution_outcome != ExecutionOutcome::Unprovable {
                return Ok(execution_outcome);
            }
        }
        Ok(ExecutionOutcome::Unprovable)
    }

    /// Adds the locks of the branches, and the sessions that wait for them. What cannot be read is left out.
    async fn examine(&mut self, rows: &mut [Planned], output: &Output) {
        for (place, database) in self.databases.iter_mut().enumerate() {
            let there: Vec<_> =
                rows.iter_mut().map(|row| &mut row.0).filter(|it| it.database == place).collect();
            let mut examined: Vec<Prepared> = there.iter().map(|branch| Prepared::clone(branch)).collect();
            if let Err(trouble) = database.examine(&mut examined).await {
                output.note(format_args!("the locks of the branches cannot be read: {}", trouble.text()));
            }
            for (branch, examined) in there.into_iter().zip(examined) {
                *branch = examined;
            }
        }
    }

    fn database(&self, branch: &Prepared) -> &Database {
        &self.databases[branch.database]
    }

    /// The URLs of the databases, without their passwords.
    fn shown(&self) -> String {
        self.databases.iter().map(Database::shown).collect::<Vec<_>>().join(", ")
    }

    /// The branches as text, under the URL of each database if there are several.
    fn page(&self, rows: &[Planned], several_clusters: bool) -> String {
        let page = |(place, database): (usize, &Database)| {
            let there: Vec<_> = rows.iter().filter(|row| row.0.database == place).collect();
            let heading =
                if self.databases.len() > 1 { format!("{}\n", database.shown()) } else { String::new() };
            (!there.is_empty()).then(|| heading + &view::page(&there, several_clusters))
        };
        self.databases.iter().enumerate().filter_map(page).collect::<Vec<_>>().join("\n\n")
    }

    /// The failure of a step that needs the log when the log is not open.
    fn no_log(&self) -> Failure {
        self.log.failure().unwrap_or_else(|| {
            Failure::new(Exit::CannotConnect, "the log did not answer").code(ErrorCode::LogUnreachable)
        })
    }
}
