//! Takes a call to the coordinator that owns its transaction.
//!
//! Behind a load balancer a call arrives at any coordinator. Only the owner can commit (law 4), and only the owner knows
//! of an abort, which is not written to the log (law 3). So if this coordinator can only say *pending*, it makes the same
//! call at the owner, as an application, with the caller's token. Coordinators get no rights from each other.
//!
//! A client certificate cannot be passed on. Then the caller is sent to the owner, and also if the owner cannot be reached
//! from here.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::header::AUTHORIZATION;
use http::request::Parts;
use pactum_core::coordinator::Refusal;
use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::LookUpResult;
use pactum_proto::error::{ErrorCode, ErrorFacts, status};
use pactum_proto::v1::pipeline_answer::Answer;
use pactum_proto::v1::pipeline_call::Call;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_proto::v1::{self, OutcomeState};
use parking_lot::Mutex;
use rustls::pki_types::TrustAnchor;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

use crate::access::caller::Caller;
use crate::config::Config;
use crate::decision_log::DecisionLog;
use crate::decision_log::causes::chain;
use crate::error::ServiceError;
use crate::rate_limit::RateLimit;
use crate::serve::connection::Peer;
use crate::service::transactions::Transactions;

/// The pause between two attempts to reach an owner.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns the authorities that may have signed the certificate of another coordinator.
pub(crate) type Authorities = Arc<dyn Fn() -> Vec<TrustAnchor<'static>> + Send + Sync>;

/// This coordinator, and the connections to the others. Clones share them.
#[derive(Clone)]
pub(crate) struct Owners {
    pub(super) here: Transactions,
    log: Arc<dyn DecisionLog>,
    /// `None` without TLS.
    authorities: Option<Authorities>,
    /// Within this time a coordinator that has died is ended by the others.
    patience: Duration,
    channels: Arc<Mutex<HashMap<Incarnation, Channel>>>,
    warnings: Arc<RateLimit>,
}

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Owners")
    }
}

/// The result of a call.
pub(super) enum Heard {
    /// The answer of the owner or of the log.
    Outcome(v1::Outcome),
    /// It is undecided as far as the log knows. The caller should repeat the call at this URL.
    OwnerAt(String),
    /// It is undecided as far as the log knows, and the owner was not heard.
    OwnerAway,
}

impl Owners {
    pub(crate) fn new(
        here: Transactions,
        log: Arc<dyn DecisionLog>,
        authorities: Option<Authorities>,
        config: &Config,
    ) -> Self {
        let patience = config.lease.saturating_mul(2).saturating_add(config.heartbeat);
        Self { here, log, authorities, patience, channels: Arc::default(), warnings: Arc::default() }
    }

    pub(super) fn is_own(&self, id: TransactionId) -> bool {
        self.here.lifecycle.own() == Some(id.incarnation)
    }

    /// Makes a call for the outcome of `id`. If its owner has died, this waits until the log can answer.
    pub(super) async fn outcome(&self, id: TransactionId, call: Call, from: &Parts) -> Result<Heard, Status> {
        // A question without branches needs no definite answer.
        let insists = !matches!(&call, Call::GetTransaction(get) if get.branches.is_empty());
        let (begun, mut is_sent) = (Instant::now(), false);
        loop {
            let outcome = match self.here.outcome(call.clone(), from.extensions.get().cloned()).await {
                Ok(outcome) => outcome,
                // An error says that nothing has happened, but an earlier attempt may have reached the owner.
                Err(_) if is_sent => return Ok(Heard::OwnerAway),
                Err(error) => return Err(error.into()),
            };
            if outcome.state() != OutcomeState::Pending || self.is_own(id) {
                return Ok(Heard::Outcome(outcome));
            }
            let mut members = self.here.lifecycle.members().into_iter();
            let mut away = Heard::OwnerAway;
            if let Some(owner) = members.find(|member| member.incarnation == id.incarnation) {
                if owner.address.is_empty() {
                    return Ok(away);
                }
                let scheme = if self.authorities.is_some() { "https" } else { "http" };
                let url = format!("{scheme}://{}", owner.address);
                if insists {
                    away = Heard::OwnerAt(url.clone());
                }
                if !self.can_pass_on(from) {
                    return Ok(away);
                }
                let was_sent = is_sent;
                let answer = tokio::select! {
                    answer = self.pass_on(id.incarnation, &url, call.clone(), from, &mut is_sent) => answer,
                    () = self.ended(id.incarnation) => Err(Status::unavailable("it has ended")),
                };
                match answer {
                    Ok(Answer::Outcome(outcome)) => return Ok(Heard::Outcome(outcome)),
                    Ok(Answer::Error(error)) if !was_sent => return Err(refusal(&error)),
                    Ok(Answer::Error(_)) => {}
                    Err(error) => self.failed(id.incarnation, &url, &error),
                }
            }
            if !insists || begun.elapsed() >= self.patience {
                return Ok(away);
            }
            sleep(PAUSE).await;
        }
    }

    /// Finds the owner of a gid: in the log, or else among the living coordinators. It is never guessed, because a call
    /// with the wrong owner would be about another transaction.
    pub(super) async fn complete(&self, gid: Gid, from: &Parts) -> Result<TransactionId, Status> {
        from.extensions.get::<Caller>().map_or(Ok(()), |caller| caller.owns(gid))?;
        let stored = self.log.look_up(&[gid]).await;
        match stored.map_err(|error| ServiceError::LogFailed { why: chain(&error) })?.first() {
            Some(LookUpResult::Stands(record)) => return Ok(record.id),
            Some(LookUpResult::Forgotten) => return Err(ServiceError::Refused(Refusal::Forgotten).into()),
            Some(LookUpResult::NoRecord | LookUpResult::Unknown) | None => {}
        }
        let ask = |incarnation| async move {
            let id = TransactionId { incarnation, gid };
            let get = v1::GetTransactionRequest { id: Some(id.into()), branches: Vec::new() };
            let Ok(Heard::Outcome(outcome)) = self.outcome(id, Call::GetTransaction(get), from).await else {
                return None;
            };
            matches!(outcome.state(), OutcomeState::Pending | OutcomeState::Committed | OutcomeState::Aborted)
                .then_some(id)
        };
        let asked: Vec<_> =
            self.here.lifecycle.members().iter().map(|member| ask(member.incarnation)).collect();
        if let [id] = join_all(asked).await.into_iter().flatten().collect::<Vec<_>>()[..] {
            return Ok(id);
        }
        let message = format!(
            "the owner of {gid} is not known, which says nothing about its outcome: give the transaction's name or \
             context instead of its gid"
        );
        Err(status(ErrorCode::TransactionNotFound, message, None))
    }

    /// Whether the owner would recognise the caller, and we the owner.
    fn can_pass_on(&self, from: &Parts) -> bool {
        let has_certificate = from.extensions.get::<Peer>().is_some_and(|peer| peer.certificate.is_some());
        (!has_certificate || from.headers.contains_key(AUTHORIZATION))
            && self.authorities.as_ref().is_none_or(|authorities| !authorities().is_empty())
    }

    /// Makes the call on a pipeline. Its Welcome shows who answers before anything is sent: a coordinator of another log
    /// at that address would report an abort.
    async fn pass_on(
        &self,
        owner: Incarnation,
        url: &str,
        call: Call,
        from: &Parts,
        is_sent: &mut bool,
    ) -> Result<Answer, Status> {
        let (calls, outbound) = mpsc::channel(1);
        let mut request = Request::new(ReceiverStream::new(outbound));
        if let Some(Ok(token)) = from.headers.get(AUTHORIZATION).map(|token| token.as_bytes().try_into()) {
            request.metadata_mut().insert("authorization", token);
        }
        let channel = self.channel(owner, url).map_err(|error| Status::from_error(error.into()))?;
        let mut responses = TransactionsServiceClient::new(channel).pipeline(request).await?.into_inner();
        let welcome = responses.message().await?.and_then(|first| first.welcome).unwrap_or_default();
        // An owner that is stopping names no incarnation.
        let is_owner = welcome.incarnation.is_empty() || welcome.incarnation == owner.as_uuid().as_bytes();
        if welcome.cluster != self.log.cluster().as_str() || !is_owner {
            return Err(Status::unavailable("another coordinator answers at its address"));
        }
        let closed = || Status::unavailable("it closed the stream");
        *is_sent = true;
        let batch = v1::PipelineRequest { calls: vec![v1::PipelineCall { call_id: 1, call: Some(call) }] };
        calls.send(batch).await.map_err(|_unsent| closed())?;
        drop(calls);
        while let Some(response) = responses.message().await? {
            if let Some(answer) = response.answers.into_iter().find_map(|answer| answer.answer) {
                return Ok(answer);
            }
        }
        Err(closed())
    }

    /// Returns when another coordinator no longer counts as living.
    async fn ended(&self, owner: Incarnation) {
        let mut standing = self.here.lifecycle.subscribe();
        let ended =
            standing.wait_for(|now| now.coordinators.iter().all(|member| member.incarnation != owner));
        // This cannot fail, because `self` holds the sender.
        drop(ended.await);
    }

    fn channel(&self, owner: Incarnation, url: &str) -> Result<Channel, tonic::transport::Error> {
        if let Some(channel) = self.channels.lock().get(&owner) {
            return Ok(channel.clone());
        }
        let mut endpoint = Endpoint::from_shared(url.to_owned())?
            .connect_timeout(self.patience)
            .http2_keep_alive_interval(self.patience)
            .keep_alive_timeout(self.patience);
        if let Some(authorities) = &self.authorities {
            endpoint = endpoint
                .tls_config(ClientTlsConfig::new().trust_anchors(authorities()).timeout(self.patience))?;
        }
        let members = self.here.lifecycle.members();
        let mut channels = self.channels.lock();
        channels.retain(|known, _| members.iter().any(|member| member.incarnation == *known));
        Ok(channels.entry(owner).or_insert_with(|| endpoint.connect_lazy()).clone())
    }

    /// The next attempt gets a new connection, with the TLS files as they are then.
    fn failed(&self, owner: Incarnation, url: &str, error: &Status) {
        self.channels.lock().remove(&owner);
        if let Some(left_out) = self.warnings.next() {
            tracing::warn!(%owner, url, error = %chain(error), left_out, "a call could not be passed on to its owner");
        }
    }
}

/// An owner's error as our own.
fn refusal(error: &v1::CallError) -> Status {
    let facts = ErrorFacts::from_call_error(error);
    status(facts.known().unwrap_or(ErrorCode::Internal), facts.message, facts.retry_after)
}
