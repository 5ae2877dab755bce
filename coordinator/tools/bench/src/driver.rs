//! What all benchmarks share: the order in which their cases are measured, and how a result is printed.
//!
//! A benchmark measures each of its *cases* (the variants that it compares) once in every *round*, and reports medians
//! over the rounds. The warm-up and the latencies of a single measurement are in `load/worker.rs`.

use pactum_terminal::table::{self, render};
use pactum_terminal::{Exit, Failure, Output};
use serde::Serialize;

/// The order of the cases within a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Every round begins with the first case.
    Fixed,
    /// Every second round runs backwards, so that a machine that gets slower or faster affects all cases alike.
    Alternating,
}

/// The indexes of the cases, in the order in which they are measured. The start of each round is announced on `output`,
/// after the text `prefix`.
pub fn turns(
    rounds: u32,
    cases: usize,
    order: Order,
    prefix: &str,
    output: &Output,
) -> impl Iterator<Item = usize> {
    (0..rounds as usize * cases).map(move |turn| {
        let (round, case) = (turn / cases + 1, turn % cases);
        if case == 0 {
            output.note(format_args!("{prefix}round {round} of {rounds}"));
        }
        if order == Order::Alternating && round % 2 == 0 { cases - 1 - case } else { case }
    })
}

/// The result of a benchmark. Its JSON output comes from its `Serialize` implementation.
pub trait Figures: Serialize + Sized {
    /// The figures as text for people.
    fn text(&self) -> String;

    /// How many transactions or branches went wrong. Unless this is 0, the command fails.
    fn errors(&self) -> u64;

    /// Prints the figures in the requested format, and returns the command's exit code.
    fn show(&self, output: &Output) -> Result<Exit, Failure> {
        if output.for_people() {
            output.text(self.text())?;
        } else {
            output.document(self)?;
        }
        Ok(if self.errors() == 0 { Exit::Ok } else { Exit::Failed })
    }
}

/// Renders rows as a table. Each cell is a pair of its column's heading and its text.
pub fn table<const N: usize>(rows: impl Iterator<Item = [(&'static str, String); N]>) -> String {
    let mut rendered = None;
    for row in rows {
        let table = rendered.get_or_insert_with(|| table::table(row.each_ref().map(|(heading, _)| *heading)));
        table.add_row(row.map(|(_, text)| text));
    }
    rendered.as_ref().map_or_default(render)
}

/// A figure with this many decimal places, or `-` if it was not measured.
pub fn decimal(figure: impl Into<Option<f64>>, places: usize) -> String {
    figure.into().map_or_else(|| "-".to_owned(), |figure| format!("{figure:.places$}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_takes_its_headings_from_its_cells() {
        let rows =
            [Some(1.25), None].into_iter().map(|rate| [("WHAT", "a".to_owned()), ("RATE", decimal(rate, 2))]);
        assert_eq!(table(rows), "WHAT  RATE\na     1.25\na     -");
    }
}
