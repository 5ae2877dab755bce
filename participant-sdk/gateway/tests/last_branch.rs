//! A root in the log's database commits together with the decision, if no other branch must commit before it.

use crate::stand::{NONE, Stand};

/// A stand whose clients may write the log.
pub(crate) async fn stand() -> Stand {
    let stand = Stand::start().await;
    stand
        .send(0, "GRANT USAGE ON SCHEMA pactum TO app; GRANT ALL ON ALL TABLES IN SCHEMA pactum TO app")
        .await;
    stand
}

#[tokio::test]
async fn it_does_alone_or_without_an_order() {
    let stand = stand().await;
    let (mut a, mut b) = stand.both().await;
    for (id, before, has_inner) in [
        (1, "PREPARE pactum_decide (uuid, uuid, int8, text, text, int2) AS SELECT", false),
        (2, "SELECT", true),
        (3, "SET pactum.commit_order = 'none'", true),
        (4, "DECLARE kept CURSOR WITH HOLD FOR SELECT 7", false),
    ] {
        a.run(before).await;
        let (context, insert) = (a.begin().await, format!("INSERT INTO items VALUES ({id})"));
        a.run(&insert).await;
        let branch = b.join(&context).await;
        b.run(&insert).await;
        b.run(if has_inner { "COMMIT" } else { "ROLLBACK" }).await;
        if has_inner {
            a.include(&branch).await;
        }
        assert_eq!(a.pipeline(&["COMMIT"]).await, ["1", "2", "C COMMIT", "Z I"], "{}", a.report);
    }
    assert_eq!(stand.items().await, [vec![1, 2, 3, 4], vec![2, 3]]);
    let were_last =
        "SELECT array_agg(id ORDER BY id) FROM items i JOIN pactum.decisions d ON d.xmin = i.xmin";
    assert_eq!([a.run(were_last).await, a.run("FETCH kept").await], ["{1,3}", "7"]);
}

#[tokio::test]
async fn it_is_rolled_back_if_it_or_another_branch_or_the_log_refuses() {
    let stand = stand().await;
    let (mut a, mut b) = stand.both().await;
    a.run("SET pactum.commit_order = 'none'").await;
    for (at_root, at_inner, error) in [
        ("INSERT INTO once VALUES (1), (1)", "COMMIT", "E 23505"),
        ("SELECT", "ROLLBACK", "E 4000"),
        ("UPDATE pactum.incarnations SET ended_at = now()", "COMMIT", "E 4000"),
    ] {
        a.begin_with(&mut b).await;
        for (client, end) in [(&mut b, at_inner), (&mut a, at_root)] {
            client.insert(1).await;
            client.run(end).await;
        }
        let answers = a.ask("COMMIT").await;
        assert!(answers[0].starts_with(error), "{at_root}: {answers:?} {}", a.report);
        assert_eq!(answers[1..], ["Z I"], "{at_root}: {}", a.report);
        assert_eq!(stand.items().await, NONE);
    }
}

#[tokio::test]
async fn the_insert_is_prepared_once_unless_the_client_replaces_it() {
    let stand = stand().await;
    let mut a = stand.client("a").await;
    let replace =
        "DEALLOCATE pactum_decide; PREPARE pactum_decide (uuid, uuid, int8, text, text, int2) AS SELECT";
    let mut times = Vec::new();
    for (id, before) in [(1, "SELECT"), (2, "SELECT"), (3, replace), (4, "DEALLOCATE ALL")] {
        a.run(before).await;
        a.begin().await;
        a.insert(id).await;
        a.run("COMMIT").await;
        times.push(
            a.run("SELECT prepare_time FROM pg_prepared_statements WHERE name = 'pactum_decide'").await,
        );
    }
    assert_eq!(times[0], times[1]);
    let were_last =
        "SELECT array_agg(id ORDER BY id) FROM items i JOIN pactum.decisions d ON d.xmin = i.xmin";
    assert_eq!(a.run(were_last).await, "{1,2,3,4}");
}
