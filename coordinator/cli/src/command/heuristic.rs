//! `pactum heuristic`: branches that ended without the decision, or against it.

use clap::{Args, Subcommand};
use pactum_proto::v1;

use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::view::HeuristicView;
use crate::output::{Output, heuristic};

/// Subcommands of `pactum heuristic`.
#[derive(Debug, Subcommand)]
pub(crate) enum Heuristic {
    /// List branches that ended without the decision or against it, newest transaction first
    ///
    /// This happens through `pactum tx overrule`, or by hand in a database. An entry that agrees with the decision
    /// disappears by itself. Others stay until `pactum tx forget`.
    #[command(visible_alias = "ls")]
    List(List),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Maximum number of entries
    #[arg(long, default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Continue an earlier list
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    page_token: String,
}

impl Heuristic {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let Self::List(list) = self;
        let admin = Admin::connect(global).await?;
        let mut client = admin.client.clone();
        let request = v1::ListHeuristicsRequest { page_size: list.limit, page_token: list.page_token };
        let response = admin.call(Effect::None, client.list_heuristics(request)).await?;
        let heuristics: Vec<HeuristicView> = response.heuristics.into_iter().map(Into::into).collect();
        let next = response.next_page_token;
        match output.format {
            Format::Table => {
                if !heuristics.is_empty() {
                    let names = names(&admin, &heuristics).await;
                    output.text(heuristic::list(&heuristics, &names, output.times()))?;
                }
                output.hint(heuristic::footer(&heuristics, !next.is_empty()));
                if !next.is_empty() {
                    output.hint(format_args!("more: --page-token {next}"));
                }
            }
            Format::Json => {
                output.document(&serde_json::json!({ "heuristics": heuristics, "next_page_token": next }))?;
            }
            Format::Jsonl => heuristics.iter().try_for_each(|heuristic| output.line(heuristic))?,
        }
        Ok(Exit::Ok)
    }
}

/// The name of each one's transaction. It is empty if it cannot be read.
async fn names(admin: &Admin, heuristics: &[HeuristicView]) -> Vec<String> {
    let mut names = Vec::new();
    for heuristic in heuristics {
        let mut client = admin.client.clone();
        let request = v1::InspectTransactionRequest { gid: heuristic.gid.clone(), examine: false };
        match admin.call(Effect::None, client.inspect_transaction(request)).await {
            Ok(shown) => names.push(shown.transaction.and_then(|it| it.details).unwrap_or_default().name),
            Err(failure) if failure.exit() == Exit::NotFound => names.push(String::new()),
            // Each further question could take the whole timeout too.
            Err(_) => break,
        }
    }
    names.resize(heuristics.len(), String::new());
    names
}
