//! The fixture `Jam`, for tests of the web console: any number of transactions, called *sales*, that are decided as
//! committed but cannot finish, because the store `stock` fails to commit. The stores are in memory, so that hundreds
//! of sales are cheap.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use pactum::{Pactum, Store};
use pactum_tests::cluster::Cluster;

/// The error with which the store's `commit` fails. It contains HTML tags, to test that the console escapes them.
pub(crate) const ERROR: &str = "the disk is <blink>full</blink>";

#[derive(Clone, Debug, Default)]
struct Memory {
    prepared: Arc<Mutex<BTreeSet<String>>>,
    is_full: Arc<AtomicBool>,
}

impl Store for Memory {
    type Change = ();
    type Error = &'static str;

    async fn prepare(&self, id: &str, _changes: Vec<()>) -> Result<(), Self::Error> {
        self.prepared.lock().unwrap().insert(id.to_owned());
        Ok(())
    }

    async fn commit(&self, id: &str) -> Result<(), Self::Error> {
        if self.is_full.load(Ordering::SeqCst) {
            return Err(ERROR);
        }
        self.abort(id).await
    }

    async fn abort(&self, id: &str) -> Result<(), Self::Error> {
        self.prepared.lock().unwrap().remove(id);
        Ok(())
    }

    async fn recover(&self) -> Result<Vec<String>, Self::Error> {
        Ok(self.prepared.lock().unwrap().iter().cloned().collect())
    }
}

/// Transactions that are decided as committed, but stay unfinished because `commit` fails in the store `stock`.
#[derive(Debug)]
pub(crate) struct Jam {
    /// The ids of the transactions, with the oldest first.
    pub(crate) gids: Vec<String>,
    stock: Memory,
    _service: Pactum,
}

impl Jam {
    pub(crate) async fn start(cluster: &Cluster, sales: usize) -> Self {
        let service = cluster.application().await;
        let memory = Memory::default();
        memory.is_full.store(true, Ordering::SeqCst);
        let orders = service.store("orders", Memory::default()).await.unwrap();
        let stock = service.store("stock", memory.clone()).await.unwrap();

        // Add the changes of all sales before committing any. Once a commit is stuck in `stock`, the SDK would make
        // later work there wait for that commit.
        let mut open = Vec::new();
        for _ in 0..sales {
            let sale = service.begin().name("sale").timeout(Duration::from_mins(10)).await.unwrap();
            orders.add(sale.context(), ()).await.unwrap();
            stock.add(sale.context(), ()).await.unwrap();
            open.push(sale);
        }
        let gids = open.iter().map(|sale| sale.id().gid.to_string()).collect();
        let commits =
            open.into_iter().map(|sale| async move { sale.commit().wait_decision().outcome().await });
        for outcome in join_all(commits).await {
            assert!(outcome.unwrap().is_committed());
        }

        Self { gids, stock: memory, _service: service }
    }

    /// Makes `commit` succeed in the store `stock` from now on, so that the stuck transactions can finish.
    pub(crate) fn repair(&self) {
        self.stock.is_full.store(false, Ordering::SeqCst);
    }
}
