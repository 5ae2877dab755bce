//! The console's page *Cluster*. It lists the databases and nodes (processes) with their incidents (problems), and the
//! participants that are connected to this coordinator.

use askama::Template;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use pactum_access::gate::Visitor;
use pactum_access::link;
use pactum_proto::v1;

use super::frame::{Frame, Problem, failed, render};
use crate::console::Console;
use crate::incident::Badge;
use crate::live::Live;
use crate::text;

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page {
    frame: Frame,
    cluster: Result<Cluster, Problem>,
    participants: Vec<Participant>,
    here: Here,
}

struct Cluster {
    /// All databases. Those that have an incident come first.
    databases: Vec<Database>,
    nodes: Vec<Node>,
}

struct Database {
    name: String,
    host: String,
    participants: u64,
    incidents: Vec<Badge>,
    /// The URL of the list of this database's transactions.
    href: String,
}

struct Node {
    told: v1::Node,
    since: String,
    incidents: Vec<Badge>,
}

struct Participant {
    resource: String,
    instance: String,
    instance_short: String,
    identity: String,
    marker: bool,
    peer: String,
    version: String,
    attached_for: String,
    open: u64,
    draining: bool,
    settings: Vec<(String, String)>,
    act_query: String,
}

/// The coordinator that serves the page.
struct Here {
    cluster: String,
    version: String,
    log: String,
    /// A short text that says how the log is replicated. Empty if the log is a single file.
    replication: String,
    open: u64,
    uptime: String,
    incarnation: String,
}

pub(super) async fn page(State(console): State<Console>, Extension(visitor): Extension<Visitor>) -> Response {
    let frame = Frame::new(&console, &visitor, "Cluster", "Cluster", Live::Cluster).await;
    let overview = console.overview(&visitor).await;
    let listed = console.service.list_participants(visitor.ask(v1::ListParticipantsRequest {})).await;
    let info = console.service.get_server_info(visitor.ask(v1::GetServerInfoRequest {})).await;

    match (listed, info) {
        (Ok(listed), Ok(info)) => render(&Page {
            frame,
            cluster: overview.as_ref().map(Cluster::new).map_err(Problem::new),
            participants: listed.into_inner().participants.into_iter().map(Participant::new).collect(),
            here: Here::new(info.into_inner()),
        }),
        (Err(status), _) | (_, Err(status)) => failed(&console, &visitor, "Cluster", &status),
    }
}

impl Cluster {
    fn new(overview: &v1::GetOverviewResponse) -> Self {
        let problems = || overview.problems.iter();
        let database = |from: &v1::ResourceState| Database {
            name: from.resource.clone(),
            host: from.host.clone(),
            participants: from.participants,
            incidents: problems()
                .filter(|problem| from.problems.contains(&problem.id))
                .map(Badge::new)
                .collect(),
            href: format!("/transactions?filter=resource%3D{}", link::encode(&from.resource)),
        };
        let node = |from: &v1::Node| Node {
            told: from.clone(),
            since: text::second(from.since),
            incidents: problems().filter(|problem| problem.part == from.name).map(Badge::new).collect(),
        };

        let mut databases: Vec<Database> = overview.resources.iter().map(database).collect();
        databases.sort_by_key(|database| database.incidents.is_empty());
        Self { databases, nodes: overview.nodes.iter().map(node).collect() }
    }
}

impl Participant {
    fn new(from: v1::Participant) -> Self {
        let instance = text::id(&from.instance);
        let mut settings: Vec<_> = from.settings.into_iter().collect();
        settings.sort();
        Self {
            act_query: format!("resource={}&instance={instance}", link::encode(&from.resource)),
            resource: from.resource,
            instance_short: text::short(&instance),
            instance,
            identity: from.identity,
            marker: from.marker,
            peer: from.peer,
            version: from.version,
            attached_for: text::age(from.attached_for),
            open: from.branches_open,
            draining: from.draining,
            settings,
        }
    }
}

impl Here {
    fn new(info: v1::GetServerInfoResponse) -> Self {
        let servers = info.log_servers.len();
        let answering = info.log_servers.iter().filter(|server| server.down_for.is_none()).count();
        let replication = match &info.log_replication {
            None if servers > 0 => format!("{answering} of {servers} servers answer"),
            None => String::new(),
            Some(state) if state.required == 0 => "commits wait for no standby".to_owned(),
            Some(state) => format!("{} of {} synchronous standbys stream", state.confirmed, state.required),
        };

        Self {
            cluster: info.cluster,
            version: info.version,
            log: info.log,
            replication,
            open: info.transactions_open,
            uptime: text::age(info.uptime),
            incarnation: text::id(&info.incarnation),
        }
    }
}
