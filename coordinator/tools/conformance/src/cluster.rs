//! Two coordinators whose messages the rules write. They answer by themselves only what is the same in every rule:
//! Hello, Enlist, and questions about transactions that are over.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use pactum_core::id::{Branch, Gid, Incarnation};
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participants_service_server::ParticipantsServiceServer;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;
use uuid::Uuid;

use crate::journal::{Complaint, Event, Journal};
use crate::port::Port;
use crate::stream::Service;
use crate::words;

/// One of the two coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Site {
    /// The participant is given its address.
    First,
    /// The participant learns of it from the first one.
    Second,
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::First => "coordinator 1",
            Self::Second => "coordinator 2",
        })
    }
}

/// Both coordinators.
#[derive(Debug)]
pub(crate) struct Cluster {
    ports: [Port; 2],
    shared: Arc<Shared>,
}

/// What the coordinators have in common, as if they had a log.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The name of the cluster.
    pub(crate) name: String,
    pub(crate) journal: Journal,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    members: [Member; 2],
    streams: Vec<Stream>,
    last_stream: u64,
    /// The branches that were enlisted or asked about. Answers must name them with the same fields.
    branches: BTreeMap<(Gid, u64), Branch>,
    /// Transactions whose Enlist is answered by the rule.
    held: BTreeSet<Gid>,
    /// What an Inquiry is answered. Others get no answer.
    answers: BTreeMap<Gid, Answer>,
}

#[derive(Clone, Debug)]
struct Member {
    incarnation: Incarnation,
    address: SocketAddr,
}

/// An open stream.
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    pub(crate) site: Site,
    pub(crate) number: u64,
    pub(crate) hello: v1::Hello,
    to: mpsc::Sender<Result<v1::AttachResponse, Status>>,
}

impl Cluster {
    /// Starts both. The first one listens at `address`.
    pub(crate) async fn start(address: SocketAddr) -> std::io::Result<Self> {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listeners = [TcpListener::bind(local).await?, TcpListener::bind(local).await?];
        let ports = [
            Port::open(address, listeners[0].local_addr()?).await?,
            Port::open(local, listeners[1].local_addr()?).await?,
        ];
        let member = |port: &Port| Member { incarnation: drawn(), address: port.address() };
        let members = [member(&ports[0]), member(&ports[1])];
        let shared = Arc::new(Shared {
            // At most 24 bytes.
            name: format!("conformance-{:08x}", rand::random::<u32>()),
            journal: Journal::new(),
            state: Mutex::new(State {
                members,
                streams: Vec::new(),
                last_stream: 0,
                branches: BTreeMap::new(),
                held: BTreeSet::new(),
                answers: BTreeMap::new(),
            }),
        });
        for (site, listener) in [Site::First, Site::Second].into_iter().zip(listeners) {
            let service = Service { site, shared: Arc::clone(&shared) };
            let serving = tonic::transport::Server::builder()
                .add_service(ParticipantsServiceServer::new(service))
                .serve_with_incoming(TcpListenerStream::new(listener));
            // It ends with the process.
            tokio::spawn(serving);
        }
        Ok(Self { ports, shared })
    }

    pub(crate) fn name(&self) -> &str {
        &self.shared.name
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.shared.journal
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Closes all connections to a coordinator, and refuses new ones.
    pub(crate) fn stop(&self, site: Site) {
        self.journal().did(None, format!("{site} stops"));
        self.ports[site as usize].set_open(false);
        self.shared.lock().streams.retain(|stream| stream.site != site);
    }

    /// Starts it again, as another incarnation.
    pub(crate) fn start_again(&self, site: Site) {
        self.shared.lock().members[site as usize].incarnation = drawn();
        self.journal().did(None, format!("{site} starts again"));
        self.ports[site as usize].set_open(true);
    }

    /// How many pings have arrived at a coordinator on quiet connections.
    pub(crate) fn pings(&self, site: Site) -> u64 {
        self.ports[site as usize].pings()
    }
}

fn drawn() -> Incarnation {
    Incarnation::from_uuid(Uuid::from_u128(rand::random()))
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn incarnation(&self, site: Site) -> Incarnation {
        self.lock().members[site as usize].incarnation
    }

    pub(crate) fn address(&self, site: Site) -> SocketAddr {
        self.lock().members[site as usize].address
    }

    /// The open stream to a coordinator.
    pub(crate) fn stream(&self, site: Site) -> Option<Stream> {
        self.lock().streams.iter().rev().find(|stream| stream.site == site).cloned()
    }

    /// Leaves the answers to Enlist to the rule.
    pub(crate) fn hold(&self, gid: Gid) {
        self.lock().held.insert(gid);
    }

    /// What questions about this transaction are answered from now on.
    pub(crate) fn answer(&self, gid: Gid, answer: Answer) {
        self.lock().answers.insert(gid, answer);
    }

    /// Notes a broken rule.
    pub(crate) fn complain(&self, gid: Option<Gid>, rule: &'static str, expected: &str, seen: String) {
        let complaint = Complaint { rule, expected: expected.to_owned(), seen };
        self.journal.add(gid, Event::Complaint(complaint));
    }

    /// Adds a stream. Returns it, and the older one of the same instance, which must end.
    pub(crate) fn attach(
        &self,
        site: Site,
        hello: v1::Hello,
        to: mpsc::Sender<Result<v1::AttachResponse, Status>>,
    ) -> (Stream, Option<Stream>) {
        let mut state = self.lock();
        state.last_stream += 1;
        let number = state.last_stream;
        let older = state
            .streams
            .iter()
            .position(|stream| stream.site == site && stream.hello.instance == hello.instance)
            .map(|place| state.streams.remove(place));
        let stream = Stream { site, number, hello, to };
        state.streams.push(stream.clone());
        (stream, older)
    }

    pub(crate) fn detach(&self, number: u64) {
        self.lock().streams.retain(|stream| stream.number != number);
    }

    pub(crate) fn forget_streams(&self) {
        self.lock().streams.clear();
    }

    pub(crate) fn welcome(&self, site: Site) -> ToParticipant {
        let state = self.lock();
        let coordinators = state.members.iter().map(|member| v1::Coordinator {
            incarnation: member.incarnation.as_uuid().as_bytes().to_vec(),
            address: member.address.to_string(),
        });
        ToParticipant::Welcome(v1::Welcome {
            cluster: self.name.clone(),
            incarnation: state.members[site as usize].incarnation.as_uuid().as_bytes().to_vec(),
            floor: vec![0; 16],
            coordinators: coordinators.collect(),
            features: pactum_proto::features::known(),
            ..v1::Welcome::default()
        })
    }

    /// Notes a branch that the participant is asked about.
    pub(crate) fn know(&self, gid: Gid, branch: &Branch) {
        self.lock().branches.entry((gid, branch.id.number())).or_insert_with(|| branch.clone());
    }

    /// The branch as it was enlisted.
    pub(crate) fn known(&self, gid: Gid, branch: &Branch) -> Option<Branch> {
        self.lock().branches.get(&(gid, branch.id.number())).cloned()
    }

    pub(crate) fn is_held(&self, gid: Gid) -> bool {
        self.lock().held.contains(&gid)
    }

    pub(crate) fn answer_of(&self, gid: Gid) -> Option<Answer> {
        self.lock().answers.get(&gid).cloned()
    }
}

impl Stream {
    /// Sends messages in one batch. If the stream has ended, they are lost.
    pub(crate) async fn send(&self, journal: &Journal, gid: Option<Gid>, messages: Vec<ToParticipant>) {
        for message in &messages {
            journal.did(gid, format!("{} to participant: {}", self.site, words::sent(message)));
        }
        self.send_raw(messages.into_iter().map(Some).collect()).await;
    }

    /// `None` is a message of a kind that the participant does not know: its reader sees it as empty.
    pub(crate) async fn send_raw(&self, messages: Vec<Option<ToParticipant>>) {
        let messages = messages.into_iter().map(|message| v1::CoordinatorMessage { message }).collect();
        drop(self.to.send(Ok(v1::AttachResponse { messages })).await);
    }

    /// Ends the stream with an error.
    pub(crate) async fn end(&self, status: Status) {
        drop(self.to.send(Err(status)).await);
    }
}
