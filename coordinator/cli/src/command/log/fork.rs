//! `pactum log fork`.

use clap::Args;
use pactum_coordinator::decision_log::{Access, DecisionLogError, ListPage, LogStatus, StoredState};
use pactum_proto::error::ErrorCode;

use super::{Opened, URLS, Which, check_reason};
use crate::act::confirm;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// The most unfinished transactions that are named.
const NAMED_MAX: u32 = 20;

#[derive(Debug, Args)]
#[command(after_help = URLS)]
pub(crate) struct Fork {
    #[command(flatten)]
    which: Which,
    /// What the copy is for; recorded in the log
    #[arg(long)]
    reason: String,
    /// Do not ask. The variable `PACTUM_YES` has no effect here
    #[arg(short, long)]
    yes: bool,
}

impl Fork {
    pub(super) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        check_reason(&self.reason)?;
        let opened = Opened::open(self.which, Access::Change).await?;
        let (url, before) = (&opened.url, opened.log.cluster());
        // A log on several servers is refused in any state.
        if opened.log.servers().is_empty() {
            let status = opened.log.status().await.map_err(|error| opened.not_read(&error))?;
            status.check_fork().map_err(|error| not_forked(&opened, &error))?;
            agree(&opened, &status, output, self.yes).await?;
        }
        let cluster = opened.log.fork(&self.reason).await.map_err(|error| not_forked(&opened, &error))?;
        if output.for_people() {
            output.text(format_args!("the log {url} is now the cluster {cluster}; it was {before}"))?;
            output.hint(format_args!(
                "Next, in each copied database: pactum branch list --database URL --cluster {before}"
            ));
            output.hint(
                "Messages that wait in a copied outbox belong to the original, and hold their keys. Drop them with `pactum \
                 outbox drop`, or send them to a test broker with `pactum relay --at-once`",
            );
        } else {
            let (cluster, before) = (cluster.as_str(), before.as_str());
            output
                .document(&serde_json::json!({ "log": url, "cluster": cluster, "cluster_before": before }))?;
        }
        Ok(Exit::Ok)
    }
}

fn not_forked(opened: &Opened, error: &DecisionLogError) -> Failure {
    let DecisionLogError::Refused { found, remedy, .. } = error else { return opened.not_known(error) };
    Failure::new(Exit::Refused, format!("the log {} is not forked: it is {found}", opened.url)).next(*remedy)
}

/// Shows what the fork gives up, and asks, since an original that was moved looks like a copy.
async fn agree(opened: &Opened, status: &LogStatus, output: &Output, yes: bool) -> Result<(), Failure> {
    let given_up = given_up(opened, status).await?;
    if given_up.is_empty() {
        return Ok(());
    }
    let risk = "if this log is the original, their branches stay prepared and keep their locks";
    if !yes && !output.can_ask() {
        let failure = Failure::usage("this fork asks for confirmation, which is not possible here");
        return Err(given_up
            .into_iter()
            .fold(failure, |failure, line| failure.cause(format!("it gives up {line}")))
            .cause(risk)
            .code(ErrorCode::ConfirmationNeeded)
            .next("add --yes if you are sure that this log is a copy, and that the original goes on"));
    }
    if !yes || output.for_people() && !output.quiet {
        output.note(format_args!("the fork gives up:\n  {}\n{risk}", given_up.join("\n  ")));
    }
    if yes { Ok(()) } else { confirm(output, status.cluster.as_str()).await }
}

/// What the log will no longer finish, for people.
async fn given_up(opened: &Opened, status: &LogStatus) -> Result<Vec<String>, Failure> {
    let page = ListPage { limit: NAMED_MAX + 1, unfinished_only: true, ..ListPage::default() };
    let unfinished = opened.log.list(&page).await.map_err(|error| opened.not_read(&error))?;
    let transactions = unfinished.iter().zip(0..).map(|(stored, place)| match stored.state {
        _ if place == NAMED_MAX => "more unfinished transactions".to_owned(),
        StoredState::Decided { .. } => format!("the unfinished commit {}", stored.id.gid),
        StoredState::Undecided { .. } => format!("the undecided transaction {}", stored.id.gid),
    });
    // Only participants know the transactions that have no record.
    let doubted = status.incarnations.iter().filter(|seen| seen.doubted);
    let doubted =
        doubted.map(|seen| format!("the open transactions of the incarnation {}", seen.incarnation));
    Ok(transactions.chain(doubted).collect())
}
