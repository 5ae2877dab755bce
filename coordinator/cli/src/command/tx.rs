//! `pactum tx`: shows transactions and what they wait for, and can settle them.

mod acts;
mod list;
mod overrule;
mod show;
mod unblock;
mod watch;
mod watch_list;

use clap::Subcommand;

use crate::admin::Admin;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;

/// Subcommands of `pactum tx`.
#[derive(Debug, Subcommand)]
pub(crate) enum Tx {
    /// List transactions, newest first
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Show transactions: each branch here and in its database, the steps so far, why they wait, what helps
    Show(show::Show),
    /// Follow one transaction until it ends
    Watch(watch::Watch),
    /// Retry unfinished branches now, without waiting for the next scheduled attempt
    Retry(acts::Retry),
    /// Abort undecided transactions, through the log
    ///
    /// An operator cannot commit a transaction this way: only its owner may propose that. If the log already has
    /// another decision, the command is refused and that decision is carried out.
    Resolve(acts::Resolve),
    /// Free the locks of committed transactions that wait for a database, by committing out of order
    ///
    /// A branch commits only after those that were begun later, so it keeps its locks while their database is down. This
    /// commits it now. The transaction stays all or nothing. But until the late branch has committed, other transactions
    /// can read its old rows, and lose an update. If you can wait for the database, wait.
    Unblock(unblock::Unblock),
    /// End one prepared branch by hand, without the decision or against it
    ///
    /// The result is a heuristic outcome. It is kept next to the real decision, with who, when and why, until it is
    /// forgotten. The transaction's branches may then differ for good. If you can wait for the decision, wait.
    Overrule(overrule::Overrule),
    /// Forget the heuristic outcomes of transactions, after the data has been corrected
    Forget(acts::Forget),
}

impl Tx {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        // Arguments are checked, and stdin is read, before connecting.
        match self {
            Self::List(list) => list.run(&Admin::connect(global).await?, output).await,
            Self::Show(show) => show.run(global, output).await,
            Self::Watch(watch) => watch.run(&Admin::connect(global).await?, output).await,
            Self::Retry(retry) => retry.run(global, output).await,
            Self::Resolve(resolve) => resolve.run(global, output).await,
            Self::Unblock(unblock) => unblock.run(global, output).await,
            Self::Overrule(overrule) => overrule.run(global, output).await,
            Self::Forget(forget) => forget.run(global, output).await,
        }
    }
}
