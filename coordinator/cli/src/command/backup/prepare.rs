//! `pactum backup prepare`: what comes before `pg_restore`.

use clap::Args;

use super::database::{A_TABLE, Database};
use super::system::HELP;
use super::target::{RestoreOptions, Target};
use super::{mark, published};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

pub(super) const A_LOG: &str = "SELECT 'the schema ' || to_regnamespace('pactum')";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Prepare {
    #[command(flatten)]
    given: RestoreOptions,
    /// Restore into databases that publish new tables by logical replication; their subscribers have the tables
    #[arg(long)]
    subscribers_ready: bool,
}

impl Prepare {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let mut target = self.check(output).await?;
        if let Some(database) = target.system.mysql.first() {
            return Err(Failure::usage(format!(
                "another tool's restore of {} could not be checked",
                database.name
            ))
            .next("use `pactum backup restore` for a backup with MySQL or MariaDB"));
        }
        mark::set(&mut target.system, output).await?;
        if !output.for_people() {
            return output.document(&serde_json::json!({ "databases": target.names() }));
        }
        output
            .text("the databases are marked as unfinished: restore the files, and run `pactum backup settle`")
    }

    /// Changes nothing.
    pub(super) async fn check(self, output: &Output) -> Result<Target, Failure> {
        let mut target = self.given.open(output).await?;
        for database in &mut target.system.databases {
            check_empty(database, A_TABLE).await?;
        }
        for database in &target.system.mysql {
            database.check_empty().await?;
        }
        for log in &mut target.system.logs {
            check_empty(log, A_LOG).await?;
        }
        if !self.subscribers_ready {
            published::check(&mut target).await?;
        }
        Ok(target)
    }
}

async fn check_empty(database: &mut Database, question: &'static str) -> Result<(), Failure> {
    database.refuse_unfinished().await?;
    let Some(found) = database.text(question).await? else { return Ok(()) };
    let problem = format!("the database for {} is not empty: it has {found}", database.name);
    Err(Failure::new(Exit::Refused, problem).next("create new databases; nothing was changed"))
}
