//! Compares the outcomes that applications were given with the banks' books.
//!
//! The check is linear: it first asks for each unknown outcome until the answer is definite, and then compares the sets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pactum::{Branch, Certainty, Outcome, Pactum, Standing, TransactionId};
use pactum_test_kit::wait::until;

use crate::bank::{ACCOUNTS, Books, Entry, OPENING, Teller};
use crate::invariants;

/// So long that transactions do not reach their deadline, unless a test sets a shorter one.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// The answer to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// Committed.
    Committed,
    /// Aborted, or certainly not committed.
    Aborted,
    /// Nothing definite.
    Unknown,
}

/// A transfer, as its application saw it.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// A random key, which both banks write to their ledgers.
    pub key: String,
    /// The transaction; `None` if none was begun.
    pub id: Option<TransactionId>,
    /// Its branches, as far as the application knows them.
    pub branches: Vec<Branch>,
    /// The entries of the transfer, each with the index of its bank.
    pub entries: Vec<(usize, Entry)>,
    /// The application's answer.
    pub told: Told,
    /// The result of commit, for tests that need details.
    pub outcome: Option<Outcome>,
    /// The error, for messages.
    pub problem: String,
}

impl Transfer {
    /// A transfer from the first bank to the second, with a new key. No transaction has begun, so it counts as aborted.
    pub fn new(account: &str, amount: i64) -> Self {
        let key = fresh_key();
        let entries = vec![(0, Entry::new(&key, account, -amount)), (1, Entry::new(&key, account, amount))];
        let (branches, problem) = (Vec::new(), String::new());
        Self { key, id: None, branches, entries, told: Told::Aborted, outcome: None, problem }
    }
}

/// A key that is unique in this process.
pub fn fresh_key() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    format!("k{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Moves money from the first bank to the second, and returns what the application saw.
pub async fn transfer(
    pactum: &Pactum,
    from: &impl Teller,
    to: &impl Teller,
    account: &str,
    amount: i64,
) -> Transfer {
    transfer_within(TIMEOUT, pactum, from, to, account, amount).await
}

/// The same as [`transfer`], with a timeout.
pub async fn transfer_within(
    timeout: Duration,
    pactum: &Pactum,
    from: &impl Teller,
    to: &impl Teller,
    account: &str,
    amount: i64,
) -> Transfer {
    let mut done = Transfer::new(account, amount);
    let tx = match pactum.begin().name("transfer").timeout(timeout).await {
        Ok(tx) => tx,
        Err(error) => {
            done.problem = error.to_string();
            return done;
        }
    };
    done.id = Some(tx.id());
    let context = tx.context().clone();
    let worked = match from.apply(&context, &done.entries[0].1).await {
        Ok(()) => to.apply(&context, &done.entries[1].1).await,
        refused @ Err(_) => refused,
    };
    done.branches = context.enlisted();
    if let Err(problem) = worked {
        done.problem = problem;
        // Even if the abort fails, the transaction cannot commit, since that was not requested.
        drop(tx.abort().await);
        return done;
    }
    match tx.commit().outcome().await {
        Ok(outcome) => {
            done.told = told(&outcome);
            done.outcome = Some(outcome);
        }
        Err(error) => {
            done.problem = error.to_string();
            if error.certainty() != Certainty::DidNotHappen {
                done.told = Told::Unknown;
            }
        }
    }
    done
}

/// Converts an outcome.
pub fn told(outcome: &Outcome) -> Told {
    match outcome {
        Outcome::Committed { .. } => Told::Committed,
        Outcome::Aborted { .. } => Told::Aborted,
    }
}

/// Asks until the answer is definite.
///
/// # Panics
/// No definite answer comes in time, or the answer is "no record" although the branches were named.
pub async fn definite_outcome(pactum: &Pactum, id: TransactionId, branches: &[Branch]) -> Told {
    until(&format!("a definite outcome of {id}"), async || {
        match pactum.outcome(id, branches.to_vec()).await {
            Ok(Standing::Decided(outcome)) => Some(told(&outcome)),
            _ => None,
        }
    })
    .await
}

/// The state of a bank's books after all transactions have ended.
#[derive(Clone, Debug, Default)]
pub struct Statement {
    /// The sum of all balances.
    pub total: i64,
    /// All entries of the ledger.
    pub ledger: Vec<Entry>,
    /// Branches that are still prepared.
    pub prepared: Vec<String>,
}

/// A transfer with its definite outcome.
#[derive(Clone, Debug)]
pub struct Settled {
    /// As the application saw it.
    pub transfer: Transfer,
    /// Whether it is committed.
    pub committed: bool,
}

/// Everything that the invariants check.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// By the index that [`Transfer::entries`] uses.
    pub banks: Vec<Statement>,
    /// All transfers.
    pub transfers: Vec<Settled>,
    /// The sum of all balances at the start.
    pub opening_total: i64,
}

/// Asks for unknown outcomes, waits until nothing is prepared at any bank, and checks every invariant. Returns how many
/// transfers committed and how many aborted.
///
/// # Panics
/// An invariant does not hold.
pub async fn check(pactum: &Pactum, books: &[&Books], transfers: Vec<Transfer>) -> (usize, usize) {
    let mut settled = Vec::with_capacity(transfers.len());
    for transfer in transfers {
        let committed = match (transfer.told, transfer.id) {
            (Told::Unknown, Some(id)) => {
                definite_outcome(pactum, id, &transfer.branches).await == Told::Committed
            }
            (told, _) => told == Told::Committed,
        };
        settled.push(Settled { transfer, committed });
    }
    let banks = i64::try_from(books.len()).expect("few banks");
    let mut observed = Observed { opening_total: banks * ACCOUNTS * OPENING, ..Observed::default() };
    observed.transfers = settled;
    // Prepared branches may be about to end, and the books can be compared only after that.
    until("quiescence", async || {
        let statements = statements(books).await.map_err(|error| error.to_string())?;
        invariants::quiescence::check(&Observed { banks: statements, ..Observed::default() })
    })
    .await;
    // Applications may get their answer before all branches have ended.
    until("all invariants", async || {
        observed.banks = statements(books).await.map_err(|error| error.to_string())?;
        invariants::check(&observed)
    })
    .await;
    let committed = observed.transfers.iter().filter(|settled| settled.committed).count();
    (committed, observed.transfers.len() - committed)
}

async fn statements(books: &[&Books]) -> Result<Vec<Statement>, sqlx::Error> {
    let mut statements = Vec::new();
    for bank in books {
        statements.push(Statement {
            total: bank.total().await?,
            ledger: bank.ledger().await?,
            prepared: bank.prepared().await?,
        });
    }
    Ok(statements)
}
