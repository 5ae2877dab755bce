//! A coordinator with scripted answers. It is a real gRPC server on loopback that records every call.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum::{Branch, BranchId, Gid, Incarnation, InstanceId, Pactum, ResourceName, TransactionId};
use pactum_core::coordinator::TransactionOutcome;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::error::{ErrorCode, call_error};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_answer::Answer;
use pactum_proto::v1::pipeline_call::Call;
use pactum_proto::v1::transactions_service_server::{TransactionsService, TransactionsServiceServer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use crate::network::Network;

/// Longer than anything here takes. Reached only if something is broken.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// A time that tests let run out.
pub(crate) const SHORT: Duration = Duration::from_millis(300);

/// How the script answers a call.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Outcome(TransactionOutcome),
    Error(v1::CallError),
    /// Never answers.
    Silence,
    /// Ends the stream.
    Cut,
    /// Sends an answer that no real coordinator would send.
    Nonsense,
}

/// Answers the n-th call, counted from 0.
pub(crate) trait Script: FnMut(usize, &Call) -> Reply + Send + 'static {}

impl<F: FnMut(usize, &Call) -> Reply + Send + 'static> Script for F {}

/// The first answer on a stream.
#[derive(Clone, Debug)]
pub(crate) enum Greeting {
    Welcome(v1::Welcome),
    /// The call is refused.
    Refuse,
}

struct Shared {
    script: Mutex<Box<dyn Script>>,
    calls: Mutex<Vec<Call>>,
    messages: Mutex<Vec<Vec<Call>>>,
    greeting: watch::Sender<Greeting>,
    recorded: watch::Sender<usize>,
    /// The names in the descriptions of open transactions.
    described: watch::Sender<Vec<String>>,
    opened: AtomicUsize,
}

/// The server. It stops when dropped.
pub(crate) struct Coordinator {
    shared: Arc<Shared>,
    pub(crate) address: String,
    pub(crate) incarnation: Incarnation,
    _server: AbortOnDropHandle<()>,
    /// `None` on loopback.
    network: Option<Network>,
}

pub(crate) fn welcome(incarnation: Option<Incarnation>, floor: Gid) -> Greeting {
    Greeting::Welcome(v1::Welcome {
        cluster: "c0ffee".into(),
        incarnation: incarnation.map_or_default(|it| it.as_uuid().as_bytes().to_vec()),
        floor: floor.as_uuid().as_bytes().to_vec(),
        ..v1::Welcome::default()
    })
}

/// The same, naming these coordinators as alive: incarnation and address.
pub(crate) fn welcome_naming(incarnation: Incarnation, named: &[(Incarnation, &str)]) -> Greeting {
    let bytes = |incarnation: Incarnation| incarnation.as_uuid().as_bytes().to_vec();
    let coordinators = named.iter().map(|(incarnation, address)| v1::Coordinator {
        incarnation: bytes(*incarnation),
        address: (*address).to_owned(),
    });
    Greeting::Welcome(v1::Welcome {
        cluster: "c0ffee".into(),
        incarnation: bytes(incarnation),
        floor: vec![0; 16],
        coordinators: coordinators.collect(),
        ..v1::Welcome::default()
    })
}

impl Coordinator {
    /// Starts a server.
    pub(crate) async fn start(script: impl Script) -> Self {
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        Self::start_with(incarnation, welcome(Some(incarnation), Gid::NIL), script).await
    }

    pub(crate) async fn start_with(
        incarnation: Incarnation,
        greeting: Greeting,
        script: impl Script,
    ) -> Self {
        // Its clients call again when it is gone, and must not reach another test.
        let listener = TcpListener::bind(pactum_process::free_address()).await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        Self::serve(incarnation, greeting, address, TcpListenerStream::new(listener), script)
    }

    /// The same, on these addresses of a network in memory.
    pub(crate) fn listen(
        network: &Network,
        authorities: &[&str],
        incarnation: Incarnation,
        greeting: Greeting,
        script: impl Script,
    ) -> Self {
        let address = format!("http://{}", authorities[0]);
        let mut coordinator =
            Self::serve(incarnation, greeting, address, network.listen(authorities), script);
        coordinator.network = Some(network.clone());
        coordinator
    }

    /// As [`start`](Self::start), for simulated time. There a short timeout runs out only when nothing else can happen.
    pub(crate) fn simulated(script: impl Script) -> Self {
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        Self::listen(
            &Network::default(),
            &["one:1"],
            incarnation,
            welcome(Some(incarnation), Gid::NIL),
            script,
        )
    }

    /// The builder of an application that reaches this server.
    pub(crate) fn application(&self) -> pactum::application::Builder {
        self.on_network(Pactum::builder_strict([self.address.as_str()]))
    }

    pub(crate) fn on_network(&self, builder: pactum::application::Builder) -> pactum::application::Builder {
        match &self.network {
            Some(network) => builder.connector(network.connector()),
            None => builder,
        }
    }

    /// Connects an application that gives up soon after a deadline.
    pub(crate) async fn connect(&self) -> Pactum {
        self.application().grace(SHORT).connect_timeout(LONG).connect().await.unwrap()
    }

    fn serve<S>(
        incarnation: Incarnation,
        greeting: Greeting,
        address: String,
        incoming: impl Stream<Item = io::Result<S>> + Send + 'static,
        script: impl Script,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    {
        let shared = Arc::new(Shared {
            script: Mutex::new(Box::new(script)),
            calls: Mutex::default(),
            messages: Mutex::default(),
            greeting: watch::channel(greeting).0,
            recorded: watch::channel(0).0,
            described: watch::Sender::default(),
            opened: AtomicUsize::new(0),
        });
        let service = TransactionsServiceServer::new(Service(Arc::clone(&shared)));
        let server = tokio::spawn(async move {
            let server = tonic::transport::Server::builder().add_service(service);
            server.serve_with_incoming(incoming).await.unwrap();
        });
        Self { shared, address, incarnation, _server: AbortOnDropHandle::new(server), network: None }
    }

    /// The number of streams so far.
    pub(crate) fn opened(&self) -> usize {
        self.shared.opened.load(Ordering::Relaxed)
    }

    /// All calls so far.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.shared.calls.lock().unwrap().clone()
    }

    /// All messages so far.
    pub(crate) fn messages(&self) -> Vec<Vec<Call>> {
        self.shared.messages.lock().unwrap().clone()
    }

    /// Waits until this many calls have arrived.
    pub(crate) async fn wait_for_calls(&self, count: usize) -> Vec<Call> {
        let mut recorded = self.shared.recorded.subscribe();
        let enough = recorded.wait_for(|recorded| *recorded >= count);
        tokio::time::timeout(LONG, enough).await.expect("the calls did not come").unwrap();
        self.calls()
    }

    /// Waits for this many descriptions of open transactions, and returns their names.
    pub(crate) async fn wait_for_descriptions(&self, count: usize) -> Vec<String> {
        let mut described = self.shared.described.subscribe();
        let enough = described.wait_for(|names| names.len() >= count);
        tokio::time::timeout(LONG, enough).await.expect("the descriptions did not come").unwrap()[..count]
            .to_vec()
    }

    /// Changes the first answer on new streams. Open streams get a Welcome at once.
    pub(crate) fn greet(&self, greeting: Greeting) {
        self.shared.greeting.send_replace(greeting);
    }
}

/// Starts a coordinator on loopback, and connects an application to it.
pub(crate) async fn connected(script: impl Script) -> (Coordinator, Pactum) {
    let coordinator = Coordinator::start(script).await;
    let pactum = coordinator.connect().await;
    (coordinator, pactum)
}

/// Like [`connected`], for simulated time.
pub(crate) async fn simulated(script: impl Script) -> (Coordinator, Pactum) {
    let coordinator = Coordinator::simulated(script);
    let pactum = coordinator.connect().await;
    (coordinator, pactum)
}

/// Connects an application to an owner that cuts every call, and to another coordinator that takes no new transactions.
pub(crate) async fn with_failing_owner(other: impl Script) -> (Coordinator, Coordinator, Pactum) {
    let owner = Coordinator::start(|_, _| Reply::Cut).await;
    let other = Coordinator::start_with(incarnation(3), welcome(None, Gid::NIL), other).await;
    let pactum =
        Pactum::builder_strict([owner.address.as_str(), other.address.as_str()]).connect().await.unwrap();
    (owner, other, pactum)
}

pub(crate) fn incarnation(number: u128) -> Incarnation {
    Incarnation::from_uuid(Uuid::from_u128(number))
}

struct Service(Arc<Shared>);

type Responses = Pin<Box<dyn Stream<Item = Result<v1::PipelineResponse, Status>> + Send>>;

#[tonic::async_trait]
impl TransactionsService for Service {
    type PipelineStream = Responses;

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let mut greeting = self.0.greeting.subscribe();
        if matches!(*greeting.borrow(), Greeting::Refuse) {
            return Err(Status::unavailable("refused by the script"));
        }
        greeting.mark_changed();
        self.0.opened.fetch_add(1, Ordering::Relaxed);
        let shared = Arc::clone(&self.0);
        let mut requests = request.into_inner();
        let (responses, stream) = mpsc::channel(16);
        tokio::spawn(async move {
            loop {
                let response = tokio::select! {
                    biased;
                    changed = greeting.changed() => {
                        let now = greeting.borrow_and_update().clone();
                        match (changed, now) {
                            (Ok(()), Greeting::Welcome(welcome)) => {
                                v1::PipelineResponse { welcome: Some(welcome), answers: Vec::new() }
                            }
                            _ => return,
                        }
                    }
                    request = requests.next() => match request {
                        Some(Ok(request)) => {
                            let Some(response) = shared.answer(request) else {
                                let cut = Err(Status::unavailable("cut by the script"));
                                responses.send(cut).await.ok();
                                return;
                            };
                            response
                        }
                        _ => return,
                    },
                };
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn begin(&self, _: Request<v1::BeginRequest>) -> Result<Response<v1::BeginResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn submit(&self, _: Request<v1::SubmitRequest>) -> Result<Response<v1::SubmitResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn commit(&self, _: Request<v1::CommitRequest>) -> Result<Response<v1::CommitResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn abort(&self, _: Request<v1::AbortRequest>) -> Result<Response<v1::AbortResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn get_transaction(
        &self,
        _: Request<v1::GetTransactionRequest>,
    ) -> Result<Response<v1::GetTransactionResponse>, Status> {
        Err(Status::unimplemented("not in the script"))
    }
}

impl Shared {
    /// Returns `None` to end the stream.
    fn answer(&self, mut request: v1::PipelineRequest) -> Option<v1::PipelineResponse> {
        // Whether a transaction is described depends on the speed of the machine.
        request.calls.retain(|call| match &call.call {
            Some(Call::Submit(submit)) if submit.operations.is_empty() => {
                let name = submit.details.clone().unwrap_or_default().name;
                self.described.send_modify(|names| names.push(name));
                false
            }
            Some(_) | None => true,
        });
        if request.calls.is_empty() {
            return Some(v1::PipelineResponse::default());
        }
        let calls = request.calls.iter().map(|call| call.call.clone().unwrap());
        self.messages.lock().unwrap().push(calls.collect());
        let mut answers = Vec::new();
        let mut cut = false;
        for v1::PipelineCall { call_id, call } in request.calls {
            let call = call.unwrap();
            let number = {
                let mut calls = self.calls.lock().unwrap();
                calls.push(call.clone());
                calls.len() - 1
            };
            let answer = match (self.script.lock().unwrap())(number, &call) {
                Reply::Outcome(outcome) => Some(Answer::Outcome(outcome.into())),
                Reply::Error(error) => Some(Answer::Error(error)),
                Reply::Nonsense => Some(Answer::Outcome(v1::Outcome::default())),
                Reply::Silence => None,
                Reply::Cut => {
                    cut = true;
                    None
                }
            };
            if let Some(answer) = answer {
                answers.push(v1::PipelineAnswer { call_id, answer: Some(answer) });
            }
        }
        let recorded = self.calls.lock().unwrap().len();
        self.recorded.send_replace(recorded);
        if cut { None } else { Some(v1::PipelineResponse { welcome: None, answers }) }
    }
}

/// Returns a script that gives these replies in their order. All further calls get the last reply.
pub(crate) fn in_turn<const N: usize>(replies: [Reply; N]) -> impl Script {
    move |number: usize, _: &Call| replies[number.min(N - 1)].clone()
}

pub(crate) fn committed() -> Reply {
    Reply::Outcome(TransactionOutcome::Committed {
        read_only: false,
        unfinished: Vec::new(),
        heuristic: None,
    })
}

pub(crate) fn aborted(kind: AbortKind) -> Reply {
    Reply::Outcome(TransactionOutcome::Aborted {
        reason: AbortReason::new(kind, "by the script"),
        unfinished: Vec::new(),
        heuristic: None,
    })
}

pub(crate) fn pending() -> Reply {
    Reply::Outcome(TransactionOutcome::Pending)
}

pub(crate) fn refused(code: ErrorCode) -> Reply {
    Reply::Error(call_error(code, "", None))
}

/// A refusal that invites the application to call again.
pub(crate) fn refused_for_now(code: ErrorCode) -> Reply {
    Reply::Error(call_error(code, "", Some(Duration::from_millis(1))))
}

pub(crate) fn branch(number: u64) -> Branch {
    Branch {
        id: BranchId::new(number),
        resource: ResourceName::new("bank-a").unwrap(),
        instance: InstanceId::from_uuid(Uuid::from_u128(1)),
        marker: false,
    }
}

/// The transaction in a call.
pub(crate) fn id(call: &Call) -> TransactionId {
    let id = match call {
        Call::Commit(call) => &call.id,
        Call::Submit(call) => &call.id,
        Call::Abort(call) => &call.id,
        Call::GetTransaction(call) => &call.id,
    };
    id.clone().unwrap().try_into().unwrap()
}

pub(crate) fn gid(call: &Call) -> Gid {
    id(call).gid
}

pub(crate) fn gids(calls: &[Call]) -> BTreeSet<Gid> {
    calls.iter().map(gid).collect()
}

/// The branches in a call.
pub(crate) fn branches(call: &Call) -> Vec<Branch> {
    let branches = match call {
        Call::Commit(call) => &call.branches,
        Call::Abort(call) => &call.branches,
        Call::GetTransaction(call) => &call.branches,
        Call::Submit(_) => return Vec::new(),
    };
    branches.iter().map(|branch| branch.clone().try_into().unwrap()).collect()
}
