//! The state of the log, for people and for `pactum doctor`.

use pactum_proto::v1;

use crate::admin::Admin;
use crate::decision_log::{DecisionLogError, IncarnationStatus, LogProbe, LogStatus, ServerState};
use crate::error::ServiceError;

/// Limit of incarnations that are shown.
const INCARNATIONS_MAX: usize = 100;

impl Admin {
    /// Asks the log, and measures how long a write takes.
    pub(in crate::admin) async fn log_status(&self) -> Result<v1::GetLogStatusResponse, ServiceError> {
        let failed = |error: DecisionLogError| ServiceError::LogFailed {
            why: crate::decision_log::causes::chain(&error),
        };
        let status = self.log.status().await.map_err(failed)?;
        let LogProbe { write, clock_difference_microseconds: ahead } =
            self.log.probe().await.map_err(failed)?;
        // Less than a million microseconds always fit.
        let nanos = i32::try_from(ahead % 1_000_000 * 1000).unwrap_or(0);
        let clock_difference = prost_types::Duration { seconds: ahead / 1_000_000, nanos };
        Ok(v1::GetLogStatusResponse {
            facts: facts(&status, self.log.is_declared_durable()),
            write_latency: write.and_then(|length| length.try_into().ok()),
            clock_difference: Some(clock_difference),
            incarnations: status.incarnations.iter().rev().take(INCARNATIONS_MAX).map(incarnation).collect(),
            servers: self.log_servers(),
        })
    }

    /// The log's servers, if it has several.
    pub(in crate::admin) fn log_servers(&self) -> Vec<v1::LogServer> {
        self.log.servers().into_iter().map(server).collect()
    }
}

fn server(seen: ServerState) -> v1::LogServer {
    // A clock that was set back gives no length of time. It is down all the same.
    let down_for = seen.down_since.map(|since| since.elapsed().unwrap_or_default());
    v1::LogServer {
        address: seen.address,
        down_for: down_for.and_then(|length| length.try_into().ok()),
        problem: seen.problem,
        without_vote: seen.without_vote,
    }
}

fn facts(status: &LogStatus, is_declared_durable: bool) -> Vec<v1::Fact> {
    let mut facts = vec![
        ("kind", status.kind.to_owned()),
        ("cluster", status.cluster.to_string()),
        ("floor", status.floor.to_string()),
    ];
    if let Some(server) = status.server {
        facts.push(("system_identifier", server.system.to_string()));
        facts.push(("timeline", server.timeline.to_string()));
    }
    if let Some(replication) = &status.replication {
        facts.push(("synchronous_standby_names", replication.configured.clone()));
        facts.push(("standbys_required", replication.required.to_string()));
        facts.push(("standbys_confirmed", replication.confirmed.to_string()));
        facts.push(("standbys_visible", replication.visible.to_string()));
    }
    if is_declared_durable {
        facts.push(("durable_storage", "declared".to_owned()));
    }
    facts.push(("went_back", status.switches.to_string()));
    facts.push(("absent_doubted", status.absent_doubted.to_string()));
    facts.into_iter().map(|(name, value)| v1::Fact { name: name.to_owned(), value }).collect()
}

fn incarnation(seen: &IncarnationStatus) -> v1::IncarnationStatus {
    v1::IncarnationStatus {
        incarnation: seen.incarnation.as_uuid().as_bytes().to_vec(),
        address: seen.address.clone(),
        started_at: Some(seen.started_at.into()),
        ended_at: seen.ended_at.map(Into::into),
        recovered: seen.recovered,
        doubted: seen.doubted,
    }
}
