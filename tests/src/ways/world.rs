//! The processes, servers and forwarders of one way.

use std::fs::File;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pactum_postgres_server::PostgresServer;
use pactum_process::{Child, Forwarder};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::SOON;
use pactum_timers::guards::POOLER_CHECK;
use pactum_timers::sdk::CHECK_TIMEOUT;
use sqlx::{Connection as _, PgConnection};
use tempfile::NamedTempFile;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::Way;
use super::databases::{Databases, Login, Rows};
use super::driver::{Order, Setup};
use super::program::{Answer, Program};
use super::tap::{Cut, Link, Strike, Tap};
use crate::majority::LogServers;
use crate::process::{self, Role};
use crate::python;

/// How long messages that follow the answer still count as those of the transaction.
const AFTERMATH: Duration = Duration::from_millis(30);

pub(super) struct World {
    setup: Setup,
    /// What the driver gets at its next start.
    pub(super) login: Login,
    driver: Child,
    driver_log: NamedTempFile,
    coordinator: Option<Role>,
    /// The URLs of the log's servers, without forwarders.
    log: String,
    pub(super) databases: Databases,
    pub(super) tap: Tap,
    strikes: mpsc::UnboundedReceiver<Strike>,
    _forwarders: Vec<Forwarder>,
    _log_servers: Option<LogServers>,
}

/// What happened to one program.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) answer: Answer,
    pub(super) messages: usize,
    /// The cuts that were made. A planned one is not made if there are too few messages.
    pub(super) cuts: Vec<String>,
}

impl World {
    pub(super) async fn start(way: Way) -> anyhow::Result<Self> {
        Self::start_on(way, postgres::shared()).await
    }

    /// The same with the databases on this server.
    pub(super) async fn start_on(way: Way, server: &PostgresServer) -> anyhow::Result<Self> {
        Self::start_with(way, &[server; 2]).await
    }

    /// The same with a database on each of these servers.
    pub(super) async fn start_with(way: Way, servers: &[&PostgresServer]) -> anyhow::Result<Self> {
        let (databases, login) = Databases::create(way, servers).await?;
        let log_servers = (way == Way::Majority).then(LogServers::start);
        let log = match &log_servers {
            Some(servers) => servers.url(),
            None if way.is_embedded() => databases.urls[0].clone(),
            None => postgres::database(postgres::shared(), "log"),
        };
        let ((tap, strikes), mut forwarders) = (Tap::new(), Vec::new());
        let mut forwarded = async |link, urls: &str| {
            let mut all = Vec::new();
            for url in urls.split(' ') {
                let forwarder = tap.forwarder(link, url).await;
                all.push(forwarder.url(url));
                forwarders.push(forwarder);
            }
            all.join(" ")
        };
        let (direct, log) = (log.clone(), forwarded(Link::Log, &log).await);
        let coordinator = if way.is_embedded() { None } else { Some(process::coordinator(&log, None).await) };
        let mut setup = Setup {
            way,
            coordinator: match &coordinator {
                Some(coordinator) => forwarded(Link::Coordinator, &coordinator.url()).await,
                None => log,
            },
            databases: Vec::new(),
        };
        for url in &databases.urls {
            setup.databases.push(forwarded(Link::Database, &login.url(url)).await);
        }
        let driver_log = NamedTempFile::new()?;
        let driver = start_driver(&setup, &driver_log).await?;
        Ok(Self {
            setup,
            login,
            driver,
            driver_log,
            coordinator,
            log: direct,
            databases,
            tap,
            strikes,
            _forwarders: forwarders,
            _log_servers: log_servers,
        })
    }

    /// Runs a program, and cuts at the messages with these numbers. What is killed is started again, so no
    /// other cut may be planned with that.
    pub(super) async fn run(&mut self, program: &Program, plan: &[(usize, Cut)]) -> anyhow::Result<Run> {
        let (mut answer, mut cuts) = (None, Vec::new());
        self.tap.plan(plan);
        self.driver.order(&Order::Run(program.clone()))?;
        loop {
            tokio::select! {
                Some(strike) = self.strikes.recv() => self.carry_out(strike, &mut answer, &mut cuts).await?,
                told = self.driver.report(), if answer.is_none() => answer = Some(told?.context("the driver has ended")?),
                () = sleep(if answer.is_some() { AFTERMATH } else { SOON }) => break,
            }
        }
        self.tap.aim(None);
        let messages = self.tap.plan(&[]);
        while let Ok(strike) = self.strikes.try_recv() {
            self.carry_out(strike, &mut answer, &mut cuts).await?;
        }
        let answer = answer.with_context(|| format!("no answer after {cuts:#?}"))?;
        Ok(Run { answer, messages, cuts })
    }

    async fn carry_out(
        &mut self,
        strike: Strike,
        answer: &mut Option<Answer>,
        cuts: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        cuts.push(strike.about.clone());
        match strike.cut {
            Cut::Lose | Cut::LoseAnswer | Cut::Away | Cut::Silence | Cut::Outage => {}
            Cut::Drop if answer.is_some() => {}
            Cut::Drop => {
                self.driver.order(&Order::Drop)?;
                // A driver may wait for the message before it answers.
                if let Ok(told) = timeout(Duration::from_millis(200), self.driver.report()).await {
                    *answer = told?;
                }
            }
            Cut::Kill => {
                if let (Some(coordinator), true) = (&self.coordinator, strike.from_coordinator) {
                    coordinator.kill().await;
                    drop(strike);
                    coordinator.restart(None).await;
                    return Ok(());
                }
                self.driver.kill().await?;
                drop(strike);
                let told = self.driver.report().await?;
                answer.get_or_insert(told.unwrap_or_else(|| Answer::Unknown(String::from("it was killed"))));
                self.driver = self.start_other(self.urls()).await?;
            }
        }
        Ok(())
    }

    /// Runs a program without cuts. It must commit exactly if plain transactions would, and give the same rows.
    pub(super) async fn compare(&mut self, program: &Program) -> anyhow::Result<Answer> {
        let before = self.databases.settled().await?;
        let expected = self.databases.locally(program).await?;
        let answer = self.run(program, &[]).await?.answer;
        let rows = self.databases.settled().await?;
        let commits = expected.is_some();
        let is_true = if commits { answer == Answer::Committed } else { matches!(answer, Answer::Failed(_)) };
        let expected = expected.unwrap_or(before);
        ensure!(
            is_true && rows == expected,
            "the answer is {answer:?}, with the rows {rows:?}; locally it commits: {commits}, with {expected:?}\n{program:?}"
        );
        Ok(answer)
    }

    /// Runs the programs at once. All must commit.
    pub(super) async fn commit_together(&mut self, programs: Vec<Program>) -> anyhow::Result<()> {
        let all = Program::new(programs.iter().flat_map(|program| program.parts.clone()));
        let expected = self.databases.locally(&all).await?.context("they cannot commit")?;
        let answers = self.run_together(&programs).await?;
        ensure!(answers.iter().all(|answer| *answer == Answer::Committed), "{answers:?}");
        self.expect(&expected).await
    }

    /// Runs the programs at once, and returns their answers. If the tap loses a message, the coordinator is killed at it.
    pub(super) async fn run_together(&mut self, programs: &[Program]) -> anyhow::Result<Vec<Answer>> {
        self.run_together_within(programs, SOON).await
    }

    /// The same with another limit for the answers.
    pub(super) async fn run_together_within(
        &mut self,
        programs: &[Program],
        limit: Duration,
    ) -> anyhow::Result<Vec<Answer>> {
        self.driver.order(&Order::Together(programs.to_vec()))?;
        loop {
            let strike = tokio::select! {
                told = timeout(limit, self.driver.report()) => return told??.context("the driver has ended"),
                Some(strike) = self.strikes.recv() => strike,
            };
            super::count("ways", "kills_side_by_side", 1);
            let Some(coordinator) = &self.coordinator else {
                self.kill().await?;
                drop(strike);
                self.driver = self.start_other(self.urls()).await?;
                return Ok(vec![Answer::Unknown(String::from("it was killed")); programs.len()]);
            };
            coordinator.kill().await;
            coordinator.restart(None).await;
        }
    }

    /// Runs a transfer again until it commits. A failed one must have changed nothing.
    pub(super) async fn until_committed(&mut self, id: u64) -> anyhow::Result<()> {
        self.until_it_commits(&Program::transfer(id)).await
    }

    /// The same for any program.
    pub(super) async fn until_it_commits(&mut self, program: &Program) -> anyhow::Result<()> {
        let deadline = Instant::now() + SOON;
        let before = self.databases.settled().await?;
        let expected = self.databases.locally(program).await?.context("it cannot commit")?;
        loop {
            let answer = self.run(program, &[]).await?.answer;
            if answer == Answer::Committed {
                return self.expect(&expected).await;
            }
            ensure!(matches!(answer, Answer::Failed(_)) && Instant::now() < deadline, "{answer:?}");
            self.expect(&before).await?;
        }
    }

    /// Starts a program, and holds its first message with this text. That is lost when the strike is dropped. Returns the
    /// rows that its commit must give.
    pub(super) async fn run_until(
        &mut self,
        program: &Program,
        text: &'static str,
    ) -> anyhow::Result<(Rows, Strike)> {
        let expected = self.databases.locally(program).await?.context("it cannot commit")?;
        self.tap.lose(text);
        self.driver.order(&Order::Run(program.clone()))?;
        let strike = timeout(SOON, self.strikes.recv()).await.ok().flatten();
        Ok((expected, strike.with_context(|| format!("no message has {text}"))?))
    }

    /// The answer to that program.
    pub(super) async fn answer(&mut self) -> anyhow::Result<Answer> {
        timeout(SOON, self.driver.report()).await??.context("the driver has ended")
    }

    /// When no lock is left, the databases must have these rows.
    pub(super) async fn expect(&mut self, expected: &Rows) -> anyhow::Result<()> {
        let rows = self.databases.settled().await?;
        ensure!(rows == *expected, "the rows are {rows:?}, and should be {expected:?}");
        Ok(())
    }

    /// How many transactions have a heuristic outcome in the log.
    pub(super) async fn heuristics(&self) -> anyhow::Result<i64> {
        let mut log = PgConnection::connect(self.log.split(' ').next().unwrap_or_default()).await?;
        Ok(sqlx::query_scalar("SELECT count(DISTINCT gid) FROM pactum.heuristics")
            .fetch_one(&mut log)
            .await?)
    }

    pub(super) fn way(&self) -> Way {
        self.setup.way
    }

    /// Tells the running driver to make its next connections with this login.
    pub(super) fn log_in(&mut self, login: Login) -> anyhow::Result<()> {
        self.login = login;
        Ok(self.driver.order(&Order::Connect(self.urls()))?)
    }

    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.driver.kill().await?)
    }

    pub(super) async fn restart(&mut self) -> anyhow::Result<()> {
        self.restart_with(self.urls()).await
    }

    /// The same with other URLs of the databases.
    pub(super) async fn restart_with(&mut self, databases: Vec<String>) -> anyhow::Result<()> {
        self.kill().await?;
        self.driver = self.start_other(databases).await?;
        Ok(())
    }

    /// Starts one more driver, with these databases under the same names.
    pub(super) async fn start_other(&self, databases: Vec<String>) -> anyhow::Result<Child> {
        start_driver(&Setup { databases, ..self.setup.clone() }, &self.driver_log).await
    }

    fn urls(&self) -> Vec<String> {
        self.setup.databases.iter().map(|url| self.login.url(url)).collect()
    }

    /// Panics with the error, and the last lines that the driver has logged.
    pub(super) fn fail(&self, error: &anyhow::Error) -> ! {
        panic!("{:?}: {error:?}\n{}", self.setup.way, process::tail(&self.driver_log, 40));
    }
}

async fn start_driver(setup: &Setup, log: &NamedTempFile) -> anyhow::Result<Child> {
    let mut command = if setup.way == Way::Python {
        let mut command = Command::new(python::installed().join("python"));
        command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/python/way.py")]);
        command
    } else {
        let mut command = Command::new(process::program());
        command.arg("way");
        // On a busy machine, the checks at its start take longer than a service would wait.
        command.envs([pactum_timers::variable(&[(CHECK_TIMEOUT, SOON), (POOLER_CHECK, SOON)])]);
        command
    };
    command.arg(serde_json::to_string(setup)?).stderr(File::options().append(true).open(log)?);
    let mut driver = Child::start(&mut command)?;
    let said = timeout(SOON, driver.hear()).await??;
    ensure!(said.as_deref() == Some("ready"), "the driver has not started:\n{}", process::tail(log, 40));
    Ok(driver)
}
