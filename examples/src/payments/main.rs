//! An order with a hold at a payment service: the program of `docs/guides/payments.md`. Run it with
//! `cargo run -p pactum-examples --features payments --bin payments`. It starts PostgreSQL and the payment service.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

#[path = "../shop/databases.rs"]
mod databases;
mod provider;

use pactum::idempotency::{self, Key};
use pactum::journal::{self, Confirmation, Journaled, Reservation};
use pactum::{BoxError, Certainty, Pactum, TransactionError};
use pactum_process::Child;
use reqwest::{Client, StatusCode};
use sqlx::PgPool;

use self::databases::Databases;
use self::provider::Hold;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    if std::env::args().nth(1).is_some_and(|role| role == "provider") {
        return Ok(provider::serve().await?);
    }
    let (databases, mut provider) = (Databases::open(Vec::new(), false).await?, Child::again(["provider"])?);
    let url: &str = provider.report::<String>().await?.ok_or("the payment service has not started")?.leak();
    let http: &Client = Box::leak(Box::new(Client::builder().no_proxy().build()?));
    let [orders, stock] = databases.urls();

    let pactum = Pactum::embedded_strict(stock).await?;
    let pool = PgPool::connect(orders).await?;
    journal::install(&pool).await?;
    let payments = Journaled::builder("payments", pool.clone())
        .reserve(move |call, cents: u64| async move {
            let answer = http.put(format!("{url}/holds/{}", call.key())).json(&cents).send().await?;
            if answer.status() == StatusCode::PAYMENT_REQUIRED {
                return Ok(Reservation::Refused("the card was declined".into()));
            }
            Ok(Reservation::Reserved(answer.error_for_status()?.json::<Hold>().await?))
        })
        .confirm(move |call, _cents, _hold| async move {
            let answer = http.post(format!("{url}/holds/{}/capture", call.key())).send().await?;
            if answer.status() == StatusCode::GONE {
                return Ok(Confirmation::Gone);
            }
            answer.error_for_status()?; // any other failure is unknown, and the call is repeated
            Ok(Confirmation::Done)
        })
        .cancel(move |call, _cents, _hold| async move {
            http.delete(format!("{url}/holds/{}", call.key())).send().await?.error_for_status()?;
            Ok(())
        })
        .build()?;
    pactum.attach(payments.clone()).await?;
    idempotency::install(&pool).await?;
    let orders = pactum.postgres("orders", pool).await?;
    let stock = pactum.postgres("stock", PgPool::connect(stock).await?).await?;

    // The first is sent twice, the second is declined, and the third is not in stock.
    for (request, pieces, cents) in [(1, 1, 4_900), (1, 1, 4_900), (2, 3, 14_700), (3, 20, 9_800)] {
        let key = Key::new("customer 7", request, &(pieces, cents))?;
        let ordered = pactum.idempotent(&orders, &key, async |tx| -> Result<_, BoxError> {
            let hold = payments.reserve(&tx, cents).await?; // before rows that other requests need
            let item = format!("lamp, hold {}", hold.number);
            sqlx::query("INSERT INTO orders VALUES ($1)").bind(item).execute(orders.on(&tx)).await?;
            let take = sqlx::query("UPDATE items SET pieces = pieces - $1 WHERE name = 'lamp'").bind(pieces);
            take.execute(stock.on(&tx)).await?;
            Ok(())
        });
        match ordered.await {
            Ok(()) => println!("{cents} cents: ordered"),
            Err(error) => match error.downcast_ref().map(TransactionError::certainty) {
                None | Some(Certainty::DidNotHappen) => println!("{cents} cents: failed"),
                // The outcome is unknown, or the order stands and its hold had expired.
                Some(_) => println!("{cents} cents: use no other key: {error}"),
            },
        }
    }

    pactum.shutdown().await;
    println!("{}", http.get(format!("{url}/books")).send().await?.text().await?);
    databases.report().await
}
