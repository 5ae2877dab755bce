//! Runs a program without Pactum, in nested local transactions. This defines what is right.
//!
//! Each resource has one transaction from its first use on, and they commit in the reverse order. A call is a function call,
//! `at_commit` runs its statement at once, and a key does nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sqlx::{Connection as _, PgConnection};

use super::program::{Action, Level, Place, Program, Step, Transport, Work, takes_turns};
use super::rival::Rival;
use crate::ways::session::Session;

pub(super) struct Nested {
    connections: Vec<PgConnection>,
    rival: Arc<Rival>,
}

#[derive(Debug)]
pub(super) struct Ending {
    pub(super) commits: bool,
    /// It does something that the guide lists as refused.
    pub(super) may_be_refused: bool,
    /// A call with the program's own headers gets past statements that wait, so Pactum may abort one run.
    pub(super) may_run_again: bool,
}

/// Why a run ends early.
enum Stop {
    Conflict,
    WriteInReader,
    Broken(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        let code = error
            .downcast_ref()
            .and_then(sqlx::Error::as_database_error)
            .and_then(sqlx::error::DatabaseError::code);
        if code.as_deref() == Some("40001") { Self::Conflict } else { Self::Broken(error) }
    }
}

/// A branch that the program holds.
struct Held {
    database: usize,
    read_only: bool,
}

/// One run of a program.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Run {
    /// From the outermost on.
    open: Vec<Place>,
    held: Vec<Held>,
    appended: BTreeMap<usize, Vec<u64>>,
    /// For each database that has had a `begin`, whether all of them were `read_only`.
    only_reads: BTreeMap<usize, bool>,
    /// The databases in which a held branch has run a statement.
    used: BTreeSet<usize>,
    is_called: bool,
    /// With Pactum, statements of `at_commit` would not have run yet.
    statements_wait: bool,
    overtakes_statements: bool,
    /// A call that has overtaken statements has returned with its work. Only that answer shows the overtaking to Pactum.
    has_seen_overtaking: bool,
    may_be_refused: bool,
}

impl Nested {
    pub(super) async fn connect(urls: &[String], rival: Arc<Rival>) -> anyhow::Result<Self> {
        let mut connections = Vec::new();
        for url in urls {
            let mut connection = PgConnection::connect(url).await?;
            Session::Postgres(&mut connection).send("SET synchronous_commit = off").await?;
            connections.push(connection);
        }
        Ok(Self { connections, rival })
    }

    /// If `rerun` is given, the first run that has seen a call overtake statements is rolled back at its end, as after a
    /// conflict. The later runs then follow `rerun`, which is the same program with its concurrent calls in some order.
    pub(super) async fn run<'a>(
        &mut self,
        mut program: &'a Program,
        mut rerun: Option<&'a Program>,
    ) -> anyhow::Result<Ending> {
        loop {
            self.rival.note_run().await?;
            let mut run = Run::default();
            let mut worked = self.perform(program, &program.steps, &mut run).await;
            if let Some(later) = rerun.take_if(|_| run.has_seen_overtaking) {
                worked = worked.and(Err(Stop::Conflict));
                program = later;
            }
            let ending = Ending {
                commits: worked.is_ok() && !program.fails,
                may_be_refused: run.may_be_refused,
                may_run_again: run.overtakes_statements,
            };
            self.end(run, ending.commits).await?;
            match worked {
                Ok(()) | Err(Stop::WriteInReader) => return Ok(ending),
                Err(Stop::Conflict) => {}
                Err(Stop::Broken(error)) => return Err(error),
            }
        }
    }

    async fn perform(&mut self, program: &Program, steps: &[Step], run: &mut Run) -> Result<(), Stop> {
        for step in steps {
            run.look_for_refusal(program, step);
            if let Some(place) = step.place().filter(|place| !run.open.contains(place)) {
                self.begin(program, place).await?;
                run.open.push(place);
            }
            match *step {
                Step::Begin { database, read_only, ref steps } => {
                    run.held.push(Held { database, read_only });
                    *run.only_reads.entry(database).or_insert(true) &= read_only;
                    Box::pin(self.perform(program, steps, run)).await?;
                    run.held.pop();
                }
                Step::Run { work, rival } => {
                    if work.action != Action::Read
                        && run.branch(work.database).is_some_and(|held| held.read_only)
                    {
                        return Err(Stop::WriteInReader);
                    }
                    let value = self.work(work).await?;
                    self.rival.note_read(work, value).await;
                    self.rival.turn(rival).await?;
                }
                Step::AtCommit(work) => {
                    self.work(work).await?;
                    self.rival.turn(work.rival_after_at_commit()).await?;
                }
                Step::Append { list, number, rival } => {
                    run.appended.entry(list).or_default().push(number);
                    self.rival.turn(rival).await?;
                }
                Step::Call { ref steps, .. } => {
                    run.is_called = true;
                    Box::pin(self.perform(program, steps, run)).await?;
                    run.is_called = false;
                    run.has_seen_overtaking = run.overtakes_statements;
                }
                Step::Together(ref calls) => Box::pin(self.perform(program, calls, run)).await?,
            }
        }
        Ok(())
    }

    async fn begin(&mut self, program: &Program, place: Place) -> anyhow::Result<()> {
        let Place::Database(database) = place else { return Ok(()) };
        let begin = match program.level(database) {
            None | Some(Level::ReadCommitted) => "BEGIN",
            Some(Level::RepeatableRead) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            Some(Level::Serializable) => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        };
        self.session(database).send(begin).await.map(drop)
    }

    async fn work(&mut self, work: Work) -> anyhow::Result<i64> {
        self.session(work.database).number(&work.sql()).await
    }

    async fn end(&mut self, mut run: Run, commits: bool) -> anyhow::Result<()> {
        while let Some(place) = run.open.pop() {
            match place {
                Place::Database(database) => {
                    self.session(database).send(if commits { "COMMIT" } else { "ROLLBACK" }).await?;
                }
                Place::List(list) if commits => {
                    self.rival.note_success(list, run.appended.remove(&list).unwrap_or_default()).await;
                }
                Place::List(_) => {}
            }
        }
        Ok(())
    }

    fn session(&mut self, database: usize) -> Session<'_> {
        Session::Postgres(&mut self.connections[database])
    }
}

impl Run {
    fn branch(&self, database: usize) -> Option<&Held> {
        self.held.iter().rfind(|held| held.database == database)
    }

    /// Follows the list of refusals in `docs/reference/branches.md`.
    fn look_for_refusal(&mut self, program: &Program, step: &Step) {
        // Only a call with the program's own headers gets past statements that wait.
        self.overtakes_statements |= self.is_called && self.statements_wait;
        let keeps_snapshot =
            |database| program.level(database).is_some_and(|level| level != Level::ReadCommitted);
        match *step {
            Step::Begin { database, .. } => {
                self.may_be_refused |= self.branch(database).is_some();
                self.statements_wait = false;
            }
            Step::AtCommit(work) => {
                let follows_reader = self.only_reads.get(&work.database) == Some(&true);
                self.may_be_refused |=
                    self.branch(work.database).is_some() || (keeps_snapshot(work.database) && follows_reader);
                self.statements_wait = !self.is_called && self.held.is_empty();
            }
            Step::Call { transport: Transport::Layer, .. } => self.statements_wait = false,
            // The programs run on one thread, and call `record_response`.
            Step::Call { transport: Transport::Headers, .. } => {
                let mut unused = self.held.iter().filter(|held| !self.used.contains(&held.database));
                self.may_be_refused |= unused.any(|held| match program.level(held.database) {
                    Some(Level::Serializable) => true,
                    Some(Level::RepeatableRead) => !held.read_only,
                    Some(Level::ReadCommitted) | None => false,
                });
            }
            Step::Run { work, .. } => {
                self.used.insert(work.database);
            }
            Step::Append { list, .. } if takes_turns(list) => self.statements_wait = false,
            Step::Append { .. } | Step::Together(_) => {}
        }
    }
}
