//! The banks of `pactum bench transfer`: a database with accounts, the statement that changes them, and the participant
//! of a bank. All compared protocols use the pool and the statement of this file.

use std::str::FromStr as _;

use pactum::resource::NoVote;
use pactum::{PostgresResource, Statement};
use pactum_postgres_server::PostgresServer;
use pactum_process::Parent;
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection as _, PgPool};
use tokio::time::{Duration, Instant, sleep};

use super::{NOT_STARTED, participate};
use crate::harness::place::{ask, connect, settings, start_server};
use crate::harness::wire::DatabaseOrders;

const NO_ANSWER: &str = "unexpected answer from a bank's PostgreSQL server";
const UNREACHABLE: &str = "cannot connect to a temporary PostgreSQL server";

/// Accounts of a bank: enough to spread their rows over many pages, and few enough to create quickly.
pub const ACCOUNTS: u32 = 100_000;
/// The first balance of each account: more than a run can move.
const BALANCE: i64 = 1_000_000_000;

/// The most connections that work at a database. More connections do not make PostgreSQL faster.
pub const CONNECTIONS_MAX: u32 = 64;

/// Connections beyond one pool: Pactum's for statements and for ending branches, ours for counting, and those of the run
/// before, which the server may still be closing.
const CONNECTIONS_MORE: u32 = 236;

/// The limit for decided branches to end after the last transfer was answered.
const SETTLE_WITHIN: Duration = Duration::from_secs(20);
/// The polling interval.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The operation that moves money.
pub const MOVE: &str = "move";

/// The statement of every transfer.
pub const UPDATE: &str = "UPDATE accounts SET balance = balance + $1 WHERE id = $2";

const SCHEMA: &str = "\
CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)) WITH (fillfactor = 50)";
const FILL: &str = "INSERT INTO accounts SELECT id, $1 FROM generate_series(1, $2::bigint) AS id";

/// A bank's database. It has its own temporary server, as two services would have, so that the forced writes of each
/// branch are separate.
#[derive(Debug)]
pub struct Bank {
    server: PostgresServer,
}

impl Bank {
    /// Starts the server and creates the accounts.
    pub async fn open(in_flight: u32) -> Result<Self, Failure> {
        let mut settings = settings(None);
        settings.push(("max_connections", (CONNECTIONS_MAX + CONNECTIONS_MORE).to_string()));
        // Branches of answered transfers may still be ending.
        settings.push(("max_prepared_transactions", (2 * in_flight + 64).to_string()));
        let bank = Self { server: start_server(settings).await? };
        let mut connection = connect(&bank.url()).await?;
        let made = async {
            sqlx::raw_sql(SCHEMA).execute(&mut connection).await?;
            sqlx::query(FILL).bind(BALANCE).bind(i64::from(ACCOUNTS)).execute(&mut connection).await?;
            sqlx::raw_sql("VACUUM ANALYZE accounts").execute(&mut connection).await?;
            sqlx::raw_sql("CHECKPOINT").execute(&mut connection).await?;
            connection.close().await
        };
        made.await.context(NO_ANSWER)?;
        Ok(bank)
    }

    /// The URL of the database.
    pub fn url(&self) -> String {
        self.server.superuser_url()
    }

    /// The process id of the server.
    pub fn pid(&self) -> Option<u32> {
        self.server.pid()
    }

    /// Returns the sum of all balances, once no branch is prepared.
    ///
    /// # Errors
    /// A branch did not end in time.
    async fn holds(&self) -> Result<i64, Failure> {
        let until = Instant::now() + SETTLE_WITHIN;
        loop {
            let prepared: i64 = ask(&self.url(), "SELECT count(*) FROM pg_prepared_xacts").await?;
            if prepared == 0 {
                return ask(&self.url(), "SELECT sum(balance)::bigint FROM accounts").await;
            }
            if Instant::now() >= until {
                return Err(Failure::failed(format!("{prepared} branches are still prepared")));
            }
            sleep(LOOK_AGAIN_AFTER).await;
        }
    }
}

/// Checks that the sum of all money has not changed, and that no branch is prepared.
///
/// # Errors
/// The sum differs or a branch is prepared, so that the measurement is invalid.
pub async fn audit(banks: &[Bank; 2]) -> Result<(), Failure> {
    let (one, other) = tokio::try_join!(banks[0].holds(), banks[1].holds())?;
    let (all, then) = (one + other, 2 * i64::from(ACCOUNTS) * BALANCE);
    if all == then {
        return Ok(());
    }
    Err(Failure::failed(format!("the banks' total changed from {then} to {all}: transfers were not atomic")))
}

/// The size of a pool for this many transfers in flight. sqlx pings a connection when it is returned. With spare
/// connections the next transfer does not wait for that.
pub fn pool_size(in_flight: u32) -> u32 {
    (in_flight + in_flight / 4).min(CONNECTIONS_MAX) + 2
}

/// A pool for transfers. It does not test connections before use, and opens all of them now, so that no measurement
/// includes this.
pub async fn pool(url: &str, connections: u32) -> Result<PgPool, Failure> {
    let options = PgConnectOptions::from_str(url).context(UNREACHABLE)?;
    PgPoolOptions::new()
        .max_connections(connections)
        .min_connections(connections)
        .test_before_acquire(false)
        .connect_with(options)
        .await
        .context(UNREACHABLE)
}

/// Runs a participant until its parent ends.
pub async fn run(orders: DatabaseOrders, parent: &mut Parent) -> Result<(), Failure> {
    let pool = pool(&orders.database, orders.connections).await?;
    let resource = PostgresResource::new(&orders.resource, pool).context(NOT_STARTED)?;
    participate(None, resource.statements(MOVE, carry_out), orders.coordinator, parent).await
}

fn carry_out(payload: &[u8]) -> Result<Vec<Statement>, NoVote> {
    let change = Change::read(payload);
    let change = change.ok_or_else(|| NoVote::new("the payload must be an account and an amount"))?;
    Ok(vec![change.statement()])
}

/// A change to one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub account: i64,
    pub amount: i64,
}

impl Change {
    /// The payload of an operation with this change.
    pub fn payload(self) -> Vec<u8> {
        [self.account.to_be_bytes(), self.amount.to_be_bytes()].concat()
    }

    fn read(payload: &[u8]) -> Option<Self> {
        let (account, amount) = payload.split_first_chunk::<8>()?;
        let amount = amount.try_into().ok()?;
        Some(Self { account: i64::from_be_bytes(*account), amount: i64::from_be_bytes(amount) })
    }
}

/// Draws transfers for one worker. Unless rows are hot, each worker has its own accounts in every bank, so that no transfer waits for
/// another's locks. The protocols are compared, and no database could detect a deadlock across both.
#[derive(Clone, Copy, Debug)]
pub struct Transfers {
    place: u32,
    of: u32,
    /// The accounts that all workers share.
    hot: Option<u32>,
}

impl Transfers {
    /// For the worker with this index, of this many workers.
    pub fn new(place: usize, of: usize) -> Self {
        let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Self { place: small(place), of: small(of).clamp(1, ACCOUNTS), hot: None }
    }

    /// With a number, all workers use the first so many accounts of each bank.
    pub fn hot(self, accounts: Option<u32>) -> Self {
        Self { hot: accounts, ..self }
    }

    /// Draws a transfer as changes with the index of their bank. On hot rows it begins at a random bank.
    pub fn draw_in_order(self) -> [(usize, Change); 2] {
        let [one, other] = self.draw();
        if self.hot.is_some() && rand::random() { [(1, other), (0, one)] } else { [(0, one), (1, other)] }
    }

    /// Draws a random amount, to move from a random account of one bank to one of the other bank.
    pub fn draw(self) -> [Change; 2] {
        let amount = i64::from(rand::random_range(1..=100_u32)) * if rand::random() { 1 } else { -1 };
        let account = || {
            if let Some(accounts) = self.hot {
                return i64::from(rand::random_range(1..=accounts));
            }
            let own = rand::random_range(0..ACCOUNTS / self.of);
            i64::from(own * self.of + self.place % self.of) + 1
        };
        [Change { account: account(), amount: -amount }, Change { account: account(), amount }]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_change_is_read_as_it_was_written_and_nothing_else_is() {
        let change = Change { account: 77, amount: -3 };
        assert_eq!(Change::read(&change.payload()), Some(change));
        assert_eq!(Change::read(&change.payload()[..15]), None);
        assert_eq!(Change::read(&[change.payload(), vec![0]].concat()), None);
    }

    #[test]
    fn only_transfers_on_hot_rows_share_accounts_and_begin_at_either_bank() {
        let first = |transfers: Transfers| -> BTreeSet<(usize, i64)> {
            (0..1_000)
                .map(|_| transfers.draw_in_order()[0])
                .map(|(bank, change)| (bank, change.account))
                .collect()
        };
        assert_eq!(first(Transfers::new(5, 8).hot(Some(2))), [(0, 1), (0, 2), (1, 1), (1, 2)].into());
        assert!(first(Transfers::new(5, 8)).iter().all(|(bank, _)| *bank == 0));
    }

    #[test]
    fn a_transfer_makes_no_money_and_stays_with_its_workers_accounts() {
        let mut seen: [BTreeSet<i64>; 3] = Default::default();
        for (place, seen) in seen.iter_mut().enumerate() {
            for _ in 0..1_000 {
                let [from, to] = Transfers::new(place, 3).draw();
                assert_eq!(from.amount + to.amount, 0);
                assert!((1..=i64::from(ACCOUNTS)).contains(&from.account), "{from:?}");
                seen.extend([from.account, to.account]);
            }
        }
        assert!(
            seen[0].is_disjoint(&seen[1]) && seen[1].is_disjoint(&seen[2]) && seen[0].is_disjoint(&seen[2])
        );
    }
}
