//! Programs written for the first released version still compile.
//!
//! This file uses every public function, field and variant once, with its types written out. It is compiled but
//! never run. Do not change it to suit a change of the SDK. `tests/full interface` compares the whole interface.

#![allow(
    dead_code,
    clippy::pedantic,
    clippy::let_underscore_must_use,
    clippy::wildcard_enum_match_arm,
    reason = "compiled, not run; errors and steps may get more variants"
)]

use std::collections::BTreeMap;
use std::error::Error;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use pactum::application::{Abort, Begin, Builder, Commit, Submit};
use pactum::context::{CONTEXT_HEADER, Client, ENLISTED_HEADER, HeaderError, InTransaction, Server};
use pactum::error::{InvalidInput, Unreachable};
use pactum::observe::{Observer, Step};
use pactum::participant::{
    EnlistError, Enlister, ParticipantBuilder, Quarantined, SessionState, SessionStatus, StartError,
};
use pactum::resource::{
    BeginOptions, BlockedSession, BranchContext, BranchError, BranchFinding, BranchOutcome, BranchPresence,
    BranchQuestion, Evidence, HookError, NoVote, Operation, OperationFuture, PostgresBranch, Prepared,
    PreparedBranch, PreparedFindings, PreparedName, RegisterAnswer, Registration,
};
use pactum::{
    AbortError, AbortKind, AbortReason, BeginError, Branch, BranchId, Certainty, Cluster, CommitError,
    ConnectError, Connector, Context, ContextLayer, Gid, HeuristicOutcome, Incarnation, InstanceId, Outcome,
    OutcomeError, Pactum, Participant, PostgresResource, Refusal, Resource, ResourceName, Standing, Tls,
    Transaction, TransactionId, WithTransaction as _,
};

#[test]
fn a_program_for_the_first_version_compiles() {
    // Compiling is the test: a changed public item makes it fail.
    let _ = (application, errors, outcomes, contexts, participant, statuses, postgres, findings, steps);
    fn is_a_resource<R: Resource>() {}
    is_a_resource::<Hooks>();
    // Programs may hold these across `catch_unwind`.
    fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<(Participant, Enlister, Pactum)>();
    is_unwind_safe::<(Begin, Transaction, Commit, Abort, Submit)>();
    assert_eq!((CONTEXT_HEADER, ENLISTED_HEADER), ("pactum-context", "pactum-enlisted"));
}

async fn application(url: String, branches: Vec<Branch>) -> Result<(), Box<dyn Error>> {
    let tls: Tls = Tls::new("ca").identity("certificate", "key").domain("name");
    let connector: Connector = Connector::new(|address: String| tokio::net::TcpStream::connect(address));
    let builder: Builder = Pactum::builder([url.clone()]).tls(tls).connector(connector);
    let builder = builder.connect_timeout(Duration::ZERO).grace(Duration::ZERO).discovery(true);
    let _: Result<Pactum, ConnectError> = builder.connect().await;
    let _: Result<Pactum, ConnectError> = Pactum::builder(["http://a"]).connect_lazy();
    let pactum: Pactum = Pactum::connect(url).await?;
    let _: (Option<Cluster>, Vec<String>) = (pactum.cluster(), pactum.coordinators());

    let begin: Begin = pactum.begin().name("n").label("k", 1).timeout(Duration::ZERO).traceparent("t");
    let tx: Transaction = begin.await?;
    let (id, _, _): (TransactionId, &Context, Vec<Branch>) = (tx.id(), tx.context(), tx.enlisted());
    let _: (Instant, Duration, &Context) = (tx.deadline(), tx.time_left(), tx.as_ref());
    let call: InTransaction<_> = async {}.with(&tx);
    call.await;
    let commit: Commit = tx.commit().wait_decision();
    let _: Result<Outcome, CommitError> = commit.await;
    let abort: Abort = pactum.begin().await?.abort().message("m");
    let _: Result<Outcome, AbortError> = abort.await;
    let _: Result<Standing, OutcomeError> = pactum.outcome(id, branches).await;

    let submit: Submit = pactum.submit().name("n").operation("bank", "debit", b"40".to_vec()).wait_decision();
    let _: Result<Outcome, CommitError> = submit.await;
    Ok(())
}

fn errors(
    commit: CommitError,
    begin: BeginError,
    connect: ConnectError,
    outcome: OutcomeError,
    abort: &AbortError,
) {
    let _: (Certainty, Option<&Refusal>, Option<TransactionId>) =
        (commit.certainty(), commit.refusal(), commit.id());
    let _: TransactionId = abort.id();
    let told = |refusal: Refusal| -> Option<Duration> {
        let _: (&str, &str, &str) = (refusal.code(), refusal.reason(), refusal.message());
        refusal.retry_after()
    };
    match commit {
        CommitError::Unknown { id: _, branches, problem: _ } => drop::<Vec<Branch>>(branches),
        CommitError::NotReached { id: _, problem: _ }
        | CommitError::FloorTooHigh
        | CommitError::NoRecord { id: _ }
        | CommitError::Forgotten { id: _ }
        | CommitError::Malformed { id: _, branches: _, problem: _ } => {}
        CommitError::Refused { id: _, refusal } => drop(told(refusal)),
        CommitError::Unreachable(error) => drop::<Unreachable>(error),
        CommitError::InvalidInput(error) => drop::<&'static str>(InvalidInput::field(&error)),
        _ => {}
    }
    if let BeginError::FloorTooHigh = begin {}
    if let ConnectError::InvalidAddress { address: _, problem } | ConnectError::InvalidTls { problem } =
        connect
    {
        drop::<String>(problem);
    }
    if let OutcomeError::NotReached { id: _, problem } | OutcomeError::Malformed { id: _, problem } = outcome
    {
        drop::<String>(problem);
    }
    match Certainty::DidNotHappen {
        Certainty::DidNotHappen | Certainty::MayHaveHappened | Certainty::ContractBroken => {}
    }
}

/// Without a catch-all arm, because programs that match every outcome must not meet a new one.
fn outcomes(standing: Standing) -> Option<AbortReason> {
    match standing {
        Standing::Decided(outcome) => {
            let _: (bool, Option<HeuristicOutcome>) = (outcome.is_committed(), outcome.heuristic());
            let _: Option<&AbortReason> = outcome.abort_reason();
            match outcome {
                Outcome::Committed { read_only: _, unfinished: _, heuristic: _ } => None,
                Outcome::Aborted { reason, unfinished: _, heuristic: _ } => Some(reason),
            }
        }
        Standing::Pending | Standing::Unknown | Standing::NoRecord | Standing::Forgotten => None,
    }
}

fn contexts(context: &Context, branch: Branch, headers: &http::HeaderMap) -> Result<Context, HeaderError> {
    let _: (ContextLayer<Client>, ContextLayer<Server>) = (ContextLayer::client(), ContextLayer::server());
    let _: (Instant, Duration, Option<&str>) =
        (context.deadline(), context.time_left(), context.traceparent());
    let _: (Option<Context>, Vec<Branch>) = (Context::current(), context.enlisted());
    context.record_response(headers);
    context.record_enlisted(branch);
    let header: String = Context::new(context.id(), Duration::ZERO).header_value();
    Context::parse(&header)
}

async fn participant(resource: PostgresResource, tls: Tls, connector: Connector) -> Result<(), StartError> {
    let observer: Observer = Observer::new(|step: &Step| {
        let _: (&str, Option<Gid>) = (step.name(), step.gid());
    });
    let builder: ParticipantBuilder = Participant::builder(["http://a"]).resource(resource).tls(tls);
    let builder = builder.connector(connector).connect_timeout(Duration::ZERO).scan_interval(Duration::ZERO);
    let builder = builder.discovery(true).owner_grace(Duration::ZERO).shutdown_grace(Duration::ZERO);
    let participant: Participant = builder.observer(observer).start().await?;
    participant.attached().await;
    let _: (InstanceId, Option<Cluster>, u64) =
        (participant.instance(), participant.cluster(), participant.violations());
    let _: (Vec<SessionStatus>, Vec<Quarantined>) = (participant.sessions(), participant.quarantined());
    participant.drain();
    participant.resume();
    let _: bool = participant.is_draining();
    let _: Enlister = participant.enlister();
    participant.shutdown().await;
    Ok(())
}

async fn statuses(
    enlister: Enlister,
    context: Context,
    name: ResourceName,
    of: SessionStatus,
    held: Quarantined,
) {
    let _: (bool, Option<Cluster>, Cluster) =
        (enlister.is_draining(), enlister.cluster(), enlister.wait_for_cluster().await);
    let branch: BranchId = BranchId::new(1);
    let _: Option<PreparedName> = enlister.prepared_name(context.id(), branch);
    match enlister.enlist(&context, &name, branch).await {
        Ok(branch) => drop::<Branch>(branch),
        Err(EnlistError::NotAttached | EnlistError::Unanswered | EnlistError::BranchInUse) => {}
        Err(EnlistError::Refused(refusal)) => drop::<Refusal>(refusal),
        Err(EnlistError::UnknownResource { resource }) => drop::<ResourceName>(resource),
        Err(error @ (EnlistError::Draining | EnlistError::Stopping)) => drop(error.retry_after()),
        Err(_) => {}
    }
    let _: (bool, String, bool) = (of.is_attached(), of.address, of.learned);
    if let SessionState::Attached { .. } = of.state {}
    let _: (Gid, PreparedName, ResourceName) = (held.gid(), held.name, held.resource);
    let _: (Evidence, SystemTime, String) = (held.evidence, held.since, held.why);
}

async fn postgres(pool: sqlx::PgPool, context: Context) -> Result<(), Box<dyn Error>> {
    let _: Result<(), HookError> = PostgresResource::install(&pool).await;
    let _: &'static str = PostgresResource::install_sql();
    let resource: PostgresResource = PostgresResource::new("bank", pool)?.ending_connections(1).witnessed();
    let resource =
        resource.operation("debit", |bank: &mut sqlx::PgConnection, _: Arc<[u8]>| -> OperationFuture<'_> {
            Box::pin(async move {
                sqlx::query("select 1").execute(bank).await?;
                let no: NoVote = NoVote::new("no");
                let _: &AbortReason = no.reason();
                Err(no)
            })
        });
    let mut branch: PostgresBranch = resource.begin(&context).await?;
    sqlx::query("select 1").execute(&mut *branch).await?;
    match branch.enlist().await {
        Ok(()) | Err(BranchError::NotStarted | BranchError::DeadlinePassed) => {}
        Err(BranchError::NoConnection { message } | BranchError::NotBegun { message }) => {
            drop::<Arc<str>>(message)
        }
        Err(BranchError::NotEnlisted(error)) => drop::<EnlistError>(error),
        Err(BranchError::Ended(reason)) => {
            drop::<(AbortKind, String)>((reason.kind, reason.message.to_string()))
        }
    }
    let options =
        BeginOptions::new().read_only().repeatable_read().serializable().lock_timeout(Duration::ZERO);
    drop::<PostgresBranch>(resource.begin_with(&context, options).await?);
    let _: Result<u64, HookError> = resource.forget_markers(context.id().gid).await;
    let _: Result<u64, HookError> = resource.forget_markers_older_than(Duration::ZERO).await;
    Ok(())
}

/// A user's own resource, with only the required hooks.
struct Hooks(ResourceName);

impl Resource for Hooks {
    fn name(&self) -> &ResourceName {
        &self.0
    }

    async fn check(&self) -> Result<Registration, HookError> {
        let registration = Registration::new("store").with_marker(false).with_setting("key", "value");
        let _: (&String, bool, &BTreeMap<String, String>) =
            (&registration.identity, registration.marker, &registration.settings);
        Ok(registration)
    }

    async fn prepare(&self, _: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        if self.0.as_str().is_empty() {
            Ok(Prepared::ReadOnly)
        } else {
            Ok(Prepared::Yes(Evidence::new("1", "a")))
        }
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        _decided: &Evidence,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        let BranchContext { name, deadline } = branch.clone();
        drop::<(PreparedName, Instant)>((name, deadline));
        Ok(BranchOutcome::Committed)
    }

    async fn abort(&self, _: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        Err(HookError::new("later"))
    }

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}

async fn findings(hooks: Hooks, branch: BranchContext, evidence: Evidence) -> Result<(), HookError> {
    let question = BranchQuestion::new(branch.name.clone(), Some(evidence.clone())).with_marker(true);
    let _: (&PreparedName, bool, &Option<Evidence>) = (&question.name, question.marker, &question.evidence);
    let found: Vec<BranchFinding> = hooks.examine(&[question]).await?;
    let all: PreparedFindings = hooks.examine_all(&branch.name.cluster, 1).await?;
    let _: (Vec<BranchFinding>, bool) = (all.findings, all.more);
    let _: BranchPresence = hooks.overrule(&branch, &evidence, true).await?;
    hooks.forget(&branch).await;
    let _: RegisterAnswer = hooks.commit_one_phase(&branch, None).await;
    let _: RegisterAnswer = hooks.settle(&branch).await;
    let blocked = BlockedSession::new(1, "user", "application", Duration::ZERO);
    let _: (i32, &String, &String, Duration) =
        (blocked.pid, &blocked.user, &blocked.application, blocked.waits);
    for finding in found {
        let _: (Option<Duration>, u32, u64) =
            (finding.prepared_for, finding.locks, finding.pinned_transactions);
        let _: (Vec<BlockedSession>, String) = (finding.blocked, finding.note);
    }
    drop(BranchFinding::new(branch.name.clone(), BranchPresence::Unknown).with_note("note"));
    drop(BranchFinding::prepared(branch.name, evidence));
    Ok(())
}

fn steps(step: Step, incarnation: Incarnation) {
    match step {
        Step::WorkDone { gid, branch }
        | Step::PrepareReceived { gid, branch }
        | Step::Prepared { gid, branch }
        | Step::VoteSent { gid, branch }
        | Step::DecisionReceived { gid, branch, decision: _ }
        | Step::BranchEnded { gid, branch }
        | Step::AckSent { gid, branch }
        | Step::InquirySent { gid, branch } => {
            let _: (TransactionId, BranchId) = (TransactionId { incarnation, gid }, branch);
        }
        Step::RecoveryScanned { resource, found } => drop::<(ResourceName, usize)>((resource, found)),
        _ => {}
    }
}
