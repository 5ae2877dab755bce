//! A message waits until all branches of its transaction have ended.

use std::time::Duration;

use pactum::embedded::Config;
use pactum::participant::Enlister;
use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, Registration,
};
use pactum::{AbortReason, BoxError, BranchId, Cluster, Pactum, Resource, ResourceName, Statement};
use pactum_relay::Relay;
use pactum_test_kit::Sql as _;
use tokio::sync::watch;

use crate::stand::{Memory, Shop, database, message};

/// A resource whose commit fails until it is opened.
#[derive(Clone)]
struct Slow {
    name: ResourceName,
    is_open: watch::Sender<bool>,
    enlister: watch::Sender<Option<Enlister>>,
}

impl Resource for Slow {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    fn bind(&self, enlister: Enlister) {
        self.enlister.send_replace(Some(enlister));
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::new("slow"))
    }

    async fn prepare(&self, _: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        Ok(Prepared::Yes(Evidence::new("1", "")))
    }

    async fn commit(
        &self,
        _: &BranchContext,
        _: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.is_open.borrow().then_some(BranchOutcome::Committed).ok_or_else(|| HookError::new("not yet"))
    }

    async fn abort(&self, _: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}

/// Its commits return soon if a branch does not end.
async fn impatient_shop() -> Shop {
    Shop::with_config(Config { finished_bound: Duration::from_millis(200), ..Config::default() }).await
}

/// Commits a transaction whose message has the key `a`, and whose other branch does not end.
async fn unfinished(shop: &Shop, at_commit: bool) -> Slow {
    let (is_open, enlister) = (watch::Sender::new(false), watch::Sender::new(None));
    let slow = Slow { name: ResourceName::new("slow").unwrap(), is_open, enlister };
    shop.pactum.attach(slow.clone()).await.unwrap();
    let enlister = slow.enlister.borrow().clone().unwrap();
    let committed = shop.pactum.atomic(async |tx| -> Result<_, BoxError> {
        enlister.enlist(&tx, &slow.name, BranchId::new(1)).await?;
        if at_commit {
            shop.orders.at_commit(&tx, Statement::publish(message("a", "unfinished"))).await?;
        } else {
            shop.orders.begin(&tx).await?.publish(message("a", "unfinished")).await?;
        }
        Ok(())
    });
    committed.await.unwrap();
    slow
}

async fn waits(shop: &Shop, asked: &Pactum, at_commit: bool) {
    let sink = Memory::default();
    shop.publish(&[message("a", "before")]).await.unwrap();
    let _relay = Relay::start(asked, &shop.pool, "events", sink.clone()).await.unwrap();
    sink.gets(&["before"]).await;
    let slow = unfinished(shop, at_commit).await;
    shop.held("has a branch that has not ended").await;
    shop.publish(&[message("a", "behind")]).await.unwrap();
    shop.publish(&[message("b", "other")]).await.unwrap();
    sink.gets(&["before", "other"]).await;
    slow.is_open.send_replace(true);
    sink.gets(&["before", "other", "unfinished", "behind"]).await;
}

#[tokio::test]
async fn it_holds_its_key_until_the_owner_has_finished() {
    let shop = impatient_shop().await;
    waits(&shop, &shop.pactum, false).await;
}

#[tokio::test]
async fn another_coordinator_knows_it_from_the_log_also_after_at_commit() {
    let shop = impatient_shop().await;
    waits(&shop, &Pactum::embedded_strict(&shop.log).await.unwrap(), true).await;
}

#[tokio::test]
async fn a_relay_that_sends_at_once_does_not_wait() {
    let (shop, sink) = (impatient_shop().await, Memory::default());
    let _relay = Relay::start_at_once(&shop.pool, "events", sink.clone()).await.unwrap();
    let _slow = unfinished(&shop, false).await;
    sink.gets(&["unfinished"]).await;
}

#[tokio::test]
async fn without_the_right_coordinator_only_messages_of_plain_transactions_are_sent() {
    let (shop, port) = (Shop::open().await, pactum_process::Port::reserve().unwrap());
    shop.publish(&[message("a", "of a branch")]).await.unwrap();
    let absent = Pactum::builder_strict([format!("http://{}", port.address())])
        .connect_timeout(Duration::from_secs(1));
    let other = Pactum::embedded_strict(database()).await.unwrap();
    for (asked, words) in
        [(absent.connect_lazy().unwrap(), "no coordinator"), (other, "not one of the cluster")]
    {
        let sink = Memory::default();
        let relay = Relay::start(&asked, &shop.pool, "events", sink.clone()).await.unwrap();
        shop.held(words).await;
        shop.pool.run("SELECT pactum_participant.publish('events', 'topic', 'plain')").await;
        sink.gets(&["plain"]).await;
        relay.stop().await;
    }
}
