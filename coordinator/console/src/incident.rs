//! Prepares the problems of a cluster for the console's templates. An *incident* is a problem in that form.

use pactum_access::link;
use pactum_proto::v1;

use crate::show::{self, Word};
use crate::{act, text};

/// If an incident lists more transactions than this, the list is collapsed until the user opens it.
const UNFOLDED_MAX: usize = 8;

/// A problem of the cluster: one cause, such as a database that is down, with the transactions that it affects.
#[derive(Clone, Debug)]
pub(super) struct Incident {
    pub(super) badge: Badge,
    pub(super) part: String,
    pub(super) host: String,
    pub(super) since: String,
    pub(super) age: String,
    /// The texts `cause` and `next` are split by [`show::commands`] into pieces, so that commands can be shown as code.
    pub(super) cause: Vec<(bool, String)>,
    pub(super) next: Vec<(bool, String)>,
    /// How many transactions the incident affects. `transactions` may list fewer.
    pub(super) affected: u64,
    pub(super) transactions: Vec<Affected>,
    pub(super) actions: Vec<Action>,
    /// The path and the title of a page on which an operator can handle the incident's branches one by one.
    pub(super) branches: Option<(&'static str, &'static str)>,
}

/// A short label for an incident, which is shown beside the affected database or node.
#[derive(Clone, Debug)]
pub(super) struct Badge {
    pub(super) kind: String,
    pub(super) severity: Word,
    /// The id of the incident's HTML element on the start page, for links to it.
    pub(super) anchor: String,
}

#[derive(Clone, Debug)]
pub(super) struct Affected {
    pub(super) gid: String,
    pub(super) short: String,
    pub(super) name: String,
    pub(super) href: String,
}

#[derive(Clone, Debug)]
pub(super) struct Action {
    pub(super) label: String,
    /// The URL of the page that shows what the action would do, and asks for confirmation.
    pub(super) href: String,
}

impl Badge {
    pub(super) fn new(problem: &v1::Problem) -> Self {
        Self {
            kind: problem.kind.replace('_', " "),
            severity: show::concern(problem.concern()).unwrap_or(Word { text: "note", tone: "plain" }),
            anchor: link::encode(&problem.id),
        }
    }
}

impl Incident {
    pub(super) fn new(problem: &v1::Problem) -> Self {
        let action = |action: &String| Action {
            label: act::button_for_all(action).to_owned(),
            href: format!("/act{}", link::query([("do", action.as_str()), ("problem", &problem.id)])),
        };
        let resume = (problem.kind == "drained").then(|| Action {
            label: "Resume".to_owned(),
            href: format!("/act{}", link::query([("do", "resume"), ("resource", &problem.part)])),
        });

        Self {
            badge: Badge::new(problem),
            part: problem.part.clone(),
            host: problem.host.clone(),
            since: text::second(problem.since),
            age: text::elapsed(problem.since),
            cause: show::commands(&problem.cause),
            next: show::commands(&problem.next),
            affected: problem.transactions_affected,
            transactions: problem.transactions.iter().map(Affected::new).collect(),
            actions: problem.actions.iter().map(action).chain(resume).collect(),
            branches: match problem.kind.as_str() {
                "heuristic" => Some(("/heuristics", "Heuristic outcomes")),
                "quarantined" | "log_history" => Some(("/branches?orphans=1", "Quarantined branches")),
                _ => None,
            },
        }
    }

    pub(super) fn is_folded(&self) -> bool {
        self.transactions.len() > UNFOLDED_MAX
    }

    pub(super) fn lists_all(&self) -> bool {
        self.transactions.len() as u64 >= self.affected
    }
}

impl Affected {
    fn new(from: &v1::AffectedTransaction) -> Self {
        let gid = show::gid(from.id.as_ref());
        let href = if from.branches_only {
            "/branches".to_owned()
        } else {
            format!("/transactions/{gid}?examine=1")
        };
        Self { short: text::short(&gid), gid, name: from.name.clone(), href }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_and_an_action_of_a_later_version_are_shown_by_their_names() {
        let incident = Incident::new(&v1::Problem {
            id: "disk_full:a&b".into(),
            kind: "disk_full".into(),
            concern: v1::Concern::Critical.into(),
            actions: vec!["sweep".into()],
            ..v1::Problem::default()
        });

        assert_eq!((incident.badge.kind.as_str(), incident.badge.severity.tone), ("disk full", "bad"));
        let [action] = &incident.actions[..] else { panic!("{incident:?}") };
        assert_eq!(action.label, "sweep");
        assert_eq!(action.href, "/act?do=sweep&problem=disk_full%3Aa%26b");
    }
}
