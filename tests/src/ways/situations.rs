//! What users have done or met. Each situation is written once, and runs on each way that can express it.

use std::fmt::Write as _;

use anyhow::{Context as _, bail};
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::postgres;

use super::Way;
use super::events::Event;
use super::program::{Answer, End, Flaw, Guard, Part, Program, Sql};
use super::world::World;

/// How a program ends.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Commits,
    /// With an error that has one of these texts. Ways have their own words for the same reason.
    Fails(&'static [&'static str]),
}
use Ending::{Commits, Fails};

const DUPLICATE: Ending = Fails(&["once_id_key"]);
const NOT_HANDED_OVER: Ending = Fails(&[
    "without enlist()",
    "before its work was done",
    "had not committed",
    "future was dropped",
    "was not named",
]);

/// The ways with their own code for sessions and pools, and one of the adapters for other drivers.
const DISTINCT: [Way; 8] = [
    Way::Connection,
    Way::AtCommit,
    Way::LastBranch,
    Way::MariaDb,
    Way::Python,
    Way::TokioPostgres,
    Way::Gateway,
    Way::Owned,
];

struct Situation {
    title: &'static str,
    /// Programs that run one after the other, and how each ends. Their rows must be those of local transactions.
    runs: Vec<(Program, Ending)>,
    /// Programs that then run at once, and all commit.
    together: Vec<Program>,
    event: Option<Event>,
    /// It takes many transactions, so only the [`DISTINCT`] ways always run it.
    is_costly: bool,
    /// The way on which it cannot happen, and why.
    not_on: Option<(Way, &'static str)>,
}

fn all() -> Vec<Situation> {
    let costly = of_sessions().into_iter().chain(of_crowds()).map(|it| Situation { is_costly: true, ..it });
    of_programs().into_iter().chain(costly).chain(of_events()).collect()
}

fn of(title: &'static str, runs: &[(Program, Ending)]) -> Situation {
    Situation {
        title,
        runs: runs.to_vec(),
        together: Vec::new(),
        event: None,
        is_costly: false,
        not_on: None,
    }
}

fn of_programs() -> Vec<Situation> {
    let transfer = || Program::transfer(1);
    let double = || Sql::new("UPDATE items SET amount = amount * 2 WHERE id = 1").rows(1);
    let in_both = |program: Program, part: &dyn Fn(usize) -> Part| program.and(part(0)).and(part(1));
    let second = |end| move |database| Part { end, ..Part::new(database, [double()]) };
    let mut enlisted = transfer();
    enlisted.parts.iter_mut().for_each(|part| part.end = End::Enlist);
    let many = (0..12).fold(transfer(), |program, _| in_both(program, &second(End::Drop)));
    let fails = |database, guard| Part::new(database, [Sql::insert(1).guard(guard)]);
    let left = in_both(transfer(), &|database| Part { end: End::Leave, ..fails(database, Guard::Caught) });
    let declared = || Part { declared: true, ..Part::new(0, [double()]) };
    let add = Part::new(0, [Sql::new("UPDATE items SET amount = amount + 3")]);
    let conflict = |id, database| {
        Program::transfer(id).and(Part::new(database, [Sql::new("SELECT conflict()").guard(Guard::Conflict)]))
    };
    let alone = |database, sql| Program::new([Part::new(database, [sql])]);
    let reads = |database: usize| {
        alone(1 - database, Sql::insert(1)).and(Part::new(database, [Sql::new("SELECT id FROM items")]))
    };
    let only_left = |database| Part { end: End::Leave, ..Part::new(database, [Sql::insert(2)]) };
    let forgotten = |database| Part { end: End::Forget, ..Part::new(database, [Sql::insert(2)]) };
    let not_handed_over = [0, 1].into_iter().flat_map(|database| {
        let other = alone(1 - database, Sql::insert(1));
        [other, transfer(), Program::new([])]
            .map(|program| (program.and(forgotten(database)), NOT_HANDED_OVER))
    });
    vec![
        of("a transfer", &[(transfer(), Commits)]),
        of("only one database is used", &[0, 1].map(|database| (alone(database, Sql::insert(1)), Commits))),
        of("one database is only read", &[(reads(0), Commits), (reads(1), Commits)]),
        of("work is begun and not handed over", &not_handed_over.collect::<Vec<_>>()),
        of("the program returns an error", &[(Flaw::Error.transfer(1), Fails(&["the program fails"]))]),
        of("a statement changes no row", &[(Flaw::WrongCount.transfer(1), Fails(&["0 rows"]))]),
        of("a deferred constraint fails", &[(Flaw::DeferredConstraint.transfer(1), DUPLICATE)]),
        of("a lease was lost", &[(Flaw::LostLease.transfer(1), Fails(&["lease"]))]),
        of(
            "a failed statement is ignored",
            &[(
                transfer().and(fails(0, Guard::Caught)),
                Fails(&["transaction is aborted", "statement had failed", "after a failed one"]),
            )],
        ),
        of(
            "a savepoint undoes a failed statement",
            &[(in_both(transfer(), &|at| fails(at, Guard::Savepoint)), Commits)],
        ),
        of(
            "a second `begin` changes a row of the first",
            &[(in_both(transfer(), &second(End::Drop)), Commits)],
        ),
        of("the same after `enlist`", &[(in_both(enlisted, &second(End::Enlist)), Commits)]),
        of("more begins than the pool has connections", &[(many, Commits)]),
        of(
            "the only `begin` of a database is left",
            &[(alone(0, Sql::insert(1)).and(only_left(1)), Commits), (Program::new([only_left(0)]), Commits)],
        ),
        of("a second `begin` is left", &[(in_both(transfer(), &second(End::Leave)), Commits)]),
        of("the same after it failed, and a third follows", &[(in_both(left, &second(End::Drop)), Commits)]),
        of("`at_commit` changes a row of a `begin`", &[(transfer().and(declared()), Commits)]),
        of("a `begin` follows `at_commit`", &[(transfer().and(declared()).and(add), Commits)]),
        of(
            "a conflict is wrapped by anyhow, and repeated",
            &[(conflict(1, 0), Commits), (conflict(2, 1), Commits)],
        ),
    ]
}

fn of_sessions() -> Vec<Situation> {
    let set = |id, name, is_local| {
        let mut program = Program::transfer(id);
        let set = Sql::new(format!("SELECT set_config('{name}', 'tenant', {is_local})"));
        program.parts[0].statements.insert(0, set);
        program
    };
    // The first database prepares, and the second refuses to.
    let refused = |program: Program| {
        (program.and(Part::new(1, [Sql::new("INSERT INTO once VALUES (1), (1)")])), DUPLICATE)
    };
    // More than a pool has connections. The role `tenant` may not use `tries`.
    let checked = |id| Program::transfer(id).and(Part::new(0, [Sql::new("SELECT last_value FROM tries")]));
    let followed =
        |first| [first].into_iter().chain((2..14).map(|id| (checked(id), Commits))).collect::<Vec<_>>();
    let no_role = "an XA branch belongs to no role";
    vec![
        of("`search_path` is set in a branch that aborts", &followed(refused(set(1, "search_path", false))))
            .not_on(Way::MariaDb, "it needs a deferred constraint, which MariaDB does not have"),
        of("the same with `SET ROLE`", &followed(refused(set(1, "role", false))))
            .not_on(Way::MariaDb, no_role),
        of("work under `SET LOCAL ROLE`", &[refused(set(1, "role", true)), (set(1, "role", true), Commits)])
            .not_on(Way::MariaDb, no_role),
    ]
}

fn of_crowds() -> Vec<Situation> {
    let opposed = |title, count: u64, program: fn(u64) -> Program| {
        let turned = |id| {
            let mut program = program(id);
            program.parts.rotate_left(usize::from(u64::is_multiple_of(id, 2)));
            program
        };
        Situation { together: (1..=count).map(turned).collect(), ..of(title, &[]) }
    };
    let inserts = |id| Program::new([0, 1].map(|database| Part::new(database, [Sql::insert(id)])));
    vec![
        opposed("transfers in opposite order need the same rows", 4, Program::transfer),
        opposed("transfers in opposite order use up both pools", 22, inserts)
            .not_on(Way::Gateway, "the gateway does not see the pools of its clients"),
    ]
}

fn of_events() -> Vec<Situation> {
    let of = |title, event| Situation { event: Some(event), ..of(title, &[]) };
    let no_pooler = "it needs a pooler, and the tests start none for MariaDB";
    let no_standby = "it needs a standby, and the tests start none of MariaDB";
    vec![
        of("columns get wider types between two runs", Event::WiderColumns),
        of("the login has shorter time limits", Event::ShorterLimits),
        of("the password changes", Event::NewPassword),
        of("a branch is left to a process with another login", Event::NewLogin),
        of("two databases have one name", Event::Twin),
        of("a firewall drops idle connections", Event::Firewall),
        of("a pooler in session mode", Event::SessionPooler).not_on(Way::MariaDb, no_pooler),
        of("a pooler in transaction mode is refused", Event::TransactionPooler)
            .not_on(Way::MariaDb, no_pooler),
        of("PREPARE warns that the standby may lack it", Event::CancelledWait)
            .not_on(Way::MariaDb, no_standby),
        of("the address leads to a standby for a while", Event::Switchover).not_on(Way::MariaDb, no_standby),
        of("a failover loses a finished commit, which is reported", Event::LossyFailover)
            .not_on(Way::MariaDb, no_standby),
    ]
}

impl Situation {
    fn not_on(self, way: Way, why: &'static str) -> Self {
        Self { not_on: Some((way, why)), ..self }
    }

    fn needs_full_scale(&self, way: Way) -> bool {
        self.event.is_some_and(Event::is_slow) || (self.is_costly && !DISTINCT.contains(&way))
    }

    /// Why it does not apply to this way.
    fn excuse(&self, way: Way) -> Option<&'static str> {
        let own = self.not_on.filter(|(not_on, _)| *not_on == way).map(|(_, why)| why);
        let own = own.or_else(|| way.lacks_repetition().filter(|_| !self.together.is_empty()));
        own.or_else(|| self.runs.iter().find_map(|(program, _)| way.lacks(program)))
    }

    async fn run(&self, world: &mut World, server: &PostgresServer) -> anyhow::Result<()> {
        world.databases.send("DELETE FROM items WHERE id <> 0").await?;
        for (program, ending) in &self.runs {
            match (world.compare(program).await?, ending) {
                (Answer::Committed, Commits) => {}
                (Answer::Failed(why), Fails(reasons))
                    if reasons.iter().any(|reason| why.contains(reason)) => {}
                (answer, _) => bail!("the answer is {answer:?}, and should be {ending:?}"),
            }
        }
        if !self.together.is_empty() {
            world.commit_together(self.together.clone()).await?;
        }
        if let Some(event) = self.event {
            event.happen(world, server).await?;
        }
        Ok(())
    }
}

/// Runs the situations that apply to the way. Some run only at full scale.
///
/// # Panics
/// One ends otherwise than it should.
pub async fn situations(way: Way) {
    let own = pactum_test_kit::scale(false, true).then(|| postgres::own(&[]));
    let server = own.as_ref().unwrap_or_else(|| postgres::shared());
    let mut world = World::start_on(way, server).await.expect("the way starts");
    let runs = |situation: &&Situation| {
        situation.excuse(way).is_none() && (own.is_some() || !situation.needs_full_scale(way))
    };
    let mut had_last_branch = None;
    for situation in all().iter().filter(runs) {
        // The pooler's login is the superuser, who may write the log on each way.
        if way.is_embedded() && matches!(situation.event, Some(Event::SessionPooler)) {
            had_last_branch = Some(world.databases.had_last_branch().await);
        }
        if let Err(error) = situation.run(&mut world, server).await.context(situation.title) {
            world.fail(&error);
        }
        super::count("ways", "situations", 1);
    }
    if way.is_embedded() {
        let had = match had_last_branch {
            Some(had) => had,
            None => world.databases.had_last_branch().await,
        };
        assert_eq!(had.expect("the log answers"), way.has_last_branch());
    }
}

/// Which situations do not run on which ways, and why, in Markdown.
pub fn table() -> String {
    let mut excused: Vec<(_, Vec<_>, Vec<_>)> = Vec::new();
    for situation in all() {
        for way in Way::ALL {
            let Some(excuse) = situation.excuse(way) else { continue };
            let place = excused.iter().position(|(other, ..)| *other == excuse).unwrap_or_else(|| {
                excused.push((excuse, Vec::new(), Vec::new()));
                excused.len() - 1
            });
            let (_, ways, situations) = &mut excused[place];
            for (list, title) in [(ways, way.title()), (situations, situation.title)] {
                if !list.contains(&title) {
                    list.push(title);
                }
            }
        }
    }
    let mut table = format!("| Ways | Left out, of {} situations | Because |\n|---|---|---|\n", all().len());
    for (excuse, ways, situations) in excused {
        writeln!(table, "| {} | {} | {excuse} |", ways.join("; "), situations.len()).ok();
    }
    table
}
