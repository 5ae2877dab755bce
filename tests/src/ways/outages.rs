//! The programs of `side_by_side.rs` meet an inner database that is slow or absent at its commit. No setting is changed.
//!
//! An outage takes real time, so all ways go through it together: their inner databases are on one server. It begins when each
//! way has a commit on its way there.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::wait::SOON;
use pactum_test_kit::{postgres, scale};
use tokio::time::{sleep, timeout};

use super::Way;
use super::program::{Answer, Part, Program, Sql};
use super::side_by_side::{CROWD, RESET, Round};
use super::tap::Stall;
use super::world::World;
use crate::dice::Dice;

/// The default timeout of a transaction. No limit for a statement, a scan or an answer is longer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Longer than a coordinator's lease, and than a caller waits for its branches.
const ABSENCE: Duration = Duration::from_secs(7);

/// One way for each implementation of a branch's commit. The others go through outages only at full scale.
const DISTINCT: [Way; 6] =
    [Way::Connection, Way::LastBranch, Way::Handle, Way::MariaDb, Way::Python, Way::Gateway];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// The commit waits for the synchronous standby, which is stopped.
    Standby,
    /// The server crashes before the commit, and starts again.
    Restart,
    /// The commit does not arrive, while all other statements work.
    Stall,
}

/// Runs programs on the ways through each kind of outage. `PACTUM_SEED_BASE` is the first seed.
///
/// # Panics
/// The rows are not those of a serial run, an answer is false, or a way does not commit again afterwards.
pub async fn through_outages() {
    let [outer, inner] =
        [(); 2].map(|()| postgres::own(&[("max_connections", "1000"), ("wal_keep_size", "256MB")]));
    let mut worlds = Vec::new();
    let ways: &[Way] = scale(&DISTINCT[..], &Way::ALL[..]);
    for &way in ways {
        let mut servers = [&outer; 3];
        servers[innermost(way, Outage::Restart)] = &inner;
        worlds.push(World::start_with(way, &servers).await.expect("the way starts"));
    }
    let standby = inner.standby("standby").expect("the standby starts");
    inner.wait_for_standbys(&["standby"]).expect("the standby streams");

    for (seed, outage) in (super::seed_base()..).zip([Outage::Standby, Outage::Restart, Outage::Stall]) {
        let mut trials: Vec<Trial<'_>> =
            (seed..).zip(&mut worlds).map(|(seed, world)| Trial::new(world, outage, seed)).collect();
        let stalls = trials.iter().map(Trial::stall).collect();
        let running = join_all(trials.iter_mut().map(Trial::run));
        let (answers, happened) = tokio::join!(running, outage.happen(stalls, &inner, &standby));
        happened.unwrap_or_else(|error| panic!("{outage:?}: {error:?}\n{answers:?}"));
        for (mut trial, answers) in trials.into_iter().zip(answers) {
            if let Err(error) = async { trial.judge(&answers?).await }.await {
                trial.world.fail(&error.context(format!("{outage:?}, seed {seed}: {:?}", trial.round)));
            }
        }
    }
}

fn stall_time() -> Duration {
    ABSENCE + TIMEOUT * scale(1, 4)
}

/// The place of the database that fails.
fn innermost(way: Way, outage: Outage) -> usize {
    match (way, outage) {
        // It has the log too, as in the README's program.
        (Way::LastBranch | Way::Handle, _) => 0,
        (Way::MariaDb, Outage::Stall) => 1,
        _ => 2,
    }
}

impl Outage {
    async fn happen(
        self,
        stalls: Vec<(Way, Stall)>,
        server: &PostgresServer,
        standby: &PostgresServer,
    ) -> anyhow::Result<()> {
        for (way, stall) in &stalls {
            timeout(SOON, stall.holds()).await.with_context(|| format!("{way:?} has sent no commit"))?;
        }
        match self {
            Self::Standby => {
                standby.stop()?;
                drop(stalls);
                sleep(ABSENCE).await;
                standby.restart()?;
            }
            Self::Restart => {
                server.kill()?;
                sleep(ABSENCE).await;
                server.restart()?;
                // New programs may find the server before the commit is sent again.
                sleep(Duration::from_secs(1)).await;
            }
            Self::Stall => sleep(stall_time()).await,
        }
        Ok(())
    }
}

/// One way in one outage.
struct Trial<'a> {
    world: &'a mut World,
    innermost: usize,
    round: Round,
    programs: Vec<Program>,
}

impl<'a> Trial<'a> {
    fn new(world: &'a mut World, outage: Outage, seed: u64) -> Self {
        let way = world.way();
        let innermost = innermost(way, outage);
        let mut dice = Dice::new(seed);
        // The second database of a journal is a remote system, which has no place in the order.
        let depth = if way != Way::Journal && dice.chance(50) { 2 } else { 1 };
        let around = (0..3).filter(|place| *place != innermost).take(depth);
        let round = Round::nested(way, around.chain([innermost]).collect(), seed, true);
        // In a stall, one crowd after the other waits for the lock until its timeout.
        let crowds = scale(2, 5);
        let program = |id| Program { timeout: TIMEOUT, ..round.program(id, &mut dice) };
        let programs = (1..=crowds * CROWD).map(program).collect();
        Self { world, innermost, round, programs }
    }

    fn stall(&self) -> (Way, Stall) {
        (self.world.way(), self.world.tap.stall_commits(self.innermost))
    }

    async fn run(&mut self) -> anyhow::Result<Vec<Answer>> {
        let mut answers = Vec::new();
        for crowd in self.programs.chunks(usize::try_from(CROWD)?) {
            // A program that has waited in vain for the lock may run again, until the outage is over.
            answers.extend(self.world.run_together_within(crowd, stall_time() + SOON).await?);
        }
        Ok(answers)
    }

    async fn judge(&mut self, answers: &[Answer]) -> anyhow::Result<()> {
        self.world.databases.connect_again().await?;
        self.round.judge(self.world, &self.programs, answers).await?;
        ensure!(self.world.heuristics().await? == 0, "there is a heuristic outcome");
        super::count("ways", "outages", 1);
        let part = |database| Part::new(database, [Sql::insert(1)]);
        self.world.until_it_commits(&Program::new((0..3).map(part))).await?;
        self.world.databases.send(RESET).await
    }
}
