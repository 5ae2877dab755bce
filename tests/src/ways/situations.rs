//! What users have done. Each situation is written once, and runs on each way that can express it.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};

use super::Way;
use super::program::{End, Flaw, Guard, Part, Program, Sql};
use super::world::World;

/// Programs that run one after the other, and whether each commits. Their rows must be those of local transactions.
struct Situation {
    title: &'static str,
    runs: Vec<(Program, bool)>,
    /// The way on which it cannot happen, and why.
    not_on: Option<(Way, &'static str)>,
}

fn all() -> Vec<Situation> {
    let of = |title, runs: &[(Program, bool)]| Situation { title, runs: runs.to_vec(), not_on: None };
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
    let conflict = |id, database| {
        Program::transfer(id).and(Part::new(database, [Sql::new("SELECT conflict()").guard(Guard::Conflict)]))
    };
    // The first database prepares, and the second refuses to.
    let tenant = transfer()
        .and(Part::new(0, [Sql::new("SELECT set_config('search_path', 'tenant', false)")]))
        .and(Part::new(1, [Sql::new("INSERT INTO once VALUES (1), (1)")]));
    let after_tenant = (2..14).map(|id| (Program::transfer(id), true));
    vec![
        of("a transfer", &[(transfer(), true)]),
        of("the program returns an error", &[(Flaw::Error.transfer(1), false)]),
        of("a statement changes no row", &[(Flaw::WrongCount.transfer(1), false)]),
        of("a deferred constraint fails", &[(Flaw::DeferredConstraint.transfer(1), false)]),
        of("a lease was lost", &[(Flaw::LostLease.transfer(1), false)]),
        of("a failed statement is ignored", &[(transfer().and(fails(0, Guard::Caught)), false)]),
        of(
            "a savepoint undoes a failed statement",
            &[(in_both(transfer(), &|at| fails(at, Guard::Savepoint)), true)],
        ),
        of("a second `begin` changes a row of the first", &[(in_both(transfer(), &second(End::Drop)), true)]),
        of("the same after `enlist`", &[(in_both(enlisted, &second(End::Enlist)), true)]),
        of("more begins than the pool has connections", &[(many, true)]),
        of("a second `begin` is left", &[(in_both(transfer(), &second(End::Leave)), true)]),
        of("the same after it failed, and a third follows", &[(in_both(left, &second(End::Drop)), true)]),
        of("`at_commit` changes a row of a `begin`", &[(transfer().and(declared()), true)]),
        of(
            "a conflict is wrapped by anyhow, and repeated",
            &[(conflict(1, 0), true), (conflict(2, 1), true)],
        ),
        Situation {
            title: "`search_path` is set in a branch that aborts",
            runs: [(tenant, false)].into_iter().chain(after_tenant).collect(),
            not_on: Some((Way::MariaDb, "it needs a deferred constraint, which MariaDB does not have")),
        },
    ]
}

impl Situation {
    /// Why it does not apply to this way.
    fn excuse(&self, way: Way) -> Option<&'static str> {
        let own = self.not_on.filter(|(not_on, _)| *not_on == way).map(|(_, why)| why);
        own.or_else(|| self.runs.iter().find_map(|(program, _)| way.lacks(program)))
    }

    async fn run(&self, world: &mut World) -> anyhow::Result<()> {
        world.databases.send("DELETE FROM items WHERE id <> 0").await?;
        for (program, commits) in &self.runs {
            ensure!(world.compare(program).await? == *commits, "it should commit: {commits}");
        }
        Ok(())
    }
}

/// Runs all situations that apply to the way.
///
/// # Panics
/// One ends otherwise than it should.
pub async fn situations(way: Way) {
    let mut world = World::start(way).await.expect("the way starts");
    for situation in all().iter().filter(|situation| situation.excuse(way).is_none()) {
        if let Err(error) = situation.run(&mut world).await.context(situation.title) {
            world.fail(&error);
        }
        super::count("situations", 1);
    }
}

/// Which situation runs on which way, in Markdown.
pub fn table() -> String {
    let titles = Way::ALL.map(Way::title);
    let mut table = format!("| Situation | {} |\n|---|{}\n", titles.join(" | "), "---|".repeat(titles.len()));
    let mut excuses = Vec::new();
    for situation in all() {
        let cells = Way::ALL.map(|way| {
            let Some(excuse) = situation.excuse(way) else { return String::from("yes") };
            if !excuses.contains(&excuse) {
                excuses.push(excuse);
            }
            format!("({})", excuses.iter().take_while(|other| **other != excuse).count() + 1)
        });
        writeln!(table, "| {} | {} |", situation.title, cells.join(" | ")).ok();
    }
    table.push_str("\nA situation does not apply if:\n\n");
    for (place, excuse) in excuses.iter().enumerate() {
        writeln!(table, "{}. {excuse}", place + 1).ok();
    }
    table
}
