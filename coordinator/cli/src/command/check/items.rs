//! Evaluates the facts. Pure functions, without I/O.

use std::time::Duration;

use pactum_proto::v1;
use serde::Serialize;
use v1::Concern;
use v1::ReportKind::{Database, Messages};
use v1::WaitingKind::{
    Heuristic, LogServer, NotReady, OtherCluster, Quarantined, Resource, Transaction, Unanswered,
};

use super::Thresholds;
use super::facts::Facts;
use crate::admin::Health;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::table::age;

/// How serious a result is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// It could not be checked. Other items may be worse.
    Unknown,
    Warning,
    Critical,
}

impl Level {
    fn of(concern: Concern) -> Self {
        match concern {
            Concern::Critical => Self::Critical,
            Concern::Warning => Self::Warning,
            Concern::None | Concern::Unspecified => Self::Ok,
        }
    }

    pub(super) fn worst(items: &[Item]) -> Self {
        items.iter().map(|item| item.level).max().unwrap_or(Self::Unknown)
    }

    /// The name in all formats.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The number that monitoring systems use.
    pub(super) fn number(self) -> u8 {
        super::exit(self) as u8
    }
}

/// The result of one check.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Item {
    pub(super) name: &'static str,
    pub(super) level: Level,
    pub(super) text: String,
    /// The measured value, in the unit of the gauge.
    pub(super) value: Option<f64>,
    /// The name of the gauge, without the prefix.
    #[serde(skip)]
    pub(super) gauge: &'static str,
}

pub(super) fn item(name: &'static str, level: Level, text: impl Into<String>) -> Item {
    Item { name, level, text: text.into(), value: None, gauge: "" }
}

impl Item {
    #[expect(clippy::cast_precision_loss, reason = "counts here are at most a page")]
    pub(super) fn count(self, gauge: &'static str, count: u64) -> Self {
        Self { value: Some(count as f64), gauge, ..self }
    }

    fn seconds(self, gauge: &'static str, time: Duration) -> Self {
        Self { value: Some(time.as_secs_f64()), gauge, ..self }
    }
}

/// The result if the coordinator gave no usable answer.
pub(super) fn unanswered(failure: &Failure) -> Item {
    let silent = matches!(failure.exit(), Exit::CannotConnect | Exit::Deadline);
    let level = if silent { Level::Critical } else { Level::Unknown };
    // Only one line. The rest of the error is for people who run other commands.
    item("coordinator", level, failure.sentence().to_owned())
}

/// Evaluates the answer of `/health/ready` alone.
pub(super) fn ready(health: &Health) -> Item {
    if health.status == "ready" {
        return item("ready", Level::Ok, "new transactions are accepted");
    }
    item("ready", Level::Critical, one_line(&health.reasons.join("; ")))
}

/// Evaluates each item separately.
pub(super) fn judge(facts: &Facts, limits: &Thresholds) -> Vec<Item> {
    let mut items = vec![coordinator(facts, limits), log(facts), doubted(facts)];
    items.extend(replication(facts, limits));
    match &facts.waiting {
        Ok(waiting) => {
            items.extend(log_servers(facts, waiting));
            items.extend([in_doubt(waiting, limits), heuristics(waiting)]);
            items.extend(KINDS.into_iter().filter_map(|kind| of_kind(kind, waiting, limits)));
        }
        Err(why) => items.push(item("transactions", Level::Unknown, why.clone())),
    }
    items.push(participants(facts, limits));
    items.extend(files(facts));
    items
}

/// Other kinds of things that can wait: the item's name, its gauge, and the text if there is none.
const KINDS: [(i32, &str, &str, &str); 7] = [
    (NotReady as i32, "ready", "reasons_not_ready", "a test transaction was committed"),
    (Quarantined as i32, "quarantine", "quarantined", "none"),
    (Resource as i32, "absent", "resources_absent", "every resource with branches has a participant"),
    (OtherCluster as i32, "other-clusters", "other_cluster_branches", "no old branches of other clusters"),
    (
        Unanswered as i32,
        "answers",
        "questions_unanswered",
        "every participant reported its prepared branches",
    ),
    (Database as i32, "databases", "databases_with_problems", "no problem is reported"),
    (Messages as i32, "messages", "messages_waiting", "none is reported to wait"),
];

/// Uses the coordinator's own assessment. The exception is a resource without a participant: it is judged by the same
/// age limits as its transactions. `None` if the coordinator does not report the kind.
fn of_kind(
    (kind, name, gauge, none): (i32, &'static str, &'static str, &str),
    waiting: &v1::GetWaitingResponse,
    limits: &Thresholds,
) -> Option<Item> {
    let total = total(waiting, kind)?;
    let level = match (Level::of(total.concern()), by_age(length(total.oldest), limits)) {
        (_, aged) if kind == Resource as i32 => aged,
        (level, aged) if kind == Messages as i32 && limits.has_ages() => level.max(aged),
        (level, _) => level,
    };
    let text = if total.count == 0 { none.to_owned() } else { told(waiting, kind) };
    Some(item(name, level, text).count(gauge, total.count))
}

fn total(waiting: &v1::GetWaitingResponse, kind: i32) -> Option<&v1::WaitingTotal> {
    waiting.totals.iter().find(|total| total.kind == kind)
}

/// Describes the worst item of a kind, and says how many more there are.
fn told(waiting: &v1::GetWaitingResponse, kind: i32) -> String {
    let mut all = waiting.waiting.iter().filter(|one| one.kind == kind);
    // The problems of databases differ: an outage must not hide that rows may be wrong.
    let shown = if kind == Database as i32 { 5 } else { 1 };
    let first = all.by_ref().take(shown).map(|one| one_line(&one.text)).collect::<Vec<_>>().join("; ");
    match all.count() {
        0 => first,
        more => format!("{first}; and {more} more (pactum status)"),
    }
}

fn length(length: Option<prost_types::Duration>) -> Duration {
    length.and_then(|length| length.try_into().ok()).unwrap_or_default()
}

pub(super) fn by_age(oldest: Duration, limits: &Thresholds) -> Level {
    match oldest {
        Duration::ZERO => Level::Ok,
        _ if oldest >= limits.max_age.unwrap_or(Duration::from_mins(5)) => Level::Critical,
        _ if oldest >= limits.warn_age.unwrap_or(Duration::from_mins(1)) => Level::Warning,
        _ => Level::Ok,
    }
}

fn coordinator(facts: &Facts, limits: &Thresholds) -> Item {
    let living = facts.status.coordinators.len();
    let level = match &facts.status.incarnation {
        None => Level::Critical,
        Some(_) if living < limits.min_coordinators => Level::Critical,
        Some(_) => Level::Ok,
    };
    let text = if facts.status.incarnation.is_none() {
        "it has no incarnation in the log and takes no transactions".to_owned()
    } else {
        format!("{living} running on the log")
    };
    item("coordinator", level, text).count("coordinators", living as u64)
}

fn log(facts: &Facts) -> Item {
    let log = &facts.status.log;
    let (level, text) = match (&log.problem, log.available) {
        (_, true) => (Level::Ok, "can be written".to_owned()),
        (Some(problem), false) => (Level::Critical, format!("cannot be written: {}", one_line(problem))),
        (None, false) => (Level::Critical, "cannot be written".to_owned()),
    };
    item("log", level, text).count("log_writable", u64::from(log.available))
}

/// Checks all transactions with a prepared branch, in any state.
fn in_doubt(waiting: &v1::GetWaitingResponse, limits: &Thresholds) -> Item {
    let (count, oldest) = (waiting.transactions_in_doubt, length(waiting.in_doubt_oldest));
    let over = |limit: u64| limit > 0 && count > limit;
    let by_count = match () {
        () if over(limits.max_in_doubt) => Level::Critical,
        () if over(limits.warn_in_doubt) => Level::Warning,
        () => Level::Ok,
    };
    let level = by_count.max(by_age(oldest, limits));
    let text = match count {
        0 => "none".to_owned(),
        count => {
            let more = if waiting.at_least { " or more" } else { "" };
            let why = match told(waiting, Transaction as i32) {
                why if why.is_empty() || level == Level::Ok => String::new(),
                why => format!(": {why}"),
            };
            format!("{count}{more}, the oldest for {}{why}", age(oldest))
        }
    };
    item("in-doubt", level, text).seconds("in_doubt_oldest_seconds", oldest)
}

fn doubted(facts: &Facts) -> Item {
    let count = facts.status.log.doubted;
    let (level, text) = match count {
        0 => (Level::Ok, "no incarnation is in doubt".to_owned()),
        _ => (
            Level::Critical,
            format!(
                "the log went back in time: {count} incarnations wait for an operator (pactum log status)"
            ),
        ),
    };
    item("doubt", level, text).count("log_doubted_incarnations", count)
}

fn heuristics(waiting: &v1::GetWaitingResponse) -> Item {
    let count = total(waiting, Heuristic as i32).map_or(0, |total| total.count);
    let level = if count == 0 { Level::Ok } else { Level::Critical };
    let text = match count {
        0 => "none".to_owned(),
        1 => "1 branch ended without the decision (pactum heuristic list)".to_owned(),
        count => format!("{count} branches ended without the decision (pactum heuristic list)"),
    };
    item("heuristics", level, text).count("heuristics", count)
}

fn participants(facts: &Facts, limits: &Thresholds) -> Item {
    let resources = match &facts.resources {
        Ok(resources) => resources,
        Err(why) => return item("participants", Level::Unknown, why.clone()),
    };
    let missing: Vec<&str> =
        limits.expect.iter().filter(|name| !resources.contains(*name)).map(String::as_str).collect();
    let count = resources.len() as u64;
    let (level, text) = if missing.is_empty() {
        (Level::Ok, format!("{count} resources attached"))
    } else {
        (Level::Critical, format!("{} not attached", missing.join(", ")))
    };
    item("participants", level, text).count("resources_attached", count)
}

/// `None` if no problem is reported.
fn files(facts: &Facts) -> Option<Item> {
    match &facts.failed_reloads {
        Ok(failed) if failed.is_empty() => None,
        Ok(failed) => Some(item("files", Level::Warning, one_line(&failed.join("; ")))),
        Err(why) => Some(item("files", Level::Unknown, why.clone())),
    }
}

/// `None` if the log is a file.
fn replication(facts: &Facts, limits: &Thresholds) -> Option<Item> {
    let log = facts.status.log.replication.as_ref()?;
    let (required, confirmed) = (log.required, log.confirmed);
    let (level, text) = if required < limits.min_standbys {
        (
            Level::Warning,
            format!("each commit waits for {required} standbys, but {} are required", limits.min_standbys),
        )
    } else if log.visible && confirmed < required {
        (
            Level::Critical,
            format!("all commits are blocked: {confirmed} of {required} standbys are streaming"),
        )
    } else {
        (Level::Ok, format!("each commit waits for {required} standbys"))
    };
    Some(item("replication", level, text).count("log_standbys_streaming", u64::from(confirmed)))
}

/// Names each server that has a problem, since when, why, and the next step. `None` if the log has only one.
fn log_servers(facts: &Facts, waiting: &v1::GetWaitingResponse) -> Option<Item> {
    let count = facts.status.log.servers.len();
    if count == 0 {
        return None;
    }
    let of_kind = waiting.waiting.iter().filter(|one| one.kind() == LogServer);
    let problems: Vec<&v1::Waiting> = of_kind.filter(|one| one.concern() > Concern::None).collect();
    let level = problems.iter().map(|one| Level::of(one.concern())).max().unwrap_or(Level::Ok);
    let told = problems.iter().map(|one| {
        let since = one.age.map_or_default(|_| format!("; for {}", age(length(one.age))));
        format!("{}{since}. Next: {}", one_line(&one.text), one.next)
    });
    let text =
        if problems.is_empty() { format!("all {count} answer") } else { told.collect::<Vec<_>>().join("; ") };
    Some(item("log-servers", level, text).count("log_servers_with_problems", problems.len() as u64))
}

/// A server's message may have several lines, but monitoring systems read only one.
pub(super) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
pub(super) mod tests {
    use clap::Parser;
    use pactum_proto::v1::WaitingKind;

    use super::*;
    use crate::output::view::{ReplicationView, StatusView};

    #[derive(Parser)]
    struct Typed {
        #[command(flatten)]
        thresholds: Thresholds,
    }

    pub(in crate::command::check) fn limits(args: &[&str]) -> Thresholds {
        Typed::parse_from([&["check"], args].concat()).thresholds
    }

    fn well() -> Facts {
        let info = v1::GetServerInfoResponse {
            incarnation: vec![1; 16],
            log_available: true,
            coordinators: vec![v1::Coordinator::default()],
            ..v1::GetServerInfoResponse::default()
        };
        Facts {
            status: StatusView::from(info),
            waiting: Ok(v1::GetWaitingResponse::default()),
            problems: None,
            has_vanished: false,
            resources: Ok(["bank-a".to_owned()].into()),
            failed_reloads: Ok(Vec::new()),
        }
    }

    fn with(waiting: v1::GetWaitingResponse) -> Facts {
        Facts { waiting: Ok(waiting), ..well() }
    }

    fn in_doubt_for(transactions_in_doubt: u64, seconds: i64) -> Facts {
        let in_doubt_oldest = Some(prost_types::Duration { seconds, nanos: 0 });
        with(v1::GetWaitingResponse { transactions_in_doubt, in_doubt_oldest, ..Default::default() })
    }

    fn one_of(kind: WaitingKind, concern: Concern, seconds: i64) -> Facts {
        let oldest = Some(prost_types::Duration { seconds, nanos: 0 });
        let total = v1::WaitingTotal { kind: kind.into(), count: 1, oldest, concern: concern.into() };
        with(v1::GetWaitingResponse { totals: vec![total], ..Default::default() })
    }

    /// The worst level, and which items are not well.
    fn judged(facts: &Facts, args: &[&str]) -> (Level, Vec<&'static str>) {
        let items = judge(facts, &limits(args));
        let bad = items.iter().filter(|item| item.level != Level::Ok).map(|item| item.name).collect();
        (Level::worst(&items), bad)
    }

    #[test]
    fn each_thing_is_judged_by_itself_and_the_worst_counts() {
        assert_eq!(judged(&well(), &["--expect", "bank-a"]), (Level::Ok, vec![]));
        let minutes = |minutes: i64| in_doubt_for(2, minutes * 60);
        assert_eq!(judged(&minutes(2), &[]), (Level::Warning, vec!["in-doubt"]));
        assert_eq!(judged(&minutes(5), &[]), (Level::Critical, vec!["in-doubt"]));
        assert_eq!(judged(&minutes(5), &["--max-age", "6m"]), (Level::Warning, vec!["in-doubt"]));
        let many = in_doubt_for(7, 0);
        assert_eq!(judged(&many, &[]), (Level::Ok, vec![]));
        assert_eq!(judged(&many, &["--warn-in-doubt", "6"]), (Level::Warning, vec!["in-doubt"]));
        assert_eq!(judged(&many, &["--max-in-doubt", "6"]), (Level::Critical, vec!["in-doubt"]));
        assert_eq!(judged(&well(), &["--expect", "bank-b"]), (Level::Critical, vec!["participants"]));
        assert_eq!(judged(&well(), &["--min-coordinators", "2"]), (Level::Critical, vec!["coordinator"]));
        let heuristic = one_of(Heuristic, Concern::Warning, 1);
        assert_eq!(judged(&heuristic, &[]), (Level::Critical, vec!["heuristics"]));
    }

    #[test]
    fn each_kind_of_thing_that_waits_is_judged() {
        use Concern::{Critical, Warning};
        let cases = [
            (one_of(NotReady, Critical, 0), Level::Critical, "ready"),
            (one_of(Quarantined, Critical, 1), Level::Critical, "quarantine"),
            (one_of(OtherCluster, Warning, 400), Level::Warning, "other-clusters"),
            (one_of(Unanswered, Warning, 0), Level::Warning, "answers"),
            (one_of(Resource, Warning, 70), Level::Warning, "absent"),
        ];
        for (facts, level, name) in cases {
            assert_eq!(judged(&facts, &[]), (level, vec![name]));
        }
        let absent = one_of(Resource, Warning, 70);
        assert_eq!(judged(&absent, &["--warn-age", "2m"]), (Level::Ok, vec![]));
    }

    #[test]
    fn a_log_that_cannot_be_written_is_critical_and_so_is_doubt() {
        let mut facts = well();
        facts.status.log.available = false;
        facts.status.log.problem = Some("disk\nfull".into());
        let items = judge(&facts, &limits(&[]));
        let log = items.iter().find(|item| item.name == "log").unwrap();
        assert_eq!((log.level, log.text.as_str()), (Level::Critical, "cannot be written: disk full"));
        let mut facts = well();
        facts.status.log.doubted = 1;
        assert_eq!(judged(&facts, &[]), (Level::Critical, vec!["doubt"]));
        facts.status.incarnation = None;
        assert_eq!(judged(&facts, &[]), (Level::Critical, vec!["coordinator", "doubt"]));
        // If the coordinator does not say what waits, the rest counts.
        let silent = Facts { waiting: Err("it did not answer".into()), ..well() };
        assert_eq!(judged(&silent, &[]), (Level::Unknown, vec!["transactions"]));
    }

    #[test]
    fn replication_is_judged_where_there_is_some() {
        let replicated = |required, confirmed, visible| {
            let mut facts = well();
            let configured = "ANY 1 (a, b)".to_owned();
            facts.status.log.replication = Some(ReplicationView { configured, required, confirmed, visible });
            facts
        };
        assert_eq!(judged(&replicated(1, 2, true), &["--min-standbys", "1"]), (Level::Ok, vec![]));
        assert_eq!(judged(&replicated(1, 0, true), &[]), (Level::Critical, vec!["replication"]));
        assert_eq!(judged(&replicated(1, 0, false), &[]), (Level::Ok, vec![]), "not seen is not missing");
        assert_eq!(
            judged(&replicated(0, 0, true), &["--min-standbys", "1"]),
            (Level::Warning, vec!["replication"])
        );
    }
}
