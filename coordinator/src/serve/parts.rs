//! Builds the parts of a coordinator: shards, services, and the necessary tasks.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use pactum_core::coordinator as core;
use pactum_core::id::Gid;
use pactum_core::time::Timestamp;
use pactum_proto::batches::participants_service_server::ParticipantsServiceServer;
use pactum_proto::batches::transactions_service_server::TransactionsServiceServer;
use pactum_proto::v1::decisions_service_server::DecisionsServiceServer;
use pactum_proto::v1::evidence_service_server::EvidenceServiceServer;
use pactum_proto::v1::outages_service_server::OutagesServiceServer;
use pactum_proto::v1::relays_service_server::RelaysServiceServer;
use pactum_proto::v1::reports_service_server::ReportsServiceServer;
use pactum_proto::v1::snapshots_service_server::SnapshotsServiceServer;
use pactum_proto::v1::visibility_service_server::VisibilityServiceServer;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::service::Routes;

use super::ports::{self, Calls};
use super::tls;
use crate::admin::scrape::Monitoring;
use crate::admin::{Admin, Latest, NoteKeeper, Trail};
use crate::config::Config;
use crate::examiner::Examiner;
use crate::lifecycle::Lifecycle;
use crate::metrics::{History, Metrics, not_ready};
use crate::registry::Registry;
use crate::send_queue::{BATCH_MESSAGES_MAX, SendQueueLimits};
use crate::service::attach::SessionContext;
use crate::service::decisions::Decisions;
use crate::service::latest_commits::LatestCommits;
use crate::service::participants::Participants;
use crate::service::pipeline::PipelineContext;
use crate::service::relays::Relays;
use crate::service::reports::Reports;
use crate::service::snapshots::Readers;
use crate::service::transactions::Transactions;
use crate::service::visibility::Visibility;
use crate::service::{STREAM_BYTES_MAX, UNARY_BYTES_MAX, http};
use crate::shard::history::STEPS_MAX;
use crate::shard::log_client::LogClient;
use crate::shard::{Admission, Backlog, Gauge, Holders, OpenByIdentity, Shard, Shards, TransactionProgress};
use crate::stalls::Stalls;
use crate::tasks::Tasks;
use crate::wire;

/// What all tasks share.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) log_client: LogClient,
    pub(super) shards: Arc<Shards>,
    pub(super) registry: Arc<Registry>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) examiner: Examiner,
    pub(super) tasks: Tasks,
    pub(super) metrics: Metrics,
    pub(super) history: History,
    pub(super) latest: Latest,
    pub(super) readers: Readers,
}

pub(super) fn start_shards(
    config: &Config,
    log_client: &LogClient,
    registry: &Arc<Registry>,
    lifecycle: &Arc<Lifecycle>,
    tasks: &Tasks,
    metrics: &Metrics,
    has_admin: bool,
) -> Arc<Shards> {
    // Only the admin address shows the steps of transactions.
    let steps_max = if has_admin { STEPS_MAX.div_ceil(config.shards) } else { 0 };
    let (mut inputs, mut all_calls) = (Vec::new(), Vec::new());
    let (mut answers, mut gauges) = (Vec::new(), Vec::new());
    let origin = Instant::now();
    for _ in 0..config.shards {
        let (input_sender, input) = mpsc::channel(config.shard_queue_max);
        let (call_sender, calls) = mpsc::channel(config.shard_queue_max);
        let (answer_sender, answer) = mpsc::unbounded_channel();
        let gauge = Arc::new(Gauge::default());
        let shard = Shard {
            core: core::Coordinator::new(config.core(), None, Gid::NIL),
            inputs: input,
            calls,
            answers: answer,
            log_client: log_client.of_shard(answer_sender.clone(), tasks),
            registry: Arc::clone(registry),
            lifecycle: Arc::clone(lifecycle),
            outages: lifecycle.outages.subscribe(),
            observer: config.observer.clone(),
            gauge: Arc::clone(&gauge),
            progress: TransactionProgress::new(
                metrics,
                steps_max,
                config.tracer.clone(),
                Timestamp::from_origin(origin.elapsed()),
            ),
            open_max: config.transactions_open_max.div_ceil(config.shards),
            owners: OpenByIdentity::new(config.identity_transactions_max.div_ceil(config.shards)),
            admission: Admission::new(config.shards, config.pipeline_in_flight_max),
            origin,
            waiting: HashMap::default(),
            own: None,
            backlog: Backlog::new(config.outbox_messages_max),
            holders: Holders::default(),
            recovered: HashSet::new(),
            turn: 0,
            new_gids: lifecycle.new_gids(),
            last_branches: log_client.log.last_branches().cloned(),
        };
        tasks.spawn_necessary("a shard", || false, shard.run());
        inputs.push(input_sender);
        all_calls.push(call_sender);
        answers.push(answer_sender);
        gauges.push(gauge);
    }
    Arc::new(Shards::new(inputs, all_calls, answers, gauges, origin))
}

impl Parts {
    /// Starts a necessary task that may return once the coordinator drains.
    pub(super) fn spawn_until_drain(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let lifecycle = Arc::clone(&self.lifecycle);
        self.tasks.spawn_necessary(name, move || lifecycle.is_draining(), task);
    }

    pub(super) fn detect_outages(&self) {
        let (lifecycle, registry) = (Arc::clone(&self.lifecycle), Arc::clone(&self.registry));
        let attached =
            move |resource: &_| registry.sessions().of_resource(resource).map(|it| it.instance).collect();
        self.tasks.spawn(async move { lifecycle.outages.run(attached).await });
    }

    fn stalls(&self) -> Stalls {
        Stalls {
            log: Arc::clone(&self.log_client.log),
            shards: Arc::clone(&self.shards),
            lifecycle: Arc::clone(&self.lifecycle),
        }
    }

    /// The monitoring pages.
    pub(super) fn monitoring(&self) -> Monitoring {
        Monitoring {
            metrics: self.metrics.clone(),
            log_client: self.log_client.clone(),
            shards: Arc::clone(&self.shards),
            registry: Arc::clone(&self.registry),
            lifecycle: Arc::clone(&self.lifecycle),
            latest: self.latest.clone(),
        }
    }

    /// The service for operators. `address` is where applications reach this coordinator; `None` inside a service.
    pub(super) fn admin(&self, config: &Config, address: Option<String>) -> Admin {
        let settings = config.settings();
        let role = match address {
            _ if settings.iter().any(|setting| setting.key == "gateway.databases") => "gateway",
            Some(_) => "coordinator",
            None => "embedded",
        };
        Admin {
            shards: Arc::clone(&self.shards),
            registry: Arc::clone(&self.registry),
            lifecycle: Arc::clone(&self.lifecycle),
            log: Arc::clone(&self.log_client.log),
            examiner: self.examiner.clone(),
            trail: Trail::new(Arc::clone(&self.log_client.log), self.tasks.clone()),
            transactions: self.transactions(config),
            latest: self.latest.clone(),
            notes: Arc::new(NoteKeeper::new(
                Arc::clone(&self.log_client.log),
                role,
                address.unwrap_or_default(),
            )),
            settings: settings.into(),
            tasks: self.tasks.clone(),
            history: self.history.clone(),
            metrics: self.metrics.clone(),
            started: std::time::Instant::now(),
        }
    }

    /// The service for applications.
    pub(super) fn transactions(&self, config: &Config) -> Transactions {
        // The limits of a pipeline bound its answers, plus a reserve of one batch. Welcomes come on top: a peer that
        // leaves another batch of them unread does not read at all.
        let answers = config.pipeline_in_flight_max.saturating_add(2 * BATCH_MESSAGES_MAX);
        let answers = SendQueueLimits { messages_max: answers, bytes_max: usize::MAX };
        let limits = wire::Limits {
            timeout_default: config.timeout_default,
            timeout_max: config.timeout_max,
            branches_max: config.branches_max,
        };
        Transactions {
            shards: Arc::clone(&self.shards),
            lifecycle: Arc::clone(&self.lifecycle),
            pipelines: PipelineContext { limits: answers, in_flight_max: config.pipeline_in_flight_max },
            limits,
            begins: Arc::default(),
            tasks: self.tasks.clone(),
        }
    }

    pub(super) fn participants(&self, config: &Config) -> Participants {
        let limits =
            SendQueueLimits { messages_max: config.outbox_messages_max, bytes_max: config.outbox_bytes_max };
        let sessions = SessionContext {
            log: Arc::clone(&self.log_client.log),
            shards: Arc::clone(&self.shards),
            registry: Arc::clone(&self.registry),
            lifecycle: Arc::clone(&self.lifecycle),
            examiner: self.examiner.clone(),
            tasks: self.tasks.clone(),
            metrics: self.metrics.clone(),
            stalls: self.stalls(),
            hello_timeout: config.handshake_timeout,
            grace: config.participant_grace,
        };
        Participants { sessions, limits, tasks: self.tasks.clone() }
    }

    /// The services for applications and participants.
    pub(super) fn calls(&self, config: &Config) -> Calls {
        (
            TransactionsServiceServer::new(self.transactions(config))
                .max_decoding_message_size(STREAM_BYTES_MAX),
            ParticipantsServiceServer::new(self.participants(config))
                .max_decoding_message_size(STREAM_BYTES_MAX),
        )
    }

    /// These services, and those for decisions, evidence, outages, relays, reports, snapshots and visibility.
    pub(super) fn routes(&self, config: &Config) -> Routes {
        let (transactions, participants) = self.calls(config);
        let decisions = Decisions {
            lifecycle: Arc::clone(&self.lifecycle),
            shards: Arc::clone(&self.shards),
            log: Arc::clone(&self.log_client.log),
        };
        let decisions = DecisionsServiceServer::new(decisions).max_decoding_message_size(UNARY_BYTES_MAX);
        let relays = Relays {
            latest: LatestCommits::default(),
            shards: Arc::clone(&self.shards),
            lifecycle: Arc::clone(&self.lifecycle),
            log: Arc::clone(&self.log_client.log),
        };
        let evidence = EvidenceServiceServer::new(relays.clone()).max_decoding_message_size(UNARY_BYTES_MAX);
        let relays = RelaysServiceServer::new(relays).max_decoding_message_size(UNARY_BYTES_MAX);
        let reports = Reports {
            registry: Arc::clone(&self.registry),
            lifecycle: Arc::clone(&self.lifecycle),
            metrics: self.metrics.clone(),
        };
        let reports = ReportsServiceServer::new(reports).max_decoding_message_size(UNARY_BYTES_MAX);
        let snapshots =
            SnapshotsServiceServer::new(self.readers.clone()).max_decoding_message_size(STREAM_BYTES_MAX);
        let visibility = Visibility {
            lifecycle: Arc::clone(&self.lifecycle),
            shards: Arc::clone(&self.shards),
            examiner: self.examiner.clone(),
        };
        Routes::new(transactions)
            .add_service(participants)
            .add_service(decisions)
            .add_service(OutagesServiceServer::new(self.stalls()).max_decoding_message_size(UNARY_BYTES_MAX))
            .add_service(evidence)
            .add_service(relays)
            .add_service(reports)
            .add_service(snapshots)
            .add_service(VisibilityServiceServer::new(visibility).max_decoding_message_size(STREAM_BYTES_MAX))
    }

    /// The calls of applications without gRPC.
    pub(super) fn http(&self, config: &Config, tls: Option<&tls::Current>) -> axum::Router {
        let (log, authorities) = (Arc::clone(&self.log_client.log), tls.map(tls::Current::authorities));
        http::routes(http::Owners::new(self.transactions(config), log, authorities, config))
    }
}

/// The address at which others reach us: the configured one, or else the bound one. Empty if that means *any*
/// address.
pub(super) fn advertised(config: &Config, bound: SocketAddr) -> String {
    match &config.advertise {
        Some(address) => address.clone(),
        None if bound.ip().is_unspecified() => {
            tracing::warn!(
                %bound,
                "applications and participants of other coordinators cannot find this one: set `advertise` to host:port"
            );
            String::new()
        }
        None => bound.to_string(),
    }
}

/// The health service's name for readiness. Like `/health/ready`, it needs an incarnation, a writable log, and a
/// recovery that is not behind.
pub(super) const READY_HEALTH: &str = "pactum.ready";

/// Updates the health service whenever the lifecycle changes.
pub(super) async fn report_health(lifecycle: Arc<Lifecycle>, health: tonic_health::server::HealthReporter) {
    let (mut standing, mut log) = (lifecycle.subscribe(), lifecycle.log_availability());
    let mut recovery = lifecycle.recovery_changes();
    loop {
        let is_live = lifecycle.failure().is_none();
        let serving = standing.borrow_and_update().incarnation.is_some() && is_live;
        log.borrow_and_update();
        let behind_at = recovery.borrow_and_update().is_behind_at().filter(|at| *at > Instant::now());
        let ready = not_ready(&lifecycle).is_empty();
        for service in ports::SERVICE_NAMES {
            health.set_service_status(service, status(serving)).await;
        }
        health.set_service_status(READY_HEALTH, status(ready)).await;
        let changed = tokio::select! {
            changed = standing.changed() => changed,
            changed = log.changed() => changed,
            _ = lifecycle.failed(), if is_live => Ok(()),
            changed = recovery.changed() => changed,
            () = sleep_until(behind_at.unwrap_or_else(Instant::now)), if behind_at.is_some() => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

fn status(serving: bool) -> tonic_health::ServingStatus {
    if serving { tonic_health::ServingStatus::Serving } else { tonic_health::ServingStatus::NotServing }
}
