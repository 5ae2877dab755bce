//! The page of `tx show`: the transaction, its branches as the coordinator and their databases see them, its steps, and
//! why it waits.

use std::fmt::Write as _;

use pactum_terminal::text::one_line;

use super::super::table::{aligned, render, table};
use super::super::times::{Times, length};
use super::super::view::{BranchView, FindingView, TransactionView};
use super::{next_attempt, standing};

/// The page without the helpful commands, which come from [`next`](super::next).
pub(crate) fn page(transaction: &TransactionView, times: Times) -> String {
    let mut text = head(transaction, times);
    text.push_str("\n\n");
    text.push_str(&branch_table(&transaction.branches));
    for branch in &transaction.branches {
        let told = details(branch, times);
        if !told.is_empty() {
            write_to(&mut text, format_args!("\n\n{} {}\n{}", branch.resource, branch.branch, aligned(told)));
        }
    }
    if !transaction.locks.is_empty() {
        write_to(&mut text, format_args!("\n\nlocks\n{}", locks(transaction, times)));
    }
    if !transaction.steps.is_empty() {
        write_to(&mut text, format_args!("\n\ncourse\n{}", course(transaction)));
    }
    if let Some(waits_for) = &transaction.waits_for {
        write_to(&mut text, format_args!("\n\nwaits for {}", one_line(waits_for)));
        // The sentence about a decided transaction has it already.
        if let Some(next) = next_attempt(transaction.next_attempt_in_ms)
            && !waits_for.contains("; next try ")
        {
            write_to(&mut text, format_args!("; next try {next}"));
        }
    }
    text
}

fn head(transaction: &TransactionView, times: Times) -> String {
    let mut text = transaction.gid.clone();
    if !transaction.name.is_empty() {
        write_to(&mut text, format_args!("  {}", one_line(&transaction.name)));
    }
    for (key, value) in &transaction.labels {
        write_to(&mut text, format_args!("  {}={}", one_line(key), one_line(value)));
    }
    write_to(
        &mut text,
        format_args!("\n  {}  age {}", transaction.state.to_uppercase(), times.age(transaction.age_ms)),
    );
    if let Some(at) = transaction.decided_at {
        write_to(&mut text, format_args!("  decided {}", times.moment(at)));
    }
    if let Some(left) = transaction.time_left_ms {
        write_to(&mut text, format_args!("  deadline in {}", length(left)));
    }
    if let Some(driver) = &transaction.driven_by {
        write_to(&mut text, format_args!("\n  driven by {driver}"));
    }
    if let Some(abort) = &transaction.abort {
        write_to(&mut text, format_args!("\n  aborted: {} ({})", one_line(&abort.message), abort.kind));
    }
    if let Some(heuristic) = &transaction.heuristic {
        write_to(&mut text, format_args!("\n  branches ended against the decision: {heuristic}"));
    }
    text
}

fn branch_table(branches: &[BranchView]) -> String {
    let mut table =
        table(["BRANCH", "RESOURCE", "VOTE", "HERE", "IN ITS DATABASE", "TRIES", "NEXT TRY", "ATTACHED"]);
    for branch in branches {
        let dash = || "-".to_owned();
        table.add_row([
            branch.branch.clone(),
            branch.resource.clone(),
            branch.vote.clone().map_or_else(dash, |vote| vote.to_uppercase()),
            standing(branch).to_owned(),
            there(branch),
            branch.attempts.to_string(),
            next_attempt(branch.next_attempt_in_ms).unwrap_or_else(dash),
            if branch.attached { "yes" } else { "no" }.to_owned(),
        ]);
    }
    render(&table)
}

/// What it waits for, and who waits for it.
fn locks(transaction: &TransactionView, times: Times) -> String {
    let rows = transaction.locks.iter().map(|lock| {
        let holder = lock.holder.as_ref().or(lock.holder_session.as_ref()).map_or("unknown", String::as_str);
        let (what, who) = if lock.waiting == transaction.gid {
            ("waits for", holder)
        } else {
            ("is waited for by", lock.waiting.as_str())
        };
        vec![
            format!("  {}", lock.resource),
            what.to_owned(),
            one_line(who),
            format!("for {}", times.age(lock.known_for_ms)),
        ]
    });
    aligned(rows)
}

/// The state of the branch in its database. If there was no answer, the branch is never shown as gone.
fn there(branch: &BranchView) -> String {
    let Some(report) = &branch.report else { return "not asked".to_owned() };
    let Some(finding) = report.finding.as_ref().filter(|_| report.answered) else {
        return "no answer".to_owned();
    };
    match finding.presence.as_str() {
        "committed" => "gone, committed".to_owned(),
        "aborted" => "gone, aborted".to_owned(),
        "unknown" | "unspecified" => "cannot be determined".to_owned(),
        other => other.to_owned(),
    }
}

/// Further facts about a branch, one per line.
fn details(branch: &BranchView, times: Times) -> Vec<Vec<String>> {
    let mut told = Vec::new();
    let mut tell = |name: &str, value: String| told.push(vec![format!("  {name}"), one_line(&value)]);
    if let Some(error) = &branch.last_error {
        tell("last error", error.clone());
    }
    if let Some(evidence) = &branch.evidence {
        let anchor = branch.evidence_anchor.as_ref().map_or_default(|anchor| format!(" ({anchor})"));
        tell("evidence", format!("{evidence}{anchor}"));
    }
    let Some(report) = &branch.report else { return told };
    if let Some(problem) = &report.problem {
        tell("its database", format!("state unknown: {problem}"));
    } else if !report.answered {
        tell("its database", "state unknown: no participant answered".to_owned());
    }
    if let Some(finding) = report.finding.as_ref().filter(|_| report.answered) {
        if let (Some(found), Some(voted)) = (&finding.evidence, &branch.evidence)
            && found != voted
        {
            tell("found there", format!("another execution: {found}"));
        }
        holds(finding, times, &mut tell);
    }
    told
}

/// The locks that a branch holds in its database, and what they block.
fn holds(finding: &FindingView, times: Times, tell: &mut impl FnMut(&str, String)) {
    if finding.presence == "prepared" {
        let since = finding.prepared_for_ms.map_or_default(|ms| format!(" for {}", times.age(ms)));
        let locks = match finding.locks {
            // Participants that cannot count locks report none.
            0 => "an unknown number of locks".to_owned(),
            1 => "1 lock".to_owned(),
            count => format!("{count} locks"),
        };
        tell("holds", format!("{locks}, prepared{since}"));
    }
    if finding.pinned_transactions > 0 {
        tell("pins", format!("{} transactions that cannot be cleaned up", finding.pinned_transactions));
    }
    for session in &finding.blocked {
        let application = match session.application.as_str() {
            "" => String::new(),
            name => format!(" ({name})"),
        };
        tell(
            "blocks",
            format!("pid {} of {}{application} for {}", session.pid, session.user, length(session.waits_ms)),
        );
    }
    if let Some(note) = &finding.note {
        tell("note", note.clone());
    }
}

/// The transaction's steps, one per line.
fn course(transaction: &TransactionView) -> String {
    let resource = |branch: &str| {
        let of = transaction.branches.iter().find(|known| known.branch == branch);
        of.map_or_else(|| branch.to_owned(), |known| known.resource.clone())
    };
    aligned(transaction.steps.iter().map(|step| {
        vec![
            format!("  {}", length(step.at_ms)),
            step.step.clone(),
            step.branch.as_deref().map_or_default(resource),
            step.detail.as_deref().map_or_default(one_line),
        ]
    }))
}

fn write_to(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    text.write_fmt(arguments).expect("writing to a string never fails");
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::super::super::view::ReportView;
    use super::super::sample;
    use super::*;

    fn shown(transaction: &TransactionView) -> String {
        page(transaction, Times::new(None, Timestamp::UNIX_EPOCH))
    }

    #[test]
    fn a_page_says_what_it_waits_for_and_what_each_database_says() {
        let mut transaction = sample::transaction("committing");
        transaction.branches[1].report = Some(sample::report("prepared"));
        let text = shown(&transaction);
        assert!(text.ends_with("waits for bank-b: not attached; next try in 8.0s"), "{text}");
        assert!(text.contains("holds  2 locks, prepared for 6m12s"), "{text}");
        transaction.branches[1].report.as_mut().unwrap().finding.as_mut().unwrap().locks = 0;
        let text = shown(&transaction);
        assert!(text.contains("holds  an unknown number of locks, prepared"), "{text}");
    }

    /// If a participant does not answer, nothing is known about its branch.
    #[test]
    fn silence_is_never_shown_as_gone() {
        let silent = ReportView { answered: false, problem: None, finding: None };
        // A finding does not count if the participant did not answer.
        let confused = ReportView { answered: false, ..sample::report("committed") };
        for report in [silent, confused] {
            let mut transaction = sample::transaction("committing");
            transaction.branches[1].report = Some(report);
            let text = shown(&transaction);
            assert!(text.contains("no answer") && text.contains("no participant answered"), "{text}");
            assert!(!text.contains("gone"), "{text}");
        }
        let mut transaction = sample::transaction("committing");
        transaction.branches[1].report = Some(sample::report("unknown"));
        assert!(!shown(&transaction).contains("gone"), "it cannot be told");
    }

    #[test]
    fn another_execution_than_the_one_that_voted_is_pointed_out() {
        let mut transaction = sample::transaction("committing");
        transaction.branches[1].evidence = Some("770".into());
        transaction.branches[1].report = Some(sample::report("prepared"));
        assert!(shown(&transaction).contains("another execution: 771"), "{}", shown(&transaction));
    }
}
