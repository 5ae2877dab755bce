//! Work of one transaction that does not end up in one local transaction: warnings and refusals.

use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource};
use tracing::instrument::WithSubscriber as _;

use crate::logged::log;
use crate::postgres_resource::bank::{Bank, pool, write};

/// What is logged during this work.
async fn warnings(work: impl Future<Output = ()>) -> String {
    let (log, read) = log(tracing::Level::WARN);
    Box::pin(work).with_subscriber(log).await;
    read()
}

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
async fn calls_that_reach_two_processes_are_warned_of_or_refused() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded(&bank.url).await.unwrap();
    let one = pactum.postgres("called-twice", pool(&bank.url, 2)).await.unwrap();
    let other = PostgresResource::new("called-twice", pool(&bank.url, 2)).unwrap();
    let process = pactum.participant().resource(other.clone()).start().await.unwrap();
    // When the refusal is asked for, who gets the second call, and the results.
    let cases = [
        ("before", &one, true, false),
        ("never", &other, true, true),
        ("never", &other, true, false),
        ("before", &other, false, false),
        ("after", &other, false, false),
    ];
    for (key, (refusal, second, commits, warns)) in (1..).zip(cases) {
        let done = pactum.transaction(async |tx| {
            if refusal == "before" {
                tx.refuse_split_work();
            }
            call(&tx, &one, key).await?;
            call(&tx, second, -key).await?;
            if refusal == "after" {
                tx.refuse_split_work();
            }
            Ok(())
        });
        let logged = warnings(async {
            match done.await {
                Ok(()) => assert!(commits, "{key}"),
                Err(error) => {
                    assert!(!commits && error.to_string().contains("called-twice is split"), "{error}");
                }
            }
        });
        assert_eq!(logged.await.contains("two processes"), warns, "{key}");
        assert_eq!((bank.sees(key).await, bank.sees(-key).await), (commits, commits), "{key}");
    }
    drop(process);
    pactum.shutdown().await;
}

#[tokio::test]
async fn a_begin_beside_an_earlier_one_is_warned_of_or_refused() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded(&bank.url).await.unwrap();
    let resource = pactum.postgres("begun-twice", pool(&bank.url, 4)).await.unwrap();
    let plain = BeginOptions::new();
    // The two begins, whether the first is still in use, whether a refusal is asked for, and the results.
    let cases = [
        (plain, plain, false, true, true, false),
        (plain, plain.separate(), true, true, true, false),
        (plain.separate(), plain, true, true, true, false),
        (plain.read_only(), plain, true, true, true, false),
        (plain, plain, true, false, true, true),
        (plain, plain, true, false, true, false),
        (plain, plain, true, true, false, false),
        (plain, plain.serializable(), false, true, false, false),
    ];
    for (key, (first, second, is_held, refuses, commits, warns)) in (1..).zip(cases) {
        let done = pactum.transaction(async |tx| {
            if refuses {
                tx.refuse_split_work();
            }
            let mut earlier = resource.begin_with(&tx, first).await?;
            if first != plain.read_only() {
                write(&mut earlier, key).await;
            }
            let _held = is_held.then_some(earlier);
            // The transaction aborts even if the error is ignored.
            if let Ok(mut later) = resource.begin_with(&tx, second).await {
                assert!(commits, "{key}");
                write(&mut later, -key).await;
            }
            Ok(())
        });
        let logged = warnings(async {
            match done.await {
                Ok(()) => assert!(commits, "{key}"),
                Err(error) => {
                    assert!(!commits && error.to_string().contains("begun-twice is split"), "{error}");
                }
            }
        });
        assert_eq!(logged.await.contains("still in use"), warns, "{key}");
        let written = (commits && first != plain.read_only(), commits);
        assert_eq!((bank.sees(key).await, bank.sees(-key).await), written, "{key}");
    }
    pactum.shutdown().await;
}

#[tokio::test]
async fn a_transaction_inside_another_commits_alone_and_is_warned_of_once() {
    let bank = Bank::open().await;
    let pactum = Pactum::embedded(&bank.url).await.unwrap();
    let resource = pactum.postgres("nested", pool(&bank.url, 2)).await.unwrap();
    for (key, joins, warns) in [(1, true, false), (2, false, true), (3, false, false)] {
        let inner = async |tx: Context| {
            write(&mut *resource.begin(&tx).await?, key).await;
            Ok::<_, BoxError>(())
        };
        let outer = pactum.transaction(async |_tx| {
            if joins {
                pactum.join(&inner).await?;
            } else {
                pactum.transaction(&inner).await?;
            }
            Err::<(), _>("the outer one fails".into())
        });
        let logged = warnings(async { drop(outer.await.unwrap_err()) }).await;
        assert_eq!(logged.contains("`Pactum::participate`"), warns, "{key}");
        assert_eq!(bank.sees(key).await, !joins, "{key}");
    }
    pactum.shutdown().await;
}
