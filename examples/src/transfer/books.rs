//! Reads the databases and the invoices directly, and compares them with what the customers were told.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use pactum_examples::full_resource::FileResource;
use sqlx::PgPool;

use crate::application::{Answer, Order, PRICE};
use crate::{PATIENCE, inventory, ledger};

const LAMPS: &str = "SELECT sum(on_hand)::bigint FROM items";
const CENTS: &str = "SELECT sum(balance)::bigint FROM accounts";
const RESERVED: &str = "SELECT quantity FROM reservations WHERE order_id = $1";
const CHARGED: &str = "SELECT amount FROM charges WHERE order_id = $1";
const PREPARED: &str = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";

pub(crate) struct Books {
    goods: PgPool,
    money: PgPool,
    invoices: FileResource,
    lamps_at_start: i64,
    cents_at_start: i64,
}

/// What an order has left behind. A refused order leaves nothing.
#[derive(Debug, Default, PartialEq, Eq)]
struct Traces {
    reserved: Option<i64>,
    charged: Option<i64>,
    invoice: Option<String>,
}

impl Traces {
    fn of_accepted(order: &Order) -> Self {
        let cents = order.lamps * PRICE;
        let invoice = format!("{} has paid {cents} cents\n", order.customer);
        Self { reserved: Some(order.lamps), charged: Some(cents), invoice: Some(invoice) }
    }
}

impl Books {
    /// Creates the tables of both services.
    pub(crate) async fn create(goods: &str, money: &str, invoices: &Path) -> anyhow::Result<Self> {
        let goods = PgPool::connect(goods).await?;
        let money = PgPool::connect(money).await?;
        sqlx::raw_sql(inventory::SCHEMA).execute(&goods).await?;
        sqlx::raw_sql(ledger::SCHEMA).execute(&money).await?;
        Ok(Self {
            lamps_at_start: number(&goods, LAMPS).await?,
            cents_at_start: number(&money, CENTS).await?,
            invoices: FileResource::open("invoices", invoices, ledger::INVOICE_BYTES_MAX)?,
            goods,
            money,
        })
    }

    /// The resources that have promised to commit something, and wait for the decision.
    pub(crate) async fn prepared(&self) -> anyhow::Result<Vec<&'static str>> {
        let resources = [
            (number(&self.goods, PREPARED).await? > 0).then_some("inventory"),
            (number(&self.money, PREPARED).await? > 0).then_some("ledger"),
            (self.invoices.promises()? > 0).then_some("invoices"),
        ];
        Ok(resources.into_iter().flatten().collect())
    }

    /// Checks that each accepted order has happened everywhere and once, and each refused one nowhere.
    pub(crate) async fn check(&self, answers: &[(Order, Answer)]) -> anyhow::Result<()> {
        self.settled().await?;
        let mut sold = 0;
        for (order, answer) in answers {
            let expected = match answer {
                Answer::Accepted => Traces::of_accepted(order),
                Answer::Refused(_) => Traces::default(),
            };
            let found = self.traces(&order.id).await?;
            ensure!(found == expected, "{} has left {found:?} instead of {expected:?}", order.id);
            sold += expected.reserved.unwrap_or(0);
        }
        let taken = self.lamps_at_start - number(&self.goods, LAMPS).await?;
        let paid = self.cents_at_start - number(&self.money, CENTS).await?;
        ensure!(taken == sold, "{sold} lamps were sold, but {taken} were taken");
        ensure!(paid == sold * PRICE, "{sold} lamps were sold, but {paid} cents were paid");
        Ok(())
    }

    /// Waits until nothing is prepared. A customer can have the answer while a service still restarts.
    async fn settled(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Some(resource) = self.prepared().await?.first() {
            ensure!(began.elapsed() < PATIENCE, "a branch stays prepared in {resource}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn traces(&self, order: &str) -> anyhow::Result<Traces> {
        Ok(Traces {
            reserved: sqlx::query_scalar(RESERVED).bind(order).fetch_optional(&self.goods).await?,
            charged: sqlx::query_scalar(CHARGED).bind(order).fetch_optional(&self.money).await?,
            invoice: self.invoices.published(order)?.map(String::from_utf8).transpose()?,
        })
    }
}

async fn number(database: &PgPool, query: &'static str) -> sqlx::Result<i64> {
    sqlx::query_scalar(query).fetch_one(database).await
}
