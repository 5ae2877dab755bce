//! The code of docs/rust/sdk.md, which quotes this file.

use std::time::Duration;

use pactum::testing::{self, Fault};
use pactum::{
    BoxError, Certainty, CommitError, Context, Pactum, PactumError, PostgresResource, Standing, Statement,
    TransactionError,
};
use pactum_postgres_server::PostgresServer;
use sqlx::PgPool;

struct Shop {
    pactum: Pactum,
    orders: PostgresResource,
    stock: PostgresResource,
}

async fn open(pactum: Pactum, orders: &str, stock: &str) -> Result<Shop, BoxError> {
    let shop = Shop {
        orders: pactum.connect_postgres("orders", orders).await?,
        stock: pactum.connect_postgres("stock", stock).await?,
        pactum,
    };
    shop.pactum.recovered(Duration::from_secs(30)).await?;
    migrate(shop.orders.own_pool(), shop.stock.own_pool()).await?; // for example with sqlx::migrate!()
    Ok(shop)
}

async fn migrate(orders: &PgPool, stock: &PgPool) -> sqlx::Result<()> {
    let items = "CREATE TABLE items (name text PRIMARY KEY, pieces bigint CHECK (pieces >= 0)); \
                 INSERT INTO items VALUES ('lamp', 10), ('desk', 0)";
    sqlx::raw_sql("CREATE TABLE orders (id bigint PRIMARY KEY, item text)").execute(orders).await?;
    sqlx::raw_sql(items).execute(stock).await?;
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error("an earlier request with this id has committed")]
    Repeated,
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Pactum(PactumError),
}
pactum::errors_into!(OrderError::Pactum);

async fn restock(shop: &Shop, tx: &Context, lines: &[u8]) -> sqlx::Result<()> {
    let mut connection = shop.stock.on(tx).acquire().await?;
    let mut copy = connection.copy_in_raw("COPY items FROM STDIN").await?;
    copy.send(lines).await?;
    copy.finish().await?;
    drop(connection);

    let mut orders = shop.orders.on(tx);
    let mut nested = sqlx::Acquire::begin(&mut orders).await?;
    sqlx::query("DELETE FROM orders WHERE item = 'desk'").execute(&mut *nested).await?;
    nested.commit().await // commits only with the whole transaction
}

async fn buy(shop: &Shop, id: i64, item: &str) -> Result<(), OrderError> {
    let bought = shop.pactum.atomic(async |tx| -> Result<(), OrderError> {
        let insert = sqlx::query("INSERT INTO orders VALUES ($1, $2)");
        insert.bind(id).bind(item).execute(shop.orders.on(&tx)).await?;

        let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 RETURNING pieces");
        take.bind(item).fetch_one(shop.stock.on(&tx)).await?;
        Ok(())
    });
    bought.await
}

async fn add_order(shop: &Shop, tx: &Context, id: i64, item: &str) -> Result<(), OrderError> {
    let insert = sqlx::query("INSERT INTO orders VALUES ($1, $2) ON CONFLICT (id) DO NOTHING");
    if insert.bind(id).bind(item).execute(shop.orders.on(tx)).await?.rows_affected() == 0 {
        return Err(OrderError::Repeated); // aborts all of this request, also its payments and messages
    }
    Ok(())
}

async fn order(shop: &Shop, id: i64, item: &str) -> Result<(), OrderError> {
    let ordered = shop.pactum.begin().name("order").label("id", id).atomic(async |tx| {
        add_order(shop, &tx, id, item).await?;
        let take = Statement::new("UPDATE items SET pieces = pieces - 1 WHERE name = $1").bind(item);
        shop.stock.at_commit(&tx, take.rows(1)).await?; // aborts unless one row is changed
        Ok(())
    });
    match ordered.await {
        Err(OrderError::Repeated) => Ok(()),
        result => result,
    }
}

async fn answer(shop: &Shop, id: i64, item: &str) -> &'static str {
    let error = match order(shop, id, item).await {
        Ok(()) => return "ordered",
        Err(OrderError::Pactum(PactumError::Transaction(error))) => error,
        Err(_) => return "try again",
    };
    if error.sql_error().is_some_and(|error| error.constraint() == Some("items_pieces_check")) {
        return "sold out";
    }
    if error.certainty() == Certainty::DidNotHappen {
        return "try again";
    }
    if let TransactionError::Commit(CommitError::Unknown { id, branches, .. }) = error
        && let Ok(Standing::Decided(outcome)) = shop.pactum.outcome(id, branches).await
        && outcome.heuristic().is_none()
    {
        return if outcome.is_committed() { "ordered" } else { "try again" };
    }
    "not known yet"
}

#[tokio::test]
async fn each_answer_is_true_and_a_repeated_order_counts_once() -> Result<(), BoxError> {
    let server = PostgresServer::start_with(&[("fsync", "off")])?;
    let orders = server.create_database("orders")?;
    let stock = server.create_database("stock")?;

    let (pactum, faults) = testing::start_strict().await?;
    let shop = open(pactum, &orders, &stock).await?;
    let (orders, stock) = (PgPool::connect(&orders).await?, PgPool::connect(&stock).await?);
    let lamps = || sqlx::query_scalar::<_, i64>("SELECT pieces FROM items WHERE name = 'lamp'");

    faults.next_commit(Fault::Abort);
    assert_eq!(answer(&shop, 1, "lamp").await, "try again");
    faults.next_commit(Fault::UnknownAborted);
    assert_eq!(answer(&shop, 1, "lamp").await, "try again");
    assert_eq!(lamps().fetch_one(&stock).await?, 10);

    faults.next_commit(Fault::UnknownCommitted);
    assert_eq!(answer(&shop, 1, "lamp").await, "ordered");
    assert_eq!(answer(&shop, 1, "lamp").await, "ordered"); // the same request again
    assert_eq!(lamps().fetch_one(&stock).await?, 9);

    assert_eq!(answer(&shop, 2, "desk").await, "sold out");

    let tx = shop.pactum.begin().await?;
    sqlx::query("UPDATE items SET pieces = pieces + 1").execute(shop.stock.on(tx.context())).await?;
    tx.commit().await?;
    assert_eq!(lamps().fetch_one(&stock).await?, 10);

    buy(&shop, 3, "lamp").await?;
    assert!(matches!(buy(&shop, 4, "sofa").await, Err(OrderError::Database(_))));
    assert_eq!(lamps().fetch_one(&stock).await?, 9);
    let ids = sqlx::query_scalar::<_, i64>("SELECT id FROM orders ORDER BY id");
    assert_eq!(ids.fetch_all(&orders).await?, [1, 3]);

    shop.pactum.atomic(async |tx| Ok::<_, BoxError>(restock(&shop, &tx, b"sofa\t1\n").await?)).await?;
    buy(&shop, 4, "sofa").await?;

    faults.next_commit(Fault::Abort);
    assert_eq!(answer(&shop, 1, "lamp").await, "ordered", "this must not deny the order");
    shop.pactum.shutdown().await;
    Ok(())
}

/// Together with docs/guides/payments.md, in the worse order: the card is held before the repetition shows.
#[cfg(feature = "payments")]
#[tokio::test]
async fn a_request_that_is_sent_three_times_is_charged_once() -> Result<(), BoxError> {
    use pactum::journal::{self, Confirmation, Journaled, Reservation};
    let server = PostgresServer::start_with(&[("fsync", "off")])?;
    let orders = server.create_database("orders")?;
    let stock = server.create_database("stock")?;
    let shop = open(testing::start_strict().await?.0, &orders, &stock).await?;
    let orders = PgPool::connect(&orders).await?;
    journal::install(&orders).await?;
    let payments = Journaled::builder("payments", orders.clone())
        .reserve(|_, cents: u64| async move { Ok(Reservation::Reserved(cents)) })
        .confirm(|_, _, _| async { Ok(Confirmation::Done) })
        .cancel(|_, _, _| async { Ok(()) })
        .build()?;
    shop.pactum.attach(payments.clone()).await?;
    let request = || {
        shop.pactum.atomic(async |tx| -> Result<_, BoxError> {
            payments.reserve(&tx, 4_900).await?;
            Ok(add_order(&shop, &tx, 1, "lamp").await?)
        })
    };
    drop((tokio::join!(request(), request()), request().await));
    let states =
        sqlx::query_scalar::<_, String>("SELECT state FROM pactum_participant.journal ORDER BY state");
    assert_eq!(states.fetch_all(&orders).await?, ["cancelled", "cancelled", "confirmed"]);
    Ok(())
}

#[test]
fn the_guide_quotes_code_that_runs() {
    let sources = concat!(
        include_str!("guide.rs"),
        include_str!("../src/transfer/application.rs"),
        include_str!("../src/transfer/inventory.rs"),
        include_str!("full_resource.rs"),
        include_str!("../src/full_resource/resource.rs")
    );
    crate::assert_quotes(include_str!("../../docs/rust/sdk.md"), sources);
}
