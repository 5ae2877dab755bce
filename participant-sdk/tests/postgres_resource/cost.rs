//! Counts what a transfer sends to its databases, so that it cannot grow unnoticed. `src/postgres/branch.rs` gives the
//! reason for each statement.

use std::sync::{Arc, Mutex};

use pactum::{BoxError, Context, Pactum, Statement};
use pactum_test_kit::proxy::Direction;
use pactum_test_kit::{Proxy, postgres};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

use crate::postgres_resource::bank::{Bank, server, until};

const INSERT: &str = "INSERT INTO ledger (key) VALUES ($1)";

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    round_trips: usize,
    statements: usize,
    /// Queries that are sent as text. The server plans them each time, which costs as much as several other statements.
    unprepared_queries: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Owned,
    Borrowed,
    AtCommit,
}

#[derive(Clone, Copy)]
enum Log {
    InSecondBank,
    Apart,
}

/// Removes the whole messages from what a server has sent, and returns how many of them complete a statement.
fn take_completions(received: &mut Vec<u8>) -> usize {
    let mut completions = 0;
    while let Some(&[kind, length @ ..]) = received.first_chunk::<5>() {
        let end = 1 + u32::from_be_bytes(length) as usize;
        if received.len() < end {
            break;
        }
        received.drain(..end);
        completions += usize::from(kind == b'C');
    }
    completions
}

/// Counts the traffic of one connection. A round trip begins when the client speaks after the server has.
fn counter(cost: Arc<Mutex<Cost>>) -> impl FnMut(Direction, &mut Vec<u8>) {
    let mut received = Vec::new();
    let mut is_answered = true;
    move |direction, bytes| {
        let mut cost = cost.lock().unwrap();
        if direction == Direction::Up {
            cost.round_trips += usize::from(std::mem::take(&mut is_answered));
            cost.unprepared_queries += String::from_utf8_lossy(bytes).matches("SELECT").count();
        } else {
            is_answered = true;
            received.extend_from_slice(bytes);
            cost.statements += take_completions(&mut received);
        }
    }
}

/// The README's program, without the log's own connections. Returns the cheapest of some transfers, since others include
/// the first use of a session or a periodic scan.
async fn cost_of_a_transfer(way: Way, log: Log) -> Cost {
    let cost = Arc::<Mutex<Cost>>::default();
    let counted = Arc::clone(&cost);
    let proxy = Proxy::inspecting(server().port(), move || counter(Arc::clone(&counted))).await;
    let banks = [Bank::open().await, Bank::open().await];
    let url = |place: usize| format!("{}?sslmode=disable", proxy.url(&banks[place].url));
    let pools = [0, 1]
        .map(|place| PgPoolOptions::new().test_before_acquire(false).connect_lazy(&url(place)).unwrap());
    let log = match log {
        Log::InSecondBank => banks[1].url.clone(),
        Log::Apart => postgres::database(server(), "log"),
    };
    let pactum = Pactum::embedded_strict(log.as_str()).await.unwrap();
    let add = async |name, place: usize| match way {
        Way::Owned => pactum.connect_postgres(name, &url(place)).await,
        Way::Borrowed | Way::AtCommit => pactum.postgres(name, pools[place].clone()).await,
    };
    let (first, second) = (add("first", 0).await.unwrap(), add("second", 1).await.unwrap());
    let mut costs = Vec::new();
    for key in 0..20_i64 {
        let transfer = async |tx: Context| -> Result<(), BoxError> {
            for resource in [&first, &second] {
                if way == Way::AtCommit {
                    resource.at_commit(&tx, Statement::new(INSERT).bind(key)).await?;
                } else if way == Way::Owned {
                    sqlx::query(INSERT).bind(key).execute(&resource.on(&tx)).await?;
                } else {
                    let mut branch = resource.begin(&tx).await?;
                    sqlx::query(INSERT).bind(key).execute(&mut *branch).await?;
                }
            }
            Ok(())
        };
        pactum.atomic(transfer).await.unwrap();
        let is_idle = |pool: &PgPool| pool.num_idle() == pool.size() as usize;
        until("the connections are back", async || pools.iter().all(is_idle)).await;
        costs.push(std::mem::take(&mut *cost.lock().unwrap()));
    }
    costs.into_iter().min().unwrap()
}

/// Each branch has a round trip for its begin and its work. The first is then checked and prepared in one, and committed in another.
/// The second is checked in one, and committed with the decision in another. Its begin has looked for prepared branches.
#[tokio::test]
async fn a_transfer_on_owned_sessions() {
    assert_eq!(
        cost_of_a_transfer(Way::Owned, Log::InSecondBank).await,
        Cost { round_trips: 8, statements: 19, unprepared_queries: 1 }
    );
}

/// Each branch has a round trip for its begin, its work, its check, its PREPARE or COMMIT, and its return to the pool. The
/// eleventh is the COMMIT PREPARED, and the twelfth lists the prepared branches at the turn to the second database.
#[tokio::test]
async fn a_transfer_on_borrowed_connections() {
    assert_eq!(
        cost_of_a_transfer(Way::Borrowed, Log::InSecondBank).await,
        Cost { round_trips: 12, statements: 37, unprepared_queries: 7 }
    );
}

/// The second branch is prepared too, and so has a COMMIT PREPARED.
#[tokio::test]
async fn a_transfer_on_borrowed_connections_with_the_log_apart() {
    assert_eq!(cost_of_a_transfer(Way::Borrowed, Log::Apart).await.round_trips, 13);
}

#[tokio::test]
async fn a_transfer_with_at_commit() {
    assert_eq!(
        cost_of_a_transfer(Way::AtCommit, Log::InSecondBank).await,
        Cost { round_trips: 4, statements: 21, unprepared_queries: 0 }
    );
}
