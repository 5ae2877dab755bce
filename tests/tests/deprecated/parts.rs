//! Work with several parts that only the mode without strictness allows.

use pactum::resource::BeginOptions;
use pactum::{Pactum, PostgresResource};
use pactum_test_kit::assert_fails;
use pactum_tests::bank::{Books, Entry, OPENING, apply};
use pactum_tests::history::fresh_key;

use crate::embedded::{Databases, attach};
use crate::parts::{add, added, seen};

async fn open() -> (Books, PostgresResource, Pactum) {
    let databases = Databases::create().await;
    let pactum = Pactum::embedded(databases.log()).await.unwrap();
    let ([_, bank], [_, books]) = (attach(&pactum, &databases).await, databases.books);
    (books, bank, pactum)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_that_names_the_default_level_continues_earlier_work() {
    let (books, bank, pactum) = open().await;
    let (tx, read_only) = (pactum.begin().await.unwrap(), BeginOptions::new().read_only());
    let begin = async |options| bank.begin_with(tx.context(), options).await.unwrap();
    add(&bank, tx.context(), 5).await.unwrap();
    assert_eq!(seen(&mut *begin(read_only.repeatable_read()).await).await, 0);
    assert_eq!(seen(&mut *begin(read_only.read_committed()).await).await, 5);
    assert!(tx.commit().await.unwrap().is_committed());
    assert_eq!(added(&books).await, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_branches_can_be_in_use_at_once() {
    let (books, bank, pactum) = open().await;
    let both = pactum.transaction(async |tx| {
        let mut first = bank.begin(&tx).await?;
        apply(&mut first, &Entry::new(&fresh_key(), "1", 5)).await?;
        let mut second = bank.begin(&tx).await?;
        apply(&mut second, &Entry::new(&fresh_key(), "2", -5)).await?;
        Ok(())
    });
    both.await.unwrap();
    assert_eq!((added(&books).await, books.balance("2").await.unwrap()), (5, OPENING - 5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_that_joins_ends_as_the_outer_one() {
    let (books, bank, pactum) = open().await;
    let joined = async |amount, result: Result<(), &'static str>| {
        let work = pactum.join(async |tx| {
            apply(&mut *bank.begin(&tx).await?, &Entry::new(&fresh_key(), "1", amount)).await?;
            Ok(result?)
        });
        work.await
    };
    joined(1, Ok(())).await.unwrap();
    let outer_fails = pactum.transaction(async |_tx| {
        joined(10, Ok(())).await?;
        Err::<(), _>("the outer one fails".into())
    });
    outer_fails.await.unwrap_err();
    let inner_fails = pactum.transaction(async |_tx| {
        joined(100, Err("the inner one fails")).await.unwrap_err();
        Ok(())
    });
    assert_fails(inner_fails.await, "had joined it failed");
    let twice = pactum.transaction(async |_tx| {
        joined(1000, Ok(())).await?;
        Ok(joined(1000, Ok(())).await?)
    });
    twice.await.unwrap();
    assert_eq!(added(&books).await, 2001);
}
