//! Reports what waits at the coordinator: for how long, for what, and what to do.

use std::time::Duration;

use pactum_proto::v1;
use v1::{Concern, ReportKind, WaitingKind};

use super::finding::Finding;
use crate::output::table::age;

/// The maximum number of findings of one kind. The last one says how many more there are.
const SHOWN: usize = 5;

/// The same for transactions, whose causes are in the list of problems.
const TRANSACTIONS_SHOWN: usize = 1;

/// For each kind: what it is about, which property, and the text if nothing of this kind waits.
const KINDS: [(WaitingKind, &str, &str, &str); 8] = [
    (WaitingKind::NotReady, "coordinator", "takes transactions", "a test transaction was committed"),
    (WaitingKind::LogServer, "log", "servers", "no server of it is missing"),
    (WaitingKind::Transaction, "coordinator", "in doubt", "no transaction for longer than a minute"),
    (WaitingKind::Heuristic, "coordinator", "heuristic outcomes", "0 branches ended without the decision"),
    (WaitingKind::Quarantined, "participants", "quarantine", "no prepared branch waits for an operator"),
    (WaitingKind::Resource, "participants", "absent", "no branch has waited a minute for a participant"),
    (
        WaitingKind::OtherCluster,
        "participants",
        "other clusters",
        "no other cluster has old branches in these databases",
    ),
    (
        WaitingKind::Unanswered,
        "participants",
        "prepared branches",
        "every participant reported its prepared branches",
    ),
];

/// The same for what participants report.
const REPORTED: [(ReportKind, &str, &str, &str); 2] = [
    (ReportKind::Database, "participants", "databases", "no problem is reported"),
    (
        ReportKind::Messages,
        "participants",
        "outboxes",
        "no message is reported as rejected, or as older than a minute",
    ),
];

pub(super) fn findings(waiting: &v1::GetWaitingResponse) -> Vec<Finding> {
    let shown = |kind| if kind == WaitingKind::Transaction { TRANSACTIONS_SHOWN } else { SHOWN };
    let own = KINDS.iter().flat_map(|kind| of_kind(*kind, waiting, shown(kind.0)));
    own.chain(REPORTED.iter().flat_map(|kind| of_kind(*kind, waiting, SHOWN))).collect()
}

fn of_kind(
    (kind, about, what, none): (impl Into<i32> + Copy, &str, &str, &str),
    waiting: &v1::GetWaitingResponse,
    shown: usize,
) -> Vec<Finding> {
    let of_kind = waiting.waiting.iter().filter(|one| one.kind == kind.into());
    let old: Vec<&v1::Waiting> = of_kind.filter(|one| one.concern() > Concern::None).collect();
    if old.is_empty() {
        return vec![Finding::ok(about, what, none)];
    }
    let mut findings: Vec<Finding> = old.iter().take(shown).map(|one| finding(about, what, one)).collect();
    if let (more @ 1.., Some(last)) = (old.len().saturating_sub(shown), findings.last_mut()) {
        last.found = format!("{}; and {more} more (pactum status)", last.found);
    }
    findings
}

fn finding(about: &str, what: &str, one: &v1::Waiting) -> Finding {
    let waits = one.age.and_then(|age| Duration::try_from(age).ok());
    let waits = waits.map_or_default(|waits| format!("for {}: ", age(waits)));
    let found = format!("{waits}{}", one.text);
    let is_critical = one.concern() == Concern::Critical;
    let finding =
        if is_critical { Finding::bad(about, what, found) } else { Finding::warn(about, what, found) };
    if one.next.is_empty() { finding } else { finding.next(one.next.clone()) }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn what_has_waited_for_too_long_is_found_with_since_when_and_what_to_do() {
        let one = |concern: Concern, seconds| v1::Waiting {
            kind: WaitingKind::Transaction.into(),
            concern: concern.into(),
            age: Some(prost_types::Duration { seconds, nanos: 0 }),
            text: "prepared at bank-a".into(),
            next: "pactum tx show abab".into(),
            ..v1::Waiting::default()
        };
        let of = |waiting| {
            let told = v1::GetWaitingResponse { waiting, ..v1::GetWaitingResponse::default() };
            findings(&told)
        };
        assert!(of(vec![one(Concern::None, 5)]).iter().all(|finding| finding.level == Level::Ok));
        let found = of(vec![one(Concern::Critical, 420); 7]);
        let bad: Vec<&Finding> = found.iter().filter(|finding| finding.level == Level::Bad).collect();
        assert_eq!(bad.len(), TRANSACTIONS_SHOWN);
        assert!(bad[0].found.starts_with("for 7m00s: prepared at bank-a"), "{bad:?}");
        assert_eq!(bad[0].next.as_deref(), Some("pactum tx show abab"));
        assert!(bad[0].found.ends_with("and 6 more (pactum status)"), "{bad:?}");
    }
}
