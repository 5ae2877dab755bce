//! The result of a check, in each format.

use serde::Serialize;

use super::Form;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::view::{ProblemView, Severity};
use crate::output::{Output, problem};

/// The states that monitoring systems know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MonitorState {
    Ok,
    /// The cluster could not be checked.
    Unknown,
    Warning,
    Critical,
}

impl MonitorState {
    fn of(problem: &ProblemView) -> Self {
        match problem.severity {
            Severity::Ticket => Self::Warning,
            Severity::Page => Self::Critical,
        }
    }

    /// Monitoring systems expect these numbers, which differ from those of our other commands.
    pub(super) fn exit(self) -> Exit {
        match self {
            Self::Ok => Exit::Ok,
            Self::Warning => Exit::Failed,
            Self::Critical => Exit::Usage,
            Self::Unknown => Exit::NotFound,
        }
    }
}

/// What a check has found.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) status: MonitorState,
    /// One line.
    summary: String,
    /// `None` if the coordinator has not listed them.
    problems: Option<Vec<ProblemView>>,
}

impl Report {
    pub(super) fn of(problems: Vec<ProblemView>) -> Self {
        let status = problems.iter().map(MonitorState::of).max().unwrap_or(MonitorState::Ok);
        let ids: Vec<&str> = problems.iter().map(|problem| problem.id.as_str()).collect();
        let summary = if ids.is_empty() { "no problems".to_owned() } else { ids.join(", ") };
        Self { problems: Some(problems), ..Self::only(status, &summary) }
    }

    pub(super) fn only(status: MonitorState, summary: &str) -> Self {
        Self { status, summary: one_line(summary), problems: None }
    }
}

/// Prints it to stdout.
pub(super) fn print(form: Form, report: &Report, output: &Output) -> Result<(), Failure> {
    let Report { status, summary, problems } = report;
    let (word, listed) = (format!("{status:?}").to_uppercase(), problems.as_deref().unwrap_or_default());
    match form {
        Form::Text if listed.is_empty() => output.text(format_args!("{word}  {summary}")),
        Form::Text => output.text(problem::list(listed, output.times())),
        Form::Json => output.document(report),
        Form::Prometheus => output.text(prometheus(report).trim_end()),
        Form::Nagios => {
            let sentence = |one: &ProblemView| {
                one_line(&format!("{}: {}. Next: {}", one.id, problem::sentence(one), one.next))
            };
            let told = if listed.is_empty() {
                summary.clone()
            } else {
                listed.iter().map(sentence).collect::<Vec<_>>().join("; ")
            };
            let count = problems.as_ref().map_or_default(|all| format!(" | problems={}", all.len()));
            // A `|` in the text would end it early.
            output.text(format_args!("PACTUM {word} - {}{count}", told.replace('|', "/")))
        }
    }
}

/// Each problem has a series of three gauges, with the labels of the coordinator's own.
fn prometheus(report: &Report) -> String {
    let gauge = |name: &str, help: &str, series: Vec<(String, u64)>| {
        let lines: Vec<String> =
            series.iter().map(|(labels, value)| format!("pactum_check_{name}{labels} {value}\n")).collect();
        format!("# HELP pactum_check_{name} {help}\n# TYPE pactum_check_{name} gauge\n{}", lines.concat())
    };
    let each = |value: fn(&ProblemView) -> u64| {
        report.problems.iter().flatten().map(|one| (labels(one), value(one))).collect()
    };
    let count = report.problems.iter().map(|all| (String::new(), all.len() as u64)).collect();
    [
        gauge(
            "status",
            "Result of the check: 0 ok, 1 warning, 2 critical, 3 unknown.",
            vec![(String::new(), report.status.exit() as u64)],
        ),
        gauge("problems", "The number of problems.", count),
        gauge(
            "problem_status",
            "Severity of a problem: 1 warning, 2 critical.",
            each(|one| MonitorState::of(one).exit() as u64),
        ),
        gauge("problem_age_seconds", "How long a problem has lasted.", each(|one| one.age().as_secs())),
        gauge(
            "problem_transactions",
            "Transactions that a problem affects.",
            each(|one| one.transactions_affected),
        ),
    ]
    .concat()
}

fn labels(problem: &ProblemView) -> String {
    let host = problem.host.as_deref().unwrap_or_default();
    let labels = [
        ("kind", &*problem.kind),
        ("part", &problem.part),
        ("host", host),
        ("severity", problem.severity.name()),
    ];
    let escaped =
        |value: &str| pactum_terminal::text::one_line(value).replace('\\', r"\\").replace('"', "\\\"");
    format!("{{{}}}", labels.map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).join(","))
}

/// A server's message may have several lines, but monitoring systems read only one.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
