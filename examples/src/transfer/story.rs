//! Places orders, has a process killed during some of them, and checks the books after each.

use crate::application::{Answer, Order, Shop};
use crate::books::Books;
use crate::stage::{Process, Stage};

pub(crate) async fn tell() -> anyhow::Result<()> {
    println!("Starting PostgreSQL, a coordinator and two services ...");
    let mut stage = Stage::start().await?;
    let shop =
        Shop::connect(stage.coordinator.address, stage.inventory.address, stage.ledger.address).await?;
    let mut story = Story { shop, books: &stage.books, answers: Vec::new() };

    println!("\nAn order commits in two databases and a directory.");
    story.order("ada", 2).await?;

    println!("\nThe ledger is killed when it has committed the charge, but not the invoice.");
    story.order_and_kill(&mut stage.ledger, "branch-ended").await?;

    println!("\nThe inventory is killed when it has prepared, but not voted.");
    story.order_and_kill(&mut stage.inventory, "prepared").await?;

    println!("\nThe coordinator is killed when it has decided, but told nobody.");
    story.order_and_kill(&mut stage.coordinator, "decision-durable").await?;

    println!(
        "\nThe coordinator is killed before it decides. The transaction aborts, and the closure runs again."
    );
    story.order_and_kill(&mut stage.coordinator, "vote-received").await?;

    println!("\nIf either service refuses, nothing changes anywhere.");
    story.order("ada", 50).await?;
    story.order("blaise", 3).await?;

    println!("\nNo lock is left, and the shop goes on.");
    story.order("blaise", 2).await?;

    println!("\nEach accepted order has its reservation, its charge and its invoice. The others have none.");
    Ok(())
}

struct Story<'a> {
    shop: Shop,
    books: &'a Books,
    answers: Vec<(Order, Answer)>,
}

impl Story<'_> {
    async fn order(&mut self, customer: &'static str, lamps: i64) -> anyhow::Result<()> {
        let order = self.next_order(customer, lamps);
        let answer = self.shop.place(&order).await?;
        self.check(order, answer).await
    }

    /// Places an order. The victim dies at this step of its commit, and is started again.
    async fn order_and_kill(&mut self, victim: &mut Process, step: &str) -> anyhow::Result<()> {
        let order = self.next_order("ada", 2);
        victim.set_trap(step).await?;
        let supervise = async {
            victim.killed().await?;
            let prepared = self.books.prepared().await?.join(", ");
            println!("  kill -9 of the {}; still prepared: {prepared}", victim.role);
            victim.restart().await
        };
        let (answer, ()) = tokio::try_join!(self.shop.place(&order), supervise)?;
        self.check(order, answer).await
    }

    fn next_order(&self, customer: &'static str, lamps: i64) -> Order {
        Order { id: format!("order-{}", self.answers.len() + 1), customer, lamps }
    }

    /// Prints the answer, and checks all orders so far.
    async fn check(&mut self, order: Order, answer: Answer) -> anyhow::Result<()> {
        let Order { id, customer, lamps } = &order;
        match &answer {
            Answer::Accepted => println!("  {id}, {lamps} lamps for {customer}: accepted"),
            Answer::Refused(why) => println!("  {id}, {lamps} lamps for {customer}: refused: {why}"),
        }
        self.answers.push((order, answer));
        self.books.check(&self.answers).await?;
        println!("  the rows and files agree");
        Ok(())
    }
}
