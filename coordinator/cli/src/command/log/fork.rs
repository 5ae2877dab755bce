//! `pactum log fork`.

use clap::Args;
use pactum_coordinator::decision_log::{Access, DecisionLogError};

use super::{Opened, URLS, Which, check_reason};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, Args)]
#[command(after_help = URLS)]
pub(crate) struct Fork {
    #[command(flatten)]
    which: Which,
    /// What the copy is for; recorded in the log
    #[arg(long)]
    reason: String,
}

impl Fork {
    pub(super) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        check_reason(&self.reason)?;
        let opened = Opened::open(self.which, Access::Change).await?;
        let (url, before) = (&opened.url, opened.log.cluster());
        let cluster = match opened.log.fork(&self.reason).await {
            Ok(cluster) => cluster,
            Err(DecisionLogError::Refused { found, remedy, .. }) => {
                let refusal = format!("the log {url} is not forked: it is {found}");
                return Err(Failure::new(Exit::Refused, refusal).next(remedy));
            }
            Err(error) => return Err(opened.not_known(&error)),
        };
        if output.for_people() {
            output.text(format_args!("the log {url} is now the cluster {cluster}; it was {before}"))?;
            output.hint(format_args!(
                "Next, in each copied database: pactum branch list --database URL --cluster {before}"
            ));
        } else {
            let (cluster, before) = (cluster.as_str(), before.as_str());
            output
                .document(&serde_json::json!({ "log": url, "cluster": cluster, "cluster_before": before }))?;
        }
        Ok(Exit::Ok)
    }
}
