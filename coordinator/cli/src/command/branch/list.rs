//! `pactum branch list`: lists prepared branches, and changes nothing.

use clap::Args;
use pactum_coordinator::decision_log::Access;
use pactum_core::verdict::Wish;

use super::plan::Plan;
use super::view::BranchView;
use super::{PLACES, Places, others};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::Output;

/// The options of `list`.
#[derive(Debug, Args)]
#[command(after_help = PLACES)]
pub(crate) struct List {
    #[command(flatten)]
    places: Places,
}

impl List {
    /// Runs the command.
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let mut site = self.places.open(global, Access::Read).await?;
        let others = site.others().await?;
        let mut rows: Vec<_> = site
            .look()
            .await?
            .into_iter()
            .map(|(branch, known)| {
                let plan = known.plan(Wish::Finish { close_owned: false });
                (branch, known, plan)
            })
            .collect();
        site.examine(&mut rows, output).await;
        site.keep_order(&mut rows).await;
        let views = || {
            rows.iter()
                .map(|(branch, known, plan)| {
                    BranchView::new(site.database(branch).name(), branch, known, plan)
                })
                .collect::<Vec<_>>()
        };
        match output.format {
            Format::Table if rows.is_empty() => {
                let of = site.cluster.as_ref().map_or_default(|cluster| format!(" of cluster {cluster}"));
                output.text(format_args!("no branch{of} is prepared in {}", site.shown()))?;
                others::lines(&others).iter().try_for_each(|line| output.text(line))?;
            }
            Format::Table => {
                output.text(site.page(&rows, site.cluster.is_none()))?;
                others::lines(&others).iter().try_for_each(|line| output.text(line))?;
                output.hint(hint(&rows, site.log.failure().is_none()));
            }
            Format::Json => output.document(&serde_json::json!({
                "database": site.shown(),
                "cluster": site.cluster.as_ref().map(ToString::to_string),
                "branches": views(),
                "other_clusters": others::by_cluster(&others),
            }))?,
            Format::Jsonl => {
                for view in views() {
                    output.line(&view)?;
                }
            }
        }
        Ok(Exit::Ok)
    }
}

fn hint<A, B>(rows: &[(A, B, Plan)], log_answers: bool) -> String {
    let count = rows.len();
    let ended = rows.iter().filter(|(_, _, plan)| !matches!(plan, Plan::Leave(_))).count();
    if !log_answers {
        return format!("{count} prepared. To see what was decided, give a log that answers: --log URL");
    }
    format!(
        "{count} prepared, {ended} of them can be finished. Next, with the same database and log: pactum branch finish --all --reason TEXT --dry-run"
    )
}
