//! `pactum tx show`.

use clap::Args;
use pactum_proto::v1;

use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::ids::{Ids, each};
use crate::output::view::{PageView, TransactionView};
use crate::output::{Output, transaction};

#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    ids: Ids,
    /// Do not ask participants about the branches in their databases; this can take 2 s if one does not answer
    #[arg(long)]
    no_examine: bool,
}

impl Show {
    /// Prints a page for each transaction.
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let examine = !self.no_examine;
        let ids = self.ids.read().await?;
        let admin = Admin::connect(global).await?;
        each(&ids, output, |id| one(&admin, output, id, examine)).await
    }
}

/// Asks for one transaction. With `examine`, the coordinator asks its databases too.
pub(super) async fn inspect(admin: &Admin, id: &str, examine: bool) -> Result<v1::Transaction, Failure> {
    let mut client = admin.client.clone();
    let request = v1::InspectTransactionRequest { gid: id.to_owned(), examine };
    let response = admin.call(Effect::None, client.inspect_transaction(request)).await?;
    response
        .transaction
        .ok_or_else(|| Failure::new(Exit::Failed, "the server answered without a transaction"))
}

async fn one(admin: &Admin, output: &Output, id: &str, examine: bool) -> Result<(), Failure> {
    let found = inspect(admin, id, examine).await?;
    let (next, view) = (transaction::next(&found), TransactionView::from(found));
    if output.for_people() {
        output.text(transaction::page(&view, output.times()))?;
        output.hint(transaction::footer(&next));
        Ok(())
    } else {
        output.document(&PageView { transaction: view, next })
    }
}
