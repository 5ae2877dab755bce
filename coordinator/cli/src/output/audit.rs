//! The audit as a table.

use std::fmt::Write as _;

use super::table::{cut, end_of, render, table};
use super::times::Times;
use super::view::AuditEntryView;

/// The most characters of a free text in the table. `-o json` prints all of it.
const TEXT: usize = 48;

/// The table of `audit list`, in the order given.
pub(crate) fn list(entries: &[AuditEntryView], times: Times) -> String {
    let mut table = table(["NO", "WHEN", "WHO", "ACT", "TARGET", "ENTRY", "REASON OR RESULT"]);
    for entry in entries {
        let begun = entry.begun.map_or_default(|begun| format!(" of {begun}"));
        table.add_row([
            entry.number.to_string(),
            entry.at.map_or_else(|| entry.at_microseconds.to_string(), |at| times.moment(at)),
            entry.who.clone(),
            entry.act.clone(),
            target(&entry.target),
            format!("{}{begun}", entry.kind),
            cut(if entry.result.is_empty() { &entry.reason } else { &entry.result }, TEXT),
        ]);
    }
    render(&table)
}

/// Shortens a gid to its end, which is enough for other commands. Names stay as they are.
fn target(target: &str) -> String {
    let mut words = target.split_whitespace();
    let Some(first) = words.next() else { return "-".to_owned() };
    let mut text = match end_of(first) {
        end if end == first => end,
        end => format!("..{end}"),
    };
    for word in words {
        write!(text, " {word}").expect("writing to a string never fails");
    }
    cut(&text, TEXT)
}
