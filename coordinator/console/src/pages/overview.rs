//! The console's start page. It shows the incidents (the cluster's problems), and then the cluster's recent activity.

use std::collections::BTreeSet;
use std::time::SystemTime;

use askama::Template;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use pactum_access::gate::Visitor;
use pactum_proto::v1;

use super::frame::{Frame, Problem, render};
use crate::charts::Chart;
use crate::console::Console;
use crate::incident::Incident;
use crate::live::Live;
use crate::show::{self, Word};
use crate::{charts, text};

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    frame: Frame,
    overview: Result<Overview, Problem>,
    charts: Vec<Chart>,
    ticks: Vec<charts::Tick>,
}

struct Overview {
    incidents: Vec<Incident>,
    cards: [Card; 3],
    aborts: Vec<Aborts>,
    outboxes: Vec<Outbox>,
}

/// A tile with a number, and a link to the items that it counts. A tile has no warning colour, because only incidents
/// say what is wrong.
struct Card {
    title: &'static str,
    href: &'static str,
    figure: String,
    more: String,
}

/// A group of recent aborts that have the same reason.
struct Aborts {
    reason: String,
    resource: String,
    sqlstate: String,
    count: u64,
    last_at: String,
    ago: String,
    message: String,
}

/// The outbox messages that are waiting to be sent to one destination.
struct Outbox {
    resource: String,
    severity: Option<Word>,
    count: u64,
    oldest: String,
    text: String,
    next: Vec<(bool, String)>,
}

pub(super) async fn page(State(console): State<Console>, Extension(visitor): Extension<Visitor>) -> Response {
    let mut frame = Frame::new(&console, &visitor, "Overview", "Overview", Live::Overview).await;
    let overview = console.overview(&visitor).await;
    if let Ok(count @ 1..) = overview.as_ref().map(|overview| overview.problems.len()) {
        frame.title = text::count(count, "problem", "problems");
    }

    // The page is useful without the charts, so their errors are not shown.
    let history = console.service.get_history(visitor.ask(v1::GetHistoryRequest {})).await;

    render(&Page {
        frame,
        overview: overview.as_ref().map(Overview::new).map_err(Problem::new),
        charts: history.map_or_default(|history| charts::draw(&history.into_inner())),
        ticks: charts::ticks(SystemTime::now()),
    })
}

impl Overview {
    fn new(from: &v1::GetOverviewResponse) -> Self {
        Self {
            incidents: from.problems.iter().map(Incident::new).collect(),
            cards: [
                Card::in_doubt(from.waiting.as_ref().unwrap_or(&v1::InDoubt::default())),
                Card::databases(&from.resources),
                Card::nodes(&from.nodes),
            ],
            aborts: from.aborts.iter().map(Aborts::new).collect(),
            outboxes: from.outboxes.iter().map(Outbox::new).collect(),
        }
    }
}

impl Card {
    fn in_doubt(waiting: &v1::InDoubt) -> Self {
        let oldest = text::age(waiting.in_doubt_oldest);
        Self {
            title: "In doubt",
            href: "/transactions?show=in-doubt",
            figure: format!("{}{}", waiting.transactions_in_doubt, if waiting.at_least { "+" } else { "" }),
            more: if oldest.is_empty() { "transactions".to_owned() } else { format!("oldest {oldest}") },
        }
    }

    fn databases(resources: &[v1::ResourceState]) -> Self {
        let troubled = resources.iter().filter(|resource| !resource.problems.is_empty()).count();
        Self {
            title: "Databases",
            href: "/cluster#databases",
            figure: resources.len().to_string(),
            more: format!("{troubled} with a problem"),
        }
    }

    fn nodes(nodes: &[v1::Node]) -> Self {
        let running = || nodes.iter().filter(|node| !node.vanished);
        let hosts: BTreeSet<&str> = running().map(|node| node.host.as_str()).collect();
        Self {
            title: "Nodes",
            href: "/cluster#nodes",
            figure: running().count().to_string(),
            more: format!("on {}", text::count(hosts.len(), "host", "hosts")),
        }
    }
}

impl Aborts {
    fn new(from: &v1::AbortGroup) -> Self {
        Self {
            reason: from.reason.clone(),
            resource: from.resource.clone(),
            sqlstate: from.sqlstate.clone(),
            count: from.count,
            last_at: text::second(from.last_at),
            ago: text::elapsed(from.last_at),
            message: from.message.clone(),
        }
    }
}

impl Outbox {
    fn new(from: &v1::Waiting) -> Self {
        Self {
            resource: from.resources.join(", "),
            severity: show::concern(from.concern()),
            count: from.count,
            oldest: text::age(from.age),
            text: from.text.clone(),
            next: show::commands(&from.next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn html(overview: Result<Overview, Problem>) -> String {
        Page { frame: Frame::default(), overview, charts: Vec::new(), ticks: Vec::new() }.render().unwrap()
    }

    #[test]
    fn text_from_participants_and_applications_stays_text() {
        let text = || "\"><i>`<i>`".to_owned();
        let problem = v1::Problem {
            id: text(),
            kind: text(),
            part: text(),
            host: text(),
            cause: text(),
            next: text(),
            transactions: vec![v1::AffectedTransaction {
                name: text(),
                ..v1::AffectedTransaction::default()
            }],
            actions: vec![text()],
            ..v1::Problem::default()
        };
        let overview = v1::GetOverviewResponse {
            problems: vec![problem],
            aborts: vec![v1::AbortGroup { sqlstate: text(), message: text(), ..v1::AbortGroup::default() }],
            outboxes: vec![v1::Waiting { text: text(), next: text(), ..v1::Waiting::default() }],
            ..v1::GetOverviewResponse::default()
        };

        let html = html(Ok(Overview::new(&overview)));
        assert!(!html.contains("<i>"), "{html}");
        assert_eq!(html.matches("&#34;&#62;&#60;i&#62;").count(), 11, "each text is shown: {html}");
    }

    #[test]
    fn without_the_list_the_page_does_not_claim_health() {
        let html = html(Err(Problem::plain("no list")));
        assert!(html.contains("no list") && html.contains("The problems are not known"), "{html}");
        assert!(!html.contains("no problem") && !html.contains("good"), "{html}");
    }
}
