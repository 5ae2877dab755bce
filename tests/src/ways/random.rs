//! Seeded random programs have the effect that they have in plain local transactions.

use anyhow::Context as _;

use super::Way;
use super::program::{End, Guard, Part, Program, Sql};
use super::world::World;
use crate::dice::Dice;

/// The schema changes after so many programs.
const ROUND: u64 = 10;

/// Runs random programs on the way, and compares their rows with those of local transactions.
///
/// # Panics
/// The rows or the answer differ.
pub async fn random_programs(way: Way) {
    let seeds = if super::is_full_scale() { 1000 } else { 40 };
    let mut world = World::start(way).await.expect("the way starts");
    for seed in 0..seeds {
        match run(&mut world, way, seed).await.with_context(|| format!("seed {seed}")) {
            Ok(committed) => {
                super::count(if committed { "programs_committed" } else { "programs_refused" }, 1);
            }
            Err(error) => world.fail(&error),
        }
    }
}

async fn run(world: &mut World, way: Way, seed: u64) -> anyhow::Result<bool> {
    if seed.is_multiple_of(ROUND) {
        let change =
            if seed.is_multiple_of(2 * ROUND) { "ADD COLUMN extra INT" } else { "DROP COLUMN extra" };
        world.databases.send(&format!("DELETE FROM items; ALTER TABLE items {change}")).await?;
    }
    let mut dice = Dice::new(seed);
    let mut programs = std::iter::repeat_with(|| program(&mut dice));
    let mut program = programs.find(|program| way.lacks(program).is_none()).expect("there is no end");
    // This decides the order in the local transactions.
    program.parts.iter_mut().for_each(|part| part.declared |= way == Way::AtCommit);
    world.compare(&program).await
}

fn program(dice: &mut Dice) -> Program {
    let parts: Vec<Part> = (0..=dice.below(5)).map(|_| part(dice)).collect();
    Program { fails: dice.chance(5), ..Program::new(parts) }
}

fn part(dice: &mut Dice) -> Part {
    let database = dice.place(2);
    let declared = database == 0 && dice.chance(20);
    let statements: Vec<Sql> = (0..=dice.below(3)).map(|_| statement(dice, declared)).collect();
    let end = if !declared && dice.chance(10) { End::Leave } else { *dice.pick(&[End::Enlist, End::Drop]) };
    Part { end, declared, ..Part::new(database, statements) }
}

/// There are few ids, so that statements meet the rows of earlier ones. An insert may fail.
fn statement(dice: &mut Dice, declared: bool) -> Sql {
    let (id, amount) = (dice.below(8), dice.below(100));
    let sql = match dice.below(6) {
        0 | 1 => Sql::insert(id),
        2 => Sql::new(format!("UPDATE items SET amount = amount + {amount} WHERE id <= {id}")),
        3 => Sql::new(format!("UPDATE items SET amount = {amount} - amount WHERE id >= {id}")),
        4 => Sql::new(format!("DELETE FROM items WHERE id = {id} OR amount > 150")),
        _ => Sql::new(format!("INSERT INTO items (id, amount) SELECT 100 + {amount}, count(*) FROM items")),
    };
    if declared || dice.chance(75) { sql } else { sql.guard(*dice.pick(&[Guard::Caught, Guard::Savepoint])) }
}
