//! A running coordinator, and the calls that an application or an operator makes to it.

use std::sync::{Arc, Mutex};

use pactum_coordinator::decision_log::DecisionLog;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::{Config, Coordinator};
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use tokio::task::JoinHandle;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};
use uuid::Uuid;

use super::{Participant, answer, clock, config, hex, serve, soon, until};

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
        let connect = async |url: String, speaker: Speaker| {
            let channel = Channel::from_shared(url).unwrap().connect().await.unwrap();
            InterceptedService::new(channel, speaker)
        };
        let channel = connect(coordinator.public_url(), speaker.clone()).await;
        let own = coordinator.admin_token().map(|token| Speaker(Arc::new(Some(token.to_owned()).into())));
        let admin = AdminServiceClient::new(
            connect(coordinator.admin_url(), own.unwrap_or_else(|| speaker.clone())).await,
        );
        Self { coordinator, log, channel, admin, speaker }
    }

    pub async fn overview(&self, request: v1::GetOverviewRequest) -> v1::GetOverviewResponse {
        let client =
            v1::problems_service_client::ProblemsServiceClient::connect(self.coordinator.admin_url());
        client.await.unwrap().get_overview(request).await.unwrap().into_inner()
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
