//! The fixture `Shop`: a service with an embedded coordinator and two PostgreSQL resources, `orders` and `stock`. Each
//! resource uses a *bank*, which is a new test database with one table (see `bank.rs`).

use pactum::{Pactum, PostgresResource};

use crate::postgres_resource::bank::{Bank, pool};

pub(super) struct Shop {
    pub(super) pactum: Pactum,
    pub(super) banks: [Bank; 2],
    /// The resource `orders` for the database `banks[0]`, and the resource `stock` for the database `banks[1]`.
    pub(super) resources: [PostgresResource; 2],
}

impl Shop {
    /// Creates both databases and starts the service. `log` is the index, 0 or 1, of the database that also holds the
    /// decision log.
    pub(super) async fn open(log: usize) -> Self {
        let banks = [Bank::open().await, Bank::open().await];
        let log = &banks[log].url;
        let pactum = Pactum::embedded_strict(log).await.unwrap();
        let add = async |name, place: usize| pactum.postgres(name, pool(&banks[place].url, 4)).await.unwrap();
        Self { resources: [add("orders", 0).await, add("stock", 1).await], pactum, banks }
    }

    /// Starts the service with the existing database `first` for `orders` and for the decision log, and with a new
    /// database for `stock`. The function `options` configures the resource `orders`.
    pub(super) async fn with(first: Bank, options: impl Fn(PostgresResource) -> PostgresResource) -> Self {
        let (pactum, second) = (Pactum::embedded_strict(&first.url).await.unwrap(), Bank::open().await);
        let orders = options(PostgresResource::new("orders", pool(&first.url, 4)).unwrap());
        pactum.attach(orders.clone()).await.unwrap();
        let stock = pactum.postgres("stock", pool(&second.url, 4)).await.unwrap();
        Self { pactum, banks: [first, second], resources: [orders, stock] }
    }

    /// Starts the service as the README's example does: with resources that open their own connections
    /// instead of using a pool, and with the decision log in the second database.
    pub(super) async fn on_owned_sessions() -> Self {
        let banks = [Bank::open().await, Bank::open().await];
        let pactum = Pactum::embedded_strict(banks[1].url.as_str()).await.unwrap();
        let add = async |name, place: usize| pactum.connect_postgres(name, &banks[place].url).await.unwrap();
        Self { resources: [add("orders", 0).await, add("stock", 1).await], pactum, banks }
    }
}
