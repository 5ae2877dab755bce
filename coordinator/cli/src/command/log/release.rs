//! `pactum log release`.

use clap::Args;
use pactum_coordinator::decision_log::{self, Access};
use pactum_core::id::Incarnation;

use super::{Opened, URLS, Which, check_reason};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Which incarnations to release, and why.
#[derive(Debug, Args)]
#[command(after_help = URLS)]
#[group(id = "whose", required = true, multiple = false, args = ["incarnation", "all"])]
pub(crate) struct Release {
    #[command(flatten)]
    which: Which,
    /// Id of one incarnation, from `pactum log status` or from the name of a prepared branch
    #[arg(long, value_name = "ID")]
    incarnation: Option<String>,
    /// All incarnations in doubt, including those that the log does not know
    #[arg(long)]
    all: bool,
    /// What was compared, and how differences were settled; recorded in the log
    #[arg(long)]
    reason: String,
}

impl Release {
    pub(super) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        check_reason(&self.reason)?;
        let whose = match &self.incarnation {
            Some(id) => decision_log::Release::One(id.parse::<Incarnation>().map_err(|error| {
                Failure::usage("--incarnation must be a complete id, as shown by pactum log status")
                    .because(&error)
            })?),
            None => decision_log::Release::All,
        };
        let opened = Opened::open(self.which, Access::Change).await?;
        let surviving =
            opened.log.commits_of_release(whose).await.map_err(|error| opened.not_read(&error))?;
        let committed: Vec<String> = surviving.iter().map(|id| id.gid.to_string()).collect();
        let released =
            opened.log.release(whose, &self.reason).await.map_err(|error| opened.not_known(&error))?;
        if output.for_people() {
            output.text(match released {
                0 => "nothing was in doubt".to_owned(),
                1 => "1 incarnation released".to_owned(),
                count => format!("{count} incarnations released"),
            })?;
            for gid in &committed {
                output.text(format!(
                    "commit is decided for {gid}, which had survived on a minority of the servers"
                ))?;
            }
            output.hint("Next: pactum tx list shows what is still unfinished");
        } else {
            output.document(
                &serde_json::json!({ "log": opened.url, "released": released, "committed": committed }),
            )?;
        }
        Ok(Exit::Ok)
    }
}
