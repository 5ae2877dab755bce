//! Problems as text. `status`, `check`, `doctor` and `problem` describe a problem in the same words.

use pactum_terminal::text::one_line;

use super::table::{age, aligned, end_of, render, table};
use super::times::Times;
use super::view::{AffectedView, ProblemView, Severity};

/// The most transactions that are named for each problem in a list of problems.
const NAMED_MAX: usize = 3;

/// The problems as `pactum status` and `pactum problem list` print them: one paragraph for each.
pub(crate) fn list(problems: &[ProblemView], times: Times) -> String {
    let paragraphs = problems.iter().map(|problem| paragraph(problem, times));
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

/// Describes one problem in a few lines, under a heading with its severity and its id.
fn paragraph(problem: &ProblemView, times: Times) -> String {
    let since = |since| format!("{} ({} ago)", times.moment(since), age(problem.age()));
    let facts = [
        ("cause", Some(problem.cause.clone())),
        ("host", problem.host.clone()),
        ("since", problem.since.map(since)),
        ("transactions", transactions(problem)),
        ("next", Some(problem.next.clone())),
    ];

    let row = |(name, value): (&str, Option<String>)| Some(vec![format!("  {name}"), value?]);
    format!("{}  {}\n{}", level(problem), one_line(&problem.id), aligned(facts.into_iter().filter_map(row)))
}

/// The output of `pactum problem show`: the problem's description, and a table of the affected transactions that the
/// coordinator has listed.
pub(crate) fn page(problem: &ProblemView, times: Times) -> String {
    let paragraph = paragraph(problem, times);
    if problem.transactions.is_empty() {
        return paragraph;
    }

    let mut list = table(["TRANSACTION", "NAME", ""]);
    for one in &problem.transactions {
        let note = if one.branches_only { "only its prepared branches are known" } else { "" };
        list.add_row([one.gid.clone(), one_line(one.name.as_deref().unwrap_or_default()), note.to_owned()]);
    }
    format!("{paragraph}\n\n{}", render(&list))
}

/// Describes a problem in one line: its cause, followed by its host, age and number of transactions, if these are known.
pub(crate) fn sentence(problem: &ProblemView) -> String {
    let count = problem.transactions_affected;
    let facts = [
        problem.host.as_ref().map(|host| format!("at {host}")),
        problem.since.map(|_| format!("for {}", age(problem.age()))),
        (count > 0).then(|| format!("{count} {}", if count == 1 { "transaction" } else { "transactions" })),
    ];

    let facts: Vec<String> = facts.into_iter().flatten().collect();
    if facts.is_empty() { problem.cause.clone() } else { format!("{} ({})", problem.cause, facts.join(", ")) }
}

fn level(problem: &ProblemView) -> &'static str {
    match problem.severity {
        Severity::Ticket => "WARNING",
        Severity::Page => "CRITICAL",
    }
}

/// The number of transactions that a problem affects, followed by the names of the oldest. `None` if it affects none.
fn transactions(problem: &ProblemView) -> Option<String> {
    let count = problem.transactions_affected;
    let named: Vec<String> = problem.transactions.iter().take(NAMED_MAX).map(short_name).collect();
    match named.len() as u64 {
        0 => (count > 0).then(|| count.to_string()),
        shown if shown < count => Some(format!("{count}: {}, and {} more", named.join(", "), count - shown)),
        _ => Some(format!("{count}: {}", named.join(", "))),
    }
}

fn short_name(transaction: &AffectedView) -> String {
    let gid = end_of(&transaction.gid);
    match &transaction.name {
        Some(name) => format!("{gid} ({})", one_line(name)),
        None => gid,
    }
}
