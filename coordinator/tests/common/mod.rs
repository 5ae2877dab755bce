//! A coordinator with the in-memory log, and scripted peers that send and receive the protocol's messages.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    unused_macros,
    reason = "each test binary uses its own part of this"
)]
#![allow(clippy::wildcard_enum_match_arm, reason = "an unexpected message fails the test, whatever it is")]

pub mod acts;
pub mod clock;
pub mod database;
pub mod exchange;
pub mod pass_on;
pub mod records;

use std::collections::{BTreeSet, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pactum_coordinator::decision_log::DecisionLog;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::{Config, Coordinator, Listeners};
use pactum_proto::frames::Frame;
use pactum_proto::frames::participants_service_client::ParticipantsServiceClient;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_proto::{features, v1};
use pactum_test_kit::wait;
use pactum_test_kit::wait::Check;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use uuid::Uuid;

pub use self::records::*;

/// Time limit for everything that a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Waits for something that must happen within the limit.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

/// Waits for the answer to a call that runs in its own task, and that must succeed.
pub async fn answer<T>(call: JoinHandle<Result<T, Status>>) -> T {
    soon("the answer", call).await.unwrap().unwrap()
}

/// Checks that a call was refused with this code, and with a message that contains these words.
#[track_caller]
pub fn assert_status(status: &Status, code: tonic::Code, words: &str) {
    assert_eq!(status.code(), code, "{status:?}");
    assert!(status.message().contains(words), "expected {words:?} in: {status:?}");
}

/// Checks repeatedly until a condition holds.
pub async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    wait::within(DEADLINE, what, condition).await
}

/// Settings for tests: free ports, and short times where a test waits.
pub fn config() -> Config {
    Config {
        listen: ([127, 0, 0, 1], 0).into(),
        admin_listen: ([127, 0, 0, 1], 0).into(),
        shards: 2,
        heartbeat: Duration::from_millis(50),
        lease: Duration::from_millis(500),
        unknown_bound: Duration::from_millis(300),
        retry_first: Duration::from_millis(20),
        retry_cap: Duration::from_millis(100),
        ..Config::default()
    }
}

/// Starts a coordinator, and waits until it serves.
pub async fn serve(config: Config, log: Arc<dyn DecisionLog>) -> Coordinator {
    let listeners = Listeners::bind(&config).await.unwrap();
    let coordinator = Coordinator::start(listeners, log, config).unwrap();
    soon("an incarnation", coordinator.ready()).await;
    coordinator
}

/// A temporary file with this text.
pub fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// The hash of a token, as files of tokens and identities have it.
pub fn sha256(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

/// A commit or abort that was requested in a separate task.
pub type Pending = JoinHandle<Result<v1::Outcome, Status>>;

/// A connection that sends the token of whoever speaks now.
pub type Calls = InterceptedService<Channel, Speaker>;

/// Who speaks: a token, or nobody. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Speaker(Arc<Mutex<Option<String>>>);

impl Interceptor for Speaker {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &*self.0.lock().unwrap() {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        Ok(request)
    }
}

/// A participant and its branch.
type Part<'a> = (&'a mut Participant, &'a v1::Branch);

/// A running coordinator.
pub struct Node {
    pub coordinator: Coordinator,
    pub log: MemoryLog,
    pub channel: Calls,
    pub admin: AdminServiceClient<Calls>,
    speaker: Speaker,
}

impl Node {
    pub async fn start() -> Self {
        Self::with_config(config()).await
    }

    /// Starts a coordinator, and attaches a participant of `bank-a`.
    pub async fn with_bank() -> (Self, Participant) {
        let node = Self::start().await;
        let bank = node.participant("bank-a").await;
        (node, bank)
    }

    /// Starts a coordinator, and attaches participants of `bank-a` and `bank-b`.
    pub async fn with_banks() -> (Self, Participant, Participant) {
        let node = Self::start().await;
        let (a, b) = node.banks().await;
        (node, a, b)
    }

    /// Starts two coordinators on one log. The second coordinator knows of the first from its start.
    pub async fn pair(config: Config) -> (Self, Self) {
        let log = MemoryLog::new();
        (Self::with(config.clone(), log.clone()).await, Self::with(config, log).await)
    }

    pub async fn with_config(config: Config) -> Self {
        Self::with(config, MemoryLog::new()).await
    }

    pub async fn with(config: Config, log: MemoryLog) -> Self {
        Self::over(config, Arc::new(log.clone()), log).await
    }

    /// Starts a coordinator whose log is `around`, a wrapper of `log`.
    pub async fn over(config: Config, around: Arc<dyn DecisionLog>, log: MemoryLog) -> Self {
        clock::leave_out_stalls();
        let coordinator = serve(config, around).await;
        let speaker = Speaker::default();
        let connect = async |url: String| {
            let channel = Channel::from_shared(url).unwrap().connect().await.unwrap();
            InterceptedService::new(channel, speaker.clone())
        };
        let channel = connect(coordinator.public_url()).await;
        let admin = AdminServiceClient::new(connect(coordinator.admin_url()).await);
        Self { coordinator, log, channel, admin, speaker }
    }

    /// From now on, calls and new streams have this token.
    pub fn speak_as(&self, token: Option<&str>) {
        *self.speaker.0.lock().unwrap() = token.map(str::to_owned);
    }

    /// The same speaker over another connection.
    pub fn over_channel(&self, channel: Channel) -> Calls {
        InterceptedService::new(channel, self.speaker.clone())
    }

    pub fn application(&self) -> TransactionsServiceClient<Calls> {
        TransactionsServiceClient::new(self.channel.clone())
    }

    /// The id of a new transaction, made as by the SDK.
    pub async fn draw(&self) -> v1::TransactionId {
        v1::TransactionId {
            incarnation: self.info().await.incarnation,
            gid: Uuid::now_v7().as_bytes().to_vec(),
        }
    }

    pub async fn participant(&self, resource: &str) -> Participant {
        self.reattach(Uuid::now_v7(), resource).await
    }

    /// Attaches an instance that has been attached before, here or at another coordinator.
    pub async fn reattach(&self, instance: Uuid, resource: &str) -> Participant {
        Participant::attach(self, instance, &[(resource, false)]).await.unwrap()
    }

    /// Attaches participants of `bank-a` and `bank-b`.
    pub async fn banks(&self) -> (Participant, Participant) {
        (self.participant("bank-a").await, self.participant("bank-b").await)
    }

    /// Draws an id, and enlists a branch at each participant. The branches are numbered from 1.
    pub async fn begin<const N: usize>(
        &self,
        at: [&mut Participant; N],
    ) -> (v1::TransactionId, [v1::Branch; N]) {
        let (id, mut branches) = (self.draw().await, Vec::new());
        for (number, participant) in (1..).zip(at) {
            branches.push(participant.enlist(&id, number).await);
        }
        (id, branches.try_into().unwrap())
    }

    /// Like [`begin`](Self::begin), and then requests the commit. No participant has voted yet.
    pub async fn begin_commit<const N: usize>(
        &self,
        at: [&mut Participant; N],
        wait: v1::Wait,
    ) -> (v1::TransactionId, [v1::Branch; N], Pending) {
        let (id, branches) = self.begin(at).await;
        let commit = self.commit(&id, &branches.each_ref(), wait);
        (id, branches, commit)
    }

    /// Like [`begin_commit`](Self::begin_commit), and then lets each participant vote commit.
    pub async fn begin_voted<const N: usize>(
        &self,
        mut at: [&mut Participant; N],
        wait: v1::Wait,
    ) -> (v1::TransactionId, [v1::Branch; N], Pending) {
        let begun = self.begin_commit(at.each_mut().map(|participant| &mut **participant), wait).await;
        for participant in at {
            participant.vote_commit().await;
        }
        begun
    }

    /// Runs a whole transaction with a branch at each participant, and checks that it commits.
    pub async fn transaction<const N: usize>(
        &self,
        mut at: [&mut Participant; N],
    ) -> (v1::TransactionId, [v1::Branch; N]) {
        let (id, branches) = self.begin(at.each_mut().map(|participant| &mut **participant)).await;
        self.commits(&id, at.into_iter().zip(&branches)).await;
        (id, branches)
    }

    /// Requests the commit, lets all branches vote commit and finish, and checks the outcome.
    pub async fn commits<'a>(&self, id: &v1::TransactionId, parts: impl IntoIterator<Item = Part<'a>>) {
        let (mut participants, branches): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let commit = self.commit(id, &branches, v1::Wait::Finished);
        for participant in &mut participants {
            participant.vote_commit().await;
        }
        for (participant, branch) in participants.into_iter().zip(branches) {
            participant.ack_commit(id, branch).await;
        }
        assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
    }

    /// Requests the abort, lets these branches finish, and waits for the answer.
    pub async fn aborts<'a>(&self, id: &v1::TransactionId, parts: impl IntoIterator<Item = Part<'a>>) {
        let abort = self.abort(id);
        for (participant, branch) in parts {
            participant.ack_abort(id, branch).await;
        }
        answer(abort).await;
    }

    /// Requests the abort in a separate task.
    pub fn abort(&self, id: &v1::TransactionId) -> Pending {
        let request = v1::AbortRequest { id: Some(id.clone()), ..v1::AbortRequest::default() };
        let mut application = self.application();
        tokio::spawn(async move { Ok(application.abort(request).await?.into_inner().outcome.unwrap()) })
    }

    /// Requests the commit in a separate task.
    /// All branches get the decision at once, so that a test can let them answer in any order.
    pub fn commit(&self, id: &v1::TransactionId, branches: &[&v1::Branch], wait: v1::Wait) -> Pending {
        let labels = [("pactum.order".to_owned(), "none".to_owned())].into();
        self.commit_with(id, branches, wait, v1::Details { labels, ..v1::Details::default() })
    }

    /// Like [`commit`](Self::commit), with the commit order and the trace of these details.
    pub fn commit_with(
        &self,
        id: &v1::TransactionId,
        branches: &[&v1::Branch],
        wait: v1::Wait,
        details: v1::Details,
    ) -> Pending {
        let (id, branches) = (Some(id.clone()), branches.iter().copied().cloned().collect());
        let request =
            v1::CommitRequest { id, branches, wait: wait.into(), details: Some(details), timeout: None };
        let mut application = self.application();
        tokio::spawn(async move { Ok(application.commit(request).await?.into_inner().outcome.unwrap()) })
    }

    /// Submits a one-shot transaction in a separate task.
    pub fn submit(&self, request: v1::SubmitRequest) -> Pending {
        let mut application = self.application();
        tokio::spawn(async move { Ok(application.submit(request).await?.into_inner().outcome.unwrap()) })
    }

    pub async fn outcome(&self, id: &v1::TransactionId, branches: &[&v1::Branch]) -> v1::OutcomeState {
        let branches = branches.iter().copied().cloned().collect();
        let request = v1::GetTransactionRequest { id: Some(id.clone()), branches };
        let answer = self.application().get_transaction(request).await.unwrap().into_inner();
        answer.outcome.unwrap().state()
    }

    pub async fn info(&self) -> v1::GetServerInfoResponse {
        self.admin.clone().get_server_info(v1::GetServerInfoRequest {}).await.unwrap().into_inner()
    }

    pub async fn participants(&self) -> Vec<v1::Participant> {
        let list = self.admin.clone().list_participants(v1::ListParticipantsRequest {}).await;
        list.unwrap().into_inner().participants
    }

    /// Looks a transaction up as an operator does, by its gid or a part of it.
    pub async fn find(&self, gid: &str) -> Result<v1::Transaction, Status> {
        let request = v1::InspectTransactionRequest { gid: gid.to_owned(), examine: false };
        Ok(self.admin.clone().inspect_transaction(request).await?.into_inner().transaction.unwrap())
    }

    pub async fn inspect(&self, id: &v1::TransactionId) -> v1::Transaction {
        self.find(&hex(&id.gid)).await.unwrap()
    }

    /// Like [`inspect`](Self::inspect), with questions to the participants, in a separate task.
    pub fn examine(&self, id: &v1::TransactionId) -> JoinHandle<v1::Transaction> {
        let request = v1::InspectTransactionRequest { gid: hex(&id.gid), examine: true };
        let mut admin = self.admin.clone();
        tokio::spawn(async move {
            admin.inspect_transaction(request).await.unwrap().into_inner().transaction.unwrap()
        })
    }

    /// Waits until no transaction is open.
    pub async fn until_idle(&self) {
        until("the end of every transaction", async || self.coordinator.transactions_open() == 0).await;
    }

    /// Stops the coordinator, and checks that there were no violations.
    pub async fn end(self) {
        self.until_idle().await;
        assert_eq!(self.coordinator.violations(), 0);
        soon("the stop", Box::pin(self.coordinator.stop())).await.unwrap();
    }
}

/// A participant that the test controls.
pub struct Participant {
    pub instance: Uuid,
    pub resource: String,
    pub marker: bool,
    pub welcome: v1::Welcome,
    up: mpsc::Sender<Frame>,
    down: Streaming<Frame>,
    waiting: VecDeque<Down>,
    ended: Mutex<BTreeSet<Vec<u8>>>,
    voted: Mutex<Vec<v1::Vote>>,
}

impl Participant {
    pub async fn attach(node: &Node, instance: Uuid, resources: &[(&str, bool)]) -> Result<Self, Status> {
        Self::attach_saying(node, instance, resources, |_| {}).await
    }

    /// Attaches with a modified Hello.
    pub async fn attach_saying(
        node: &Node,
        instance: Uuid,
        resources: &[(&str, bool)],
        change: impl FnOnce(&mut v1::Hello),
    ) -> Result<Self, Status> {
        let (up, requests) = mpsc::channel(16);
        let resources_of = resources.iter().map(|(resource, marker)| v1::Registration {
            resource: (*resource).to_owned(),
            identity: format!("{resource}-identity"),
            marker: *marker,
            ..v1::Registration::default()
        });
        let mut hello = v1::Hello {
            instance: instance.as_bytes().to_vec(),
            resources: resources_of.collect(),
            version: "test".to_owned(),
            ..v1::Hello::default()
        };
        hello.features = features::known();
        change(&mut hello);
        let first =
            v1::AttachRequest { messages: vec![v1::ParticipantMessage { message: Some(Up::Hello(hello)) }] };
        up.send(first.encode_to_vec().into()).await.unwrap();
        let mut client = ParticipantsServiceClient::new(node.channel.clone());
        let down = client.attach(ReceiverStream::new(requests)).await?.into_inner();
        let mut participant = Self {
            instance,
            resource: resources[0].0.to_owned(),
            marker: resources[0].1,
            welcome: v1::Welcome::default(),
            up,
            down,
            waiting: VecDeque::new(),
            ended: Mutex::default(),
            voted: Mutex::default(),
        };
        match participant.receive().await? {
            Some(Down::Welcome(welcome)) => participant.welcome = welcome,
            other => panic!("a welcome comes first, not {other:?}"),
        }
        Ok(participant)
    }

    pub async fn send(&self, message: Up) {
        self.send_encoded(&[v1::ParticipantMessage { message: Some(message) }.encode_to_vec()]).await;
    }

    /// Sends encoded messages in one batch, valid or not.
    pub async fn send_encoded(&self, messages: &[Vec<u8>]) {
        let mut frame = Vec::new();
        for message in messages {
            pactum_proto::frames::write::entry(&mut frame, 1, message);
        }
        self.up.send(frame.into()).await.unwrap();
    }

    /// The next message of any kind; `None` when the stream has ended normally.
    pub async fn receive(&mut self) -> Result<Option<Down>, Status> {
        loop {
            if let Some(message) = self.waiting.pop_front() {
                return Ok(Some(message));
            }
            match soon("a message", self.down.message()).await? {
                Some(frame) => {
                    let batch = v1::AttachResponse::decode(frame.0).unwrap();
                    self.waiting.extend(batch.messages.into_iter().filter_map(|message| message.message));
                }
                None => return Ok(None),
            }
        }
    }

    /// The next message, without Welcomes and without orders that were already acknowledged.
    pub async fn next(&mut self) -> Down {
        loop {
            match self.receive().await.unwrap() {
                Some(Down::Welcome(_)) => {}
                // Orders that we acknowledged may be repeated.
                Some(Down::Commit(v1::Commit { id, .. }) | Down::Abort(v1::Abort { id, .. }))
                    if self.ended.lock().unwrap().contains(&id.as_ref().unwrap().gid) => {}
                Some(Down::Prepare(prepare)) if self.has_answered(&prepare) => {}
                Some(message) => return message,
                None => panic!("the stream ended"),
            }
        }
    }

    pub fn branch(&self, number: u64) -> v1::Branch {
        v1::Branch {
            id: number,
            resource: self.resource.clone(),
            instance: self.instance.as_bytes().to_vec(),
            marker: self.marker,
        }
    }

    /// Enlists a branch. Returns the error, if any.
    pub async fn try_enlist(
        &mut self,
        id: &v1::TransactionId,
        number: u64,
    ) -> (v1::Branch, Option<v1::CallError>) {
        let branch = self.branch(number);
        let enlist = v1::Enlist {
            call_id: number,
            id: Some(id.clone()),
            branch: Some(branch.clone()),
            time_left: None,
        };
        self.send(Up::Enlist(enlist)).await;
        loop {
            match self.next().await {
                Down::EnlistAnswer(answer) => {
                    assert_eq!(answer.call_id, number);
                    return (branch, answer.error);
                }
                // The order to abort may come before or after the refusal of an enlistment.
                Down::Abort(_) | Down::Examine(_) => {}
                // Repeated for an earlier transaction, which the test leaves without a vote.
                Down::Prepare(prepare) if prepare.id.as_ref() != Some(id) => {}
                other => panic!("an answer was expected, not {other:?}"),
            }
        }
    }

    pub async fn enlist(&mut self, id: &v1::TransactionId, number: u64) -> v1::Branch {
        let (branch, error) = self.try_enlist(id, number).await;
        assert_eq!(error, None);
        branch
    }

    pub async fn prepare(&mut self) -> v1::Prepare {
        loop {
            match self.next().await {
                Down::Prepare(prepare) => return prepare,
                // This participant does not answer operators' questions.
                Down::Examine(_) => {}
                other => panic!("a Prepare was expected, not {other:?}"),
            }
        }
    }

    pub async fn vote(&self, prepare: &v1::Prepare, vote: v1::vote::Vote) {
        let vote = v1::Vote { id: prepare.id.clone(), branch: prepare.branch.clone(), vote: Some(vote) };
        self.voted.lock().unwrap().push(vote.clone());
        self.send(Up::Vote(vote)).await;
    }

    fn has_answered(&self, prepare: &v1::Prepare) -> bool {
        self.voted.lock().unwrap().iter().any(|vote| vote.id == prepare.id && vote.branch == prepare.branch)
    }

    /// Waits for Prepare, and sends this vote.
    pub async fn answer_prepare(&mut self, vote: v1::vote::Vote) -> v1::Prepare {
        let prepare = self.prepare().await;
        self.vote(&prepare, vote).await;
        prepare
    }

    pub async fn vote_commit(&mut self) -> v1::Prepare {
        self.answer_prepare(yes()).await
    }

    /// Asks for the decision about a branch that is prepared as execution 1.
    pub async fn inquire(&self, id: &v1::TransactionId, branch: &v1::Branch) {
        let (id, branch) = (Some(id.clone()), Some(branch.clone()));
        self.send(Up::Inquiry(v1::Inquiry { id, branch, evidence: Some(evidence("1")) })).await;
    }

    /// Waits for an operator's question. Repeated orders are skipped.
    pub async fn question(&mut self) -> v1::Examine {
        loop {
            match self.next().await {
                Down::Examine(examine) => return examine,
                Down::Prepare(_) | Down::Commit(_) | Down::Abort(_) => {}
                other => panic!("a question was expected, not {other:?}"),
            }
        }
    }

    /// Reads the stream until its error.
    pub async fn end_of_stream(&mut self) -> Status {
        loop {
            match self.receive().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without a reason"),
                Err(status) => return status,
            }
        }
    }

    pub async fn finished(&self, id: &v1::TransactionId, branch: &v1::Branch, outcome: v1::BranchOutcome) {
        self.ended.lock().unwrap().insert(id.gid.clone());
        self.send(finished(id, branch, outcome)).await;
    }

    /// Waits for Commit, and acknowledges it.
    pub async fn ack_commit(&mut self, id: &v1::TransactionId, branch: &v1::Branch) -> v1::Commit {
        loop {
            match self.next().await {
                Down::Commit(commit) if commit.id.as_ref() == Some(id) => {
                    self.finished(id, branch, v1::BranchOutcome::Committed).await;
                    return commit;
                }
                // A Prepare that was repeated before our vote arrived, or an operator's question.
                Down::Prepare(_) | Down::Examine(_) => {}
                other => panic!("a Commit was expected, not {other:?}"),
            }
        }
    }

    /// Waits for Abort, and acknowledges it.
    pub async fn ack_abort(&mut self, id: &v1::TransactionId, branch: &v1::Branch) {
        loop {
            match self.next().await {
                Down::Abort(abort) if abort.id.as_ref() == Some(id) => {
                    return self.finished(id, branch, v1::BranchOutcome::Aborted).await;
                }
                Down::Prepare(_) | Down::Examine(_) => {}
                other => panic!("an Abort was expected, not {other:?}"),
            }
        }
    }
}

impl Participant {
    /// Disconnects, and waits until the coordinator has noticed.
    pub async fn leave(self, node: &Node) {
        let resource = self.resource.clone();
        drop(self);
        until("the participant's leave", async || {
            node.participants().await.iter().all(|participant| participant.resource != resource)
        })
        .await;
    }
}
