//! Heuristic outcomes as a table.

use pactum_terminal::text::one_line;

use super::table::{gid_end, render, short_gid, table};
use super::times::Times;
use super::view::HeuristicView;

/// The table of `heuristic list`. `names` has one for each row.
pub(crate) fn list(heuristics: &[HeuristicView], names: &[String], times: Times) -> String {
    let mut table = table(["TRANSACTION", "RESOURCE", "BRANCH", "ENDED", "DECISION", "RECORDED", "NAME"]);
    for (heuristic, name) in heuristics.iter().zip(names) {
        table.add_row([
            short_gid(heuristic.gid()),
            heuristic.resource.clone(),
            heuristic.branch.clone(),
            heuristic.outcome.as_deref().map_or("?", word).to_owned(),
            heuristic.decision.clone().unwrap_or_else(|| "none".to_owned()),
            heuristic.recorded_at.map_or_else(|| "-".to_owned(), |at| times.moment(at)),
            one_line(name),
        ]);
    }
    render(&table)
}

/// Shortens `heuristic_committed` to `committed`.
fn word(outcome: &str) -> &str {
    outcome.strip_prefix("heuristic_").unwrap_or(outcome)
}

/// The line below the table, with the next command.
pub(crate) fn footer(heuristics: &[HeuristicView], more: bool) -> String {
    match heuristics.first() {
        None => "no branch ended without the decision. Next: pactum tx list --in-doubt".to_owned(),
        Some(first) => format!(
            "{}{} shown. Correct the data in each database, then: pactum tx forget {} --reason \"...\"",
            heuristics.len(),
            if more { "+" } else { "" },
            gid_end(first.gid())
        ),
    }
}
