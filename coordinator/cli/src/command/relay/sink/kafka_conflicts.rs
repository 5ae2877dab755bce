//! Finds settings for librdkafka that contradict those which the outbox relay sets itself. This is a separate module,
//! so that its test runs without librdkafka.

use std::collections::BTreeSet;
use std::time::Duration;

/// Returns why a user's setting conflicts with the relay's own settings, or `None` if it does not. A setting that
/// repeats the relay's value is no conflict.
pub(super) fn conflict(
    name: &str,
    value: &str,
    brokers: &str,
    timeout: Option<Duration>,
) -> Option<&'static str> {
    let is_any = |values: &[&str]| values.iter().any(|it| it.eq_ignore_ascii_case(value));
    let set = |list: &str| list.split(',').map(|it| it.trim().to_owned()).collect::<BTreeSet<_>>();
    let is_other_timeout = timeout.is_some_and(|timeout| timeout.as_millis().to_string() != value);

    // librdkafka accepts each topic setting with or without the prefix `topic.`, so ignore that prefix.
    Some(match name.strip_prefix("topic.").unwrap_or(name) {
        "bootstrap.servers" if set(value) != set(brokers) => "the sink's URL names other brokers",
        "acks" | "request.required.acks" if !is_any(&["all", "-1"]) => "the relay waits for all replicas",
        "enable.idempotence" if !is_any(&["true", "t", "1"]) => "the relay needs an idempotent producer",
        "delivery.report.only.error" if !is_any(&["false", "f", "0"]) => "the relay needs each report",
        "transactional.id" if !value.is_empty() => "the relay does not use Kafka's transactions",
        "delivery.timeout.ms" | "message.timeout.ms" if is_other_timeout => {
            "--send-timeout names another time"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_refused_only_if_it_contradicts_the_relay() {
        for (name, agrees, contradicts) in [
            ("bootstrap.servers", "b:2, a:1", "c:3"),
            ("acks", "all", "1"),
            ("topic.request.required.acks", "-1", "0"),
            ("enable.idempotence", "TRUE", "false"),
            ("delivery.report.only.error", "false", "true"),
            ("transactional.id", "", "relay"),
            ("message.timeout.ms", "5000", "45000"),
        ] {
            let conflicts = |value| conflict(name, value, "a:1,b:2", Some(Duration::from_secs(5))).is_some();
            assert!(!conflicts(agrees) && conflicts(contradicts), "{name}");
        }
        assert_eq!(conflict("message.timeout.ms", "45000", "a:1", None), None);
    }
}
