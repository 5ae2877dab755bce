//! Limits what one identity can use, so that others are served beside a faulty one.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::config::Config;
use crate::error::ServiceError;

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum UsageKind {
    Connection,
    /// A pipeline, or the stream of a participant.
    Stream,
}

/// What each identity uses now.
#[derive(Debug)]
pub(super) struct Usage {
    connections_max: usize,
    streams_max: usize,
    used: Mutex<HashMap<(UsageKind, String), usize>>,
}

/// Something counted. Dropping it makes room.
#[derive(Debug)]
pub(crate) struct Place {
    usage: Arc<Usage>,
    of: (UsageKind, String),
}

impl Usage {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            connections_max: config.identity_connections_max,
            streams_max: config.identity_streams_max,
            used: Mutex::default(),
        }
    }

    /// Counts one more.
    ///
    /// # Errors
    /// The identity is at its limit.
    pub(super) fn take(self: &Arc<Self>, name: &str, kind: UsageKind) -> Result<Place, ServiceError> {
        let (limit, what) = match kind {
            UsageKind::Connection => (self.connections_max, "this identity has too many connections"),
            UsageKind::Stream => (self.streams_max, "this identity has too many streams"),
        };
        let of = (kind, name.to_owned());
        let mut used = self.used.lock();
        let count = used.entry(of.clone()).or_default();
        if *count >= limit {
            return Err(ServiceError::shed(what));
        }
        *count += 1;
        Ok(Place { usage: Arc::clone(self), of })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut used = self.usage.used.lock();
        if let Some(count) = used.get_mut(&self.of) {
            *count -= 1;
            if *count == 0 {
                used.remove(&self.of);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_at_its_limit_leaves_room_for_others() {
        let config = Config { identity_streams_max: 2, ..Config::default() };
        let usage = Arc::new(Usage::new(&config));
        let one = usage.take("shop", UsageKind::Stream).unwrap();
        let _two = usage.take("shop", UsageKind::Stream).unwrap();
        let refused = usage.take("shop", UsageKind::Stream).unwrap_err();
        assert!(refused.to_string().contains("too many streams"), "{refused}");
        usage.take("orders", UsageKind::Stream).unwrap();
        usage.take("shop", UsageKind::Connection).unwrap();
        drop(one);
        usage.take("shop", UsageKind::Stream).unwrap();
        assert_eq!(usage.used.lock().len(), 1, "nothing is kept for those who left");
    }
}
