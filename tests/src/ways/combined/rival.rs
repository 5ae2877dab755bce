//! Another client of the databases, which does not use Pactum. It disturbs a program at fixed points, and records its effect.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use pactum_test_kit::wait::SOON;
use sqlx::{Connection as _, PgConnection};
use tokio::sync::Mutex;

use super::program::{DATABASES, Place, Program, Work};

/// A program changes `value`, and the rival `turns`. The sequence names the last local transaction that has locked a row.
const SCHEMA: &str = "\
CREATE TABLE cells (id int PRIMARY KEY, value int8 NOT NULL DEFAULT 0, turns int8 NOT NULL DEFAULT 0);
INSERT INTO cells VALUES (0), (1), (2);
CREATE SEQUENCE locker MINVALUE 0;
CREATE FUNCTION read_cells() RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN
    RETURN (SELECT sum((value * 100 + turns) * (id + 1)) FROM cells);
END $$;
CREATE FUNCTION lock_cell(cell int) RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN
    PERFORM FROM cells WHERE id = cell FOR UPDATE;
    PERFORM setval('locker', txid_current());
    RETURN read_cells();
END $$;
CREATE FUNCTION write_cell(cell int, number int) RETURNS int8 LANGUAGE plpgsql AS $$
DECLARE seen int8 := lock_cell(cell); BEGIN
    UPDATE cells SET value = seen % 9973 + number WHERE id = cell;
    RETURN seen;
END $$;
SET synchronous_commit = off";

const RESET: &str = "WITH reset AS (UPDATE cells SET value = 0, turns = 0) SELECT setval('locker', 0)";

/// Changes row 0 and the given one, unless that is locked. Returns the locked rows.
const TURN: &str = "\
WITH free AS (SELECT id FROM cells FOR UPDATE SKIP LOCKED),
changed AS (UPDATE cells SET turns = turns + 1 WHERE id IN (0, $1) AND id IN (TABLE free))
SELECT id FROM cells WHERE id NOT IN (TABLE free) ORDER BY id";

/// Waits until each transaction that has used the table has ended. An abort can arrive after its answer.
const SETTLE: &str = "BEGIN; LOCK cells; COMMIT";

/// The values, and when the program has committed, in microseconds.
const RESULT: &str = "\
SELECT array(SELECT value FROM cells ORDER BY id),
(extract(epoch FROM pg_xact_commit_timestamp(nullif(last_value, 0)::text::xid)) * 1000000)::int8 FROM locker";

/// All that a program and the other clients of its resources can see of it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Effect {
    runs: usize,
    /// The result of each statement in the last run.
    reads: BTreeMap<u64, i64>,
    /// The databases and rows that were locked at each of the rival's turns.
    locks: Vec<Vec<(usize, i32)>>,
    rows: BTreeMap<usize, Vec<i64>>,
    lists: BTreeMap<usize, Vec<u64>>,
    /// The resources with locks or changes, in the order of their commits.
    commits: Vec<Place>,
}

pub(super) struct Rival(Mutex<State>);

#[derive(Default)]
struct State {
    connections: Vec<PgConnection>,
    /// The databases of the program.
    used: Vec<usize>,
    effect: Effect,
    commits: Vec<(u128, Place)>,
}

impl Rival {
    pub(super) async fn install(urls: &[String]) -> anyhow::Result<Self> {
        let mut connections = Vec::new();
        for url in urls {
            let mut connection = PgConnection::connect(url).await?;
            sqlx::raw_sql(SCHEMA).execute(&mut connection).await?;
            connections.push(connection);
        }
        Ok(Self(Mutex::new(State { connections, ..State::default() })))
    }

    pub(super) async fn reset(&self, program: &Program) -> anyhow::Result<()> {
        let state = &mut *self.0.lock().await;
        let used = (0..DATABASES).filter(|database| program.first_use(*database).is_some()).collect();
        *state = State { connections: std::mem::take(&mut state.connections), used, ..State::default() };
        for database in &state.used {
            sqlx::query(RESET).execute(&mut state.connections[*database]).await?;
        }
        Ok(())
    }

    /// The program starts, perhaps again after a conflict. The turns in an aborted run are undone, since a conflict in `at_commit`
    /// may end that run at a later step.
    pub(super) async fn note_run(&self) -> anyhow::Result<()> {
        let state = &mut *self.0.lock().await;
        state.effect.runs += 1;
        state.effect.reads.clear();
        if !std::mem::take(&mut state.effect.locks).is_empty() {
            for database in &state.used {
                sqlx::query("UPDATE cells SET turns = 0").execute(&mut state.connections[*database]).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn note_read(&self, work: Work, value: i64) {
        self.0.lock().await.effect.reads.insert(work.number, value);
    }

    /// An own resource commits these numbers. It has the same clock as the databases.
    pub(super) async fn note_success(&self, list: usize, numbers: Vec<u64>) {
        let mut state = self.0.lock().await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        state.commits.push((now.as_micros(), Place::List(list)));
        state.effect.lists.entry(list).or_default().extend(numbers);
    }

    /// Commits a change in each database. It disturbs only a program's first run, so that the second one meets no conflict.
    pub(super) async fn turn(&self, row: Option<u64>) -> anyhow::Result<()> {
        let state = &mut *self.0.lock().await;
        let Some(row) = row.filter(|_| state.effect.runs == 1) else { return Ok(()) };
        let mut locks = Vec::new();
        for &database in &state.used {
            let turn = sqlx::query_scalar(TURN).bind(i32::try_from(row)?);
            let locked: Vec<i32> = turn.fetch_all(&mut state.connections[database]).await?;
            locks.extend(locked.into_iter().map(|row| (database, row)));
        }
        state.effect.locks.push(locks);
        Ok(())
    }

    /// The effect of the program that has ended.
    pub(super) async fn effect(&self) -> anyhow::Result<Effect> {
        let state = &mut *self.0.lock().await;
        let mut effect = std::mem::take(&mut state.effect);
        for &database in &state.used {
            let connection = &mut state.connections[database];
            let settled = sqlx::raw_sql(SETTLE).execute(&mut *connection);
            tokio::time::timeout(SOON, settled).await.context("a lock is left")??;
            let (values, committed): (Vec<i64>, Option<i64>) =
                sqlx::query_as(RESULT).fetch_one(connection).await?;
            effect.rows.insert(database, values);
            if let Some(time) = committed {
                state.commits.push((time.try_into()?, Place::Database(database)));
            }
        }
        state.commits.sort_by_key(|(time, _)| *time);
        effect.commits = state.commits.iter().map(|(_, place)| *place).collect();
        effect.commits.dedup();
        Ok(effect)
    }
}

impl Effect {
    pub(super) fn is_empty(&self) -> bool {
        self.lists.is_empty() && self.rows.values().flatten().all(|value| *value == 0)
    }

    /// A line for each part that is not as expected.
    pub(super) fn differences(&self, expected: &Self) -> String {
        fn line<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> String {
            if found == expected {
                return String::new();
            }
            format!("\n  the {what} are {found:?}, and should be {expected:?}")
        }
        [
            line("runs", &self.runs, &expected.runs),
            line("reads", &self.reads, &expected.reads),
            line("locks", &self.locks, &expected.locks),
            line("rows", &self.rows, &expected.rows),
            line("lists", &self.lists, &expected.lists),
            line("commits", &self.commits, &expected.commits),
        ]
        .concat()
    }
}
