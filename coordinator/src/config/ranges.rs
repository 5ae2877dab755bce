//! The ranges of single settings. `docs/reference/settings.md` shows them too.

use std::time::Duration;

use super::Config;

/// What the value of one setting must be, apart from its type.
pub(super) struct Range {
    pub(super) key: &'static str,
    /// What is needed, for the error message.
    pub(super) remedy: &'static str,
    pub(super) holds: fn(&Config) -> bool,
}

const fn range(key: &'static str, remedy: &'static str, holds: fn(&Config) -> bool) -> Range {
    Range { key, remedy, holds }
}

const SHORTEST_ANSWER_LIMIT: Duration = Duration::from_millis(100);

/// All ranges. A key appears once.
pub(super) const RANGES: &[Range] = &[
    // More shards would only make batches smaller.
    range("shards", "1 to 1024 are allowed", |config| (1..=1024).contains(&config.shards)),
    range("transactions_open_max", "at least 1 is needed", |config| config.transactions_open_max > 0),
    range("shard_queue_max", "at least 1 is needed", |config| config.shard_queue_max > 0),
    range("pipeline_in_flight_max", "at least 1 is needed", |config| config.pipeline_in_flight_max > 0),
    range("outbox_messages_max", "at least 1 is needed", |config| config.outbox_messages_max > 0),
    range("outbox_bytes_max", "at least 1 is needed", |config| config.outbox_bytes_max > 0),
    range("participants_max", "at least 1 is needed", |config| config.participants_max > 0),
    range("connections_max", "at least 1 is needed", |config| config.connections_max > 0),
    range("streams_per_connection_max", "at least 1 is needed", |config| {
        config.streams_per_connection_max > 0
    }),
    range("timeout_max", "more than 0 is needed", |config| !config.timeout_max.is_zero()),
    range("remembered_max", "at least 1 is needed", |config| config.remembered_max > 0),
    range("identity_connections_max", "at least 1 is needed", |config| config.identity_connections_max > 0),
    range("identity_streams_max", "at least 1 is needed", |config| config.identity_streams_max > 0),
    range("identity_transactions_max", "at least 1 is needed", |config| config.identity_transactions_max > 0),
    range("branches_max", "1 to 64 are allowed", |config| (1..=64).contains(&config.branches_max)),
    range("examine_timeout", "more than 0 is needed", |config| !config.examine_timeout.is_zero()),
    range("heartbeat", "more than 0 is needed", |config| !config.heartbeat.is_zero()),
    range("lease", "at least twice the heartbeat is needed", |config| {
        config.lease >= config.heartbeat.saturating_mul(2)
    }),
    range("log_answer_limit", "at least 100ms is needed", |config| {
        config.log_answer_limit >= SHORTEST_ANSWER_LIMIT
    }),
    range("retry_first", "more than 0 and at most retry_cap is needed", |config| {
        !config.retry_first.is_zero() && config.retry_first <= config.retry_cap
    }),
    range("stop_within", "at least the length of drain is needed", |config| {
        config.stop_within >= config.drain
    }),
];

/// The range of a setting's value, in words; `None` if its type is the only limit.
#[must_use]
pub fn allowed(key: &str) -> Option<&'static str> {
    let range = RANGES.iter().find(|range| range.key == key)?;
    let words = [" is needed", " are allowed"].iter().find_map(|end| range.remedy.strip_suffix(end));
    Some(words.unwrap_or(range.remedy))
}
