//! A bank: a small HTTP service that changes accounts within distributed transactions. The SDK's layer reads the
//! transaction's context from each request. The SDK's [`Participant`](pactum::Participant) runs the
//! protocol for one of three resources: [`SqliteBank`], which implements its own hooks, a `PostgresResource` or a `MysqlResource`.

mod mysql;
mod postgres;
mod sqlite;
mod store;

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use pactum::observe::{Observer, Step};
use pactum::{BranchId, Context, ContextLayer, MysqlResource, Participant, PostgresResource};
use pactum_terminal::{Context as _, Exit, Failure};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::sqlite::SqliteBank;
pub(super) use self::store::{create as create_store, survey as survey_store};
use super::reporter::Reporter;
use super::secure;
use super::wire::{BankOrders, Store};

/// A change of an account's balance.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Change {
    /// Negative for a debit.
    pub(super) amount: i64,
}

/// Why a change was not made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Refused {
    pub(super) error: String,
}

/// Why a bank did not make a change.
#[derive(Debug)]
enum ChangeError {
    /// The bank's rules do not allow it, so a retry would fail as well.
    Refused(String),
    /// A temporary failure.
    NotNow(String),
}

impl ChangeError {
    /// A temporary failure, with its causes.
    fn not_now(error: &(dyn Error + 'static)) -> Self {
        let mut text = error.to_string();
        let mut next = error.source();
        while let Some(error) = next {
            text = format!("{text}: {error}");
            next = error.source();
        }
        Self::NotNow(text)
    }
}

/// Checks that an UPDATE in PostgreSQL or MySQL has changed exactly one account. `updated` is the number of changed rows.
fn check_update(updated: sqlx::Result<u64>, account: i64, amount: i64) -> Result<(), ChangeError> {
    match updated {
        Ok(1) => Ok(()),
        Ok(_) => Err(ChangeError::Refused(format!("there is no account {account}"))),
        // The table's only CHECK constraint says that a balance is not negative.
        Err(sqlx::Error::Database(error)) if error.is_check_violation() => {
            Err(ChangeError::Refused(format!("account {account} holds less than {}", -amount)))
        }
        Err(error) => Err(ChangeError::not_now(&error)),
    }
}

#[derive(Clone, Debug)]
enum Bank {
    Sqlite(SqliteBank),
    Postgres(PostgresResource),
    Mysql(MysqlResource),
}

/// How long a bank waits for the coordinator, which is already running. Only a fault takes longer.
const ATTACH_WITHIN: Duration = Duration::from_secs(15);

/// How often a bank asks about prepared branches without a decision. This is shorter than the default, so that the
/// demo is quick. A few banks cause no load.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// A running bank.
#[derive(Debug)]
pub(super) struct Serving {
    address: SocketAddr,
    participant: Participant,
    stop: CancellationToken,
    server: JoinHandle<()>,
}

impl Serving {
    /// Opens the bank's database, attaches to the coordinator, and serves.
    pub(super) async fn start(orders: BankOrders, reporter: Reporter) -> Result<Self, Failure> {
        let builder = Participant::builder_strict([orders.coordinator.clone()])
            .scan_interval(SCAN_INTERVAL)
            .observer(Observer::new(move |step| reporter.step(step.name(), step.gid(), branch_of(step))));
        let builder = match &orders.secure {
            Some(directory) => builder.tls(secure::of_bank(directory, &orders.name)),
            None => builder,
        };
        let (bank, builder) = match &orders.store {
            Store::Sqlite(path) => {
                let bank = SqliteBank::open(&orders.name, path).await?;
                (Bank::Sqlite(bank.clone()), builder.resource(bank))
            }
            Store::Postgres { url, connections } => {
                let bank = postgres::open(&orders.name, url, *connections).await?;
                (Bank::Postgres(bank.clone()), builder.resource(bank))
            }
            Store::Mysql { url, connections } => {
                let bank = mysql::open(&orders.name, url, *connections)?;
                (Bank::Mysql(bank.clone()), builder.resource(bank))
            }
        };
        let participant = builder.start().await.context(format!("{} could not start", orders.name))?;
        if timeout(ATTACH_WITHIN, participant.attached()).await.is_err() {
            return Err(Failure::new(
                Exit::CannotConnect,
                format!("{} did not reach the coordinator {}", orders.name, orders.coordinator),
            ));
        }
        let listener = TcpListener::bind(orders.listen)
            .await
            .context(format!("{} could not listen on {}", orders.name, orders.listen))?;
        let address = listener.local_addr().context("no local address")?;
        let app = Router::new()
            .route("/accounts/{account}/change", post(change))
            .with_state(bank)
            .layer(ContextLayer::server());
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let server = tokio::spawn(async move {
            let served = axum::serve(listener, app).with_graceful_shutdown(stopped).await;
            if let Err(error) = served {
                tracing::error!(%error, "the bank's server failed");
            }
        });
        Ok(Self { address, participant, stop, server })
    }

    /// The address of its HTTP server.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Shuts the bank down.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.participant.shutdown().await;
        // Do not wait for connections that callers keep open.
        self.server.abort();
    }
}

fn branch_of(step: &Step) -> Option<BranchId> {
    match step {
        Step::WorkDone { branch, .. }
        | Step::PrepareReceived { branch, .. }
        | Step::Prepared { branch, .. }
        | Step::VoteSent { branch, .. }
        | Step::DecisionReceived { branch, .. }
        | Step::BranchEnded { branch, .. }
        | Step::AckSent { branch, .. }
        | Step::InquirySent { branch, .. } => Some(*branch),
        // Steps that are added later count as steps without a branch.
        Step::RecoveryScanned { .. } | _ => None,
    }
}

/// `POST /accounts/{account}/change`.
async fn change(
    State(bank): State<Bank>,
    Path(account): Path<i64>,
    Json(Change { amount }): Json<Change>,
) -> Result<Json<Change>, (StatusCode, Json<Refused>)> {
    let refused = |status: StatusCode, error: String| (status, Json(Refused { error }));
    let Some(context) = Context::current() else {
        return Err(refused(StatusCode::BAD_REQUEST, "this call must be made within a transaction".into()));
    };
    let changed = match &bank {
        Bank::Sqlite(bank) => bank.change(&context, account, amount).await,
        Bank::Postgres(bank) => postgres::change(bank, &context, account, amount).await,
        Bank::Mysql(bank) => mysql::change(bank, &context, account, amount).await,
    };
    match changed {
        Ok(()) => Ok(Json(Change { amount })),
        Err(ChangeError::Refused(error)) => Err(refused(StatusCode::CONFLICT, error)),
        Err(ChangeError::NotNow(error)) => Err(refused(StatusCode::SERVICE_UNAVAILABLE, error)),
    }
}
