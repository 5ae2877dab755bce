//! `pactum tx unblock`: commits the branch that the coordinator shows as blocked, before its turn.

use clap::Args;
use pactum_core::id::BranchId;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use pactum_proto::v1::act::Act;
use pactum_timers::command::UNBLOCK_ANSWER;

use super::show::inspect;
use crate::act::{Strictly, Terms, act};
use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::ids::each;
use crate::output::Output;
use crate::output::view::TransactionView;

/// Every commit is blocked for a moment, and the log shows a finished one as unfinished for some seconds.
const ORDINARY: prost_types::Duration = prost_types::Duration { seconds: 5, nanos: 0 };

#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false, args = ["ids", "all"])]
pub(crate) struct Unblock {
    /// The gid, or its beginning or end (at least 4 digits) if only one transaction matches
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// All blocked transactions that are older than 5 s
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    doing: Strictly,
}

impl Unblock {
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let terms = self.doing.terms(output)?;
        let patient = Global { timeout: global.timeout.max(UNBLOCK_ANSWER.get()), ..global.clone() };
        let admin = Admin::connect(&patient).await?;
        let ids = if self.all { committing(&admin).await.map_err(without_log)? } else { self.ids };
        if ids.is_empty() {
            output.hint("no commit has waited for 5 s: nothing was done");
            return Ok(Exit::Ok);
        }
        each(&ids, output, |id| one(&admin, output, &terms, id, !self.all)).await
    }
}

fn without_log(failure: Failure) -> Failure {
    if !failure.is(ErrorCode::LogUnavailable) {
        return failure;
    }
    failure.cause("unblocking needs the log; docs/guides/order.md says how to free the locks without it")
}

/// The gids of the unfinished commits.
async fn committing(admin: &Admin) -> Result<Vec<String>, Failure> {
    let mut request = v1::ListTransactionsRequest {
        state: v1::TransactionState::Committing.into(),
        older_than: Some(ORDINARY),
        ..v1::ListTransactionsRequest::default()
    };
    let mut gids = Vec::new();
    loop {
        let mut client = admin.client.clone();
        let page = admin.call(Effect::None, client.list_transactions(request.clone())).await?;
        gids.extend(page.transactions.into_iter().map(|one| TransactionView::from(one).gid));
        if page.next_page_token.is_empty() {
            return Ok(gids);
        }
        request.page_token = page.next_page_token;
    }
}

async fn one(admin: &Admin, output: &Output, terms: &Terms, id: &str, is_named: bool) -> Result<(), Failure> {
    let view = TransactionView::from(inspect(admin, id, true).await.map_err(without_log)?);
    let Some((branch, _)) = view.blocked() else {
        let why = format!("the coordinator shows no branch of {} that waits for another one", view.gid);
        // A coordinator that does not drive the commit may not know it.
        let mut findings = view.branches.iter().filter_map(|branch| branch.report.as_ref()?.finding.as_ref());
        let has_locks = findings.any(|finding| finding.presence == "prepared");
        let why = if has_locks { format!("{why}, but one still has its locks") } else { why };
        // One silent database is the usual cause. A second one may have a branch that waits for the first.
        let unfinished = view.branches.iter().filter(|branch| branch.outcome.is_none());
        let silent =
            unfinished.filter(|branch| branch.report.as_ref().is_some_and(|it| it.finding.is_none()));
        let is_unknown = silent.count() > 1;
        let why = if is_unknown { format!("{why}; several of its databases do not answer") } else { why };
        if is_named || has_locks || is_unknown {
            let next = format!("`pactum tx show {id}` says what it waits for");
            return Err(Failure::new(Exit::Refused, why).code(ErrorCode::NothingToDo).next(next));
        }
        output.note(why);
        return Ok(());
    };
    let overrule = v1::OverruleAct {
        gid: view.gid.clone(),
        resource: branch.resource.clone(),
        branch: branch.branch.parse().map_or(0, BranchId::number),
        commit: true,
    };
    act(admin, output, terms, Act::Overrule(overrule)).await
}
