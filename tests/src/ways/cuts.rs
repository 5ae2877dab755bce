//! Cuts a transfer at each of its messages, and then at pairs of them. Numbers can miss a message, so a full run also aims
//! at each command to a database.
//!
//! Afterwards the transfer is in both databases or in none, its answer is true, and no lock is left. One with a flaw is
//! in none. A late message could still change that, so each verdict is checked again after every later transfer.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use pactum_test_kit::scale;
use pactum_test_kit::wait::SOON;
use tokio::time::{Instant, sleep};

use super::Way;
use super::program::{Answer, Flaw, NO_DEADLINE, Program};
use super::tap::{Command, Cut, OUTAGE, SILENCE};
use super::world::{Run, World};
use crate::dice::Dice;

/// The timeout of a transfer that is cut. After some cuts only the deadline can end it.
const TIMEOUT: Duration = SILENCE.saturating_sub(Duration::from_secs(1));

/// The same with an outage. The transfer is still open when the participants are back, and is asked for its votes again.
const TIMEOUT_WITH_OUTAGE: Duration = OUTAGE.saturating_add(Duration::from_secs(3));

/// How many pairs of cuts a full run makes on each way.
const PAIRS: usize = 200;

/// A transfer has no message with a number if so many runs in a row have not reached it.
const MISSES: usize = 3;

/// One transfer and its cuts.
#[derive(Clone, Debug)]
struct Case {
    flaw: Option<Flaw>,
    plan: Vec<(usize, Cut)>,
}

impl Case {
    fn pair(flaw: Option<Flaw>, messages: usize, dice: &mut Dice) -> Self {
        let first = dice.place(messages);
        let places = [first, first + 1 + dice.place(messages / 2)];
        Self { flaw, plan: places.map(|at| (at, *dice.pick(&Cut::OF_NETWORK))).into() }
    }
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
    let seed = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().expect("PACTUM_SEED is a number"));
    let mut dice = Dice::new(seed).fork(way as u64);
    let all = [None].into_iter().chain(Flaw::ALL.map(Some));
    let flaws: Vec<_> = all.filter(|flaw| way.lacks(&transfer(*flaw, 0)).is_none()).collect();
    if scale(true, false) {
        return Cutter::with(way, async |cutter| cutter.sample(&flaws, &mut dice).await).await;
    }
    // Cuts mostly wait, so each flaw gets a world of its own.
    let pairs = PAIRS.div_ceil(flaws.len());
    let worlds = (0..).zip(flaws).map(|(number, flaw)| {
        let mut dice = dice.fork(number);
        Cutter::with(way, async move |cutter| cutter.everything(flaw, pairs, &mut dice).await)
    });
    join_all(worlds).await;
}

fn transfer(flaw: Option<Flaw>, id: u64) -> Program {
    flaw.map_or_else(|| Program::transfer(id), |flaw| flaw.transfer(id))
}

fn is_wanted(about: &str) -> bool {
    std::env::var("PACTUM_CUTS").unwrap_or_default().split_whitespace().all(|word| about.contains(word))
}

impl Cutter {
    /// Does the work in a new world, which must still commit afterwards.
    async fn with(way: Way, work: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>) {
        // If dozens start at once on two cores, a resource's check at its start runs out of time.
        static STARTS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(5);
        let turn = STARTS.acquire().await;
        let world = World::start(way).await.expect("the way starts");
        drop(turn);
        let mut cutter = Self { way, world, history: Vec::new() };
        let result = async {
            work(&mut cutter).await?;
            cutter.warm_up().await
        };
        if let Err(error) = result.await {
            cutter.world.fail(&error);
        }
    }

    async fn sample(&mut self, flaws: &[Option<Flaw>], dice: &mut Dice) -> anyhow::Result<()> {
        let mut kinds = Vec::new();
        for &flaw in flaws {
            kinds.push((flaw, self.uncut(flaw).await?.0));
        }
        for cut in Cut::QUICK {
            // Half of them should commit.
            let (flaw, messages) = if dice.chance(50) { kinds[0] } else { *dice.pick(&kinds[1..]) };
            self.cut_or_earlier(Case { flaw, plan: vec![(dice.place(messages), cut)] }).await?;
        }
        for _ in 0..2 {
            let (flaw, messages) = *dice.pick(&kinds);
            self.cut_or_earlier(Case::pair(flaw, messages, dice)).await?;
        }
        Ok(())
    }

    async fn everything(&mut self, flaw: Option<Flaw>, pairs: usize, dice: &mut Dice) -> anyhow::Result<()> {
        for cut in Cut::QUICK.into_iter().chain([Cut::Outage]) {
            if is_wanted(&format!("{cut:?} at each message with the flaw {flaw:?}")) {
                self.at_each_message(flaw, cut).await?;
            }
        }
        let (messages, commands) = self.uncut(flaw).await?;
        for command in commands {
            for cut in Cut::OF_NETWORK.into_iter().chain([Cut::Outage]) {
                let about = format!("{cut:?} aimed at {command:?} with the flaw {flaw:?}");
                if is_wanted(&about) {
                    self.aim(flaw, command.clone(), cut).await.context(about)?;
                }
            }
        }
        for _ in 0..pairs {
            self.cut_or_earlier(Case::pair(flaw, messages, dice)).await?;
        }
        Ok(())
    }

    /// The number of a transfer's messages, and its commands.
    async fn uncut(&mut self, flaw: Option<Flaw>) -> anyhow::Result<(usize, BTreeSet<Command>)> {
        self.warm_up().await?;
        self.world.tap.take_commands();
        let messages = self.run(flaw, &[], NO_DEADLINE).await?.messages;
        Ok((messages, self.world.tap.take_commands()))
    }

    /// Scans and heartbeats are numbered too, so one run does not tell how many messages the next one has.
    async fn at_each_message(&mut self, flaw: Option<Flaw>, cut: Cut) -> anyhow::Result<()> {
        let (mut at, mut misses) = (0, 0);
        while misses < MISSES {
            match self.cut(&Case { flaw, plan: vec![(at, cut)] }).await? {
                None => (at, misses) = (at + 1, 0),
                Some(_) => misses += 1,
            }
        }
        Ok(())
    }

    /// No cut is made if the command was one of a scan, and does not come again.
    async fn aim(&mut self, flaw: Option<Flaw>, command: Command, cut: Cut) -> anyhow::Result<()> {
        self.warm_up().await?;
        self.world.tap.aim(Some((command, cut)));
        let timeout = if cut == Cut::Outage { TIMEOUT_WITH_OUTAGE } else { TIMEOUT };
        super::count("cuts", "made", self.run(flaw, &[], timeout).await?.cuts.len());
        Ok(())
    }

    /// If the transfer has too few messages this time, the plan is moved until it begins at the last one.
    async fn cut_or_earlier(&mut self, mut case: Case) -> anyhow::Result<()> {
        if is_wanted(&format!("{case:?}")) {
            while let Some(messages) = self.cut(&case).await? {
                let too_late = (case.plan[0].0 + 1).saturating_sub(messages);
                case.plan.iter_mut().for_each(|(at, _)| *at = at.saturating_sub(too_late));
            }
        }
        Ok(())
    }

    /// Returns the number of the transfer's messages if they were too few for any cut.
    async fn cut(&mut self, case: &Case) -> anyhow::Result<Option<usize>> {
        // A caller that is still there must not leave its locks to the deadline. With plain HTTP it is gone.
        let timeout = match case.plan[..] {
            [(_, Cut::Drop)] if self.way != Way::Http => NO_DEADLINE,
            [(_, Cut::Outage)] => TIMEOUT_WITH_OUTAGE,
            _ => TIMEOUT,
        };
        self.warm_up().await.with_context(|| format!("before {case:?}"))?;
        let run = self.run(case.flaw, &case.plan, timeout).await.with_context(|| format!("{case:?}"))?;
        if run.cuts.is_empty() {
            return Ok(Some(run.messages));
        }
        super::count("cuts", "made", 1);
        super::count("cuts", "pairs", run.cuts.len() - 1);
        Ok(None)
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
            let rows = self.world.databases.settled().await?;
            let [first, second] = <[_; 2]>::try_from(rows).expect("there are two databases");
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
