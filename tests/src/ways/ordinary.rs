//! A branch behaves as an ordinary transaction. Seeded programs run as plain transactions and as branches, and must give the
//! same answer, rows and notifications.
//!
//! A program stores what it sees of its session in the table `seen`. One that commits resets its settings, so each program
//! also shows whether an earlier abort has left a setting in the pool. `docs/reference/branches.md` lists the differences
//! that are allowed, and [`Draw`] leaves those out.

use anyhow::{Context as _, ensure};
use pactum_test_kit::scale;
use sqlx::postgres::PgListener;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

use super::Way;
use super::program::{Answer, End, Guard, Part, Program, Sql};
use super::session::Session;
use super::world::World;
use crate::dice::Dice;

/// An order posts +5 and -5 at the commit, and each posting then stores the balance. Both are deferred, so that is 0 twice.
const TABLES: &str = "\
CREATE TABLE seen (what text); CREATE TABLE orders (id int); CREATE TABLE postings (amount int);
GRANT ALL ON seen, orders, postings TO tenant;
CREATE FUNCTION post() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO public.postings VALUES (5); INSERT INTO public.postings VALUES (-5); RETURN NULL;
END $$;
CREATE FUNCTION balance() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO public.seen SELECT concat_ws(' ', 'balance', sum(amount), current_user, current_setting('work_mem'))
      FROM public.postings;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER post AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION post();
CREATE CONSTRAINT TRIGGER balance AFTER INSERT ON postings INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION balance()";

/// The time limits are last, because the sessions of `at_commit` have Pactum's.
const SETTINGS: [(&str, &str); 7] = [
    ("app.tenant", "bob"),
    ("role", "tenant"),
    ("work_mem", "5MB"),
    ("application_name", "checkout"),
    ("client_min_messages", "error"),
    ("statement_timeout", "70min"),
    ("lock_timeout", "80min"),
];

/// Texts that would end the transaction. The cursor of a raw connection stops only the first.
const ENDINGS: [&str; 5] = [
    "COMMIT",
    "CLOSE ALL; COMMIT",
    "CLOSE ALL; /* /* */ */ END AND CHAIN",
    "ROLLBACK AND CHAIN; INSERT INTO seen VALUES ('alone'); COMMIT",
    "SELECT E'\\'', $a$;$a$; CLOSE ALL; COMMIT; BEGIN",
];

/// Runs the programs on this way. `PACTUM_SEED_BASE` is the first seed.
///
/// # Panics
/// A branch differs from a transaction.
pub async fn ordinary_transactions(way: Way) {
    let mut world = World::start(way).await.expect("the way starts");
    let mut plain = Vec::new();
    let databases = if matches!(way, Way::MariaDb | Way::Journal) { 1 } else { 2 };
    for url in &world.databases.urls[..databases] {
        plain.push(Plain::set_up(&world.login.url(url)).await.expect("the tables are made"));
    }
    let first = super::seed_base();
    for seed in first..first + scale(60, 2000) {
        let (program, is_refused) = Draw { dice: Dice::new(seed), way }.program(databases);
        let compared = compare(&mut world, &mut plain, &program, is_refused).await;
        if let Err(error) = compared.with_context(|| format!("seed {seed}: {:#?}", texts(&program))) {
            world.fail(&error);
        }
    }
}

fn texts(program: &Program) -> Vec<(usize, &str)> {
    program
        .parts
        .iter()
        .flat_map(|part| part.statements.iter().map(|sql| (part.database, &*sql.text)))
        .collect()
}

async fn compare(
    world: &mut World,
    plain: &mut [Plain],
    program: &Program,
    is_refused: bool,
) -> anyhow::Result<()> {
    let commits = !is_refused && run_plainly(plain, program).await?;
    let mut expected = take_effects(plain).await?;
    let answer = world.run(program, &[]).await?.answer;
    world.databases.settled().await?;
    let effects = take_effects(plain).await?;

    let notifies = expected.iter().any(|effect| effect.ends_with("heard"));
    let cannot_be_prepared =
        notifies && matches!(&answer, Answer::Failed(why) if why.contains("cannot PREPARE"));
    if commits && !cannot_be_prepared {
        ensure!(answer == Answer::Committed, "a transaction commits, but the answer is {answer:?}");
    } else {
        ensure!(matches!(answer, Answer::Failed(_)), "it must fail, but the answer is {answer:?}");
        expected.clear();
    }
    ensure!(effects == expected, "a transaction gives {expected:#?}, but a branch {effects:#?}");
    Ok(())
}

/// Returns whether it has committed in all databases.
async fn run_plainly(plain: &[Plain], program: &Program) -> anyhow::Result<bool> {
    let mut commits = !program.fails;
    for part in &program.parts {
        let mut connection = PgConnection::connect(&plain[part.database].url).await?;
        let mut session = Session::Postgres(&mut connection);
        session.send("BEGIN").await?;
        for sql in &part.statements {
            commits &= session.perform(sql).await.is_ok();
        }
        // The COMMIT of a failed transaction reports no error.
        commits &= session.send("SELECT; COMMIT").await.is_ok();
        connection.close().await?;
    }
    Ok(commits)
}

/// The rows and notifications since the last call.
async fn take_effects(plain: &mut [Plain]) -> anyhow::Result<Vec<String>> {
    let mut effects = Vec::new();
    for (place, Plain { listener, .. }) in plain.iter_mut().enumerate() {
        let take = "WITH orders AS (DELETE FROM orders), postings AS (DELETE FROM postings) DELETE FROM seen RETURNING what";
        let mut found: Vec<String> = sqlx::query_scalar(take).fetch_all(&mut *listener).await?;
        // Notifications arrive in the order of their commits.
        sqlx::raw_sql("NOTIFY news, 'end'").execute(&mut *listener).await?;
        while listener.recv().await?.payload() != "end" {
            found.push(String::from("heard"));
        }
        found.sort();
        effects.extend(found.iter().map(|effect| format!("{place}: {effect}")));
    }
    Ok(effects)
}

/// A database, without Pactum.
struct Plain {
    url: String,
    listener: PgListener,
}

impl Plain {
    async fn set_up(url: &str) -> anyhow::Result<Self> {
        let mut listener = PgListener::connect(url).await?;
        sqlx::raw_sql(AssertSqlSafe(TABLES)).execute(&mut listener).await?;
        listener.listen("news").await?;
        Ok(Self { url: url.to_owned(), listener })
    }
}

struct Draw {
    dice: Dice,
    way: Way,
}

impl Draw {
    /// Whether Pactum reads each statement, so that there is no guard cursor.
    fn is_seen(&self) -> bool {
        matches!(self.way, Way::Handle | Way::Gateway | Way::Python)
    }

    /// Returns a program, and whether it breaks a rule of Pactum.
    fn program(&mut self, databases: usize) -> (Program, bool) {
        let (root, count) = (self.dice.place(databases), 1 + self.dice.place(databases));
        let (fails, is_refused) = (self.dice.chance(8), !self.way.declares() && self.dice.chance(12));
        // The other database may be prepared by the time that this one fails.
        let fails_at_commit = self.dice.chance(30).then(|| self.dice.place(count));
        // At the gateway, the root is prepared in vain only if the other branch does not come to its COMMIT.
        let forgets = self.way == Way::Gateway && count == 2 && self.dice.chance(30);
        let mut parts = Vec::new();
        for place in 0..count {
            // At the gateway, a called service is told that its COMMIT has succeeded.
            let is_told_of_abort = place == 0 || self.way != Way::Gateway;
            let aborts = fails || is_refused || forgets || fails_at_commit.is_some();
            let fails_here = fails_at_commit == Some(place);
            let mut statements = if place == 0 && !fails_here && self.dice.chance(15) {
                vec![Sql::new("SELECT pg_notify('news', '')")]
            } else {
                self.work(aborts && is_told_of_abort)
            };
            statements.extend(fails_here.then(|| Sql::new("INSERT INTO once VALUES (1), (1)")));
            let end = if forgets && place == 1 { End::Forget } else { End::Drop };
            parts.push(Part { end, ..Part::new((root + place) % databases, statements) });
        }
        if is_refused {
            let endings = &ENDINGS[..if self.is_seen() { ENDINGS.len() } else { 1 }];
            // At the gateway, a COMMIT of its own is the right way to end.
            let ending = self.dice.pick(&endings[usize::from(self.way == Way::Gateway)..]);
            parts[self.dice.place(count)].statements.push(Sql::new(*ending));
        }
        (Program { fails, ..Program::new(parts) }, is_refused || forgets)
    }

    /// `keeps_settings`: whether the session's settings are not reset at the end.
    fn work(&mut self, keeps_settings: bool) -> Vec<Sql> {
        let settings = &SETTINGS[..SETTINGS.len() - if self.way.declares() { 2 } else { 0 }];
        let (mut statements, mut changed) = (self.before_first_query(), Vec::new());
        let mut savepoints = 0;
        for number in 0..=self.dice.below(7) {
            let (name, value) = *self.dice.pick(settings);
            let kinds = if self.way.declares() { 4 } else { 11 };
            let text = match self.dice.below(kinds) {
                0 => format!("SELECT set_config('{name}', '{value}', true)"),
                1 => {
                    changed.push(name);
                    format!("SELECT set_config('{name}', '{value}', false)")
                }
                2 => String::from("INSERT INTO orders VALUES (1)"),
                3 => look(number, settings),
                4 => format!("SET LOCAL {name} = '{value}'"),
                5 => {
                    changed.push(name);
                    format!("SET {name} = '{value}'")
                }
                6 => {
                    savepoints += 1;
                    format!("SAVEPOINT mine_{savepoints}")
                }
                7 if savepoints > 0 => {
                    savepoints = 1 + self.dice.below(savepoints);
                    format!("ROLLBACK TO mine_{savepoints}")
                }
                7 | 8 => {
                    statements.push(Sql::new(format!("DECLARE rows_{number} CURSOR FOR SELECT 1")));
                    format!("MOVE rows_{number}")
                }
                9 => String::from(
                    *self.dice.pick(&["SET CONSTRAINTS ALL DEFERRED", "SELECT 'a; COMMIT' -- ; END"]),
                ),
                _ => {
                    statements.push(Sql::new("SELECT 1 / 0").guard(Guard::Savepoint));
                    continue;
                }
            };
            statements.push(Sql::new(text));
        }
        statements.push(Sql::new(look(99, settings)));
        let reset = |name| Sql::new(format!("SELECT set_config('{name}', NULL, false)"));
        statements.extend(changed.into_iter().filter(|_| !keeps_settings).map(reset));
        statements
    }

    /// Statements that must come before the snapshot, and those that may come between them.
    fn before_first_query(&mut self) -> Vec<Sql> {
        let level = self.dice.pick(&["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]);
        let level = format!("SET TRANSACTION ISOLATION LEVEL {level}");
        let (lock, setting) =
            ("LOCK TABLE orders IN SHARE ROW EXCLUSIVE MODE", "SET LOCAL app.tenant = 'ann'");
        let choice = match (self.is_seen(), self.way.declares()) {
            (true, _) => vec![setting, &level, "SET CONSTRAINTS ALL DEFERRED", lock],
            (false, false) => vec![setting, lock],
            (false, true) => Vec::new(),
        };
        choice.into_iter().filter(|_| self.dice.chance(35)).map(Sql::new).collect()
    }
}

/// A statement that stores what it sees of its session.
fn look(number: u64, settings: &[(&str, &str)]) -> String {
    let names = settings.iter().map(|(name, _)| *name).chain(["transaction_isolation"]);
    let values: Vec<_> = names.map(|name| format!("coalesce(current_setting('{name}', true), '')")).collect();
    format!("INSERT INTO seen SELECT concat_ws('|', {number}, current_user, {})", values.join(", "))
}
