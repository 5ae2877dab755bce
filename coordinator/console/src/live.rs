//! Live updates: one stream of server-sent events for each open page.
//!
//! A page's *state* is a digest of what it shows, without ages and countdowns. The stream sends `changed` whenever the
//! current state differs from the one that the page has, or that `Last-Event-ID` names after a reconnect. So no change
//! is missed, and nothing has to be stored. The page then reloads itself.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::{Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, http};
use futures::stream;
use http::{HeaderMap, StatusCode};
use pactum_access::gate::{Visitor, plain};
use pactum_access::link;
use pactum_proto::error::ErrorFacts;
use pactum_proto::v1;
use prost::Message as _;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use tonic::Status;

use super::pages::transactions::ListQuery;
use crate::console::Console;

/// Shortest time between two looks for one open page.
const LOOK: Duration = Duration::from_millis(500);

/// Pause after a look, as a multiple of its duration. So looking takes at most a tenth of the time.
const REST: u32 = 9;

/// A quiet stream sends `alive` this often. A page that misses three of them says that its coordinator is silent.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// The part of a page that changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Live {
    /// Nothing.
    Still,
    Overview,
    Transactions(ListQuery),
    Transaction {
        gid: String,
    },
    Cluster,
    Heuristics,
    Audit,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct EventsQuery {
    of: String,
    gid: String,
    state: String,
    #[serde(flatten)]
    list: ListQuery,
}

impl Live {
    /// The URL of the event stream for a page in that state; empty if the page does not change.
    pub(super) fn address(&self, state: &str) -> String {
        let of = match self {
            Self::Still => return String::new(),
            Self::Overview => "overview",
            Self::Transactions(_) => "transactions",
            Self::Transaction { .. } => "transaction",
            Self::Cluster => "cluster",
            Self::Heuristics => "heuristics",
            Self::Audit => "audit",
        };
        let mut pairs = vec![("of", of), ("state", state)];
        match self {
            Self::Transaction { gid } => pairs.push(("gid", gid)),
            Self::Transactions(list) => pairs.extend(list.pairs()),
            Self::Still | Self::Overview | Self::Cluster | Self::Heuristics | Self::Audit => {}
        }
        format!("/events{}", link::query(pairs))
    }

    fn read(query: EventsQuery) -> Option<Self> {
        Some(match query.of.as_str() {
            "overview" => Self::Overview,
            "transactions" => Self::Transactions(query.list),
            "transaction" => Self::Transaction { gid: query.gid },
            "cluster" => Self::Cluster,
            "heuristics" => Self::Heuristics,
            "audit" => Self::Audit,
            _ => return None,
        })
    }

    /// The digest of the current state. An error is a state as well: the page shows it until it passes.
    pub(super) async fn state(&self, console: &Console, visitor: &Visitor) -> String {
        let mut digest = Digest::default();
        let looked = match self {
            Self::Still => return String::new(),
            Self::Overview => overview(console, visitor, &mut digest).await,
            Self::Transactions(query) => match query.request() {
                Ok(request) => list(console, visitor, request, &mut digest).await,
                Err(_wrong) => return "wrong".to_owned(),
            },
            Self::Transaction { gid } => transaction(console, visitor, gid, &mut digest).await,
            Self::Cluster => cluster(console, visitor, &mut digest).await,
            Self::Heuristics => heuristics(console, visitor, &mut digest).await,
            Self::Audit => audit(console, visitor, &mut digest).await,
        };
        match looked {
            Ok(()) => digest.name(),
            Err(status) => {
                digest.part(&ErrorFacts::from_status(&status).code.into_bytes());
                digest.part(status.message().as_bytes());
                digest.name()
            }
        }
    }
}

#[derive(Default)]
struct Digest(Sha256);

impl Digest {
    fn part(&mut self, bytes: &[u8]) {
        self.0.update((bytes.len() as u64).to_be_bytes());
        self.0.update(bytes);
    }

    fn name(self) -> String {
        hex::encode(&self.0.finalize()[..8])
    }
}

async fn overview(console: &Console, visitor: &Visitor, digest: &mut Digest) -> Result<(), Status> {
    // Charts, ages and the counts of ordinary work are renewed each minute.
    digest.part(&minute().to_be_bytes());
    let overview = console.overview(visitor).await?;
    digest.part(&overview.nodes.iter().filter(|node| !node.vanished).count().to_be_bytes());
    digest.part(&overview.resources.len().to_be_bytes());

    for problem in overview.problems {
        let (cause, next) = (without_numbers(&problem.cause), without_numbers(&problem.next));
        digest.part(&v1::Problem { since: None, cause, next, ..problem }.encode_to_vec());
    }

    // The order of the aborts follows their counts.
    let reasons: BTreeSet<String> = overview
        .aborts
        .iter()
        .map(|group| format!("{} {} {}", group.reason, group.resource, group.sqlstate))
        .collect();
    for reason in reasons {
        digest.part(reason.as_bytes());
    }
    overview.outboxes.iter().for_each(|outbox| digest.part(without_numbers(&outbox.text).as_bytes()));
    Ok(())
}

/// A sentence without its ages and counts, which change all the time.
fn without_numbers(text: &str) -> String {
    text.replace(|character: char| character.is_ascii_digit(), "")
}

/// Minutes since 1970.
fn minute() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.as_secs() / 60
}

async fn list(
    console: &Console,
    visitor: &Visitor,
    request: v1::ListTransactionsRequest,
    digest: &mut Digest,
) -> Result<(), Status> {
    let listed = console.service.list_transactions(visitor.ask(request)).await?.into_inner();
    digest.part(listed.next_page_token.as_bytes());

    // In a long list some attempt fails at any moment. So attempts, like ages, are renewed each minute.
    digest.part(&minute().to_be_bytes());
    for mut transaction in listed.transactions {
        transaction.steps.clear();
        for branch in &mut transaction.branches {
            branch.attempts = 0;
        }
        digest.part(&still(transaction));
    }
    Ok(())
}

async fn transaction(
    console: &Console,
    visitor: &Visitor,
    gid: &str,
    digest: &mut Digest,
) -> Result<(), Status> {
    let request = v1::InspectTransactionRequest { gid: gid.to_owned(), examine: false };
    let shown = console.service.inspect_transaction(visitor.ask(request)).await?.into_inner();
    digest.part(&still(shown.transaction.unwrap_or_default()));
    Ok(())
}

/// A transaction without what changes by time alone, and without labels: they have no fixed order.
fn still(mut transaction: v1::Transaction) -> Vec<u8> {
    transaction.age = None;
    transaction.time_left = None;
    transaction.next_attempt_in = None;
    transaction.details = None;
    // The numbers are attempts and seconds. They change with time, or are shown elsewhere as well.
    transaction.waits_for = without_numbers(&transaction.waits_for);
    for branch in &mut transaction.branches {
        branch.next_attempt_in = None;
        branch.report = None;
    }
    transaction.encode_to_vec()
}

async fn cluster(console: &Console, visitor: &Visitor, digest: &mut Digest) -> Result<(), Status> {
    // The page shows the participants even without the overview.
    if let Ok(overview) = console.overview(visitor).await {
        overview.problems.iter().for_each(|problem| digest.part(problem.id.as_bytes()));
        overview.resources.iter().for_each(|resource| digest.part(&resource.encode_to_vec()));
        for node in overview.nodes {
            digest.part(&v1::Node { since: None, ..node }.encode_to_vec());
        }
    }

    let request = visitor.ask(v1::ListParticipantsRequest {});
    for mut participant in console.service.list_participants(request).await?.into_inner().participants {
        participant.attached_for = None;
        participant.settings.clear();
        digest.part(&participant.encode_to_vec());
    }
    Ok(())
}

async fn heuristics(console: &Console, visitor: &Visitor, digest: &mut Digest) -> Result<(), Status> {
    let request = visitor.ask(v1::ListHeuristicsRequest::default());
    let listed = console.service.list_heuristics(request).await?.into_inner();
    digest.part(&listed.encode_to_vec());
    Ok(())
}

async fn audit(console: &Console, visitor: &Visitor, digest: &mut Digest) -> Result<(), Status> {
    let request = visitor.ask(v1::ListAuditRequest { page_size: 1, after: None, before: None });
    let listed = console.service.list_audit(request).await?.into_inner();
    digest.part(&listed.encode_to_vec());
    Ok(())
}

/// The event stream of one page.
pub(super) async fn events(
    State(console): State<Console>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Query(query): Query<EventsQuery>,
) -> Response {
    let Ok(permit) = console.streams.clone().try_acquire_owned() else {
        return plain(StatusCode::SERVICE_UNAVAILABLE, "too many pages receive live updates; use the link\n");
    };
    let resumed = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
    let had = resumed.unwrap_or_else(|| query.state.clone());
    let Some(live) = Live::read(query) else {
        return plain(StatusCode::NOT_FOUND, "no such page\n");
    };
    let pause = Duration::ZERO;
    let look = stream::unfold((had, pause, permit), move |(had, mut pause, permit)| {
        let (console, visitor, live, headers) =
            (console.clone(), visitor.clone(), live.clone(), headers.clone());
        async move {
            loop {
                tokio::select! {
                    () = console.let_go.cancelled() => return None,
                    () = tokio::time::sleep(pause) => {}
                }
                // Sessions that end and revoked tokens close open streams too.
                if !console.gate.still_lets_in(&headers, &visitor) {
                    return None;
                }
                let begun = Instant::now();
                let now = live.state(&console, &visitor).await;
                pause = LOOK.max(begun.elapsed() * REST);
                if now != had {
                    // Browsers ignore events without data.
                    let event = Event::default().event("changed").id(now.clone()).data("changed");
                    return Some((Ok::<_, !>(event), (now, pause, permit)));
                }
            }
        }
    });
    // Without this header, nginx buffers the stream.
    let unbuffered = [("x-accel-buffering", "no")];
    (
        unbuffered,
        Sse::new(look).keep_alive(
            KeepAlive::new().interval(KEEP_ALIVE).event(Event::default().event("alive").data("alive")),
        ),
    )
        .into_response()
}
