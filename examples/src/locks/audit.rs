//! Adds up the money in two databases while transfers run, and never counts half of a transfer. Run it with
//! `cargo run -p pactum-examples --bin audit`.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

mod databases;

use pactum::resource::BeginOptions;
use pactum::{BoxError, Pactum, PostgresHandle, PostgresResource};
use sqlx::PgPool;

use self::databases::Databases;

/// Whoever moves or counts money takes this lock, first in bank a and then in bank b.
const LOCK: &str = "accounts";

struct Banks {
    pactum: Pactum,
    a: PostgresResource,
    b: PostgresResource,
}

impl Banks {
    async fn transfer(&self) -> Result<(), BoxError> {
        let transfer = self.pactum.atomic(async |tx| {
            let (a, b) = (&self.a.on(&tx), &self.b.on(&tx));
            a.lock(LOCK).await?;
            b.lock(LOCK).await?;
            sqlx::query("UPDATE accounts SET balance = balance - 1").execute(a).await?;
            sqlx::query("UPDATE accounts SET balance = balance + 1").execute(b).await?;
            Ok(())
        });
        transfer.await
    }

    async fn total(&self, locked: bool) -> Result<i64, BoxError> {
        let audit = self.pactum.atomic(async |tx| {
            let a = &self.a.on_with(&tx, BeginOptions::new().read_only());
            let b = &self.b.on_with(&tx, BeginOptions::new().read_only());
            if locked {
                a.lock_shared(LOCK).await?;
                b.lock_shared(LOCK).await?;
            }
            Ok(balance(a).await? + balance(b).await?)
        });
        audit.await
    }
}

async fn balance(bank: &PostgresHandle) -> Result<i64, sqlx::Error> {
    sqlx::query_scalar("SELECT balance FROM accounts").fetch_one(bank).await
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let databases = Databases::open().await?;
    let [a, b] = &databases.urls;
    let pactum = Pactum::embedded_strict(a).await?;
    let a = pactum.postgres("bank-a", PgPool::connect(a).await?).await?;
    let b = pactum.postgres("bank-b", PgPool::connect(b).await?).await?;
    let banks = Banks { pactum, a, b };

    tokio::select! {
        error = transfer_until_an_error(&banks) => return Err(error),
        done = audit(&banks) => done?,
    }

    banks.pactum.shutdown().await;
    databases.close().await
}

async fn transfer_until_an_error(banks: &Banks) -> BoxError {
    loop {
        if let Err(error) = banks.transfer().await {
            return error;
        }
    }
}

async fn audit(banks: &Banks) -> Result<(), BoxError> {
    while banks.total(false).await? == 2000 {}
    println!("without the lock: soon a wrong total");
    for _ in 0..100 {
        assert_eq!(banks.total(true).await?, 2000);
    }
    println!("with the lock: the right total, 100 times");
    Ok(())
}
