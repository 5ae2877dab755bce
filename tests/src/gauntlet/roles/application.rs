//! An application: makes many transfers at once, and records each in its journal. A [service](super::service) does the
//! same with databases of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pactum::{Branch, Certainty, CommitError, Context, Outcome, Pactum, Standing, TransactionId};
use pactum_proto::headers::{EnlistedHeader, format_enlisted, parse_enlisted};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::client::Pool;
use super::teller::{Teller, at_gateway};
use super::throttle::Throttle;
use super::{Shared, ready};
use crate::dice::Dice;
use crate::gateway::is_unknown;
use crate::gauntlet::arguments::RoleArguments;
use crate::gauntlet::journal::{Journal, Shape, Told, Transfer};
use crate::gauntlet::ledger::{ACCOUNTS, BANKS, Leg, POPULAR};
use crate::gauntlet::stage::PROCESSES_PER_BANK;
use crate::gauntlet::work::{Flaw, Way, Work};
use crate::process::ask_bank;

/// The time limit of a transaction. Mostly longer than a takeover, so that few abort because a coordinator dies.
const TIMEOUT_MILLISECONDS: std::ops::Range<u64> = 2_000..9_000;
/// The least time between two transfers. Without optimisation the gauntlet runs beside other tests, and its length
/// depends on the faults, so it leaves processor time to them.
const GAP: Option<Duration> = if cfg!(debug_assertions) { Some(Duration::from_millis(100)) } else { None };
/// Transfers at once, including those that wait for a process that is gone.
const ALL_MAX: usize = if cfg!(debug_assertions) { 16 } else { 400 };
/// One of so many transfers has a flaw.
const FLAWED_ONE_OF: u64 = 9;
/// The SDK's text for a commit that was requested after the deadline. If it has tried to send it, the text is another.
const TOO_LATE: &str = "its deadline has passed";

/// What all transfers share.
struct Application {
    pactum: Pactum,
    journal: Journal,
    shared: Arc<Shared>,
    banks: Banks,
    /// The last transaction that can be asked about again.
    asked: Mutex<Option<Asked>>,
}

/// Where the work of an interactive transfer is done.
pub(super) enum Banks {
    /// By the processes of the banks, at these addresses.
    Remote(Vec<Vec<SocketAddr>>),
    /// In this process.
    Own(Vec<Teller>),
}

impl Banks {
    async fn work(&self, bank: usize, context: &Context, work: &Work, dice: &mut Dice) -> Result<(), String> {
        match self {
            Self::Remote(addresses) => ask_bank(*dice.pick(&addresses[bank]), context, &work.text()).await,
            Self::Own(banks) => banks[bank].work(context, work).await.map_err(|error| format!("{error:#}")),
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Remote(_) => "remote",
            Self::Own(_) => "embedded",
        }
    }
}

/// A transfer, with the request to the bank of each leg.
struct Order {
    transfer: Transfer,
    work: Vec<(usize, Work)>,
}

/// A transaction whose commit was requested.
type Asked = (String, TransactionId, Vec<Branch>);

pub(super) async fn run(arguments: RoleArguments, shared: Arc<Shared>) -> anyhow::Result<()> {
    let banks = arguments.banks.chunks(PROCESSES_PER_BANK).map(<[SocketAddr]>::to_vec).collect();
    let pactum = Pactum::builder_strict(arguments.coordinators.clone()).connect_lazy()?;
    transfer(arguments, shared, pactum, Banks::Remote(banks), ALL_MAX).await
}

/// Makes transfers until the order to end comes, at most `all_max` at once.
pub(super) async fn transfer(
    arguments: RoleArguments,
    shared: Arc<Shared>,
    pactum: Pactum,
    banks: Banks,
    all_max: usize,
) -> anyhow::Result<()> {
    let application = Arc::new(Application {
        pactum,
        journal: Journal::open(&arguments.directory)?,
        shared: Arc::clone(&shared),
        banks,
        asked: Mutex::default(),
    });
    ready(([127, 0, 0, 1], 0).into());
    let dice = Dice::new(arguments.seed);
    let throttle = Throttle::new(arguments.at_once, all_max);
    let mut transfers = JoinSet::new();
    // In turn, so that a short run has each of them.
    let flaws: &[_] = if arguments.gateways { &Flaw::WITH_GATEWAYS } else { &Flaw::ON_WAYS };
    let mut flaws = flaws.iter().copied().cycle().skip(dice.fork(u64::MAX).place(flaws.len()));
    for number in 0_u64.. {
        if let Some(gap) = GAP {
            tokio::time::sleep(gap).await;
        }
        let turn = tokio::select! {
            biased;
            () = shared.end.cancelled() => break,
            turn = throttle.turn() => turn,
        };
        while transfers.try_join_next().is_some() {}
        let application = Arc::clone(&application);
        // Each process has another seed, and so other keys.
        let key = format!("{}-{:x}-{number}", arguments.name, arguments.seed & 0xffff_ffff);
        let mut dice = dice.fork(number);
        let flawed = if (number + 1).is_multiple_of(FLAWED_ONE_OF) { flaws.next() } else { None };
        let order = draw(key, flawed, arguments.gateways, &mut dice);
        transfers.spawn(turn.run(async move { application.transfer(&order, dice).await }));
    }
    while let Some(ended) = transfers.join_next().await {
        ended?;
    }
    Ok(())
}

impl Application {
    /// Returns whether it has committed.
    async fn transfer(&self, order: &Order, mut dice: Dice) -> bool {
        let first = if let Banks::Own(banks) = &self.banks { Some(&banks[order.work[0].0]) } else { None };
        let told = match (order.transfer.shape, first) {
            (Shape::OneShot, _) => self.one_shot(order, &mut dice).await,
            (Shape::Interactive, Some(Teller::Gateway(pool, _))) => {
                self.at_gateway(order, pool, &mut dice).await
            }
            (Shape::Interactive, _) => self.interactive(order, &mut dice).await,
        };
        if dice.chance(3) {
            self.ask_again().await;
        }
        told == Told::Committed
    }

    /// A later question must have the same answer.
    async fn ask_again(&self) {
        let asked = self.asked.lock().take();
        if let Some((key, id, branches)) = asked
            && let Ok(Standing::Decided(outcome)) = self.pactum.outcome(id, branches).await
        {
            self.journal.asked_again(&key, told(&outcome));
        }
    }

    async fn one_shot(&self, order: &Order, dice: &mut Dice) -> Told {
        let transfer = &order.transfer;
        let timeout = dice.time(TIMEOUT_MILLISECONDS);
        let mut submit = self.pactum.submit().name("transfer").label("key", &transfer.key).timeout(timeout);
        for (bank, work) in &order.work {
            submit = submit.operation(BANKS[*bank], work.way.name(), work.text());
        }
        self.journal.begun(transfer);
        // The SDK draws the gid itself. Any unique number is good enough for the status.
        let mark = pactum::Gid::from_uuid(uuid::Uuid::new_v4());
        self.shared.reporter.began(mark);
        let answer = submit.outcome().await;
        self.shared.reporter.ended(mark);
        self.answered(order, None, answer)
    }

    async fn interactive(&self, order: &Order, dice: &mut Dice) -> Told {
        let (transfer, key) = (&order.transfer, &order.transfer.key);
        let timeout = dice.time(TIMEOUT_MILLISECONDS);
        let tx = match self.pactum.begin().name("transfer").label("key", key).timeout(timeout).await {
            Ok(tx) => tx,
            Err(error) => {
                self.journal.begun(transfer);
                return self.note(order, Told::Refused, None, &error.to_string());
            }
        };
        self.journal.begun(transfer);
        let (id, context) = (tx.id(), tx.context().clone());
        let mut problem = None;
        for (bank, work) in &order.work {
            let asked = self.banks.work(*bank, &context, work, dice);
            let answer = tokio::time::timeout(tx.time_left(), asked)
                .await
                .unwrap_or_else(|_late| Err("the bank does not answer".into()));
            if let Err(wrong) = answer {
                problem = Some(wrong);
                break;
            }
        }
        if problem.is_none() && dice.chance(2) {
            problem = Some("the application has changed its mind".into());
        }
        if let Some(problem) = problem {
            // Even if the abort fails, the transaction cannot commit, since that was not requested.
            drop(tx.abort().await);
            return self.note(order, Told::Aborted, Some(id), &problem);
        }
        let branches = tx.enlisted();
        self.journal.asked(key, id, &branches);
        self.shared.reporter.began(id.gid);
        let answer = tx.commit().outcome().await;
        self.shared.reporter.ended(id.gid);
        let told = match answer {
            // The work took all the time, so the SDK sent nothing. A moment earlier the answer would have been an abort.
            Err(CommitError::NotReached { problem, .. }) if problem == TOO_LATE => {
                self.note(order, Told::Aborted, Some(id), &problem)
            }
            answer @ (Ok(_) | Err(_)) => self.answered(order, Some(id), answer),
        };
        *self.asked.lock() = Some((key.clone(), id, branches));
        told
    }

    /// The first leg's local transaction is the root.
    async fn at_gateway(&self, order: &Order, pool: &Pool, dice: &mut Dice) -> Told {
        let [(_, first), (bank, second)] = &order.work[..] else { unreachable!("a transfer has two legs") };
        let seconds = dice.time(TIMEOUT_MILLISECONDS).as_secs();
        self.journal.begun(&order.transfer);
        let working = async {
            let mut root = pool.local().await?;
            let context = Context::parse(&root.begin(seconds).await?)?;
            at_gateway(&mut root, first).await?;
            self.banks.work(*bank, &context, second, dice).await.map_err(anyhow::Error::msg)?;
            let enlisted = format_enlisted(&EnlistedHeader {
                branches: context.enlisted(),
                ..EnlistedHeader::default()
            });
            let receipt = root.finish(&enlisted.unwrap_or_default()).await?;
            let branches = parse_enlisted(receipt.split_once('/').unwrap_or_default().1)?.branches;
            anyhow::Ok((root, context.id(), branches))
        };
        let (root, id, branches) = match working.await {
            Ok(worked) => worked,
            Err(error) => return self.note(order, Told::Aborted, None, &error.to_string()),
        };
        self.journal.asked(&order.transfer.key, id, &branches);
        self.shared.reporter.began(id.gid);
        let answer = root.commit().await;
        self.shared.reporter.ended(id.gid);
        *self.asked.lock() = Some((order.transfer.key.clone(), id, branches));
        match answer {
            Ok(()) => self.note(order, Told::Committed, Some(id), ""),
            Err(error) if is_unknown(&error) => self.note(order, Told::Unknown, Some(id), &error.to_string()),
            Err(error) => self.note(order, Told::Aborted, Some(id), &error.to_string()),
        }
    }

    fn answered(
        &self,
        order: &Order,
        id: Option<TransactionId>,
        answer: Result<Outcome, CommitError>,
    ) -> Told {
        match answer {
            Ok(outcome) => {
                let text =
                    outcome.abort_reason().map(|reason| format!("{:?}: {}", reason.kind, reason.message));
                self.note(order, told(&outcome), id, &text.unwrap_or_default())
            }
            Err(error) => {
                let told = match error.certainty() {
                    Certainty::DidNotHappen => Told::Refused,
                    Certainty::MayHaveHappened | Certainty::ContractBroken => Told::Unknown,
                };
                self.note(order, told, id.or(error.id()), &error.to_string())
            }
        }
    }

    /// Writes the answer to the journal, and returns it.
    fn note(&self, order: &Order, told: Told, id: Option<TransactionId>, text: &str) -> Told {
        let key = &order.transfer.key;
        self.journal.answered(key, told, id, text);
        for (_, Work { way, flaw, .. }) in &order.work {
            if let Some(flaw) = flaw.filter(|flaw| told == Told::Aborted && flaw.is_named_in(text)) {
                self.journal.refused(key, &format!("{}/{}/{}", self.banks.name(), way.name(), flaw.name()));
            }
        }
        told
    }
}

fn told(outcome: &Outcome) -> Told {
    if outcome.is_committed() { Told::Committed } else { Told::Aborted }
}

/// Draws a transfer between two banks. One of its legs gets the flaw.
fn draw(key: String, flawed: Option<(Way, Flaw)>, has_gateways: bool, dice: &mut Dice) -> Order {
    // The handler of a one-shot operation has only a connection, on which it cannot check a lease.
    let is_one_shot = dice.chance(50) && flawed != Some((Way::Connection, Flaw::LostLease)) && !has_gateways;
    let shape = if is_one_shot { Shape::OneShot } else { Shape::Interactive };
    let amount = i64::try_from(1 + dice.below(9)).expect("it is small");
    let banks: Vec<usize> =
        (0..BANKS.len()).filter(|bank| flawed.is_none_or(|(way, _)| way.is_at(*bank))).collect();
    let one = *dice.pick(&banks);
    let other = (one + 1 + dice.place(BANKS.len() - 1)) % BANKS.len();
    let mut part = |bank, amount, flawed: Option<(Way, Flaw)>| {
        let bound = if dice.chance(2) { POPULAR } else { ACCOUNTS };
        let account = i32::try_from(dice.below(bound.unsigned_abs().into())).expect("it is below an i32");
        let way = match flawed {
            Some((way, _)) => way,
            None if Way::Mariadb.is_at(bank) => Way::Mariadb,
            None if has_gateways => Way::Gateway,
            None if dice.chance(35) => Way::AtCommit,
            None => Way::Connection,
        };
        let (flaw, leg) = (flawed.map(|(_, flaw)| flaw), Leg { key: key.clone(), account, amount });
        (bank, Work { way, flaw, leg })
    };
    let mut work = vec![part(one, -amount, flawed), part(other, amount, None)];
    work.rotate_left(dice.place(2));
    let legs = work.iter().map(|(bank, work)| (*bank, work.leg.clone())).collect();
    let transfer = Transfer { flaw: flawed.map(|(_, flaw)| flaw), ..Transfer::new(key, shape, legs) };
    Order { transfer, work }
}
