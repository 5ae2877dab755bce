//! The metrics of a gateway. `docs/reference/gateway.md` lists them.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio_util::task::task_tracker::TaskTrackerToken;

type Labels = Vec<(&'static str, String)>;

/// How a branch has ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Committed,
    Prepared,
    RolledBack,
    Aborted,
    Unknown,
    Escaped,
}

/// The labels of [`Ending`], in its order.
const ENDINGS: [&str; 6] = ["committed", "prepared", "rolled_back", "aborted", "unknown", "escaped"];

/// What has happened in a call of `pactum.catch_up`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    None,
    Ended,
    Failed,
}

/// The labels of [`Wait`], in its order.
const WAITS: [&str; 3] = ["at_once", "waited", "failed"];

type Seconds = Counter<f64, AtomicU64>;

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    connections: Family<Labels, Gauge>,
    open: Family<Labels, Gauge>,
    ended: Family<Labels, Counter>,
    catch_ups: Family<Labels, Counter>,
    catching_up: Family<Labels, Seconds>,
    attached: Family<Labels, Gauge>,
    quarantined: Family<Labels, Gauge>,
    usable: Family<Labels, Gauge>,
    pub(crate) faults: Gauge,
    refused: Counter,
    malformed: Counter,
}

/// Those of one database.
#[derive(Debug)]
pub(crate) struct DatabaseMetrics {
    connections: Gauge,
    open: Gauge,
    ended: [Counter; ENDINGS.len()],
    catch_ups: [Counter; WAITS.len()],
    catching_up: Seconds,
    pub(crate) attached: Gauge,
    pub(crate) quarantined: Gauge,
    pub(crate) usable: Gauge,
}

/// Counts in a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted(Gauge);

/// A stop waits for those with a token.
pub(crate) type OpenBranch = (Counted, Option<TaskTrackerToken>);

impl Metrics {
    pub(crate) fn new() -> Self {
        fn add<M: prometheus_client::registry::Metric + Default + Clone>(
            to: &mut Registry,
            name: &str,
            help: &str,
        ) -> M {
            let metric = M::default();
            to.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix("pactum_gateway");
        Self {
            connections: add(&mut registry, "connections", "Clients that are logged in"),
            open: add(&mut registry, "branches_open", "Branches whose COMMIT was not answered yet"),
            ended: add(&mut registry, "branches", "Branches by how they ended for their client"),
            catch_ups: add(&mut registry, "catch_ups", "Calls of pactum.catch_up by their result"),
            catching_up: add(&mut registry, "catch_up_seconds", "The time that these calls have taken"),
            attached: add(
                &mut registry,
                "coordinators_attached",
                "Coordinators that can reach the database's branches",
            ),
            quarantined: add(
                &mut registry,
                "branches_quarantined",
                "Prepared branches that only an operator can end",
            ),
            usable: add(&mut registry, "database_usable", "Whether the database takes new branches"),
            faults: add(
                &mut registry,
                "database_file_faults",
                "Lines of the file with the databases that cannot be used",
            ),
            refused: add(
                &mut registry,
                "connections_refused",
                "Connections that the gateway refused at their start",
            ),
            malformed: add(
                &mut registry,
                "connections_malformed",
                "Connections that broke the protocol later",
            ),
            registry,
        }
    }

    pub(crate) fn of(&self, database: &str) -> DatabaseMetrics {
        let labels = vec![("database", database.to_owned())];
        let ended = |result: &str| [&labels[..], &[("result", result.to_owned())]].concat();
        DatabaseMetrics {
            connections: self.connections.get_or_create_owned(&labels),
            open: self.open.get_or_create_owned(&labels),
            ended: ENDINGS.map(|result| self.ended.get_or_create_owned(&ended(result))),
            catch_ups: WAITS.map(|result| self.catch_ups.get_or_create_owned(&ended(result))),
            catching_up: self.catching_up.get_or_create_owned(&labels),
            attached: self.attached.get_or_create_owned(&labels),
            quarantined: self.quarantined.get_or_create_owned(&labels),
            usable: self.usable.get_or_create_owned(&labels),
        }
    }

    /// Removes the series of a database that is no longer served.
    pub(crate) fn forget(&self, database: &str) {
        let labels = vec![("database", database.to_owned())];
        for gauges in [&self.connections, &self.open, &self.attached, &self.quarantined, &self.usable] {
            gauges.remove(&labels);
        }
        self.catching_up.remove(&labels);
        for (counters, results) in [(&self.ended, &ENDINGS[..]), (&self.catch_ups, &WAITS[..])] {
            for &result in results {
                counters.remove(&[&labels[..], &[("result", result.to_owned())]].concat());
            }
        }
    }

    pub(crate) fn refused(&self) {
        self.refused.inc();
    }

    pub(crate) fn malformed(&self) {
        self.malformed.inc();
    }

    /// All metrics, in the format of Prometheus.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        prometheus_client::encoding::text::encode(&mut text, &self.registry).ok();
        text
    }
}

impl DatabaseMetrics {
    pub(crate) fn connected(&self) -> Counted {
        Counted::new(&self.connections)
    }

    pub(crate) fn open(&self, awaited: Option<TaskTrackerToken>) -> OpenBranch {
        (Counted::new(&self.open), awaited)
    }

    pub(crate) fn has_open(&self) -> bool {
        self.open.get() > 0
    }

    pub(crate) fn caught_up(&self, wait: Wait, time: Duration) {
        self.catch_ups[wait as usize].inc();
        self.catching_up.inc_by(time.as_secs_f64());
    }

    pub(crate) fn ended(&self, ending: Ending) {
        self.ended[ending as usize].inc();
    }
}

impl Counted {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}
