//! `pactum quarantine`: prepared branches that need attention.

use clap::{Args, Subcommand};
use pactum_core::id::Incarnation;
use pactum_proto::v1;
use pactum_proto::v1::act::Act;

use crate::act::{Strictly, act};
use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::view::PreparedView;
use crate::output::{Output, prepared};

/// Subcommands of `pactum quarantine`.
#[derive(Debug, Subcommand)]
pub(crate) enum Quarantine {
    /// List stuck branches: orphans and quarantined ones
    ///
    /// Asks every attached participant which branches are prepared in its database. An orphan's transaction has no
    /// record, and its owner has ended: the next inquiry rolls the branch back. A quarantined branch stays prepared
    /// until an operator ends it. The log went back in time or has deleted the record, so a missing record proves
    /// nothing. For other transactions in doubt, see pactum tx list --stuck. If a database's participant is not
    /// connected, use pactum branch list --database URL.
    #[command(visible_alias = "ls")]
    List(List),
    /// Release incarnations in doubt: their branches without a record may be rolled back again
    ///
    /// Before you do this, compare what the databases committed, and overrule what differs. Afterwards all prepared
    /// branches of these incarnations that have no record are rolled back, including quarantined ones. Without a
    /// coordinator, use pactum log release --log URL.
    Release(Release),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only branches of this resource
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    resource: String,
    /// All prepared branches, not only stuck ones
    #[arg(short, long)]
    all: bool,
    /// Maximum number of branches per resource, oldest first
    #[arg(long, default_value_t = 256, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=256))]
    limit: u32,
}

/// Which incarnations to release, and why.
#[derive(Debug, Args)]
#[group(id = "whose", required = true, multiple = false, args = ["incarnation", "all"])]
pub(crate) struct Release {
    /// Id of one incarnation, from `quarantine list`
    #[arg(long, value_name = "ID")]
    incarnation: Option<Incarnation>,
    /// All incarnations in doubt
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    doing: Strictly,
}

impl Quarantine {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::List(list) => list.run(&Admin::connect(global).await?, output).await,
            Self::Release(release) => {
                let terms = release.doing.terms(output)?;
                let incarnation = release.incarnation.map_or_default(|one| one.as_uuid().as_bytes().to_vec());
                let admin = Admin::connect(global).await?;
                let release = v1::ReleaseAct { incarnation };
                act(&admin, output, &terms, Act::Release(release)).await.map(|()| Exit::Ok)
            }
        }
    }
}

impl List {
    /// Prints the branches. If a participant did not answer, the list is incomplete and the exit code says so.
    async fn run(self, admin: &Admin, output: &Output) -> Result<Exit, Failure> {
        let request =
            v1::ListBranchesRequest { resource: self.resource, stuck: !self.all, limit: self.limit };
        let mut client = admin.client.clone();
        let response = admin.call(Effect::None, client.list_branches(request)).await?;
        let found = PreparedView::from(response);
        match output.format {
            Format::Table => {
                if !found.branches.is_empty() {
                    output.text(prepared::list(&found, output.times()))?;
                }
                for problem in &found.problems {
                    output.note(format_args!(
                        "the branches of {} are not all known: {}",
                        problem.resource, problem.problem
                    ));
                }
                output.hint(prepared::footer(&found, self.all));
            }
            Format::Json => output.document(&found)?,
            Format::Jsonl => {
                found.branches.iter().try_for_each(|branch| output.line(branch))?;
                // This is not a branch, so it goes to stderr.
                for problem in &found.problems {
                    output.note(serde_json::json!({ "problem": problem }));
                }
            }
        }
        Ok(if found.problems.is_empty() { Exit::Ok } else { Exit::Partial })
    }
}
