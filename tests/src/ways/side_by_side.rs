//! Seeded random programs run at once, and have the effect that they have in nested local transactions.
//!
//! All programs of a round first take the same lock in the outer database. With nested transactions they would therefore run
//! one after the other. Each counts the rows of the innermost database and stores that number, which tells their order. The
//! judge runs them again in that order, in plain transactions, and compares all rows.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use pactum_test_kit::{postgres, scale};

use super::Way;
use super::databases::Worker;
use super::program::{Answer, Code, Guard, Part, Program, Sql};
use super::world::World;
use crate::dice::Dice;

/// How many programs run at once.
pub(super) const CROWD: u64 = 6;

/// In one of so many rounds the coordinator is killed, and a second crowd meets its recovery.
const KILL_EVERY: u64 = 6;

pub(super) const RESET: &str = "DELETE FROM items WHERE id <> 0; UPDATE items SET amount = 0";

const ROW_LOCK: &str = "SELECT id FROM items WHERE id = 0 FOR UPDATE";
const LOCKS: [&str; 3] = [ROW_LOCK, "SELECT pg_advisory_xact_lock(7)::text", "LOCK once IN EXCLUSIVE MODE"];

/// What the programs of one round have in common.
#[derive(Debug)]
pub(super) struct Round {
    way: Way,
    /// The databases, from the outermost on.
    nesting: Vec<usize>,
    lock: &'static str,
    /// Otherwise the outer branch only has the lock.
    writes_outside: bool,
    /// A process is killed or a database fails, so programs may fail too.
    is_disturbed: bool,
}

/// Runs rounds of programs on the way. `PACTUM_SEED_BASE` is the first seed.
///
/// # Panics
/// The rows differ, a worker sees a job before its rows, or a program fails without a reason.
pub async fn side_by_side(way: Way) {
    // Three rounds in a row take each of the locks, and the last one has a kill.
    let rounds = scale(KILL_EVERY - 3..KILL_EVERY, 0..10 * KILL_EVERY);
    let mut world = World::start_with(way, &[postgres::shared(); 3]).await.expect("the way starts");
    for seed in rounds.map(|round| super::seed_base() + round) {
        let mut dice = Dice::new(seed);
        let round = Round::new(way, seed, &mut dice);
        if let Err(error) =
            Box::pin(round.run(&mut world, dice)).await.with_context(|| format!("seed {seed}: {round:?}"))
        {
            world.fail(&error);
        }
    }
}

impl Round {
    fn new(way: Way, seed: u64, dice: &mut Dice) -> Self {
        // A remote system has no place in the order.
        let mut nesting = if way == Way::Journal { vec![0, 2] } else { vec![0, 1, 2] };
        if nesting.len() == 3 && dice.chance(40) {
            nesting.remove(dice.place(3));
        }
        // Declared statements take their locks in the order of the names.
        if !way.declares() {
            nesting.sort_by_cached_key(|_| dice.next());
        }
        Self::nested(way, nesting, seed, seed % KILL_EVERY == KILL_EVERY - 1)
    }

    pub(super) fn nested(way: Way, nesting: Vec<usize>, seed: u64, is_disturbed: bool) -> Self {
        let lock = LOCKS[usize::try_from(seed % 3).expect("it is small")];
        let cannot_lock =
            way == Way::MariaDb && nesting[0] == 1 || way.declares() && lock.starts_with("LOCK");
        let lock = if cannot_lock { ROW_LOCK } else { lock };
        Self { way, nesting, lock, writes_outside: seed.is_multiple_of(2), is_disturbed }
    }

    /// The databases in which each program adds its row.
    fn written(&self) -> &[usize] {
        &self.nesting[usize::from(!self.writes_outside)..]
    }

    pub(super) fn program(&self, id: u64, dice: &mut Dice) -> Program {
        let count = Sql::new(format!("INSERT INTO items (id, amount) SELECT {id}, count(*) FROM items"));
        let mut parts = vec![Part::new(self.nesting[0], [Sql::new(self.lock)])];
        parts.extend(self.written().iter().map(|database| Part::new(*database, [count.clone()])));
        parts.extend((self.way == Way::Journal).then(|| Part::new(1, [Sql::insert(id)])));
        // The first one of a crowd commits, so that there is a commit to kill at.
        let may_fail = id % CROWD != 1;
        for _ in 0..dice.below(4) {
            parts.push(self.part(id, may_fail, dice));
        }
        for part in parts.iter_mut().filter(|part| part.runs_in == Code::Program) {
            part.runs_in = *dice.pick(&[Code::Program, Code::Program, Code::Helper, Code::Task]);
        }
        Program { fails: may_fail && dice.chance(10), ..Program::new(parts) }
    }

    fn part(&self, id: u64, may_fail: bool, dice: &mut Dice) -> Part {
        let database = *dice.pick(self.written());
        let own_row = Sql::new(format!(
            "UPDATE items SET large = coalesce(large, 1) * 2 + {} WHERE id = {id}",
            dice.below(9)
        ));
        let shared_row =
            Sql::new(format!("UPDATE items SET amount = mod(amount * 3 + {id}, 1000) WHERE id = 0"));
        let part = |sql| Part::new(database, [sql]);
        match dice.below(if self.way.declares() { 6 } else { 10 }) {
            0..3 => part(shared_row),
            6 | 7 => part(Sql::insert(id).guard(Guard::Savepoint)),
            8 if may_fail => part(Sql::insert(id).guard(Guard::Caught)),
            9 if may_fail => Part { runs_in: Code::HelperBesideBranch, ..part(own_row) },
            _ => part(own_row),
        }
    }

    async fn run(&self, world: &mut World, mut dice: Dice) -> anyhow::Result<()> {
        world.tap.delay(dice.fork(0));
        let crowds = if self.is_disturbed { 2 } else { 1 };
        let programs: Vec<Program> = (1..=crowds * CROWD).map(|id| self.program(id, &mut dice)).collect();
        let (mut worker, is_over) = (Worker::connect(&world.databases).await?, AtomicBool::new(false));
        let running = async {
            let mut answers = Vec::new();
            if self.is_disturbed {
                world.tap.lose("COMMIT PREPARED");
            }
            for crowd in programs.chunks(usize::try_from(CROWD)?) {
                answers.extend(world.run_together(crowd).await?);
            }
            world.databases.settled().await?;
            is_over.store(true, Ordering::Relaxed);
            anyhow::Ok(answers)
        };
        let working = async {
            let mut jobs = 0;
            while !is_over.load(Ordering::Relaxed) {
                for pair in self.written().windows(2) {
                    jobs = jobs.max(worker.look(pair[0], pair[1]).await?);
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(jobs)
        };
        let (answers, jobs) = tokio::try_join!(running, working)?;
        super::count("ways", "jobs_taken", jobs);
        self.judge(world, &programs, &answers).await
    }

    pub(super) async fn judge(
        &self,
        world: &mut World,
        programs: &[Program],
        answers: &[Answer],
    ) -> anyhow::Result<()> {
        let rows = world.databases.settled().await?;
        world.databases.send(RESET).await?;
        let innermost = &rows[self.nesting[self.nesting.len() - 1]];
        let mut committed = Vec::new();
        for ((id, program), answer) in (1..).zip(programs).zip(answers) {
            let counted = innermost
                .iter()
                .find_map(|row| row.strip_prefix(&format!("{id} "))?.split(' ').next()?.parse::<u64>().ok());
            let may_be_split = program.parts.iter().any(|part| part.runs_in == Code::HelperBesideBranch);
            let can_commit = world.databases.locally(program).await?.is_some();
            match (answer, counted) {
                (Answer::Committed, Some(counted)) if can_commit => committed.push((counted, program)),
                (Answer::Unknown(_), Some(counted)) if can_commit && self.is_disturbed => {
                    committed.push((counted, program));
                }
                (Answer::Failed(_) | Answer::Unknown(_), None) if self.is_disturbed => {}
                (Answer::Failed(why), None) if !can_commit || may_be_split && names_held_branch(why) => {}
                _ => bail!("the answer is {answer:?}, and its row has counted {counted:?}: {program:?}"),
            }
        }
        committed.sort_by_key(|(counted, _)| *counted);
        ensure!(
            committed.windows(2).all(|pair| pair[0].0 != pair[1].0),
            "a lost update: two programs have read the same rows: {rows:?}"
        );
        let all = Program::new(committed.iter().flat_map(|(_, program)| program.parts.clone()));
        let expected = world.databases.locally(&all).await?.context("they cannot commit")?;
        ensure!(rows == expected, "the rows are {rows:?}, and nested transactions give {expected:?}");
        super::count("ways", "committed_side_by_side", committed.len());
        Ok(())
    }
}

/// Whether an error says that a helper has met a branch which its caller still had. The two SDKs word that differently.
fn names_held_branch(error: &str) -> bool {
    error.contains("is split") || error.contains("has held its branch")
}
