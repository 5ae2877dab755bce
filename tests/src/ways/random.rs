//! Seeded random programs have the effect that they have in plain local transactions.

use anyhow::Context as _;
use pactum_test_kit::scale;

use super::Way;
use super::program::{Answer, End, Guard, Part, Program, Sql};
use super::value::Value;
use super::world::World;
use crate::dice::Dice;

/// The schema changes after so many programs.
const ROUND: u64 = 10;

const COLUMNS: [&str; 6] = ["large", "price", "moment", "ratio", "note", "data"];

/// Runs random programs on the way, and compares their rows with those of local transactions. `PACTUM_SEED_BASE` is the first
/// seed.
///
/// # Panics
/// The rows or the answer differ.
pub async fn random_programs(way: Way) {
    let seeds = scale(2 * ROUND, 1000);
    let mut world = World::start(way).await.expect("the way starts");
    let base = super::seed_base();
    // The schema repeats after two rounds.
    let first = base - base % (2 * ROUND);
    for seed in first..first + seeds {
        match run(&mut world, way, seed).await.with_context(|| format!("seed {seed}")) {
            Ok(committed) => {
                super::count("ways", if committed { "programs_committed" } else { "programs_refused" }, 1);
            }
            Err(error) => world.fail(&error),
        }
    }
}

async fn run(world: &mut World, way: Way, seed: u64) -> anyhow::Result<bool> {
    if seed.is_multiple_of(ROUND) {
        let is_wide = !seed.is_multiple_of(2 * ROUND);
        let change = if is_wide { "DROP COLUMN extra" } else { "ADD COLUMN extra INT" };
        world.databases.send(&format!("DELETE FROM items; ALTER TABLE items {change}")).await?;
        world.databases.set_columns(is_wide).await?;
    }
    let mut dice = Dice::new(seed);
    let mut programs = std::iter::repeat_with(|| program(&mut dice));
    let program = programs.find(|program| way.lacks(program).is_none()).expect("there is no end");
    Ok(world.compare(&program).await? == Answer::Committed)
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
    let sql = match dice.below(8) {
        0 | 1 => {
            let insert = format!(
                "INSERT INTO items (id, amount, {}) VALUES (?, 1, ?, ?, ?, ?, ?, ?)",
                COLUMNS.join(", ")
            );
            Sql::new(insert).values([Value::Integer(id.try_into().ok())].into_iter().chain(values(dice)))
        }
        2 => Sql::new(format!("UPDATE items SET amount = amount + {amount} WHERE id <= {id}")),
        3 => Sql::new(format!("UPDATE items SET amount = {amount} - amount WHERE id >= {id}")),
        4 => Sql::new(format!("DELETE FROM items WHERE id = {id} OR amount > 150")),
        5 => {
            let column = dice.place(COLUMNS.len());
            Sql::new(format!("UPDATE items SET {} = ?", COLUMNS[column]))
                .values([values(dice)[column].clone()])
        }
        // As text they would have another order.
        6 => Sql::new("UPDATE items SET amount = amount + 1 WHERE ? <= ?")
            .values([amount * 3, id * 40].map(|number| Value::Integer(number.try_into().ok()))),
        _ => Sql::new(format!("INSERT INTO items (id, amount) SELECT 100 + {amount}, count(*) FROM items")),
    };
    if declared || dice.chance(75) { sql } else { sql.guard(*dice.pick(&[Guard::Caught, Guard::Savepoint])) }
}

/// One for each of [`COLUMNS`]. Most of them are changed by a wrong type or wrong quotes.
fn values(dice: &mut Dice) -> [Value; 6] {
    fn one_of<T: Copy>(dice: &mut Dice, values: &[T]) -> Option<T> {
        dice.chance(85).then(|| *dice.pick(values))
    }
    let texts =
        ["", "NULL", "it's", r"\'; -- \", "$1 ? %s", " two\nlines ", "größe 🙂", "{\"a\", NULL}", "007"];
    let times = ["2031-05-06 12:34:56.789012", "1969-12-31 23:59:59", "2024-02-29 00:00:00"];
    let bytes: [&[u8]; 4] = [b"", b"\0", br"\x41'", b"\xff\xfe\0\n"];
    [
        Value::Integer(one_of(
            dice,
            &[0, -1, 7, 40_000, -40_000, i32::MIN.into(), i32::MAX.into(), i64::MIN],
        )),
        Value::Numeric(
            one_of(dice, &["1234567.89", "-0.0000000001", "20000000000000000001", "0"]).map(Into::into),
        ),
        Value::Time(one_of(dice, &times).map(Into::into)),
        Value::Float(one_of(dice, &[0.1 + 0.2, -0.0, 1e300, -1e-300, 16_777_217.0]).map(f64::to_bits)),
        Value::Text(one_of(dice, &texts).map(Into::into)),
        Value::Bytes(one_of(dice, &bytes).map(Into::into)),
    ]
}
