//! Seeded random programs that combine the SDK's features have the effect of nested local transactions.
//!
//! Each program runs twice from the same rows: in plain transactions (`nested.rs`), and through two services (`services.rs`).
//! After each statement, a rival (`rival.rs`) notes which rows are locked and changes some of the others. The program waits for
//! it, so no result depends on timing. Both runs must agree in what the program has read, the locks, the rows, and the order of
//! the commits. A program may instead fail without effect only if it does something that the guide lists as refused.

mod draw;
mod lists;
mod nested;
mod program;
mod rival;
mod services;
mod shrink;

use std::fmt::Write as _;
use std::iter::once;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::SOON;
use pactum_test_kit::{postgres, scale};

use self::nested::Nested;
use self::program::{DATABASES, Program};
use self::rival::Rival;
use self::services::Services;
use super::program::Answer;
use super::way::Way;
use crate::process::{self, Role};

/// Each database has another driver.
const DRIVERS: [Way; DATABASES] = [Way::Connection, Way::TokioPostgres, Way::SeaOrm, Way::Diesel];

/// After so many seeds, each driver moves to the next database.
const ROUND: u64 = 1000;

/// The seeds of `tests/run`. `tests/checks/combined_mutant` shows what they find.
const FEW_SEEDS: u64 = 200;

/// Later seeds that have found a fault. They run with each placement of the drivers.
const KEPT: [u64; 5] =
    [3635, 82_583_369_394_114, 82_583_369_394_269, 167_664_148_275_697, 263_172_230_479_123];

enum Verdict {
    /// With the name of its counter.
    Right(&'static str),
    Wrong(String),
}

struct Stage {
    rival: Arc<Rival>,
    nested: Nested,
    services: Arc<Services>,
    _coordinator: Role,
    _server: PostgresServer,
}

/// Runs programs that combine features. `PACTUM_SEED_BASE` is the first seed.
///
/// # Panics
/// A program has another effect than in nested transactions. The message has the smallest part of it that is still wrong.
pub async fn combined_programs() {
    let first = super::seed_base();
    let count = scale(FEW_SEEDS, ROUND * DRIVERS.len() as u64);
    let seeds: Vec<u64> = (first..first + count).collect();
    for round in seeds.chunk_by(|one, next| one / ROUND == next / ROUND) {
        let mut stage = Box::pin(Stage::start(round[0] / ROUND)).await.expect("the services start");
        for seed in round.iter().chain(&KEPT) {
            if let Err(error) = Box::pin(stage.check(draw::program(*seed))).await {
                panic!("seed {seed}: {error:#}");
            }
        }
        stage.services.stop().await;
    }
}

impl Stage {
    async fn start(round: u64) -> anyhow::Result<Self> {
        let server = postgres::own(&[("track_commit_timestamp", "on")]);
        let urls = DRIVERS.map(|_| postgres::database(&server, "combined"));
        let coordinator = process::coordinator(&postgres::database(&server, "log"), None).await;
        let rival = Arc::new(Rival::install(&urls).await?);
        let nested = Nested::connect(&urls, Arc::clone(&rival)).await?;
        let mut drivers = DRIVERS;
        drivers.rotate_right(usize::try_from(round)? % DATABASES);
        let services = Services::start(&coordinator.url(), &urls, drivers, Arc::clone(&rival)).await?;
        Ok(Self { rival, nested, services: Arc::new(services), _coordinator: coordinator, _server: server })
    }

    async fn check(&mut self, program: Program) -> anyhow::Result<()> {
        match self.judge(&program).await.with_context(|| program.to_string())? {
            Verdict::Right(counter) => super::count("ways", counter, 1),
            Verdict::Wrong(how) => bail!(self.smallest(program, how).await),
        }
        Ok(())
    }

    async fn judge(&mut self, program: &Program) -> anyhow::Result<Verdict> {
        self.rival.reset(program).await?;
        let answer = tokio::time::timeout(SOON, self.services.run(program)).await.context("no answer")?;
        let effect = self.rival.effect().await?;
        let mut how = String::new();

        // Concurrent calls may take any order, and another one in the run that follows an overtaking.
        let orders = program.serial_orders();
        for serial in &orders {
            for rerun in once(None).chain(orders.iter().map(Some)) {
                self.rival.reset(program).await?;
                let local = self.nested.run(serial, rerun).await?;
                let expected = self.rival.effect().await?;
                match &answer {
                    Answer::Committed if local.commits && effect == expected => {
                        return Ok(Verdict::Right("combined_committed"));
                    }
                    Answer::Failed(_) if effect.is_empty() && (!local.commits || local.may_be_refused) => {
                        return Ok(Verdict::Right("combined_refused"));
                    }
                    Answer::Committed | Answer::Failed(_) | Answer::Unknown(_) => {
                        write!(
                            how,
                            "\n  the answer is {answer:?}, and nested transactions end with {local:?}"
                        )?;
                        how.push_str(&effect.differences(&expected));
                    }
                }
                if rerun.is_none() && !local.may_run_again {
                    break;
                }
            }
        }
        Ok(Verdict::Wrong(how))
    }

    /// Leaves out parts of a wrong program for as long as it stays wrong, and describes what remains.
    async fn smallest(&mut self, mut program: Program, mut how: String) -> String {
        let mut candidates = shrink::smaller(&program).into_iter();
        while let Some(candidate) = candidates.next() {
            match self.judge(&candidate).await {
                Ok(Verdict::Right(_)) => {}
                Ok(Verdict::Wrong(still)) => {
                    candidates = shrink::smaller(&candidate).into_iter();
                    program = candidate;
                    how = still;
                }
                Err(error) => return format!("{program}{how}\n  {candidate}: {error:#}"),
            }
        }
        format!("{program}{how}")
    }
}
