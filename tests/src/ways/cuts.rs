//! Cuts a transfer at each of its messages, and then at pairs of them. Numbers can miss a message, so a full run also aims
//! at each command to a database.
//!
//! Afterwards the transfer is in both databases or in none, its answer is true, and no lock is left. One with a flaw is
//! in none. A late message could still change that, so each verdict is checked again after every later transfer.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::{Instant, sleep};

use super::Way;
use super::program::{Answer, Flaw, NO_DEADLINE, Program};
use super::tap::{Command, Cut, OUTAGE, SILENCE};
use super::world::{Run, World};
use crate::dice::Dice;
use crate::wait::SOON;

/// The timeout of a transfer that is cut. After some cuts only the deadline can end it.
const TIMEOUT: Duration = SILENCE.saturating_sub(Duration::from_secs(1));

/// The same with an outage. The transfer is still open when the participants are back, and is asked for its votes again.
const TIMEOUT_WITH_OUTAGE: Duration = OUTAGE.saturating_add(Duration::from_secs(3));

/// How many pairs of cuts a full run makes on each way.
const PAIRS: usize = 200;

/// One transfer and its cuts.
#[derive(Clone, Debug)]
struct Case {
    flaw: Option<Flaw>,
    plan: Vec<(usize, Cut)>,
}

struct Cutter {
    way: Way,
    world: World,
    /// Transfer `n` adds the item `n + 1`.
    history: Vec<(Option<Flaw>, Run)>,
}

/// Cuts transfers on the way: a seeded sample, or all of them at full scale. `PACTUM_SEED` chooses another sample.
/// `PACTUM_CUTS` keeps only the cases whose description has all of its words, such as `WrongCount Outage`.
///
/// # Panics
/// A transfer is in one database only, an answer is false, or a lock is left.
pub async fn cuts(way: Way) {
    let world = World::start(way).await.expect("the way starts");
    let mut cutter = Cutter { way, world, history: Vec::new() };
    if let Err(error) = cutter.all().await {
        cutter.world.fail(&error);
    }
}

fn transfer(flaw: Option<Flaw>, id: u64) -> Program {
    flaw.map_or_else(|| Program::transfer(id), |flaw| flaw.transfer(id))
}

impl Cutter {
    async fn all(&mut self) -> anyhow::Result<()> {
        let seed = std::env::var("PACTUM_SEED").map_or(Ok(0), |seed| seed.parse())?;
        let mut dice = Dice::new(seed).fork(self.way as u64);
        let (mut kinds, mut commands) = (Vec::new(), Vec::new());
        for flaw in [None].into_iter().chain(Flaw::ALL.map(Some)) {
            if self.way.lacks(&transfer(flaw, 0)).is_none() {
                self.warm_up().await?;
                self.world.tap.take_commands();
                kinds.push((flaw, self.run(flaw, &[], NO_DEADLINE).await?.messages));
                commands.extend(self.world.tap.take_commands().into_iter().map(|command| (flaw, command)));
            }
        }
        let is_full = super::is_full_scale();
        let mut cases = Vec::new();
        for cut in Cut::QUICK.into_iter().chain(is_full.then_some(Cut::Outage)) {
            if is_full {
                for &(flaw, messages) in &kinds {
                    cases.extend((0..messages).map(|at| Case { flaw, plan: vec![(at, cut)] }));
                }
            } else {
                // Half of them should commit.
                let (flaw, messages) = if dice.chance(50) { kinds[0] } else { *dice.pick(&kinds[1..]) };
                cases.push(Case { flaw, plan: vec![(dice.place(messages), cut)] });
            }
        }
        for _ in 0..if is_full { PAIRS } else { 2 } {
            let (flaw, messages) = *dice.pick(&kinds);
            let first = dice.place(messages);
            let places = [first, first + 1 + dice.place(messages / 2)];
            cases.push(Case { flaw, plan: places.map(|at| (at, *dice.pick(&Cut::OF_NETWORK))).into() });
        }
        let words = std::env::var("PACTUM_CUTS").unwrap_or_default();
        let is_wanted = |about: &str| words.split_whitespace().all(|word| about.contains(word));
        for (flaw, command) in commands.into_iter().filter(|_| is_full) {
            for cut in Cut::OF_NETWORK.into_iter().chain([Cut::Outage]) {
                let about = format!("{cut:?} aimed at {command:?} with the flaw {flaw:?}");
                if is_wanted(&about) {
                    self.aim(flaw, command.clone(), cut).await.context(about)?;
                }
            }
        }
        cases.retain(|case| is_wanted(&format!("{case:?}")));
        for case in cases {
            self.cut(&case).await.with_context(|| format!("{case:?}"))?;
        }
        self.warm_up().await
    }

    /// No cut is made if the command was one of a scan, and does not come again.
    async fn aim(&mut self, flaw: Option<Flaw>, command: Command, cut: Cut) -> anyhow::Result<()> {
        self.warm_up().await?;
        self.world.tap.aim(Some((command, cut)));
        let timeout = if cut == Cut::Outage { TIMEOUT_WITH_OUTAGE } else { TIMEOUT };
        super::count("cuts", self.run(flaw, &[], timeout).await?.cuts.len());
        Ok(())
    }

    async fn cut(&mut self, case: &Case) -> anyhow::Result<()> {
        // A caller that is still there must not leave its locks to the deadline. With plain HTTP it is gone.
        let timeout = match case.plan[..] {
            [(_, Cut::Drop)] if self.way != Way::Http => NO_DEADLINE,
            [(_, Cut::Outage)] => TIMEOUT_WITH_OUTAGE,
            _ => TIMEOUT,
        };
        let mut plan = case.plan.clone();
        loop {
            self.warm_up().await?;
            let made = self.run(case.flaw, &plan, timeout).await?.cuts.len();
            if made > 0 {
                super::count("cuts", 1);
                super::count("pairs", made - 1);
                return Ok(());
            }
            // Messages were joined this time.
            for (at, _) in &mut plan {
                *at = at.saturating_sub(1);
            }
        }
    }

    /// Runs transfers until one commits. So the way has recovered, and its connections are open.
    async fn warm_up(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SOON;
        loop {
            match &self.run(None, &[], Duration::from_secs(10)).await?.answer {
                Answer::Committed => return Ok(()),
                other @ (Answer::Failed(_) | Answer::Unknown(_)) => {
                    ensure!(Instant::now() < deadline, "it does not commit any more: {other:?}");
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn run(
        &mut self,
        flaw: Option<Flaw>,
        plan: &[(usize, Cut)],
        timeout: Duration,
    ) -> anyhow::Result<&Run> {
        let program = Program { timeout, ..transfer(flaw, self.history.len() as u64 + 1) };
        let run = self.world.run(&program, plan).await?;
        let about = format!("{run:#?}");
        self.history.push((flaw, run));
        self.judge().await.context(about)?;
        Ok(&self.history[self.history.len() - 1].1)
    }

    async fn judge(&mut self) -> anyhow::Result<()> {
        // The databases are read one after the other, and a late commit may come between.
        let deadline = Instant::now() + SOON;
        let rows = loop {
            let [first, second] = self.world.databases.settled().await?;
            if first == second {
                break first;
            }
            ensure!(Instant::now() < deadline, "half a transfer: {first:?} and {second:?}");
            sleep(Duration::from_millis(20)).await;
        };
        let found: HashSet<&String> = rows.iter().collect();
        for (place, (flaw, run)) in self.history.iter().enumerate() {
            let is_there = found.contains(&format!("{} 1", place + 1));
            let is_false = match run.answer {
                Answer::Committed => !is_there,
                Answer::Failed(_) => is_there,
                Answer::Unknown(_) => false,
            };
            if is_false || (is_there && flaw.is_some()) {
                bail!(
                    "transfer {} with the flaw {flaw:?} is in the databases: {is_there}; {run:#?}",
                    place + 1
                );
            }
        }
        ensure!(
            rows[0] == format!("0 {}", rows.len() - 1),
            "a transfer has worked twice, or in part: {rows:?}"
        );
        Ok(())
    }
}
