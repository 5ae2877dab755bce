//! Serves `/metrics`, `/health/live` and `/health/ready`.

use std::fmt;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use pactum_timers::coordinator::SCRAPE_PATIENCE;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, text};
use prometheus_client::registry::Registry as Registered;

use super::health::gauges;
use crate::admin::{Admin, Latest};
use crate::lifecycle::Lifecycle;
use crate::metrics::exposition::{self, Page};
use crate::metrics::health::{self, ProbeAnswer};
use crate::metrics::histogram::{Histogram, to_float};
use crate::metrics::shards::{ABORTS, Ended, Phase};
use crate::metrics::{Metrics, OF_GATEWAY, Shed};
use crate::registry::Registry;
use crate::shard::Shards;
use crate::shard::log_client::LogClient;

/// What monitoring reads.
#[derive(Clone)]
pub(crate) struct Monitoring {
    pub(crate) metrics: Metrics,
    pub(crate) log_client: LogClient,
    pub(crate) shards: Arc<Shards>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) latest: Latest,
}

impl fmt::Debug for Monitoring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Monitoring")
    }
}

/// The monitoring routes, to be merged into the admin address.
pub(crate) fn routes(monitoring: Monitoring, admin: Admin) -> Router {
    Router::new()
        .route("/metrics", get(metrics).layer(Extension(admin)))
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .with_state(Arc::new(monitoring))
}

async fn metrics(
    State(monitoring): State<Arc<Monitoring>>,
    Extension(admin): Extension<Admin>,
    headers: HeaderMap,
) -> Response {
    // A separate task, so that the look is completed for the next scrape even if this one gives up.
    let look = admin.tasks.clone().spawn(async move { admin.refresh_waiting().await });
    drop(tokio::time::timeout(SCRAPE_PATIENCE.get(), look).await);
    let accepts = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let is_open = accepts.into_iter().any(exposition::wants_open_metrics);
    match monitoring.open_metrics() {
        Ok(page) if is_open => ([(header::CONTENT_TYPE, exposition::OPEN_METRICS)], page).into_response(),
        Ok(page) => ([(header::CONTENT_TYPE, exposition::TEXT)], exposition::as_text(&page)).into_response(),
        Err(error) => {
            tracing::error!(%error, "metrics could not be written");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

async fn live(State(monitoring): State<Arc<Monitoring>>) -> Response {
    told(&ProbeAnswer::live(monitoring.lifecycle.failure()))
}

async fn ready(State(monitoring): State<Arc<Monitoring>>) -> Response {
    told(&ProbeAnswer::ready(health::not_ready(&monitoring.lifecycle)))
}

fn told(report: &ProbeAnswer) -> Response {
    let status = if report.is_good() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = serde_json::to_string(report).unwrap_or_default();
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body).into_response()
}

impl Monitoring {
    /// A scrape in the older format.
    ///
    /// # Errors
    /// None are expected: it writes to memory.
    pub(crate) fn text(&self) -> Result<String, fmt::Error> {
        Ok(exposition::as_text(&self.open_metrics()?))
    }

    fn open_metrics(&self) -> Result<String, fmt::Error> {
        let mut registered = Registered::default();
        registered.register_collector(Box::new(self.clone()));
        let mut page = String::with_capacity(16 * 1024);
        text::encode(&mut page, &registered)?;
        Ok(page)
    }
}

impl Collector for Monitoring {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        self.transactions(&mut page)?;
        if let Some(latest) = self.latest.last() {
            gauges::write(&latest.problems, &mut page)?;
            latest
                .waiting
                .iter()
                .try_for_each(|waiting| gauges::write_prepared(&waiting.prepared, &mut page))?;
        }
        self.resources(&mut page)?;
        self.log(&mut page)?;
        self.snapshots(&mut page)?;
        self.recovery(&mut page)?;
        self.operators(&mut page)?;
        self.process(&mut page)
    }
}

fn gauge_of(count: usize) -> f64 {
    to_float(count as u64)
}

fn flag(is_so: bool) -> f64 {
    if is_so { 1.0 } else { 0.0 }
}

fn load(counter: &std::sync::atomic::AtomicU64) -> u64 {
    counter.load(std::sync::atomic::Ordering::Relaxed)
}

impl Monitoring {
    fn transactions(&self, page: &mut Page<'_>) -> fmt::Result {
        let shards = self.metrics.shards().clone();
        page.counters(
            "pactum_transactions",
            "Transactions of this coordinator by outcome: a commit when it is durable, an abort at its end.",
            Ended::ALL.map(|(ended, name)| {
                ([("outcome", name)], shards.iter().map(|shard| shard.count_of(ended)).sum())
            }),
        )?;
        page.counters(
            "pactum_aborts",
            "Transactions of this coordinator that aborted, by reason.",
            std::array::from_fn::<_, { ABORTS.len() }, _>(|place| {
                ([("reason", ABORTS[place].1)], shards.iter().map(|shard| shard.aborts_at(place)).sum())
            }),
        )?;
        page.gauge(
            "pactum_transactions_in_flight",
            "Open transactions: begun, being decided, or with branches that have not ended.",
            gauge_of(self.shards.open()),
        )?;
        page.gauge(
            "pactum_transactions_in_doubt",
            "Open transactions with a branch that has voted and has not ended, so that it may be in doubt.",
            to_float(shards.iter().map(|shard| shard.in_doubt()).sum()),
        )?;
        let since = shards.iter().filter_map(|shard| shard.in_doubt_since()).min();
        let age = since.map_or(0, |since| self.shards.seconds().saturating_sub(since));
        page.gauge(
            "pactum_in_doubt_oldest_age_seconds",
            "For how long this coordinator has had the oldest of those, in whole seconds; 0 if there is none.",
            to_float(age),
        )?;
        page.histograms(
            "pactum_phase_duration_seconds",
            "How long the parts of a committing transaction take.",
            Phase::ALL.iter().filter_map(|(phase, name)| {
                let all = shards.iter().map(|shard| shard.phase(*phase));
                Some(([("phase", *name)], Histogram::total(all)?))
            }),
        )
    }

    fn resources(&self, page: &mut Page<'_>) -> fmt::Result {
        let mut attached = std::collections::BTreeMap::new();
        for session in self.registry.sessions().iter() {
            for resource in session.resources.keys() {
                // Creates the series, so that an alert can report this resource when it has disconnected.
                self.metrics.of_resource(resource.as_str());
                *attached.entry(resource.as_str().to_owned()).or_insert(0_usize) += 1;
            }
        }
        let resources = self.metrics.0.resources.all();
        page.counters(
            "pactum_participant_calls",
            "What participants were asked and answered, by resource.",
            resources.iter().flat_map(|(name, meter)| {
                meter.calls().map(move |(op, code, count)| {
                    ([("participant", &**name), ("op", op), ("code", code)], count)
                })
            }),
        )?;
        page.gauges(
            "pactum_participants_attached",
            "Attached participants that speak for a resource; 0 for one that was seen and has left.",
            resources.keys().map(|name| {
                let count = attached.get(&**name).copied().unwrap_or(0);
                ([("resource", &**name)], gauge_of(count))
            }),
        )?;
        page.gauges(
            "pactum_branches_unfinished",
            "Branches that have received a decision and have not ended, by resource.",
            resources.iter().map(|(name, meter)| {
                let count = u64::try_from(meter.unfinished()).unwrap_or(0);
                ([("resource", &**name)], to_float(count))
            }),
        )?;
        let rejects = &self.metrics.0.outbox_rejects;
        page.counters(
            "pactum_outbox_rejects",
            "Messages that a participant's outbox did not take: put off, or its stream was cut.",
            [([("reason", "later")], load(&rejects[0])), ([("reason", "cut")], load(&rejects[1]))],
        )
    }

    fn log(&self, page: &mut Page<'_>) -> fmt::Result {
        let counted = &self.metrics.0;
        page.gauge(
            "pactum_log_available",
            "Whether the decision log can be written.",
            flag(self.lifecycle.is_log_available()),
        )?;
        if let Some(counts) = Histogram::total(std::iter::once(&counted.append_duration)) {
            page.histogram(
                "pactum_log_append_duration_seconds",
                "How long the log takes for one batch of decisions, durably.",
                &counts,
            )?;
        }
        if let Some(counts) = Histogram::total(std::iter::once(&counted.append_rows)) {
            page.histogram("pactum_log_append_rows", "Decisions in one batch.", &counts)?;
        }
        page.counter(
            "pactum_log_appends_unknown",
            "Batches whose answer was lost: settled by proposing the same again.",
            load(&counted.appends_unknown),
        )?;
        page.gauge(
            "pactum_log_queue_rows",
            "Decisions that wait for the log writer.",
            gauge_of(self.log_client.writer.waiting()),
        )?;
        let facts = self.lifecycle.log_facts();
        let (required, confirmed) =
            facts.replication.map_or((0, 0), |replication| (replication.required, replication.confirmed));
        page.gauge(
            "pactum_log_standbys_required",
            "Standbys of the log that each commit waits for; 0 without synchronous replication.",
            f64::from(required),
        )?;
        page.gauge(
            "pactum_log_standbys_confirmed",
            "Standbys of the log that stream now and count as synchronous.",
            f64::from(confirmed),
        )?;
        page.gauge(
            "pactum_log_doubted_incarnations",
            "Incarnations in doubt since the log went back in time: they wait for an operator.",
            to_float(facts.doubted),
        )?;
        let servers = self.log_client.log.servers();
        page.gauges(
            "pactum_log_server_up",
            "Whether a server of the log answers this coordinator and takes its writes, if the log is kept on several.",
            servers.iter().map(|one| ([("server", one.address.as_str())], flag(one.down_since.is_none()))),
        )?;
        page.gauges(
            "pactum_log_server_without_vote",
            "Coordinators, present and past, on whose transactions a server of the log has no vote yet.",
            servers.iter().map(|one| ([("server", one.address.as_str())], to_float(one.without_vote))),
        )?;
        page.counter(
            "pactum_forgotten_rows",
            "Rows under the floor that this coordinator deleted.",
            load(&counted.forgotten_rows),
        )
    }

    fn snapshots(&self, page: &mut Page<'_>) -> fmt::Result {
        let counted = &self.metrics.0;
        if let Some(counts) = Histogram::total(std::iter::once(&counted.holds)) {
            page.histogram(
                "pactum_hold_duration_seconds",
                "For how long this coordinator has held all commits back, for snapshots.",
                &counts,
            )?;
        }
        let [refused, taken] = counted.snapshots.each_ref().map(load);
        page.counters(
            "pactum_snapshots",
            "Snapshots of several databases, by result.",
            [([("result", "taken")], taken), ([("result", "refused")], refused)],
        )
    }

    fn recovery(&self, page: &mut Page<'_>) -> fmt::Result {
        let counted = &self.metrics.0;
        let runs = &counted.recovery_runs;
        page.counters(
            "pactum_recovery_runs",
            "Looks at what ended incarnations left unfinished.",
            [([("result", "ok")], load(&runs[0])), ([("result", "failed")], load(&runs[1]))],
        )?;
        page.gauge(
            "pactum_recovery_unfinished",
            "Commits of ended incarnations that this coordinator is finishing.",
            gauge_of(self.shards.recovering()),
        )?;
        let recovery = self.lifecycle.recovery();
        let behind = recovery.behind_since.map_or(0.0, |since| since.elapsed().as_secs_f64());
        page.gauge(
            "pactum_recovery_behind_seconds",
            "Since when commits of ended incarnations have not been read to the end; 0 if they have.",
            behind,
        )?;
        page.gauge(
            "pactum_recovery_stuck_incarnations",
            "Ended incarnations with a record that cannot be read: they wait for an operator.",
            gauge_of(recovery.stuck),
        )?;
        let shards = self.metrics.shards().clone();
        page.counter(
            "pactum_recovered_transactions",
            "Transactions of other incarnations that were brought to their end here.",
            shards.iter().map(|shard| shard.count_recovered()).sum(),
        )?;
        page.counter(
            "pactum_incarnation_takeovers",
            "Incarnations of others that this coordinator ended because their heartbeat had stopped.",
            load(&counted.takeovers),
        )?;
        page.counter(
            "pactum_incarnations_started",
            "Incarnations of our own: more than one means that another coordinator had ended ours.",
            load(&counted.incarnations),
        )
    }

    fn operators(&self, page: &mut Page<'_>) -> fmt::Result {
        let counted = &self.metrics.0;
        page.counters(
            "pactum_heuristic",
            "Branches that ended without the decision, by how they ended.",
            ["committed", "aborted", "mixed", "hazard"]
                .iter()
                .zip(&counted.heuristics)
                .map(|(kind, count)| ([("kind", *kind)], load(count))),
        )?;
        page.counters(
            "pactum_overruled_branches",
            "Branches that an operator ended by hand.",
            [
                ([("kind", "commit")], load(&counted.overruled[0])),
                ([("kind", "rollback")], load(&counted.overruled[1])),
            ],
        )?;
        let acts = counted.acts.lock().clone();
        page.counters(
            "pactum_acts",
            "Operators' acts, by result.",
            acts.iter().map(|((act, result), count)| ([("act", *act), ("result", *result)], *count)),
        )
    }

    fn process(&self, page: &mut Page<'_>) -> fmt::Result {
        let shed = |why: Shed| {
            let queue = if why == Shed::Queue { self.shards.shed() } else { 0 };
            load(&self.metrics.0.shed[why as usize]) + queue
        };
        page.counters(
            "pactum_shed",
            "Calls that were refused, by reason. Nothing happened to them; callers retry.",
            Shed::ALL.map(|why| ([("reason", why.name())], shed(why))),
        )?;
        page.counter(
            "pactum_commits_out_of_order",
            "Commits whose outer branches stopped waiting for an inner one.",
            self.shards.out_of_order(),
        )?;
        page.counter(
            "pactum_violations",
            "Protocol violations by a peer, the log or this coordinator. 0 in a healthy system.",
            self.shards.violations(),
        )?;
        page.gauge(
            "pactum_ready",
            "Whether new transactions are taken: as /health/ready.",
            flag(health::not_ready(&self.lifecycle).is_empty()),
        )?;
        page.gauge(
            "pactum_coordinators_live",
            "Living coordinators on the same log, this one included, as it sees them.",
            gauge_of(self.lifecycle.members().len()),
        )?;
        let certificate_ends =
            load(&self.metrics.0.certificate_ends).min(load(&OF_GATEWAY.0.certificate_ends));
        page.gauge(
            "pactum_certificate_expiry_timestamp_seconds",
            "When the first of the certificates that are set expires, in seconds since 1970; 0 without TLS.",
            if certificate_ends == u64::MAX { 0.0 } else { to_float(certificate_ends) },
        )?;
        page.gauges(
            "pactum_reload_failed",
            "Whether a file has changed and cannot be used, so that its previous content is still in force.",
            self.metrics
                .reloads()
                .problems()
                .map(|(file, problem)| ([("file", file)], flag(problem.is_some()))),
        )?;
        let log = self.log_client.log.kind();
        page.gauges(
            "pactum_build_info",
            "Always 1; which version runs, over which kind of log.",
            [([("version", env!("CARGO_PKG_VERSION")), ("log", log)], 1.0)],
        )
    }
}
