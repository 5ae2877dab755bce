//! A transaction has one branch in each database, unless it declares otherwise.

use crate::stand::{NONE, Stand};

#[tokio::test]
async fn a_second_branch_is_refused_at_its_join() {
    let stand = Stand::start().await;
    let (mut a, mut b) = stand.both().await;
    let context = a.begin().await;
    b.join(&context).await;
    b.insert(1).await;
    b.run("COMMIT").await;

    for database in ["a", "b"] {
        let mut second = stand.client(database).await;
        second.run("BEGIN").await;
        assert!(second.ask(&format!("SELECT pactum.join('{context}')")).await.contains(&"E 25002".into()));
        assert!(second.report.contains("pactum.begin_separate()"), "{}", second.report);
        second.run("ROLLBACK").await;
    }
    a.run("ROLLBACK").await;
    assert_eq!(stand.items().await, NONE);
}

/// It takes no lock, and would not see the first one's rows either.
#[tokio::test]
async fn a_second_branch_that_is_read_only_is_refused_at_the_include() {
    let stand = Stand::start().await;
    let (mut a, mut b) = stand.both().await;
    let context = a.begin().await;
    a.include(&b.join(&context).await).await;
    b.insert(1).await;
    b.run("COMMIT").await;

    b.run("BEGIN READ ONLY").await;
    let reader = b.run(&format!("SELECT pactum.join('{context}')")).await;
    b.run("COMMIT").await;
    assert!(a.ask(&format!("SELECT pactum.include('{reader}')")).await.contains(&"E 25002".into()));
    assert_eq!(a.ask("COMMIT").await[0], "E 40000");
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn the_declaration_reaches_every_gateway() {
    let stand = Stand::start().await;
    let (second, mut a) = (stand.second().await, stand.client("a").await);
    for (first_id, call) in [(1, "begin_separate(20)"), (4, "enter('branches=separate')")] {
        a.run("BEGIN").await;
        let context = a.run(&format!("SELECT pactum.{call}")).await;
        let mut branches = Vec::new();
        for (id, at) in (first_id..).zip([&stand, &stand, &second]) {
            let mut b = at.client("b").await;
            branches.push(b.join(&context).await);
            b.insert(id).await;
            b.run("COMMIT").await;
        }
        let accept = if first_id == 1 { "include" } else { "finish" };
        a.run(&format!("SELECT pactum.{accept}('{}')", branches.join(","))).await;
        assert_eq!(a.ask("COMMIT").await[0], "C COMMIT");
    }
    assert_eq!(stand.items().await, [vec![], (1..=6).collect()]);
}
