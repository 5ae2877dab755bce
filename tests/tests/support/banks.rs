//! The set-up of most tests: a coordinator, two banks, and an application that moves money between them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{Either, join_all, select};
use pactum::{Pactum, Transaction};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::until;
use pactum_tests::bank::{self, Bank, Books, Teller};
use pactum_tests::cluster::{Cluster, config, new_log};
use pactum_tests::history::{self, TIMEOUT, Told, Transfer};
use pactum_tests::process::{At, BankProcess, Role, coordinator};

/// The coordinator and the banks run inside the test (`Banks<Cluster, Bank>`), or as processes that a test can kill
/// (`Banks<Role, BankProcess>`). The fields are dropped in this order, so the coordinator ends last.
///
/// A test names the parts that it needs: `let banks @ Banks { a, pactum, .. } = &Banks::start().await;`.
pub(crate) struct Banks<C = Cluster, B = Bank> {
    pub(crate) pactum: Pactum,
    /// `bank-b`, to which transfers go.
    pub(crate) b: B,
    /// `bank-a`, from which transfers come.
    pub(crate) a: B,
    pub(crate) coordinator: C,
}

impl Banks {
    /// Starts everything inside the test, with new databases on the shared server.
    pub(crate) async fn start() -> Self {
        Self::on_log(&new_log()).await
    }

    /// Like [`Self::start`], with this log.
    pub(crate) async fn on_log(log_url: &str) -> Self {
        let cluster = Cluster::start_on(log_url, config()).await;
        Self::of(cluster.bank("bank-a").await, cluster.bank("bank-b").await, cluster).await
    }

    /// Adds an application to banks that the test has started.
    pub(crate) async fn of(a: Bank, b: Bank, coordinator: Cluster) -> Self {
        Self { pactum: coordinator.application().await, b, a, coordinator }
    }
}

impl Banks<Role, BankProcess> {
    /// Starts three processes. The coordinator kills or stops itself at the step.
    pub(crate) async fn in_processes(at: Option<At>) -> Self {
        Self::around(coordinator(&new_log(), at).await, None).await
    }

    /// Starts the processes of the banks for this coordinator. `bank-b` kills or stops itself at the step.
    pub(crate) async fn around(coordinator: Role, b_at: Option<At>) -> Self {
        let b = BankProcess::start("bank-b", &[&coordinator], b_at).await;
        Self::with_bank_b(b, coordinator).await
    }

    /// Like [`Self::in_processes`], with the database of `bank-b` on this server.
    pub(crate) async fn with_bank_b_on(server: &PostgresServer, at: At) -> Self {
        let (url, coordinator) =
            (bank::database(server, "bank-b").await, coordinator(&new_log(), Some(at)).await);
        let b = BankProcess::start_on("bank-b", &url, &url, &coordinator.url(), false, None).await;
        Self::with_bank_b(b, coordinator).await
    }

    /// Adds `bank-a` and an application to a bank that the test has started.
    pub(crate) async fn with_bank_b(b: BankProcess, coordinator: Role) -> Self {
        let a = BankProcess::start("bank-a", &[&coordinator], None).await;
        Self { pactum: Pactum::connect(coordinator.url()).await.unwrap(), b, a, coordinator }
    }

    /// Like [`Self::in_processes`], and returns a second coordinator on the same log. The banks know both. The application
    /// begins all transactions at the first.
    pub(crate) async fn with_second_coordinator(at: At) -> (Self, Role) {
        let owner = coordinator(&new_log(), Some(at)).await;
        let other = coordinator(owner.log_url(), None).await;
        let a = BankProcess::start("bank-a", &[&owner, &other], None).await;
        let b = BankProcess::start("bank-b", &[&owner, &other], None).await;
        let pactum = Pactum::builder([owner.url()]).discovery(false).connect().await.unwrap();
        (Self { pactum, b, a, coordinator: owner }, other)
    }

    /// Transfers 5 in account 1. When the coordinator has stopped itself, `meanwhile` runs and the coordinator continues.
    pub(crate) async fn transfer_with_pause(&self, meanwhile: impl Future<Output = ()>) -> Transfer {
        self.transfer_while(async {
            self.coordinator.paused().await;
            meanwhile.await;
            self.coordinator.resume();
        })
        .await
    }

    /// Begins a transfer whose application disappears, without even a request to abort, when `event` happens.
    pub(crate) async fn abandon_transfer(&self, account: &str, amount: i64, event: impl Future<Output = ()>) {
        match select(Box::pin(self.transfer(account, amount)), Box::pin(event)).await {
            Either::Left((done, _)) => panic!("the application was answered: {done:?}"),
            Either::Right(((), transfer)) => std::mem::forget(transfer),
        }
    }
}

impl<C, B: Teller> Banks<C, B> {
    pub(crate) fn books(&self) -> [&Books; 2] {
        [self.a.books(), self.b.books()]
    }

    pub(crate) async fn transfer(&self, account: &str, amount: i64) -> Transfer {
        self.transfer_within(TIMEOUT, account, amount).await
    }

    pub(crate) async fn transfer_within(&self, timeout: Duration, account: &str, amount: i64) -> Transfer {
        Box::pin(history::transfer_within(timeout, &self.pactum, &self.a, &self.b, account, amount)).await
    }

    /// Transfers 5 in account 1, while `meanwhile` runs too.
    pub(crate) async fn transfer_while(&self, meanwhile: impl Future<Output = ()>) -> Transfer {
        futures::join!(self.transfer("1", 5), meanwhile).0
    }

    /// Makes transfers until one commits, and returns that one.
    pub(crate) async fn until_commit(&self, account: &str, amount: i64) -> Transfer {
        let attempt =
            async || Some(self.transfer(account, amount).await).filter(|done| done.told == Told::Committed);
        until("a transfer that commits", attempt).await
    }

    /// Makes transfers, four at a time, until `meanwhile` has ended.
    pub(crate) async fn under_load(
        &self,
        timeout: Duration,
        meanwhile: impl Future<Output = ()>,
    ) -> Vec<Transfer> {
        let stop = AtomicBool::new(false);
        let tellers = join_all(["0", "1", "2", "3"].map(async |account| {
            let mut done = Vec::new();
            while !stop.load(Ordering::SeqCst) {
                done.push(self.transfer_within(timeout, account, 1).await);
            }
            done
        }));

        let (done, ()) = futures::join!(tellers, async {
            meanwhile.await;
            stop.store(true, Ordering::SeqCst);
        });
        done.concat()
    }

    /// Waits until the ledger of `bank-a` has grown by this many entries.
    pub(crate) async fn until_more_commits(&self, count: usize) {
        let ledger = async || self.a.books().ledger().await;
        let target = ledger().await.unwrap().len() + count;
        until("more commits", async || ledger().await.is_ok_and(|entries| entries.len() >= target)).await;
    }

    /// Begins a transaction and does the work of a transfer in it. The outcome of the returned transfer is unknown.
    pub(crate) async fn begin(
        &self,
        timeout: Duration,
        account: &str,
        amount: i64,
    ) -> (Transaction, Transfer) {
        let (tx, transfer) =
            (self.pactum.begin().timeout(timeout).await.unwrap(), Transfer::new(account, amount));
        self.a.apply(tx.context(), &transfer.entries[0].1).await.unwrap();
        self.b.apply(tx.context(), &transfer.entries[1].1).await.unwrap();

        let (id, branches) = (Some(tx.id()), tx.context().enlisted());
        (tx, Transfer { id, branches, told: Told::Unknown, ..transfer })
    }

    /// Like [`Self::begin`] in account 1, for a test that ends the transaction with requests of its own.
    pub(crate) async fn leave_open(&self, amount: i64) -> Transfer {
        let (tx, transfer) = self.begin(TIMEOUT, "1", amount).await;
        // Dropping the transaction would ask for an abort.
        std::mem::forget(tx);
        transfer
    }

    /// Waits until each bank has exactly this many prepared branches.
    pub(crate) async fn until_prepared(&self, count: usize) {
        for books in self.books() {
            books.until_prepared(count).await;
        }
    }

    /// Waits until each ledger has exactly this many entries.
    pub(crate) async fn until_entries(&self, count: usize) {
        for books in self.books() {
            books.until_entries(count).await;
        }
    }

    /// Checks all invariants, as [`history::check`] does. Returns how many transfers committed and how many aborted.
    pub(crate) async fn check(&self, transfers: impl Into<Vec<Transfer>>) -> (usize, usize) {
        history::check(&self.pactum, &self.books(), transfers.into()).await
    }
}
