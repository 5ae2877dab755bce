//! The fixture `Banks`, which most system tests use: a coordinator, two banks, and an application.
//!
//! A *bank* is a participant with a PostgreSQL database that has accounts and a *ledger*, a table of all changes. A
//! *transfer* is a transaction that moves an amount from an account in `bank-a` to the same account in `bank-b`. An
//! `At` names a point in the protocol at which a process kills or pauses itself.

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

/// A coordinator, two banks and an application. The coordinator and the banks run either inside the test's process
/// (`Banks<Cluster, Bank>`), or as child processes that the test can kill (`Banks<Role, BankProcess>`). Rust drops the
/// fields in the order of their declaration, so the coordinator ends last.
///
/// A test can bind the whole fixture and some fields at once:
/// `let banks @ Banks { a, pactum, .. } = &Banks::start().await;`.
pub(crate) struct Banks<C = Cluster, B = Bank> {
    pub(crate) pactum: Pactum,
    /// The bank `bank-b`, which receives the money of each transfer.
    pub(crate) b: B,
    /// The bank `bank-a`, which pays the money of each transfer.
    pub(crate) a: B,
    pub(crate) coordinator: C,
}

impl Banks {
    /// Starts the coordinator and both banks inside the test's process, with new databases on the shared PostgreSQL
    /// server.
    pub(crate) async fn start() -> Self {
        Self::on_log(&new_log()).await
    }

    /// Like [`Self::start`], but the coordinator uses the decision log at `log_url`.
    pub(crate) async fn on_log(log_url: &str) -> Self {
        let cluster = Cluster::start_on(log_url, config()).await;
        Self::of(cluster.bank("bank-a").await, cluster.bank("bank-b").await, cluster).await
    }

    /// Builds the fixture from two banks and a coordinator that are already running, and connects an application.
    pub(crate) async fn of(a: Bank, b: Bank, coordinator: Cluster) -> Self {
        Self { pactum: coordinator.application().await, b, a, coordinator }
    }
}

impl Banks<Role, BankProcess> {
    /// Starts the coordinator and both banks as child processes. If `at` is given, the coordinator kills or pauses
    /// itself at that point of the protocol.
    pub(crate) async fn in_processes(at: Option<At>) -> Self {
        Self::around(coordinator(&new_log(), at).await, None).await
    }

    /// Like [`Self::in_processes`]. The coordinator pauses when it reaches `step` for the nth time.
    pub(crate) async fn paused_at(step: &'static str, nth: u32) -> Self {
        Self::in_processes(Some(At::Pause(step, nth))).await
    }

    /// Like [`Self::in_processes`]. The coordinator kills itself when it reaches `step` for the nth time.
    pub(crate) async fn killed_at(step: &'static str, nth: u32) -> Self {
        Self::in_processes(Some(At::Kill(step, nth))).await
    }

    /// Starts both banks as child processes, connected to a running coordinator. If `b_at` is given, `bank-b` kills or
    /// pauses itself at that point of the protocol.
    pub(crate) async fn around(coordinator: Role, b_at: Option<At>) -> Self {
        let b = BankProcess::start("bank-b", &[&coordinator], b_at).await;
        Self::with_bank_b(b, coordinator).await
    }

    /// Like [`Self::in_processes`], but creates the database of `bank-b` on the PostgreSQL server `server`.
    pub(crate) async fn with_bank_b_on(server: &PostgresServer, at: At) -> Self {
        let (url, coordinator) =
            (bank::database(server, "bank-b").await, coordinator(&new_log(), Some(at)).await);
        let b = BankProcess::start_on("bank-b", &url, &url, &coordinator.url(), false, None).await;
        Self::with_bank_b(b, coordinator).await
    }

    /// Builds the fixture from a coordinator and a `bank-b` that are already running. Starts `bank-a` and an
    /// application.
    pub(crate) async fn with_bank_b(b: BankProcess, coordinator: Role) -> Self {
        let a = BankProcess::start("bank-a", &[&coordinator], None).await;
        Self { pactum: Pactum::connect_strict(coordinator.url()).await.unwrap(), b, a, coordinator }
    }

    /// Like [`Self::in_processes`], but also starts and returns a second coordinator with the same decision log. The
    /// banks connect to both coordinators. The application begins all its transactions at the first one.
    pub(crate) async fn with_second_coordinator(at: At) -> (Self, Role) {
        let owner = coordinator(&new_log(), Some(at)).await;
        let other = coordinator(owner.log_url(), None).await;
        let a = BankProcess::start("bank-a", &[&owner, &other], None).await;
        let b = BankProcess::start("bank-b", &[&owner, &other], None).await;
        let pactum = Pactum::builder_strict([owner.url()]).discovery(false).connect().await.unwrap();
        (Self { pactum, b, a, coordinator: owner }, other)
    }

    /// Transfers the amount 5 in account "1". The coordinator must have been started with `At::Pause`. Once it has
    /// paused, this method runs `meanwhile` and then resumes the coordinator.
    pub(crate) async fn transfer_with_pause(&self, meanwhile: impl Future<Output = ()>) -> Transfer {
        self.transfer_while(async {
            self.coordinator.paused().await;
            meanwhile.await;
            self.coordinator.resume();
        })
        .await
    }

    /// Starts a transfer, and simulates a crash of the application when `event` completes: the transfer's future is
    /// leaked, so it does not even ask for an abort. Panics if the transfer ends before that.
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

    /// Makes one transfer, and checks that the application is told that it has committed.
    pub(crate) async fn commit_transfer(&self, account: &str, amount: i64) -> Transfer {
        let done = self.transfer(account, amount).await;
        assert_eq!(done.told, Told::Committed, "{done:?}");
        done
    }

    pub(crate) async fn transfer_within(&self, timeout: Duration, account: &str, amount: i64) -> Transfer {
        Box::pin(history::transfer_within(timeout, &self.pactum, &self.a, &self.b, account, amount)).await
    }

    /// Transfers the amount 5 in account "1", and runs `meanwhile` concurrently.
    pub(crate) async fn transfer_while(&self, meanwhile: impl Future<Output = ()>) -> Transfer {
        futures::join!(self.transfer("1", 5), meanwhile).0
    }

    /// Makes transfers until one commits, and returns that one.
    pub(crate) async fn until_commit(&self, account: &str, amount: i64) -> Transfer {
        let attempt =
            async || Some(self.transfer(account, amount).await).filter(|done| done.told == Told::Committed);
        until("a transfer that commits", attempt).await
    }

    /// Keeps four concurrent transfers running until `meanwhile` has completed. Returns all transfers that were made.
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

    /// Begins a transaction and makes a transfer's changes in both banks, but does not commit. Returns the open
    /// transaction, and a record of the transfer with the outcome `Told::Unknown`.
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

    /// Like [`Self::begin`] for account "1", but leaves the transaction open and returns only the record of the
    /// transfer. It is for tests that send the gRPC request to commit or abort themselves.
    pub(crate) async fn leave_open(&self, amount: i64) -> Transfer {
        let (tx, transfer) = self.begin(TIMEOUT, "1", amount).await;
        // Leak the transaction to keep it open. Dropping it would ask the coordinator to abort it.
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

    /// Checks with [`history::check`] that the data in both banks agrees with the outcomes of these transfers. Returns
    /// how many transfers have committed and how many have aborted.
    pub(crate) async fn check(&self, transfers: impl Into<Vec<Transfer>>) -> (usize, usize) {
        history::check(&self.pactum, &self.books(), transfers.into()).await
    }
}
