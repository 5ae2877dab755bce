//! Any number of committed transactions that wait for one store. The stores are in memory, so that hundreds cost little.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use pactum::Pactum;
use pactum::resource::Store;
use pactum_tests::cluster::Cluster;

/// The error of the commit hook. It has markup, which a page must show as text.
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

/// Sales that are committed, while the commit hook of `stock` fails.
#[derive(Debug)]
pub(crate) struct Jam {
    /// The oldest first.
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

        // All work is done before the first commit, because later work would wait for that commit.
        let mut open = Vec::new();
        for _ in 0..sales {
            let sale = service.begin().name("sale").timeout(Duration::from_mins(10)).await.unwrap();
            orders.add(sale.context(), ()).await.unwrap();
            stock.add(sale.context(), ()).await.unwrap();
            open.push(sale);
        }
        let gids = open.iter().map(|sale| sale.id().gid.to_string()).collect();
        let commits = open.into_iter().map(|sale| async move { sale.commit().wait_decision().await });
        for outcome in join_all(commits).await {
            assert!(outcome.unwrap().is_committed());
        }

        Self { gids, stock: memory, _service: service }
    }

    /// Lets the commit hook succeed from now on.
    pub(crate) fn repair(&self) {
        self.stock.is_full.store(false, Ordering::SeqCst);
    }
}
