//! Work of one transaction that does not end up in one local transaction is refused.

use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource};
use pactum_test_kit::assert_fails;

use crate::postgres_resource::bank::{Bank, pool, write};

/// A call to a service, with its headers.
async fn call(tx: &Context, service: &PostgresResource, key: i64) -> Result<(), BoxError> {
    let called = Context::parse(&tx.header_value())?;
    let mut work = service.begin(&called).await?;
    write(&mut work, key).await;
    work.enlist().await?;
    let mut headers = http::HeaderMap::new();
    for branch in called.enlisted() {
        let enlisted =
            pactum_proto::headers::EnlistedHeader { branches: vec![branch], more: false, too_many: false };
        let value = pactum_proto::headers::format_enlisted(&enlisted).unwrap();
        headers.append(pactum::context::ENLISTED_HEADER, value.parse()?);
    }
    tx.record_response(&headers);
    Ok(())
}

#[tokio::test]
async fn calls_that_reach_two_processes_are_refused() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let one = pactum.postgres("called-twice", pool(&bank.url, 2)).await.unwrap();
    let other = PostgresResource::new("called-twice", pool(&bank.url, 2)).unwrap();
    let process = pactum.participant().resource(other.clone()).start().await.unwrap();
    for (key, second, commits) in [(1, &one, true), (2, &other, false)] {
        let done = pactum.atomic(async |tx| {
            call(&tx, &one, key).await?;
            call(&tx, second, -key).await
        });
        match done.await {
            Ok(()) => assert!(commits, "{key}"),
            Err(error) => assert!(!commits && error.to_string().contains("called-twice is split"), "{error}"),
        }
        assert_eq!((bank.sees(key).await, bank.sees(-key).await), (commits, commits), "{key}");
    }
    drop(process);
    pactum.shutdown().await;
}

#[tokio::test]
async fn a_begin_that_cannot_continue_an_earlier_one_is_refused_unless_it_is_separate() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource = pactum.postgres("begun-twice", pool(&bank.url, 4)).await.unwrap();
    let plain = BeginOptions::new();
    // The two begins, whether the first is still in use, and whether the transaction commits.
    let cases = [
        (plain, plain, false, true),
        (plain, plain.separate(), true, true),
        (plain.separate(), plain, true, true),
        (plain, plain.serializable(), false, false),
    ];
    for (key, (first, second, is_held, commits)) in (1..).zip(cases) {
        let done = pactum.atomic(async |tx| -> Result<_, BoxError> {
            let mut earlier = resource.begin_with(&tx, first).await?;
            write(&mut earlier, key).await;
            let _held = is_held.then_some(earlier);
            // The transaction aborts even if the error is ignored.
            if let Ok(mut later) = resource.begin_with(&tx, second).await {
                assert!(commits, "{key}");
                write(&mut later, -key).await;
            }
            Ok(())
        });
        match done.await {
            Ok(()) => assert!(commits, "{key}"),
            Err(error) => assert!(!commits && error.to_string().contains("begun-twice is split"), "{error}"),
        }
        assert_eq!((bank.sees(key).await, bank.sees(-key).await), (commits, commits), "{key}");
    }
    pactum.shutdown().await;
}

#[tokio::test]
async fn a_transaction_inside_another_commits_alone_only_if_it_is_independent() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded_strict(&bank.url).await.unwrap();
    let resource = pactum.postgres("nested", pool(&bank.url, 2)).await.unwrap();
    for (key, inner, told) in
        [(1, pactum.begin(), "`independent()`"), (2, pactum.begin().independent(), "fails")]
    {
        let outer = pactum.atomic_once(async |_tx| {
            let inner = inner.atomic(async |tx| -> Result<_, BoxError> {
                write(&mut *resource.begin(&tx).await?, key).await;
                Ok(())
            });
            inner.await?;
            Err::<(), BoxError>("the outer one fails".into())
        });
        assert_fails(Box::pin(outer).await, told);
    }
    assert_eq!((bank.sees(1).await, bank.sees(2).await), (false, true));
    pactum.shutdown().await;
}
