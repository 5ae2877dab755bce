//! The first page: what waits, and the coordinator's state.

use askama::Template;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use pactum_access::gate::Visitor;
use pactum_proto::v1;

use super::frame::{Frame, Problem, render};
use crate::charts::Chart;
use crate::console::Console;
use crate::live::Live;
use crate::show::{self, Waits};
use crate::{charts, text};

/// How many waiting items are shown here. Other pages list the rest.
const SHOWN: usize = 12;

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    frame: Frame,
    info: Result<Info, Problem>,
    waiting: Result<Waiting, Problem>,
    charts: Vec<Chart>,
}

struct Info {
    version: String,
    cluster: String,
    log: String,
    log_available: bool,
    replication: String,
    replication_warns: bool,
    /// Whether a server of the log does not answer, if it has several.
    misses_server: bool,
    open: u64,
    participants: u64,
    uptime: String,
    incarnation: String,
    coordinators: Vec<Coordinator>,
}

struct Coordinator {
    incarnation: String,
    address: String,
    is_own: bool,
}

struct Waiting {
    summary: String,
    tone: show::Tone,
    /// Transactions that have had a branch in doubt for longer than a moment.
    transactions: Figure,
    heuristics: Figure,
    rows: Vec<Waits>,
    /// The number of items that are not shown.
    more: usize,
}

/// A number with its tone, and the age of the oldest item.
struct Figure {
    count: u64,
    tone: show::Tone,
    oldest: String,
}

pub(super) async fn page(State(console): State<Console>, Extension(visitor): Extension<Visitor>) -> Response {
    let frame = Frame::new(&console, &visitor, "Overview", "Overview", Live::Overview).await;
    let info = console.service.get_server_info(visitor.ask(v1::GetServerInfoRequest {})).await;
    let waiting = console.service.get_waiting(visitor.ask(v1::GetWaitingRequest::default())).await;
    let history = console.service.get_history(visitor.ask(v1::GetHistoryRequest {})).await;
    render(&Page {
        frame,
        // Without them the rest of the page is still useful.
        charts: history.map(|history| charts::draw(&history.into_inner())).unwrap_or_default(),
        info: info.map(|info| Info::new(info.into_inner())).map_err(|status| Problem::new(&status)),
        waiting: waiting
            .map(|waiting| Waiting::new(&waiting.into_inner()))
            .map_err(|status| Problem::new(&status)),
    })
}

impl Info {
    fn new(info: v1::GetServerInfoResponse) -> Self {
        let servers = info.log_servers.len();
        let answering = info.log_servers.iter().filter(|server| server.down_for.is_none()).count();
        let (replication, replication_warns) = match &info.log_replication {
            None if servers > 0 => (format!("{answering} of {servers} servers answer"), false),
            None => (String::new(), false),
            Some(state) if state.required == 0 => ("commits wait for no standby".to_owned(), false),
            Some(state) => (
                format!("{} of {} synchronous standbys stream", state.confirmed, state.required),
                state.confirmed < state.required,
            ),
        };
        let coordinators = info
            .coordinators
            .iter()
            .map(|one| Coordinator {
                is_own: one.incarnation == info.incarnation,
                incarnation: text::short(&text::id(&one.incarnation)),
                address: one.address.clone(),
            })
            .collect();
        Self {
            version: info.version,
            cluster: info.cluster,
            log: info.log,
            log_available: info.log_available,
            replication,
            replication_warns,
            misses_server: answering < servers,
            open: info.transactions_open,
            participants: info.participants_attached,
            uptime: text::age(info.uptime),
            incarnation: text::id(&info.incarnation),
            coordinators,
        }
    }
}

impl Waiting {
    fn new(told: &v1::GetWaitingResponse) -> Self {
        let figure = |kinds: &[v1::WaitingKind]| {
            let of_them = || told.totals.iter().filter(|total| kinds.contains(&total.kind()));
            let oldest =
                of_them().filter_map(|total| total.oldest).max_by_key(|age| (age.seconds, age.nanos));
            Figure {
                count: of_them().map(|total| total.count).sum(),
                tone: of_them().map(v1::WaitingTotal::concern).max().map_or("calm", show::concern),
                oldest: text::age(oldest),
            }
        };
        Self {
            summary: told.summary.clone(),
            tone: show::concern(told.concern()),
            transactions: figure(&[v1::WaitingKind::Transaction, v1::WaitingKind::Quarantined]),
            heuristics: figure(&[v1::WaitingKind::Heuristic]),
            rows: told.waiting.iter().take(SHOWN).map(show::waits).collect(),
            more: told.waiting.len().saturating_sub(SHOWN),
        }
    }
}
