//! Reports the problems of the cluster, one finding for each.

use super::finding::Finding;
use crate::output::problem::sentence;
use crate::output::view::{ProblemView, Severity};

const ABOUT: &str = "cluster";

pub(super) fn findings(problems: &[ProblemView]) -> Vec<Finding> {
    if problems.is_empty() {
        return vec![Finding::ok(ABOUT, "problems", "none")];
    }
    problems.iter().map(finding).collect()
}

fn finding(problem: &ProblemView) -> Finding {
    let finding = match problem.severity {
        Severity::Ticket => Finding::warn(ABOUT, &problem.id, sentence(problem)),
        Severity::Page => Finding::bad(ABOUT, &problem.id, sentence(problem)),
    };
    finding.next(&problem.next).more(&format!("pactum problem show {}", problem.id))
}
