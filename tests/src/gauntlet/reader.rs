//! Adds up the money in all banks during the faults. Each sum must be right, or refused.

use std::sync::Arc;
use std::time::Duration;

use pactum::{MysqlResource, Pactum, PostgresResource};
use pactum_test_kit::scale;
use tokio::sync::watch;

use super::ledger::{self, ACCOUNTS, BANKS, OPENING};
use super::stage::Stage;

/// Between two sums, in the ordinary run and in the full one. The transfers need the processors too.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(10)];

/// How many read at once, in the ordinary run and in the full one. For most of a run they wait for some stuck branch.
const READERS: [u32; 2] = [3, 32];

type Banks = (PostgresResource, PostgresResource, MysqlResource);

pub(super) async fn run(stage: Arc<Stage>, mut enough: watch::Receiver<bool>) {
    tokio::select! {
        Err(error) = read(&stage) => stage.tally.violation(format!("the reader cannot start: {error}")),
        _ = enough.wait_for(|enough| *enough) => {}
    }
}

async fn read(stage: &Stage) -> anyhow::Result<()> {
    let readers = READERS[scale(0, 1)];
    let urls = &stage.servers.bank_urls;
    let postgres =
        |bank: usize| anyhow::Ok(PostgresResource::new(BANKS[bank], ledger::pool(&urls[bank], readers)?)?);
    let banks = (
        postgres(0)?,
        postgres(1)?,
        MysqlResource::new(BANKS[2], ledger::mariadb::pool(&urls[2], readers)?)?,
    );
    let pactum = Pactum::builder_strict(stage.coordinator_urls())
        .connect_timeout(Duration::from_mins(1))
        .connect()
        .await?;
    futures::future::join_all((0..readers).map(|_| keep_reading(stage, &pactum, &banks))).await;
    Ok(())
}

async fn keep_reading(stage: &Stage, pactum: &Pactum, banks: &Banks) {
    let pause = PAUSES[scale(0, 1)];
    loop {
        match surplus(pactum, banks).await {
            Ok(0) => stage.tally.lock().right_sums += 1,
            Ok(surplus) => stage.tally.violation(format!("the sum in a snapshot is wrong by {surplus}")),
            Err(error) => {
                stage.tally.list(&format!("a sum was refused: {error}"));
                stage.tally.lock().refused_sums += 1;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

async fn surplus(pactum: &Pactum, banks: &Banks) -> anyhow::Result<i64> {
    let (mut a, mut b, mut c) = pactum.snapshot(banks).await?;
    let sums: [i64; 3] = [
        sqlx::query_scalar("select sum(balance)::int8 from accounts").fetch_one(&mut *a).await?,
        sqlx::query_scalar("select sum(balance)::int8 from accounts").fetch_one(&mut *b).await?,
        sqlx::query_scalar("select cast(sum(balance) as signed) from accounts").fetch_one(&mut *c).await?,
    ];
    Ok(sums.iter().map(|sum| sum - OPENING * i64::from(ACCOUNTS)).sum())
}
