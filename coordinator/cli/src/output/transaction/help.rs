//! What an operator can do about a transaction: exact commands with explanations, the most useful first.

use pactum_coordinator::decision_log::waits_for_release;

use super::super::table::{aligned, gid_end};
use super::super::view::{BranchView, NextView, TransactionView};

/// The commands that may help.
pub(crate) fn next(transaction: &TransactionView) -> Vec<NextView> {
    let id = gid_end(transaction.gid());
    let mut next = Vec::new();
    let mut add = |command: String, why: &str| next.push(NextView { command, why: why.to_owned() });
    match transaction.state.as_str() {
        _ if transaction.waits_for.as_deref().is_some_and(waits_for_release) => {
            add("pactum quarantine list".to_owned(), "see its prepared branches, and compare the databases");
            add(
                "pactum quarantine release --all --reason \"...\" --dry-run".to_owned(),
                "shows what a release would commit; everything else in doubt then aborts",
            );
        }
        "committing" | "aborting" => {
            let unfinished: Vec<_> =
                transaction.branches.iter().filter(|branch| branch.outcome.is_none()).collect();
            add(format!("pactum tx watch {id}"), "it is decided, and waiting is safe: follow it to its end");
            if unfinished.iter().any(|branch| branch.attached) {
                add(format!("pactum tx retry {id}"), "retry its unfinished branches now");
            }
            for branch in unfinished.iter().filter(|branch| !branch.attached) {
                add(
                    format!("pactum participant show {}", branch.resource),
                    "not attached: start this participant, and the branch ends by itself",
                );
            }
            if unfinished.iter().any(|branch| !branch.attached) {
                add(
                    format!("pactum branch finish {id} --database URL --log URL --reason \"...\""),
                    "if you cannot start it: safely end the branch in each SQL database, as the log says",
                );
            }
            if let Some((branch, why)) = transaction.blocked() {
                add(
                    format!("pactum tx unblock {id} --reason \"...\" --dry-run"),
                    &format!("commit out of order: {} {why}", branch.resource),
                );
            }
            if unfinished.iter().any(|branch| is_silent(branch)) {
                add("pactum explain PACTUM-0028".to_owned(), "what to do if a database is lost for good");
            }
            // Only a participant that reaches its database can overrule a branch.
            for branch in unfinished.iter().filter(|branch| is_stuck(branch) && !is_silent(branch)) {
                let against = if transaction.state == "committing" { "--rollback" } else { "--commit" };
                add(
                    format!(
                        "pactum tx overrule {id} --resource {} {against} --reason \"...\" --dry-run",
                        branch.resource
                    ),
                    "last resort: shows what would break if you end the branch against the decision",
                );
            }
        }
        "active" | "preparing" | "undecided" => {
            if transaction.state != "undecided" {
                add(
                    format!("pactum tx watch {id}"),
                    "its coordinator is working on it: follow it to its end",
                );
            }
            add(
                format!("pactum tx resolve {id} --reason \"...\" --dry-run"),
                "abort this transaction; --dry-run only shows the plan",
            );
        }
        "deciding" => {
            add(format!("pactum tx watch {id}"), "the decision is being written to the log");
            add("pactum status".to_owned(), "see whether the log can be written");
        }
        _ => {}
    }
    if transaction.heuristic.is_some() {
        add("pactum heuristic list".to_owned(), "see which branches ended without the decision");
        add(
            format!("pactum tx forget {id} --reason \"...\""),
            "forget the heuristic outcome, after the data is correct in every database",
        );
    }
    next
}

/// Whether its database cannot be asked.
fn is_silent(branch: &BranchView) -> bool {
    !branch.attached || branch.report.as_ref().is_some_and(|report| report.finding.is_none())
}

/// Whether the branch has failed many times.
fn is_stuck(branch: &BranchView) -> bool {
    const OFTEN: u32 = 20;
    branch.attempts >= OFTEN && branch.last_error.is_some()
}

/// The commands as text. If there are none, the next command in general.
pub(crate) fn footer(transaction: &TransactionView) -> String {
    let next = next(transaction);
    if next.is_empty() {
        return "It has ended. Next: pactum tx list --finished".to_owned();
    }
    let rows = next.into_iter().map(|next| vec![format!("  {}", next.command), next.why]);
    format!("You can:\n{}", aligned(rows))
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    fn commands(transaction: &TransactionView) -> Vec<String> {
        next(transaction).into_iter().map(|next| next.command).collect()
    }

    #[test]
    fn a_decided_transaction_is_never_offered_a_resolve() {
        for (state, offered) in [
            ("committing", false),
            ("aborting", false),
            ("committed", false),
            ("active", true),
            ("undecided", true),
        ] {
            let offers = commands(&sample::transaction(state)).iter().any(|it| it.contains("tx resolve"));
            assert_eq!(offers, offered, "{state}");
        }
    }

    #[test]
    fn an_unattached_branch_names_its_participant_and_is_offered_no_overrule() {
        let commands = commands(&sample::transaction("committing"));
        assert_eq!(
            commands,
            [
                "pactum tx watch 0000004a7f2a",
                "pactum participant show bank-b",
                r#"pactum branch finish 0000004a7f2a --database URL --log URL --reason "...""#,
                "pactum explain PACTUM-0028",
            ]
        );
    }

    #[test]
    fn an_attached_branch_is_tried_again_before_anything_else_is_thought_of() {
        let mut transaction = sample::transaction("committing");
        transaction.branches[1].attached = true;
        assert_eq!(commands(&transaction), ["pactum tx watch 0000004a7f2a", "pactum tx retry 0000004a7f2a"]);
        transaction.branches[1].attempts = 20;
        transaction.branches[1].last_error = Some("disk full".into());
        assert!(commands(&transaction).last().unwrap().contains("overrule"));
    }

    #[test]
    fn a_heuristic_outcome_is_forgotten_only_after_it_was_set_right() {
        let mut transaction = sample::transaction("committed");
        transaction.heuristic = Some("heuristic_aborted".into());
        assert_eq!(commands(&transaction).len(), 2);
        assert!(footer(&sample::transaction("committed")).starts_with("It has ended"));
    }
}
