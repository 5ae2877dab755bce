//! The transfers of the demo's application: begin, debit one bank, credit the other, commit.
//!
//! Transfers that run at the same time use different accounts, so that they never wait for each other's locks. Every
//! tenth transfer exceeds the balance. If an outcome is unknown, the application asks for it again, and never guesses.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, StatusCode, header};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use pactum::context::ClientService;
use pactum::{ContextLayer, Outcome, Pactum, Standing, Transaction, TransactionId, WithTransaction};
use pactum_guards::restore::DEMO_PREFIX;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt};

use super::bank::{Change, Refused};
use super::place::{BANKS, OPENING_BALANCE};
use super::process::State;
use super::wire::micros;

/// Accounts of each bank that one worker moves money between.
pub(super) const ACCOUNTS_PER_WORKER: u32 = 4;

/// One in this many transfers exceeds the balance.
const TOO_MUCH_EVERY: u32 = 10;

/// The index of the first transfer that exceeds the balance. It is low, so that short runs have one as well, and that
/// it is among those shown step by step.
const TOO_MUCH_AT: u32 = 2;

/// The timeout of a transfer. If a bank is killed before its vote, the transfer waits until then, since only that
/// process could vote.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to ask for an unknown outcome. After that the transfer counts as in doubt. Any restart takes less time.
const OUTCOME_WITHIN: Duration = Duration::from_secs(30);

/// How long to wait for a killed process to restart before the next transfer is tried anyway.
const BACK_WITHIN: Duration = Duration::from_secs(10);

/// The pause before asking for an outcome again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// A planned transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlannedTransfer {
    /// The index of the bank to debit. The other bank is credited.
    pub(super) from: usize,
    pub(super) from_account: u32,
    pub(super) to_account: u32,
    pub(super) amount: i64,
}

/// A transfer and its result.
#[derive(Clone, Debug)]
pub(super) struct Finished {
    pub(super) transfer: PlannedTransfer,
    /// `None` if the transaction could not begin.
    pub(super) id: Option<TransactionId>,
    pub(super) ending: Ending,
    /// When it began, from [`micros`].
    pub(super) began_us: u64,
    /// When the application got the result, from [`micros`].
    pub(super) told_us: u64,
    /// The branches' numbers and banks, for the step table.
    pub(super) branches: Vec<(u64, String)>,
}

/// How a transfer ended, as the application knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Committed,
    /// Aborted because a bank refused, with its message.
    Refused(String),
    /// Aborted for another reason.
    Aborted(String),
    /// The outcome could not be found out in time.
    Unknown(String),
}

impl PlannedTransfer {
    /// The `index`-th transfer of all, made by `worker`.
    pub(super) fn planned(index: u32, worker: u32) -> Self {
        let account = |n: u32| worker * ACCOUNTS_PER_WORKER + n % ACCOUNTS_PER_WORKER;
        let amount = if index % TOO_MUCH_EVERY == TOO_MUCH_AT {
            // More than all accounts of a worker can ever contain.
            OPENING_BALANCE * i64::from(ACCOUNTS_PER_WORKER) * 2 + 1
        } else {
            i64::from(index * 37 % 100) + 1
        };
        // Alternates every three transfers, so that transfers in both directions exceed the balance.
        let from = usize::from(index / 3 % 2 == 1);
        Self { from, from_account: account(index), to_account: account(index / 2 + 1), amount }
    }

    /// A description for people.
    pub(super) fn describe(&self) -> String {
        let (from, to) = (BANKS[self.from], BANKS[1 - self.from]);
        format!("{} from {from} #{} to {to} #{}", self.amount, self.from_account, self.to_account)
    }
}

/// Makes transfers. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Application {
    pactum: Pactum,
    banks: [BankClient; 2],
    /// The states of all processes. No transfer begins while one of them is known to be down.
    processes: Vec<watch::Receiver<State>>,
}

/// A client of one bank.
#[derive(Clone, Debug)]
pub(super) struct BankClient {
    url: String,
    http: ClientService<Client<HttpConnector, Body>>,
}

impl Application {
    /// `banks` are the URLs of the banks.
    pub(super) fn new(pactum: Pactum, banks: [String; 2], processes: Vec<watch::Receiver<State>>) -> Self {
        let banks = banks.map(BankClient::new);
        Self { pactum, banks, processes }
    }

    /// Runs one transfer until it has ended.
    pub(super) async fn make(&mut self, transfer: PlannedTransfer) -> Finished {
        for process in &mut self.processes {
            // If a process stays down, the transfer below fails with the reason.
            drop(timeout(BACK_WITHIN, process.wait_for(|state| *state != State::Down)).await);
        }
        let began_us = micros();
        let begun = self
            .pactum
            .begin()
            .name("transfer")
            .label("amount", transfer.amount.to_string())
            .timeout(TRANSFER_TIMEOUT)
            .await;
        let tx = match begun {
            Ok(tx) => tx,
            Err(error) => {
                let ending = Ending::Aborted(error.to_string());
                return Finished {
                    transfer,
                    id: None,
                    ending,
                    began_us,
                    told_us: micros(),
                    branches: Vec::new(),
                };
            }
        };
        let id = tx.id();
        let asked = self.ask_banks(&tx, transfer).await;
        let enlisted = tx.enlisted();
        let ending = match asked {
            Ok(()) => self.commit(tx).await,
            Err(ending) => {
                // An error does not matter: without a commit request the transaction cannot commit.
                drop(tx.abort().await);
                ending
            }
        };
        let bank = |resource: &str| resource.trim_start_matches(DEMO_PREFIX).to_owned();
        let branches =
            enlisted.iter().map(|branch| (branch.id.number(), bank(branch.resource.as_str()))).collect();
        Finished { transfer, id: Some(id), ending, began_us, told_us: micros(), branches }
    }

    async fn ask_banks(&self, tx: &Transaction, transfer: PlannedTransfer) -> Result<(), Ending> {
        let PlannedTransfer { from, from_account, to_account, amount } = transfer;
        self.banks[from].change(from_account, -amount).with(tx).await?;
        self.banks[1 - from].change(to_account, amount).with(tx).await
    }

    async fn commit(&self, tx: Transaction) -> Ending {
        let (id, branches) = (tx.id(), tx.enlisted());
        let error = match tx.commit().outcome().await {
            Ok(outcome) => return outcome.into(),
            Err(error) => error,
        };
        if error.certainty() == pactum::Certainty::DidNotHappen {
            return Ending::Aborted(error.to_string());
        }
        let until = Instant::now() + OUTCOME_WITHIN;
        loop {
            let standing = self.pactum.outcome(id, branches.clone()).await;
            if let Ok(Standing::Decided(outcome)) = standing {
                return outcome.into();
            }
            if Instant::now() >= until {
                return Ending::Unknown(format!("{error}; asked again: {standing:?}"));
            }
            sleep(ASK_AGAIN_AFTER).await;
        }
    }
}

impl BankClient {
    /// Creates a client for the bank at this URL.
    pub(super) fn new(url: String) -> Self {
        let http = Client::builder(TokioExecutor::new()).build(HttpConnector::new());
        Self { url, http: ContextLayer::client().layer(http) }
    }

    /// Changes an account's balance within a transaction.
    pub(super) async fn change_within(
        &self,
        tx: &Transaction,
        account: u32,
        amount: i64,
    ) -> Result<(), Ending> {
        self.change(account, amount).with(tx).await
    }

    async fn change(&self, account: u32, amount: i64) -> Result<(), Ending> {
        let failed =
            |error: &dyn std::fmt::Display| Ending::Aborted(format!("no answer from {}: {error}", self.url));
        let body = serde_json::to_vec(&Change { amount }).map_err(|error| failed(&error))?;
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}/accounts/{account}/change", self.url))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(body))
            .map_err(|error| failed(&error))?;
        let response = self.http.clone().oneshot(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(());
        }
        let body = to_bytes(Body::new(response.into_body()), ANSWER_BYTES_MAX)
            .await
            .map_err(|error| failed(&error))?;
        let refused: Refused =
            serde_json::from_slice(&body).unwrap_or(Refused { error: format!("the bank answered {status}") });
        match status {
            StatusCode::CONFLICT => Err(Ending::Refused(refused.error)),
            _ => Err(Ending::Aborted(refused.error)),
        }
    }
}

/// The size limit of a bank's answer, which is usually one sentence.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

impl From<Outcome> for Ending {
    fn from(outcome: Outcome) -> Self {
        match outcome.abort_reason() {
            None => Self::Committed,
            Some(reason) if reason.kind == pactum::AbortKind::VotedNo => {
                Self::Refused(reason.message.to_string())
            }
            Some(reason) => Self::Aborted(reason.message.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_the_transfers_asks_for_too_much_whichever_way_they_go() {
        let transfers: Vec<_> = (0..200).map(|index| PlannedTransfer::planned(index, index % 8)).collect();
        let too_much = transfers.iter().filter(|transfer| transfer.amount > 100).count();
        assert_eq!(too_much, 20);
        let forth = transfers.iter().filter(|transfer| transfer.from == 0).count();
        assert!((80..=120).contains(&forth), "{forth}");
    }

    #[test]
    fn workers_share_no_account() {
        let accounts = |worker: u32| -> std::collections::BTreeSet<u32> {
            let of = |index| PlannedTransfer::planned(index, worker);
            (0..100).flat_map(|index| [of(index).from_account, of(index).to_account]).collect()
        };
        assert!(accounts(0).is_disjoint(&accounts(1)));
    }
}
