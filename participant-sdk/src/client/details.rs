//! The options of a transaction. Checked before anything is sent.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use pactum_core::commit_order::CommitOrder;
use pactum_core::spelling::DESCRIPTION_LABEL;
use pactum_proto::v1;

use crate::context::TIME_LEFT_MAX;
use crate::error::InvalidInput;

const NAME_BYTES_MAX: usize = 64;
const LABELS_MAX: usize = 16;
const LABEL_KEY_BYTES_MAX: usize = 64;
const LABEL_VALUE_BYTES_MAX: usize = 256;

/// The same as the coordinator's default.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The name of a transaction about which nothing else is known.
static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let path = std::env::current_exe().unwrap_or_default();
    as_name(&path.file_name().unwrap_or_default().to_string_lossy()).to_owned()
});

/// As much of its end as a name may have. The end of a path says most.
pub(super) fn as_name(text: &str) -> &str {
    let start = text.len().saturating_sub(NAME_BYTES_MAX);
    (start..text.len()).find_map(|start| text.get(start..)).unwrap_or_default()
}

#[derive(Clone, Debug)]
pub(super) struct Details {
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) traceparent: Option<String>,
    pub(super) timeout: Duration,
    pub(super) commit_order: CommitOrder,
    pub(super) is_independent: bool,
}

impl Details {
    pub(super) fn new(commit_order: CommitOrder) -> Self {
        Self {
            name: String::new(),
            labels: BTreeMap::new(),
            traceparent: None,
            timeout: TIMEOUT_DEFAULT,
            commit_order,
            is_independent: false,
        }
    }

    pub(super) fn check(&self) -> Result<(), InvalidInput> {
        let key_is_bad = |key: &String| key.is_empty() || key.len() > LABEL_KEY_BYTES_MAX;
        let checks = [
            (self.name.len() > NAME_BYTES_MAX, "name", "at most 64 bytes are allowed"),
            (self.labels.len() > LABELS_MAX, "labels", "at most 16 are allowed"),
            (self.labels.keys().any(key_is_bad), "labels", "a key must have 1 to 64 bytes"),
            (
                self.labels.values().any(|value| value.len() > LABEL_VALUE_BYTES_MAX),
                "labels",
                "a value may have at most 256 bytes",
            ),
            (self.timeout.as_millis() == 0, "timeout", "at least a millisecond is needed"),
            (self.timeout > TIME_LEFT_MAX, "timeout", "at most one hour is allowed"),
        ];
        match checks.into_iter().find(|(bad, ..)| *bad) {
            Some((_, field, rule)) => Err(InvalidInput { field, rule }),
            None => Ok(()),
        }
    }

    /// Gives it a name, unless the program has.
    pub(super) fn or_name(&mut self, name: &str) {
        if self.name.is_empty() {
            self.name.push_str(as_name(name));
        }
    }

    /// Whether its `traceparent` has the flag *sampled*, which is the lowest bit.
    pub(super) fn is_traced(&self) -> bool {
        let last = self.traceparent.as_ref().and_then(|text| text.chars().next_back()?.to_digit(16));
        last.is_some_and(|flags| flags & 1 == 1)
    }

    pub(super) fn wire(&self) -> v1::Details {
        self.with_label(CommitOrder::LABEL, self.commit_order.name())
    }

    pub(super) fn description(&self) -> v1::Details {
        self.with_label(DESCRIPTION_LABEL, "")
    }

    fn with_label(&self, key: &str, value: &str) -> v1::Details {
        v1::Details {
            name: if self.name.is_empty() { PROGRAM.clone() } else { self.name.clone() },
            labels: self.labels.clone().into_iter().chain([(key.to_owned(), value.to_owned())]).collect(),
            traceparent: self.traceparent.clone().unwrap_or_default(),
        }
    }
}

/// Adds the options that `begin` and `submit` share to a builder with a field `details`.
macro_rules! details_options {
    () => {
        /// Names the kind of transaction, as operators will see it. At most 64 bytes. By default it is the function that
        /// contains the closure, the first operation of a `submit`, or else the program.
        pub fn name(mut self, name: impl Into<String>) -> Self {
            self.details.name = name.into();
            self
        }

        /// Adds a label for operators. At most 16 labels, keys of up to 64 bytes, values of up to 256 bytes.
        pub fn label(mut self, key: impl Into<String>, value: impl ToString) -> Self {
            self.details.labels.insert(key.into(), value.to_string());
            self
        }

        /// Aborts the transaction if it is not decided within this time. Default: 30 s; at most one hour. A
        /// longer time lets slow work finish; a shorter one frees the locks of stuck work sooner.
        pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
            self.details.timeout = timeout;
            self
        }

        /// How long each branch waits for those that were begun after it, before it commits.
        pub fn commit_order(mut self, order: pactum_core::commit_order::CommitOrder) -> Self {
            self.details.commit_order = order;
            self
        }

        /// Allows it inside another transaction. It commits even if that one aborts.
        pub fn independent(mut self) -> Self {
            self.details.is_independent = true;
            self
        }

        /// Makes the transaction part of a trace, given as a W3C `traceparent`. An invalid value is ignored. With
        /// the feature `opentelemetry`, the default is the span that is current when the transaction begins.
        pub fn traceparent(mut self, traceparent: impl Into<String>) -> Self {
            self.details.traceparent =
                Some(traceparent.into()).filter(|text| pactum_proto::headers::is_traceparent(text));
            self
        }
    };
}

pub(super) use details_options;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_name_is_valid_and_replaces_no_other() {
        let mut details = Details::new(CommitOrder::None);
        assert!(details.wire().name.starts_with("pactum"));
        details.or_name(&format!("{}::buy", "ü".repeat(40)));
        details.or_name("other");
        assert!(details.check().is_ok() && details.wire().name.ends_with("ü::buy"));
    }
}
