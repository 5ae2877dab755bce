//! A coordinator's status as a page.

use std::time::Duration;

use super::table::{age, aligned, render, table};
use super::times::Times;
use super::view::{LogServerView, LogStatusView, StatusView, WaitingView};
use super::{nodes, problem};

/// The page of `status`: the problems, facts about the coordinator, and the nodes.
pub(crate) fn page(view: &StatusView, times: Times) -> String {
    let facts = [
        (
            "coordinator",
            view.incarnation
                .clone()
                .unwrap_or_else(|| "no incarnation: accepts no transactions now".to_owned()),
        ),
        ("version", view.version.clone()),
        ("up for", age(Duration::from_millis(view.uptime_ms))),
        ("cluster", view.cluster.clone()),
        ("log", log(&view.log)),
        ("transactions", format!("{} open", view.transactions_open)),
        ("in doubt", view.waiting.as_ref().map_or_else(|| "unknown".to_owned(), in_doubt)),
        ("participants", format!("{} attached", view.participants_attached)),
    ];
    let facts = aligned(facts.map(|(name, value)| vec![name.to_owned(), value]));
    let mut living = table(["COORDINATOR", "ADDRESS", ""]);
    for coordinator in &view.coordinators {
        let is_it = view.incarnation.as_ref() == Some(&coordinator.incarnation);
        living.add_row([
            coordinator.incarnation.clone(),
            coordinator.address.clone().unwrap_or_else(|| "not advertised".to_owned()),
            if is_it { "this one" } else { "" }.to_owned(),
        ]);
    }

    let problems = view.problems.as_deref();
    let sections = [
        problems.map(|all| if all.is_empty() { "no problems".to_owned() } else { problem::list(all, times) }),
        Some(facts),
        servers(&view.log.servers),
        view.nodes.as_deref().map(nodes::by_host),
        Some(render(&living)),
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// The table of the log's servers. `None` if the log is not kept on several.
pub(crate) fn servers(servers: &[LogServerView]) -> Option<String> {
    if servers.is_empty() {
        return None;
    }
    let mut list = table(["LOG SERVER", "STATE"]);
    for server in servers {
        list.add_row([server.address.clone(), server.state()]);
    }
    Some(render(&list))
}

fn in_doubt(view: &WaitingView) -> String {
    let more = if view.at_least { " or more" } else { "" };
    let oldest = view.in_doubt_oldest_ms.map(Duration::from_millis);
    let oldest = oldest
        .map_or_default(|oldest| format!(", the oldest for {}: pactum tx list --in-doubt", age(oldest)));
    format!("{}{more}{oldest}", view.transactions_in_doubt)
}

fn log(log: &LogStatusView) -> String {
    let state = match &log.problem {
        None => "can be written".to_owned(),
        Some(problem) => format!("cannot be written: {problem}"),
    };
    let answering = log.servers.iter().filter(|server| server.answers).count();
    let replicated = match &log.replication {
        None if log.servers.is_empty() => String::new(),
        None => format!(", {answering} of {} servers answer", log.servers.len()),
        Some(replication) if replication.required == 0 => {
            ", not replicated synchronously: a failover may lose decisions".to_owned()
        }
        Some(replication) if !replication.visible => {
            format!(", each commit waits for {} of \"{}\"", replication.required, replication.configured)
        }
        Some(replication) => format!(
            ", each commit waits for {} of \"{}\", {} there now",
            replication.required, replication.configured, replication.confirmed
        ),
    };
    format!("{}, {state}{replicated}", log.kind)
}

#[cfg(test)]
mod tests {
    use pactum_proto::v1;

    use super::super::view::{CoordinatorView, ReplicationView};
    use super::*;

    fn view() -> StatusView {
        StatusView {
            version: "1.2.3".into(),
            cluster: "abc".into(),
            incarnation: Some("one".into()),
            uptime_ms: 4200,
            transactions_open: 7,
            participants_attached: 2,
            log: LogStatusView {
                kind: "postgres".into(),
                available: true,
                problem: None,
                doubted: 0,
                replication: Some(ReplicationView {
                    configured: "ANY 1 (a, b)".into(),
                    required: 1,
                    confirmed: 2,
                    visible: true,
                }),
                servers: Vec::new(),
            },
            coordinators: vec![
                CoordinatorView { incarnation: "one".into(), address: Some("10.0.0.1:7600".into()) },
                CoordinatorView { incarnation: "two".into(), address: None },
            ],
            waiting: None,
            problems: None,
            nodes: None,
        }
    }

    fn page(view: &StatusView) -> String {
        super::page(view, Times::new(None, jiff::Timestamp::now()))
    }

    #[test]
    fn a_page_names_every_living_coordinator_and_how_the_log_is_replicated() {
        let page = page(&view());
        assert!(page.contains("one          10.0.0.1:7600   this one"), "{page}");
        assert!(page.contains("two          not advertised"), "{page}");
        assert!(page.contains("each commit waits for 1 of \"ANY 1 (a, b)\", 2 there now"), "{page}");
    }

    #[test]
    fn a_page_begins_with_the_problems() {
        let id = |byte| Some(v1::TransactionId { incarnation: vec![1; 16], gid: vec![byte; 16] });
        let affected =
            |byte| v1::AffectedTransaction { id: id(byte), name: "sale".into(), branches_only: false };
        let problem = v1::Problem {
            id: "database_down:stock".into(),
            concern: v1::Concern::Critical.into(),
            transactions_affected: 8,
            transactions: (1..=8).map(affected).collect(),
            ..v1::Problem::default()
        };

        let page = page(&StatusView {
            waiting: Some(v1::InDoubt { transactions_in_doubt: 9, ..Default::default() }.into()),
            problems: Some(vec![problem.into()]),
            ..view()
        });
        assert!(page.starts_with("CRITICAL  database_down:stock\n"), "{page}");
        assert!(
            page.contains("8: 010101010101 (sale), 020202020202 (sale), 030303030303 (sale), and 5 more"),
            "{page}"
        );
        assert!(page.contains("in doubt      9\n"), "{page}");
    }

    #[test]
    fn each_server_of_the_log_has_a_line() {
        let mut view = view();
        view.log.replication = None;
        let server = |address: &str, down_for: Option<i64>, without_vote| {
            LogServerView::from(v1::LogServer {
                address: address.into(),
                down_for: down_for.map(|seconds| prost_types::Duration { seconds, nanos: 0 }),
                problem: down_for.map_or_default(|_| "connection refused".to_owned()),
                without_vote,
            })
        };
        view.log.servers =
            vec![server("a:1/db", None, 0), server("b:1/db", Some(72), 0), server("c:1/db", None, 2)];
        let page = page(&view);
        assert!(page.contains("postgres, can be written, 2 of 3 servers answer"), "{page}");
        assert!(page.contains("a:1/db      votes"), "{page}");
        assert!(page.contains("b:1/db      down for 1m12s: connection refused"), "{page}");
        assert!(page.contains("c:1/db      has no vote on transactions of 2 coordinators"), "{page}");
    }

    #[test]
    fn a_log_that_cannot_be_written_says_why() {
        let mut view = view();
        view.log.problem = Some("could not extend file: No space left on device".into());
        let page = page(&view);
        assert!(page.contains("cannot be written: could not extend file"), "{page}");
    }
}
