//! `pactum status`: the problems of a cluster, the coordinator that answers, the log, and the nodes.

use clap::Args;
use pactum_proto::v1;

use crate::admin::{Admin, Effect, Look};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::view::{NodeView, ProblemView, StatusView};
use crate::output::{Output, status};

/// Arguments of `pactum status`.
#[derive(Debug, Args)]
pub(crate) struct Status {}

impl Status {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let admin = Admin::connect(global).await?;
        let mut client = admin.client.clone();
        let response = admin.call(Effect::None, client.get_server_info(v1::GetServerInfoRequest {})).await?;
        let mut view = StatusView::from(response);

        match admin.overview(Look::Anew).await {
            Ok(overview) => {
                view.waiting = Some(overview.waiting.unwrap_or_default().into());
                view.problems = Some(ProblemView::all(overview.problems));
                view.nodes = Some(overview.nodes.into_iter().map(NodeView::from).collect());
            }
            Err(failure) => output.note(format_args!("cannot find out the problems: {}", failure.sentence())),
        }

        match output.format {
            Format::Table => {
                output.text(status::page(&view, output.times()))?;
                output.hint(hint(&view));
            }
            Format::Json | Format::Jsonl => output.document(&view)?,
        }
        Ok(Exit::Ok)
    }
}

/// Suggests what to do next.
fn hint(view: &StatusView) -> String {
    match view.problems.as_deref() {
        Some([worst, ..]) => format!("Next: pactum problem show {}", worst.id),
        Some([]) => "ready for transactions. Next: pactum tx list, pactum participant list".to_owned(),
        None => "Next: pactum doctor".to_owned(),
    }
}
