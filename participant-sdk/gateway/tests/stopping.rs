//! A gateway drains before it stops.

use pactum_process::wait::within;

use crate::stand::{Stand, items};

#[tokio::test]
async fn a_transaction_that_has_begun_can_still_join_and_commit_and_no_other_begins() {
    let stand = Stand::start().await;
    let ((mut a, mut b), (mut late, mut plain)) = (stand.both().await, stand.both().await);
    let context = a.begin().await;
    plain.run("BEGIN; INSERT INTO items VALUES (2)").await;
    assert_eq!(stand.gateway.not_ready(), [""; 0]);
    let Stand { gateway, direct, .. } = stand;
    let stopping = tokio::spawn(gateway.stop());
    within(pactum_process::wait::SOON, "the drain", async || {
        late.run("BEGIN").await;
        let is_refused = late.ask("SELECT pactum.begin()").await == ["E 57P03", "Z E"];
        late.run("ROLLBACK").await;
        is_refused.then_some(())
    })
    .await;
    a.include(&b.join(&context).await).await;
    for client in [&mut b, &mut a] {
        client.run("INSERT INTO items VALUES (1)").await;
        client.run("COMMIT").await;
    }
    assert_eq!(late.answers().await, ["F 57P01"]);
    plain.run("COMMIT").await;
    assert_eq!(plain.answers().await, ["F 57P01"]);
    stopping.await.unwrap();
    assert_eq!(items(&direct).await, [vec![1], vec![1, 2]]);
}
