//! Rates each problem of the cluster as ok, warning or critical, for `pactum check`. The ratings depend only on the
//! arguments and the current time.

use serde::Serialize;

use super::Thresholds;
use super::items::{Item, Level, by_age, item};
use crate::output::view::{ProblemView, Severity};

/// The name of the line in the output of `pactum check` that sums up the problems.
pub(super) const ITEM: &str = "problems";

/// A problem with the level that `pactum check` gives it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Judged {
    pub(super) level: Level,
    #[serde(flatten)]
    pub(super) problem: ProblemView,
}

/// Gives each problem its level, and sorts the worst first. `has_vanished` says whether a process of the cluster has
/// disappeared without a clean shutdown.
pub(super) fn judge(problems: Vec<ProblemView>, has_vanished: bool, limits: &Thresholds) -> Vec<Judged> {
    let judged = |problem| Judged { level: level(&problem, has_vanished, limits), problem };
    let mut all: Vec<Judged> = problems.into_iter().map(judged).collect();
    all.sort_by_key(|one| std::cmp::Reverse(one.level));
    all
}

/// Rates one problem by its severity. Only if the operator has given ages do these rate what waits, as existing monitoring
/// expects.
fn level(problem: &ProblemView, has_vanished: bool, limits: &Thresholds) -> Level {
    let by_severity = match problem.severity {
        Severity::Ticket => Level::Warning,
        Severity::Page => Level::Critical,
    };
    match problem.kind.as_str() {
        _ if !limits.has_ages() => by_severity,
        // If a participant has vanished and none is left for its resource, the coordinator reports only this problem.
        // So it must be at least a warning, like any vanished process.
        "participant_absent" if has_vanished => by_age(problem.age(), limits).max(Level::Warning),
        "transactions_stuck" | "participant_absent" | "branches_failing" => by_age(problem.age(), limits),
        "messages_waiting" => by_severity.max(by_age(problem.age(), limits)),
        _ => by_severity,
    }
}

/// The line of the output that lists the problems' ids. Its level is that of the worst problem, and affects the exit code.
pub(super) fn summary(problems: &[Judged]) -> Item {
    let level = problems.iter().map(|one| one.level).max().unwrap_or(Level::Ok);
    let ids: Vec<&str> = problems.iter().map(|one| one.problem.id.as_str()).collect();
    let text = if ids.is_empty() { "none".to_owned() } else { ids.join(", ") };
    item(ITEM, level, text).count("problems", problems.len() as u64)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use pactum_proto::v1::{self, Concern};

    use super::super::items::tests::limits;
    use super::*;

    #[test]
    fn the_severity_decides_unless_an_option_for_that_kind_is_given() {
        let patient = ["--warn-age", "1h", "--max-age", "2h"];
        let cases: [(&str, Concern, u64, &[&str], Level); _] = [
            ("participant_absent", Concern::Critical, 0, &[], Level::Critical),
            ("branches_failing", Concern::Critical, 2, &["--max-age", "5m"], Level::Warning),
            ("messages_waiting", Concern::Warning, 6, &[], Level::Warning),
            ("transactions_stuck", Concern::Critical, 6, &patient, Level::Ok),
            ("messages_waiting", Concern::Warning, 2, &["--max-age", "1m"], Level::Critical),
            ("messages_waiting", Concern::Critical, 0, &patient, Level::Critical),
            ("heuristic", Concern::Critical, 0, &patient, Level::Critical),
            ("database_down", Concern::Critical, 0, &patient, Level::Critical),
            ("process_vanished", Concern::Warning, 6, &[], Level::Warning),
            ("of_a_later_version", Concern::Warning, 0, &[], Level::Warning),
            ("of_a_later_version", Concern::Unspecified, 0, &[], Level::Critical),
        ];
        for (kind, concern, minutes, options, wanted) in cases {
            let since = Some((SystemTime::now() - Duration::from_mins(minutes)).into());
            let problem =
                v1::Problem { kind: kind.into(), concern: concern.into(), since, ..Default::default() };
            let judged = judge(vec![problem.into()], false, &limits(options));
            assert_eq!(summary(&judged).level, wanted, "{kind} for {minutes} min with {options:?}");
        }
    }

    #[test]
    fn a_killed_service_is_a_warning_at_once_although_its_branches_are_young() {
        let since = Some(SystemTime::now().into());
        let problem = v1::Problem { kind: "participant_absent".into(), since, ..Default::default() };
        assert_eq!(
            summary(&judge(vec![problem.into()], true, &limits(&["--warn-age", "1m"]))).level,
            Level::Warning
        );
    }
}
