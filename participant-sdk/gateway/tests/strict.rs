//! Under the strict name of a database, only branches write.

use crate::client::{extended, parse, prepared, sync};
use crate::stand::Stand;

#[tokio::test]
async fn a_write_outside_of_a_branch_is_refused() {
    let stand = Stand::start().await;
    let (mut a, mut b) = (stand.client("a_strict").await, stand.client("b_strict").await);
    let write = "INSERT INTO items VALUES (0)";
    b.run("SET default_transaction_isolation = serializable").await;
    for (id, end) in [(1, "COMMIT"), (2, "ROLLBACK")] {
        a.begin_with(&mut b).await;
        for client in [&mut b, &mut a] {
            client.insert(id).await;
            client.run(end).await;
            assert_eq!(client.ask(write).await, ["E 25006", "Z I"]);
            assert!(client.report.contains("pactum.join"), "{}", client.report);
            client.run("DISCARD ALL").await;
        }
    }
    for begin in ["BEGIN", "BEGIN READ WRITE"] {
        for (work, answer) in [("SELECT FROM items", "C COMMIT"), (write, "E 25006")] {
            let answers = a.pipeline(&[begin, work, "COMMIT"]).await;
            assert_eq!(answers[answers.len() - 2], answer, "{begin}");
            a.run("COMMIT").await;
        }
    }
    a.run("BEGIN; SELECT 1").await;
    assert_eq!(a.ask("SELECT pactum.begin()").await, ["E 25001", "Z E"]);
    assert_eq!(stand.items().await, [[1], [1]]);
}

#[tokio::test]
async fn a_prepared_call_allows_writes_only_if_it_runs() {
    let (stand, mut a) = Stand::with_client("a_strict").await;
    let (call, run) = ("SELECT pactum.begin()", prepared("c", None));
    for (id, messages) in [(1, parse("c", call)), (2, run), (3, extended(call))] {
        let insert = extended(&format!("INSERT INTO items VALUES ({id})"));
        a.exchange(&[extended("BEGIN"), messages, insert, extended("COMMIT"), sync()]).await;
    }
    assert_eq!(stand.items().await[0], [2, 3]);
}
