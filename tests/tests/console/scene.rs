//! What the console shows: a coordinator with two banks, and transactions that wait.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::join;
use pactum::Transaction;
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_test_kit::wait::until;
use pactum_test_kit::{Cut, Proxy};
use pactum_tests::bank::{ACCOUNTS, Bank, Entry, Teller as _};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;

use crate::console::browser::Browser;

/// An undecided transaction must outlast a browser on a slow machine.
const TIMEOUT: Duration = Duration::from_mins(10);

/// A coordinator and two banks. The second bank can lose its database.
#[derive(Debug)]
pub(crate) struct Scene {
    pub(crate) cluster: Cluster,
    pub(crate) a: Bank,
    pub(crate) b: Bank,
    pub(crate) database: Proxy,
    /// How many transactions were begun. Each uses another account, so that none waits for a lock.
    begun: AtomicI64,
}

impl Scene {
    pub(crate) async fn start() -> Self {
        let cluster = Cluster::start().await;
        let a = cluster.bank("bank-a").await;
        let (b, database) = cluster.bank_behind_proxy("bank-b", false).await;
        Self { cluster, a, b, database, begun: AtomicI64::new(0) }
    }

    pub(crate) fn url(&self) -> String {
        self.cluster.coordinator.admin_url()
    }

    /// Begins a transaction with work at both banks. One of its labels tries to inject a script.
    pub(crate) async fn undecided(&self, pactum: &pactum::Pactum) -> (Transaction, String) {
        let begin = pactum
            .begin()
            .name("transfer")
            .label("app", "pay")
            .label("note", "\"><script>document.title='owned'</script>")
            .timeout(TIMEOUT);
        let (tx, key) = (begin.await.unwrap(), fresh_key());
        let account = (self.begun.fetch_add(1, Ordering::Relaxed) % ACCOUNTS).to_string();
        self.a.apply(tx.context(), &Entry::new(&key, &account, -1)).await.unwrap();
        self.b.apply(tx.context(), &Entry::new(&key, &account, 1)).await.unwrap();
        let gid = tx.id().gid.to_string();
        (tx, gid)
    }

    /// A transaction that is committed while bank-b has no database, so that its branch stays prepared there.
    pub(crate) async fn in_doubt(&self) -> String {
        let pactum = self.cluster.application().await;
        let (tx, gid) = self.undecided(&pactum).await;
        self.database.arm(Cut::Outage, "COMMIT PREPARED");
        let (outcome, ()) =
            join!(async { tx.commit().wait_decision().outcome().await }, self.database.fired(1));
        assert!(outcome.unwrap().is_committed());
        let mut admin = AdminServiceClient::connect(self.url()).await.unwrap();
        let inspect = v1::InspectTransactionRequest { gid: gid.clone(), examine: false };
        until("a failed attempt", async || {
            let shown = admin.inspect_transaction(inspect.clone()).await.ok()?.into_inner().transaction?;
            shown.branches.into_iter().find(|branch| !branch.last_error.is_empty())
        })
        .await;
        gid
    }

    /// Gives bank-b its database back.
    pub(crate) fn repair(&self) {
        self.database.refuse(false);
    }

    /// Ends the browser's visit, and stops the coordinator with bank-b in working order.
    pub(crate) async fn end(self, browser: &Browser) {
        self.repair();
        browser.leave().await;
        self.cluster.coordinator.stop().await.unwrap();
    }
}
