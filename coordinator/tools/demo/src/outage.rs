//! `pactum demo outage`: sets up an outage, with which operators can practise.
//!
//! It starts one coordinator and four banks, each with its own PostgreSQL database. Three transactions need
//! an operator, each for a different reason:
//!
//! | transaction | what happened | state |
//! |---|---|---|
//! | `invoice` | bank-b was killed when it received the decision | commit is decided; bank-b's branch is prepared, and bank-a's waits for it |
//! | `payroll` | bank-c was killed before its vote | undecided; bank-a's branch is prepared |
//! | `refund` | bank-d's branch was rolled back by hand | commit was decided; the outcome is mixed |
//!
//! The demo runs until it is interrupted. Lines on stdin restart killed banks: `start bank-b`.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum::{Pactum, Transaction};
use pactum_coordinator::own_token;
use pactum_core::id::Gid;
use pactum_process::{Port, free_address};
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_terminal::table::gid_end;
use pactum_terminal::{Context as _, Exit, Failure, Output};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use tonic::transport::Channel;

use super::options::Outage;
use super::place::{OUTAGE_BANKS, Place};
use super::process::{Life, Process, Seen};
use super::steps::COORDINATOR;
use super::wire::{BankOrders, CoordinatorOrders, KillAt, Orders, Reporting};
use super::workload::BankClient;

const NO_CONNECTION: &str = "no connection to the demo's coordinator";

/// The grace for participants and the timeout of transactions. It is long, so that nothing ends by itself while
/// an operator practises.
const STAYS: Duration = Duration::from_hours(1);

/// The longest wait until one transaction is in the intended state.
const SET_WITHIN: Duration = Duration::from_mins(1);

/// The pause between two checks of a transaction's state.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Accounts of each bank, and connections of its pool.
const ACCOUNTS: u32 = 4;
const CONNECTIONS: u32 = 4;

/// The default ports of a coordinator, for applications and for operators. With them no command needs `--server`.
const USUAL: (u16, u16) = (7600, 7601);

/// What the demo prints when everything is set up.
#[derive(Debug, Serialize)]
struct Scene {
    demo: &'static str,
    /// The coordinator's admin address.
    server: String,
    /// The decision log.
    log: String,
    /// Each bank's database.
    databases: BTreeMap<String, String>,
    transactions: Vec<Troubled>,
}

/// A transaction that needs an operator.
#[derive(Debug, Serialize)]
struct Troubled {
    name: &'static str,
    gid: String,
    happened: &'static str,
    /// Commands to try.
    exercises: Vec<String>,
}

/// Sets up the outage, and runs until interrupted.
pub(crate) async fn run(options: Outage, output: &Output) -> Result<Exit, Failure> {
    let interrupted = super::run::interrupted()?;
    tokio::pin!(interrupted);
    let url = options.postgres.unwrap_or_default();
    let place = tokio::select! {
        place = Place::postgres(&url, &OUTAGE_BANKS, ACCOUNTS, CONNECTIONS) => place?,
        () = &mut interrupted => return Ok(Exit::Interrupted),
    };
    let tasks = TaskTracker::new();
    let result = tokio::select! {
        result = play(&place, &tasks, output) => result,
        // This is the normal end.
        () = &mut interrupted => Ok(Exit::Ok),
    };
    tasks.close();
    tasks.wait().await;
    let removed = place.remove().await;
    let exit = result?;
    removed.map(|()| exit)
}

/// All processes and connections. The processes end when this is dropped.
struct Cast {
    admin: AdminServiceClient<Channel>,
    server: String,
    banks: BTreeMap<&'static str, Process>,
    clients: BTreeMap<&'static str, BankClient>,
    pactum: Pactum,
    _coordinator: Process,
    _ports: [Port; 2],
}

async fn play(place: &Place, tasks: &TaskTracker, output: &Output) -> Result<Exit, Failure> {
    // The steps are not read, but the channel must exist as long as the children.
    let (seen, _steps) = mpsc::unbounded_channel();
    let cast = Cast::start(place, &seen, tasks).await?;
    let invoice = cast.invoice().await?;
    let payroll = cast.payroll().await?;
    let refund = cast.refund(place).await?;
    let scene = Scene {
        demo: "outage",
        server: cast.server.clone(),
        log: place.told_url("log"),
        databases: OUTAGE_BANKS.iter().map(|bank| ((*bank).to_owned(), place.told_url(bank))).collect(),
        transactions: vec![invoice, payroll, refund],
    };
    tell(&scene, output)?;
    cast.hear(output).await;
    // Stdin was closed, by a script or with the terminal. Run until a signal arrives.
    std::future::pending().await
}

impl Cast {
    async fn start(
        place: &Place,
        seen: &mpsc::UnboundedSender<Seen>,
        tasks: &TaskTracker,
    ) -> Result<Self, Failure> {
        let ports = ports().context("no port is free for the demo's coordinator")?;
        let [listen, admin_listen] = ports.each_ref().map(Port::address);
        let orders = Orders::Coordinator(CoordinatorOrders {
            log: place.log_url(),
            listen,
            admin_listen,
            scratch: Vec::new(),
            secure: None,
            participant_grace: Some(STAYS),
            reporting: Reporting { transactions: 0, kill_at: None },
        });
        let coordinator = Process::start(COORDINATOR, orders, Life::AtOnce, seen, tasks);
        let (public, Some(admin)) = coordinator.up().await? else {
            return Err(Failure::failed("the coordinator did not report its admin address"));
        };
        let mut banks = BTreeMap::new();
        for bank in OUTAGE_BANKS {
            // The step of its first transaction at which the bank is killed.
            let dies_at = match bank {
                // Not `vote-sent`: the vote could be lost with the process.
                "bank-b" | "bank-d" => Some("decision-received"),
                "bank-c" => Some("prepare-received"),
                _ => None,
            };
            let kill_at = dies_at.map(|step| KillAt { step: step.to_owned(), nth: 1 });
            let orders = Orders::Bank(BankOrders {
                name: bank.to_owned(),
                coordinator: format!("http://{public}"),
                secure: None,
                listen: free_address(),
                store: place.store(bank),
                reporting: Reporting { transactions: 0, kill_at },
            });
            banks.insert(bank, Process::start(bank, orders, Life::WhenTold, seen, tasks));
        }
        let mut clients = BTreeMap::new();
        for (bank, process) in &banks {
            clients.insert(*bank, BankClient::new(format!("http://{}", process.up().await?.0)));
        }
        let server = format!("http://{admin}");
        let pactum =
            Pactum::connect_strict(format!("http://{public}")).await.cannot_connect(NO_CONNECTION)?;
        let admin = AdminServiceClient::connect(server.clone()).await.cannot_connect(NO_CONNECTION)?;
        Ok(Self { admin, server, banks, clients, pactum, _coordinator: coordinator, _ports: ports })
    }

    /// Debits one bank and credits another in a new transaction, which the caller must commit. Each transaction
    /// needs its own account, since the others may stay locked.
    async fn moved(
        &self,
        name: &'static str,
        account: u32,
        (from, to): (&str, &str),
    ) -> Result<Transaction, Failure> {
        let failed = |what: String| Failure::failed(format!("{name}: {what}"));
        let tx = self
            .pactum
            .begin()
            .name(name)
            .label("shift", "night")
            .timeout(STAYS)
            .await
            .map_err(|error| failed(error.to_string()))?;
        for (bank, amount) in [(from, -100), (to, 100)] {
            let client = &self.clients[bank];
            client
                .change_within(&tx, account, amount)
                .await
                .map_err(|ending| failed(format!("{ending:?}")))?;
        }
        Ok(tx)
    }

    /// A committed transaction with a branch that is still prepared: its bank was killed when it received the
    /// decision.
    async fn invoice(&self) -> Result<Troubled, Failure> {
        let gid = self.commit("invoice", 1, "bank-b").await?;
        let tail = gid_end(gid);
        Ok(Troubled {
            name: "invoice",
            gid: gid.to_string(),
            happened: "commit is decided; bank-b was killed when it received the decision; its branch is prepared, and bank-a's waits for it",
            exercises: vec![
                format!("pactum tx show {tail}"),
                format!(
                    "pactum branch finish {tail} --database \"$DB_BANK_A\" --database \"$DB_BANK_B\" --log \"$LOG\" --reason practice"
                ),
                "start bank-b   # or type this here: bank-b restarts, and both branches commit".to_owned(),
            ],
        })
    }

    /// An undecided transaction: one bank was killed before its vote, and the other one keeps its locks.
    async fn payroll(&self) -> Result<Troubled, Failure> {
        let tx = self.moved("payroll", 2, ("bank-a", "bank-c")).await?;
        let gid = tx.id().gid;
        // This returns only when an operator resolves the transaction, so do not wait for it.
        tokio::spawn(async move { drop(tx.commit().outcome().await) });
        self.until("bank-a's vote", gid, |seen| {
            seen.state() == v1::TransactionState::Preparing
                && seen.branches.iter().any(|branch| branch.vote == "commit")
        })
        .await?;
        self.down("bank-c").await;
        let tail = gid_end(gid);
        Ok(Troubled {
            name: "payroll",
            gid: gid.to_string(),
            happened: "undecided: bank-c was killed before its vote; bank-a's branch is prepared and keeps its locks",
            exercises: vec![
                format!("pactum tx show {tail}"),
                format!("pactum tx resolve {tail} --reason practice"),
            ],
        })
    }

    /// A committed transaction with a branch that was rolled back by hand.
    async fn refund(&self, place: &Place) -> Result<Troubled, Failure> {
        let gid = self.commit("refund", 3, "bank-d").await?;
        place.roll_back_by_hand("bank-d", gid).await?;
        self.banks["bank-d"].again();
        self.banks["bank-d"].up().await?;
        self.until("the heuristic outcome", gid, |seen| {
            seen.heuristic() == v1::BranchOutcome::HeuristicMixed
                && seen.branches.iter().all(|branch| branch.outcome() != v1::BranchOutcome::Unspecified)
        })
        .await?;
        let tail = gid_end(gid);
        Ok(Troubled {
            name: "refund",
            gid: gid.to_string(),
            happened: "commit was decided, but bank-d's branch was rolled back by hand in psql; only bank-a committed, so \
                       bank-d's account 3 lacks 100",
            exercises: vec![
                format!("pactum tx show {tail}   # it has the query for the rows that have committed"),
                format!(
                    "pactum tx forget {tail} --reason \"corrected by hand\"   # after the data is corrected"
                ),
            ],
        })
    }

    /// Commits a transaction of bank-a and the bank `dies`, which is killed when it receives the decision. Both
    /// branches then stay prepared, since bank-a's commits last.
    async fn commit(&self, name: &'static str, account: u32, dies: &str) -> Result<Gid, Failure> {
        let tx = self.moved(name, account, ("bank-a", dies)).await?;
        let gid = tx.id().gid;
        let told = tx.commit().wait_decision().await;
        told.map_err(|error| Failure::failed(format!("{name} was not committed: {error}")))?;
        self.down(dies).await;
        Ok(gid)
    }

    async fn down(&self, bank: &str) {
        self.banks[bank].down().await;
    }

    /// Waits until the coordinator reports the transaction in this state.
    async fn until(
        &self,
        what: &str,
        gid: Gid,
        is_so: impl Fn(&v1::Transaction) -> bool,
    ) -> Result<(), Failure> {
        let limit = Instant::now() + SET_WITHIN;
        loop {
            let request = v1::InspectTransactionRequest { gid: gid.to_string(), examine: false };
            let shown = self.admin.clone().inspect_transaction(request).await;
            if let Ok(shown) = &shown
                && shown.get_ref().transaction.as_ref().is_some_and(&is_so)
            {
                return Ok(());
            }
            if Instant::now() >= limit {
                return Err(
                    Failure::failed(format!("timed out waiting for {what}")).cause(format!("{shown:?}"))
                );
            }
            sleep(LOOK_AGAIN_AFTER).await;
        }
    }

    /// Runs the commands on stdin until it is closed.
    async fn hear(&self, output: &Output) {
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.as_slice() {
                [] => {}
                ["start", bank] if self.banks.contains_key(bank) => {
                    self.banks[bank].again();
                    match self.banks[bank].up().await {
                        Ok(_) => output.note(format_args!("{bank} is running")),
                        Err(failure) => output.failure(&failure),
                    }
                }
                _ => output.note("type `start bank-b` or `start bank-c`; Ctrl-C ends the demo"),
            }
        }
    }
}

/// The default ports if both are free, otherwise any free ports.
fn ports() -> std::io::Result<[Port; 2]> {
    match (Port::reserve_exactly(USUAL.0), Port::reserve_exactly(USUAL.1)) {
        (Ok(public), Ok(admin)) => Ok([public, admin]),
        _ => Ok([Port::reserve()?, Port::reserve()?]),
    }
}

fn tell(scene: &Scene, output: &Output) -> Result<(), Failure> {
    if !output.for_people() {
        return output.document(scene);
    }
    let port = scene.server.rsplit(':').next().and_then(|port| port.parse().ok());
    let token = port.and_then(|port| own_token::find("127.0.0.1", port));
    let link =
        token.map_or_else(|| scene.server.clone(), |token| own_token::login_link(&scene.server, &token));
    output.text(format_args!(
        "The console is at {link}\nFor the commands, paste this into another terminal:\n"
    ))?;
    if scene.server != format!("http://127.0.0.1:{}", USUAL.1) {
        output.text(format_args!("export PACTUM_SERVER={}", scene.server))?;
    }
    output.text(format_args!("export LOG='{}'", scene.log))?;
    for (bank, url) in &scene.databases {
        output.text(format_args!("export {}='{url}'", pactum_proto::advice::variable(bank)))?;
    }
    for troubled in &scene.transactions {
        output.text(format_args!("\n{}  {}\n  {}", troubled.gid, troubled.name, troubled.happened))?;
        for exercise in &troubled.exercises {
            output.text(format_args!("    {exercise}"))?;
        }
    }
    output.text(
        "\nafterwards\n    pactum status\n    pactum tx list --in-doubt\n    pactum audit list\n    pactum audit verify\n\n\
         The demo runs until you press Ctrl-C, and then removes everything.",
    )
}
