//! `pactum problem`: shows the problems of a cluster, and acts on all transactions of a problem at once.

use clap::{Args, Subcommand};
use pactum_timers::command::UNBLOCK_ANSWER;

use crate::act::{Lightly, Strictly, Subject, Terms, act};
use crate::admin::{Admin, Look};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::view::ProblemView;
use crate::output::{Output, problem};

/// Subcommands of `pactum problem`.
#[derive(Debug, Subcommand)]
pub(crate) enum Problem {
    /// List the problems of the cluster, the critical ones first
    ///
    /// Every coordinator answers for the whole cluster. One cause is one problem, however many transactions it affects.
    #[command(visible_alias = "ls")]
    List,
    /// Show one problem with its transactions
    Show(WhichProblem),
    /// Abort the undecided transactions of a problem
    Resolve(Risky),
    /// Retry the unfinished branches of a problem's transactions now
    Retry(Retry),
    /// Free the locks of all committed transactions that wait because of a problem, by committing out of order
    ///
    /// This is `pactum tx unblock` for each of them. The transactions stay all or nothing. But until their late branches
    /// have committed, other transactions can read old rows, and lose an update. If you can wait for the repair, wait.
    Unblock(Risky),
    /// Forget all heuristic outcomes of a problem, after the data has been corrected
    Forget(Risky),
    /// Remove a problem that does not end by itself, after you have dealt with it
    ///
    /// This is for rows that may be wrong, a violation of the protocol, and a process that has vanished.
    Dismiss(Risky),
}

#[derive(Debug, Args)]
pub(crate) struct WhichProblem {
    /// The id, as in database_down:stock; or only the part after the colon, if it has one problem
    #[expect(clippy::doc_markdown, reason = "this is the text of --help")]
    id: String,
}

#[derive(Debug, Args)]
pub(crate) struct Retry {
    #[command(flatten)]
    which: WhichProblem,
    #[command(flatten)]
    doing: Lightly,
    /// Has no effect, since this command never asks
    #[arg(short, long = "yes", id = "yes")]
    _yes: bool,
}

/// The arguments of an action that aborts, gives up a guarantee, or silences a warning, for many transactions at once.
#[derive(Debug, Args)]
pub(crate) struct Risky {
    #[command(flatten)]
    which: WhichProblem,
    #[command(flatten)]
    doing: Strictly,
}

impl Problem {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let (action, which, terms) = match self {
            Self::List => return list(&Admin::connect(global).await?, output).await,
            Self::Show(which) => return which.show(&Admin::connect(global).await?, output).await,
            Self::Resolve(risky) => ("resolve", risky.which, risky.doing.terms(output)?),
            Self::Retry(retry) => ("retry", retry.which, retry.doing.terms()?),
            Self::Unblock(risky) => ("unblock", risky.which, risky.doing.terms(output)?),
            Self::Forget(risky) => ("forget", risky.which, risky.doing.terms(output)?),
            Self::Dismiss(risky) => ("dismiss", risky.which, risky.doing.terms(output)?),
        };
        which.act(action, global, output, &terms).await
    }
}

async fn problems(admin: &Admin) -> Result<Vec<ProblemView>, Failure> {
    Ok(ProblemView::all(admin.overview(Look::Anew).await?.problems))
}

async fn list(admin: &Admin, output: &Output) -> Result<Exit, Failure> {
    let problems = problems(admin).await?;
    match (output.format, problems.first()) {
        (Format::Table, None) => output.hint("no problems"),
        (Format::Table, Some(worst)) => {
            output.text(problem::list(&problems, output.times()))?;
            output.hint(format_args!("Next: pactum problem show {}", worst.id));
        }
        (Format::Json, _) => output.document(&serde_json::json!({ "problems": problems }))?,
        (Format::Jsonl, _) => problems.iter().try_for_each(|problem| output.line(problem))?,
    }
    Ok(Exit::Ok)
}

impl WhichProblem {
    async fn show(self, admin: &Admin, output: &Output) -> Result<Exit, Failure> {
        let problems = problems(admin).await?;
        let found = self.among(&problems)?;
        if !output.for_people() {
            output.document(&found.whole())?;
            return Ok(Exit::Ok);
        }

        output.text(problem::page(found, output.times()))?;
        for action in &found.actions {
            output.hint(format_args!(
                "To see what it would do: pactum problem {action} {} --dry-run",
                found.id
            ));
        }
        Ok(Exit::Ok)
    }

    async fn act(
        self,
        action: &'static str,
        global: &Global,
        output: &Output,
        terms: &Terms,
    ) -> Result<Exit, Failure> {
        // Allow more time than usual: during one action, the coordinator may wait several times for a database that hangs.
        let patient = Global { timeout: global.timeout.max(UNBLOCK_ANSWER.get()), ..global.clone() };
        let admin = Admin::connect(&patient).await?;

        let id = self.among(&problems(&admin).await?)?.id.clone();
        act(&admin, output, terms, Subject::Problem { id, action }).await?;
        Ok(Exit::Ok)
    }

    /// Finds the problem that the operator has named, by its whole id (such as `database_down:stock`) or by the part
    /// after the kind (`stock`). That part may contain colons, so the operator's text is never split.
    fn among<'a>(&self, problems: &'a [ProblemView]) -> Result<&'a ProblemView, Failure> {
        if let Some(exact) = problems.iter().find(|problem| problem.id == self.id) {
            return Ok(exact);
        }

        let of_part: Vec<&ProblemView> = problems.iter().filter(|problem| problem.part == self.id).collect();
        match of_part.as_slice() {
            [only] => Ok(only),
            [] => Err(Failure::new(Exit::NotFound, format!("there is no problem {:?}", self.id))
                .next("it may be over; `pactum problem list` shows the present ones")),
            several => Err(Failure::new(Exit::Refused, format!("{:?} has several problems", self.id))
                .cause(several.iter().map(|problem| problem.id.as_str()).collect::<Vec<_>>().join(", "))
                .next("give the whole id of one")),
        }
    }
}
