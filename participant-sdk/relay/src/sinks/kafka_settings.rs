//! The defaults and the timeout of Kafka's producer. They stand apart, so that their tests need no librdkafka.

use std::time::Duration;

/// Two names of one setting. If both were set, either could win.
pub(super) const TIMEOUT: [&str; 2] = ["message.timeout.ms", "delivery.timeout.ms"];
const LINGER: [&str; 2] = ["linger.ms", "queue.buffering.max.ms"];

/// The names and defaults of the settings that the user has set under none of their names.
pub(super) fn missing_defaults(is_set: impl Fn(&str) -> bool) -> Vec<(&'static str, &'static str)> {
    [(&["partitioner"][..], "murmur2_random"), (&LINGER, "1"), (&TIMEOUT, "10000")]
        .into_iter()
        .filter(|(names, _)| !names.iter().any(|name| is_set(name)))
        .map(|(names, default)| (names[0], default))
        .collect()
}

/// How long the producer tries to deliver a message. In its settings, zero means no limit.
pub(super) fn timeout<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Duration {
    let millis = TIMEOUT.iter().find_map(|name| setting(name)?.parse().ok()).filter(|millis| *millis > 0);
    millis.map_or(Duration::MAX, Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn timeout_with(given: &[(&str, &str)]) -> Duration {
        let mut settings: BTreeMap<_, _> = given.iter().copied().collect();
        settings.extend(missing_defaults(|name| settings.contains_key(name)));
        assert_eq!(settings.len(), 3, "each setting has one name: {settings:?}");
        timeout(|name| settings.get(name).copied())
    }

    #[test]
    fn the_users_timeout_holds_under_either_name() {
        assert_eq!(timeout_with(&[]), Duration::from_secs(10));
        for name in ["delivery.timeout.ms", "message.timeout.ms"] {
            let given = [(name, "45000"), ("queue.buffering.max.ms", "20000")];
            assert_eq!(timeout_with(&given), Duration::from_secs(45));
            assert_eq!(timeout_with(&[(name, "0")]), Duration::MAX);
        }
    }
}
