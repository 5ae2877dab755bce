//! Prepared branches as a table.

use std::fmt::Write as _;

use super::table::{aligned, render, short_gid, table};
use super::times::Times;
use super::view::{PreparedBranchView, PreparedView};

/// The number of a prepared branch's locks, for a table. It is 0 if they could not be counted.
pub(crate) fn locks(count: usize) -> String {
    if count == 0 { "?".to_owned() } else { count.to_string() }
}

/// The table of `quarantine list`. Below it is an explanation for each stuck branch.
pub(crate) fn list(prepared: &PreparedView, times: Times) -> String {
    let mut table = table(["RESOURCE", "TRANSACTION", "BRANCH", "PREPARED", "LOCKS", "VERDICT"]);
    for branch in &prepared.branches {
        table.add_row([
            branch.resource.clone(),
            short_gid(branch.gid()),
            branch.branch.clone(),
            branch.finding.prepared_for_ms.map_or_else(|| "-".to_owned(), |ms| times.age(ms)),
            locks(branch.finding.locks as usize),
            branch.verdict.clone(),
        ]);
    }
    let mut text = render(&table);
    let told = prepared.branches.iter().filter_map(|branch| {
        let explanation = branch.explanation.as_deref()?;
        Some(vec![format!("  {}", short_gid(branch.gid())), branch.resource.clone(), explanation.to_owned()])
    });
    let told = aligned(told);
    if !told.is_empty() {
        write!(text, "\n\n{told}").expect("writing to a string never fails");
    }
    text
}

/// The line below the table, with the next command.
pub(crate) fn footer(prepared: &PreparedView, all: bool) -> String {
    let count = |verdict: &str| prepared.branches.iter().filter(|branch| branch.verdict == verdict).count();
    let quarantined = prepared.branches.iter().find(|branch| branch.verdict == "quarantined");
    if let Some(branch) = quarantined {
        return format!(
            "{} quarantined, {} orphaned. Compare the databases; then: {} | {}",
            count("quarantined"),
            count("orphan"),
            overrule(branch),
            release(branch)
        );
    }
    match (count("orphan"), prepared.branches.len()) {
        (0, 0) if all => format!("no branch is prepared {OF_CONNECTED}"),
        (0, 0) => format!("no branch is stuck {OF_CONNECTED}. Next: pactum tx list --stuck"),
        (0, shown) => format!("{shown} prepared, none stuck. Next: pactum tx list --in-doubt"),
        (orphans, _) => format!(
            "{orphans} orphaned: their participants roll them back at the next inquiry. Next: pactum quarantine list"
        ),
    }
}

/// An empty list must not pass for an answer of the databases whose services are down.
const OF_CONNECTED: &str =
    "at the connected participants that answered. For other databases: pactum branch list --database URL";

fn overrule(branch: &PreparedBranchView) -> String {
    format!(
        "pactum tx overrule {} --resource {} --commit|--rollback --reason \"...\"",
        branch.gid, branch.resource
    )
}

fn release(branch: &PreparedBranchView) -> String {
    match &branch.incarnation {
        Some(incarnation) => {
            format!("pactum quarantine release --incarnation {incarnation} --reason \"...\"")
        }
        None => "pactum quarantine release --all --reason \"...\"".to_owned(),
    }
}
