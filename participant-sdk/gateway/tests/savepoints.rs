//! The nested transactions of frameworks.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{extended, query, sync};
use crate::stand::{NONE, Stand};

#[tokio::test]
async fn a_framework_unwinds_after_an_abort_and_nothing_commits() {
    let stand = Stand::start().await;
    for form in [query, |text: &str| [extended(text), sync()].concat()] {
        let (mut a, mut b) = stand.open(1).await;
        b.run("SAVEPOINT s; SAVEPOINT t").await;
        a.run("ROLLBACK").await;
        assert_eq!(stand.items().await, NONE);
        for (statement, expected) in [
            ("SELECT 1", ["E 40000", "Z E"]),
            ("ROLLBACK TO SAVEPOINT t", ["C ROLLBACK", "Z E"]),
            ("RELEASE SAVEPOINT t", ["C RELEASE", "Z E"]),
            ("INSERT INTO items VALUES (2)", ["E 40000", "Z E"]),
            ("RELEASE s", ["C RELEASE", "Z E"]),
            ("COMMIT", ["E 40000", "Z I"]),
            ("SELECT 1", ["C SELECT 1", "Z I"]),
        ] {
            let answers = b.exchange(&[form(statement)]).await;
            assert_eq!(answers[answers.len() - 2..], expected, "{statement}");
        }
        assert_eq!(stand.items().await, NONE);
    }
}

#[tokio::test]
async fn a_call_inside_a_savepoint_holds_for_the_whole_transaction() {
    let stand = Stand::start().await;
    for (id, end) in [(1, "COMMIT"), (2, "SELECT 1; COMMIT")] {
        let (mut a, mut b) = stand.both().await;
        b.run(&format!("BEGIN; INSERT INTO items VALUES ({id}); SAVEPOINT s")).await;
        let branch = b.run(&format!("SELECT pactum.join('{}')", a.begin().await)).await;
        for _ in 0..2 {
            b.insert(0).await;
            b.pipeline(&["ROLLBACK TO s", "SELECT 1/0"]).await;
            b.run("ROLLBACK TO s").await;
            assert!(b.run("SHOW pactum.branch").await.starts_with("pactum:"));
        }
        b.ask(end).await;
        b.ask("ROLLBACK").await;
        a.include(&branch).await;
        assert_eq!(a.ask("COMMIT").await[0], if id == 1 { "C COMMIT" } else { "E 40000" });
        assert_eq!(stand.items().await, [vec![], vec![1]]);
    }
}

/// The server tells whether a rollback has passed the `include`: a row is inserted beside it.
#[tokio::test]
async fn a_commit_fails_if_and_only_if_a_rollback_has_passed_an_include() {
    let stand = Stand::start().await;
    let ((mut a, mut b), mut outcomes) = (stand.both().await, [0, 0]);
    for (id, seed) in crate::seeds(120, 5000).enumerate() {
        let (mut dice, mut hides) = (StdRng::seed_from_u64(seed), false);
        let (begin_at, include_at, mut context) =
            (dice.random_range(0..4), dice.random_range(4..12), String::new());
        a.run("BEGIN").await;
        let mut open: Vec<&str> = Vec::new();
        for step in 0..14 {
            if step == begin_at {
                context = a.run("SELECT pactum.begin()").await;
            } else if step == include_at {
                a.include(&b.join(&context).await).await;
                b.run("COMMIT").await;
                a.insert(id).await;
            }
            let (name, written) =
                *[("a", "A"), ("a", "\"a\""), ("A", "\"A\""), ("b", "b")].choose(&mut dice).unwrap();
            let (verb, keeps) = match (open.iter().rposition(|it| *it == name), dice.random_range(0..3)) {
                (Some(place), 0) => ("RELEASE", place),
                (Some(place), 1) => ("ROLLBACK TO", place + 1),
                _ => ("SAVEPOINT", open.len() + 1),
            };
            open.resize(keeps, name);
            let (text, form) = (format!("{verb} {written}"), dice.random_range(0..20));
            hides |= form == 0;
            let messages = match form {
                0 => vec![query(&format!("SELECT; {text}"))],
                1..10 => vec![query(&text)],
                _ => vec![extended(&text), sync()],
            };
            assert_eq!(a.exchange(&messages).await.last().unwrap(), "Z T", "seed {seed}");
        }
        let is_whole = a.run(&format!("SELECT count(*) FROM items WHERE id = {id}")).await == "1";
        let commits = a.ask("COMMIT").await[0] == "C COMMIT";
        // A name that the gateway has not seen may abort it needlessly.
        assert!(commits == is_whole || hides && !commits, "seed {seed}: {}", a.report);
        outcomes[usize::from(commits)] += 1;
    }
    assert!(outcomes.iter().all(|count| *count >= 10), "{outcomes:?}");
}
