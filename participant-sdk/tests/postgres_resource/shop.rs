//! A service with two databases and an embedded coordinator.

use pactum::{Pactum, PostgresResource};

use crate::postgres_resource::bank::{Bank, pool};

pub(super) struct Shop {
    pub(super) pactum: Pactum,
    pub(super) banks: [Bank; 2],
    /// `orders` over the first bank, and `stock` over the second one.
    pub(super) resources: [PostgresResource; 2],
}

impl Shop {
    /// `log` is the place of the bank that also has the decision log.
    pub(super) async fn open(log: usize, is_strict: bool) -> Self {
        let banks = [Bank::open().await, Bank::open().await];
        let embedded = Pactum::embedded_with(&banks[log].url);
        let pactum = if is_strict { embedded.strict() } else { embedded }.start().await.unwrap();
        let add = async |name, place: usize| pactum.postgres(name, pool(&banks[place].url, 4)).await.unwrap();
        Self { resources: [add("orders", 0).await, add("stock", 1).await], pactum, banks }
    }

    /// The log is in the first bank, which the caller has opened. `options` configures the resource of that bank.
    pub(super) async fn with(first: Bank, options: impl Fn(PostgresResource) -> PostgresResource) -> Self {
        let (pactum, second) = (Pactum::embedded(&first.url).await.unwrap(), Bank::open().await);
        let orders = options(PostgresResource::new("orders", pool(&first.url, 4)).unwrap());
        pactum.attach(orders.clone()).await.unwrap();
        let stock = pactum.postgres("stock", pool(&second.url, 4)).await.unwrap();
        Self { pactum, banks: [first, second], resources: [orders, stock] }
    }

    /// The README's program: strict mode, sessions that the resources open themselves, and the log in the second bank.
    pub(super) async fn on_owned_sessions() -> Self {
        let banks = [Bank::open().await, Bank::open().await];
        let pactum = Pactum::embedded_strict(banks[1].url.as_str()).await.unwrap();
        let add = async |name, place: usize| pactum.connect_postgres(name, &banks[place].url).await.unwrap();
        Self { resources: [add("orders", 0).await, add("stock", 1).await], pactum, banks }
    }
}
