//! Two gateways with a coordinator inside, and transactions whose connections lead to both.

use pactum_timers::NEVER;
use pactum_timers::gateway::{NEIGHBOUR_ANSWER, REASON_WITHIN};

use crate::client::{Client, query};
use crate::stand::{NONE, Stand};

#[tokio::test]
async fn split_transactions_commit_and_their_deadlock_is_found() {
    REASON_WITHIN.set(NEVER);
    NEIGHBOUR_ANSWER.set(NEVER);
    let one = Stand::start().await;
    let two = one.second().await;
    let (mut old_a, mut old_b) = one.open_with(&two, 1).await;
    let (mut young_a, mut young_b) = two.open_with(&one, 2).await;
    young_b.send(&query("INSERT INTO items VALUES (1)")).await;
    old_a.insert(2).await;
    assert_eq!(young_b.answers().await, ["E 40001", "Z E"]);
    assert_eq!(young_a.ask("COMMIT").await, ["E 40001", "Z I"]);
    old_b.run("COMMIT").await;
    old_a.run("COMMIT").await;
    assert_eq!(one.items().await, [vec![1, 2], vec![1]]);
}

/// Their deadline is in ten minutes.
#[tokio::test]
async fn branches_lose_their_locks_when_the_gateway_of_their_root_dies() {
    let one = Stand::start().await;
    let two = one.second().await;
    let ((_a, mut prepared), _open) = (one.open_with(&two, 1).await, one.open_with(&two, 2).await);
    prepared.run("COMMIT").await;
    drop(one);
    assert_eq!(two.items().await, NONE);
}

#[tokio::test]
async fn a_statement_is_cancelled_through_the_other_gateway() {
    let one = Stand::start().await;
    let (two, mut holder, mut waiter) = (one.second().await, one.client("b").await, one.client("b").await);
    holder.run("BEGIN; LOCK items").await;
    waiter.send(&query("SELECT FROM items")).await;
    one.waiting(1, 1).await;
    Client::cancel(two.port, &waiter.key).await;
    assert_eq!(waiter.answers().await, ["E 57014", "Z I"]);
}
