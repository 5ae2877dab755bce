//! `pactum log move`.

use std::path::{Path, PathBuf};

use clap::Args;
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::postgres::PostgresLogOptions;
use pactum_coordinator::decision_log::relocation::{MoveError, move_to_postgres};

use super::Which;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::{act, address, server};

#[derive(Debug, Args)]
#[command(
    after_help = "Example: pactum log move --log sqlite:pactum-data/log.db --to postgres://user@host/database\n\
                        It is safe to repeat the command after an error."
)]
pub(crate) struct Move {
    #[command(flatten)]
    which: Which,
    /// URL of a PostgreSQL database that has no log yet
    #[arg(long, value_name = "URL", required_unless_present = "to_file")]
    to: Option<String>,
    /// File that contains that URL
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    to_file: Option<PathBuf>,
}

impl Move {
    pub(super) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        let from = self.which.url()?;
        let Some(path) = from.reveal().strip_prefix("sqlite:") else {
            return Err(Failure::usage(format!("the log {from} is not a SQLite file")).next(
                "write --log sqlite:path/to/log.db; docs/databases/backup.md says how to move a log in PostgreSQL",
            ));
        };
        let path = Path::new(path.strip_prefix("//").unwrap_or(path));
        let to = address::of_target(self.to, self.to_file.as_deref())?;
        let options =
            PostgresLogOptions::from_url(to.reveal()).map_err(|error| server::log_failure(&to, &error))?;
        let moved = move_to_postgres(path, options, &act::who())
            .await
            .map_err(|error| failure(&from, &to, &error))?;
        if output.for_people() {
            let how = moved
                .rows
                .map_or("an earlier run copied it".to_owned(), |rows| format!("{rows} rows were copied"));
            output.text(format_args!("the log {} is at {to}: {how}; {from} is sealed", moved.cluster))?;
            if moved.in_doubt {
                output.note(format_args!(
                    "the log is in doubt, as its file was: see pactum log status --log URL"
                ));
            }
            output.hint("Next: start the coordinator or the service with the new URL");
        } else {
            output.document(&serde_json::json!({
                "log": to, "from": from, "cluster": moved.cluster, "rows": moved.rows, "in_doubt": moved.in_doubt,
            }))?;
        }
        Ok(Exit::Ok)
    }
}

fn failure(from: &LogUrl, to: &LogUrl, error: &MoveError) -> Failure {
    let refused =
        || Failure::new(Exit::Refused, format!("the log {from} is not moved to {to}")).because(error);
    if let MoveError::Source(error) = error {
        server::log_failure(from, error)
    } else if let MoveError::Target(error) = error {
        server::log_failure(to, error)
    } else if matches!(error, MoveError::Occupied) {
        refused().next("give a database without a log; until then, coordinators can use the file")
    } else if matches!(error, MoveError::Copy) {
        refused().next("use the log in the database, and start no coordinator on this file")
    } else if matches!(error, MoveError::Elsewhere { .. }) {
        refused().next("give the database of that move; if it is lost, see docs/databases/backup.md")
    } else {
        Failure::new(Exit::Unknown, format!("the move of the log {from} to {to} may be incomplete"))
            .because(error)
            .next("repeat the command before you start a coordinator")
    }
}
