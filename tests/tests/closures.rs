//! The closures that a new user writes: each compiles, also where its future must be `Send`, and does what it says.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode};
use axum::routing::post;
use pactum::testing::{self, Fault, Faults};
use pactum::{
    AsError, BoxError, BranchError, Certainty, Context, Pactum, PostgresResource, TransactionError,
};
use pactum_tests::bank::{Entry, apply};
use tower::ServiceExt as _;

use crate::embedded::{Databases, attach};

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("{0} is sold out")]
    SoldOut(String),
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error("the order failed")]
    Wrapped(#[source] sqlx::Error),
    #[error(transparent)]
    Other(#[from] anyhow::Error),
    #[error(transparent)]
    Branch(#[from] BranchError),
    #[error(transparent)]
    Pactum(#[from] TransactionError),
}

#[derive(Clone)]
struct Shop {
    pactum: Pactum,
    banks: [PostgresResource; 2],
}

impl Shop {
    async fn open() -> (Self, Databases, Faults) {
        let databases = Databases::create().await;
        let (pactum, faults) = testing::start_strict().await.unwrap();
        (Self { banks: attach(&pactum, &databases).await, pactum }, databases, faults)
    }

    async fn write(&self, tx: &Context, key: &str) -> Result<(), ShopError> {
        for bank in &self.banks {
            apply(&mut *bank.begin(tx).await?, &Entry::new(key, "1", 1)).await?;
        }
        Ok(())
    }

    /// Borrows one value, changes another, and consumes a third that cannot be cloned.
    async fn order(&self, key: &str, seen: &mut Vec<String>) -> Result<(), ShopError> {
        let (sender, _receiver) = tokio::sync::oneshot::channel();
        let ordered = self.pactum.atomic_once(async |tx| {
            self.write(&tx, key).await?;
            seen.push(key.to_owned());
            sender.send(()).unwrap();
            if key == "bad" { Err(ShopError::SoldOut(key.to_owned())) } else { Ok(()) }
        });
        ordered.await
    }
}

async fn once(State(shop): State<Shop>, Path(key): Path<String>) -> StatusCode {
    let mut seen = Vec::new();
    let ordered = shop.order(&key, &mut seen).await;
    assert_eq!(seen, [key]);
    status(&ordered)
}

async fn retrying(State(shop): State<Shop>, Path(key): Path<String>) -> StatusCode {
    let pactum = shop.pactum.clone();
    let ordered = pactum.atomic(async move |tx| {
        shop.write(&tx, &key).await?;
        if key == "bad" { Err(ShopError::SoldOut(key)) } else { Ok(()) }
    });
    status(&ordered.await)
}

fn status(ordered: &Result<(), ShopError>) -> StatusCode {
    match ordered {
        Ok(()) => StatusCode::OK,
        Err(ShopError::SoldOut(_)) => StatusCode::GONE,
        Err(ShopError::Pactum(error)) if error.certainty() == Certainty::DidNotHappen => StatusCode::CONFLICT,
        Err(ShopError::Pactum(_)) => StatusCode::ACCEPTED,
        Err(error) => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn a_handler_gets_its_own_error_back_and_can_tell_aborted_from_unknown() {
    let (shop, databases, faults) = Shop::open().await;
    let router = Router::new().route("/once/{key}", post(once)).route("/retrying/{key}", post(retrying));
    let router = router.with_state(shop);
    for form in ["once", "retrying"] {
        for (key, fault, status) in [
            (form, None, StatusCode::OK),
            ("bad", None, StatusCode::GONE),
            ("aborted", Some(Fault::Abort), StatusCode::CONFLICT),
            ("unknown", Some(Fault::UnknownAborted), StatusCode::ACCEPTED),
        ] {
            if let Some(fault) = fault {
                faults.next_commit(fault);
            }
            let request = Request::post(format!("/{form}/{key}")).body(Body::empty()).unwrap();
            assert_eq!(router.clone().oneshot(request).await.unwrap().status(), status, "{form} {key}");
            assert_eq!(databases.settled(key).await, status == StatusCode::OK, "{form} {key}");
        }
    }
}

#[tokio::test]
async fn a_spawned_task_can_use_anyhow() {
    let (shop, databases, faults) = Shop::open().await;
    let spawn = |key: &'static str| {
        let shop = shop.clone();
        tokio::spawn(async move {
            let mut runs = 0;
            let ordered = shop.pactum.begin().name("order").atomic_once(async |tx| {
                runs += 1;
                shop.write(&tx, key).await?;
                anyhow::ensure!(key != "bad", "sold out");
                Ok(7)
            });
            Ok::<_, anyhow::Error>(ordered.await? * runs)
        })
    };
    assert_eq!(spawn("good").await.unwrap().unwrap(), 7);
    assert_eq!(spawn("bad").await.unwrap().unwrap_err().to_string(), "sold out");
    faults.next_commit(Fault::UnknownCommitted);
    let error = spawn("unknown").await.unwrap().unwrap_err();
    assert_eq!(error.downcast_ref::<TransactionError>().unwrap().certainty(), Certainty::MayHaveHappened);
    for (key, committed) in [("good", true), ("bad", false), ("unknown", true)] {
        assert_eq!(databases.settled(key).await, committed, "{key}");
    }
}

async fn conflict(shop: &Shop, tx: &Context) -> sqlx::Error {
    let raise = sqlx::query("DO $$ BEGIN RAISE serialization_failure; END $$");
    raise.execute(&mut *shop.banks[0].begin(tx).await.unwrap()).await.unwrap_err()
}

/// Meets a conflict in the first run. Returns how often the closure ran.
async fn runs_with<E, Kind>(shop: &Shop, key: &str, wrap: fn(sqlx::Error) -> E) -> usize
where
    E: From<TransactionError> + AsError<Kind>,
{
    let (runs, mut keys) = (&AtomicUsize::new(0), vec![key.to_owned()]);
    let work = async move |tx| {
        // Each run finds the value as it was at first.
        shop.write(&tx, &keys.pop().unwrap()).await.unwrap();
        if runs.fetch_add(1, Relaxed) == 0 { Err(wrap(conflict(shop, &tx).await)) } else { Ok(()) }
    };
    shop.pactum.atomic(work).await.ok();
    runs.load(Relaxed)
}

#[tokio::test]
async fn a_conflict_is_found_in_each_kind_of_error() {
    let (shop, databases, _) = Shop::open().await;
    let spawned = tokio::spawn(async move {
        let context = |error| anyhow::Error::new(error).context("ordering");
        assert_eq!(runs_with(&shop, "anyhow", anyhow::Error::new).await, 2);
        assert_eq!(runs_with(&shop, "context", context).await, 2);
        assert_eq!(runs_with(&shop, "box", BoxError::from).await, 2);
        assert_eq!(runs_with(&shop, "transparent", ShopError::Database).await, 2);
        assert_eq!(runs_with(&shop, "source", ShopError::Wrapped).await, 2);
        assert_eq!(runs_with(&shop, "both", |error| ShopError::Other(error.into())).await, 2);
        assert_eq!(runs_with(&shop, "text", |error| ShopError::SoldOut(error.to_string())).await, 1);
    });
    spawned.await.unwrap();
    assert!(!databases.settled("text").await);
    let mut keys: Vec<_> =
        databases.books[0].ledger().await.unwrap().into_iter().map(|entry| entry.key).collect();
    keys.sort();
    assert_eq!(keys, ["anyhow", "both", "box", "context", "source", "transparent"]);
}

#[tokio::test]
async fn a_closure_that_runs_once_returns_its_conflict() {
    let (shop, databases, _) = Shop::open().await;
    let ordered = shop.pactum.atomic_once(async |tx| -> Result<(), ShopError> {
        shop.write(&tx, "a").await?;
        Err(conflict(&shop, &tx).await.into())
    });
    assert!(matches!(ordered.await, Err(ShopError::Database(_))));
    assert!(!databases.settled("a").await);
}

#[tokio::test]
async fn a_closure_that_participates_ends_as_the_outer_one() {
    let (shop, databases, _) = Shop::open().await;
    let spawned = tokio::spawn(async move {
        let part = async |key: String| {
            let joined = shop.pactum.participate(async |tx| {
                shop.write(&tx, &key).await?;
                if key == "bad" { Err(ShopError::SoldOut(key)) } else { Ok(()) }
            });
            joined.await
        };
        shop.pactum.atomic_once(async |_| part("inside".into()).await).await.unwrap();
        let ignored = shop.pactum.atomic_once(async |_| {
            part("before".into()).await?;
            assert!(matches!(part("bad".into()).await, Err(ShopError::SoldOut(_))));
            Ok(())
        });
        assert_eq!(status(&ignored.await), StatusCode::CONFLICT);
    });
    spawned.await.unwrap();
    for (key, committed) in [("inside", true), ("before", false), ("bad", false)] {
        assert_eq!(databases.settled(key).await, committed, "{key}");
    }
}
