//! Why the producer cannot reach its brokers.
//!
//! librdkafka reports a refused login or certificate at each attempt to connect, but of a waiting message it only says that it
//! has timed out. So the last such error is kept for that message, and repetitions stay out of the log.

use std::sync::Arc;

use parking_lot::Mutex;
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

/// The errors since the last delivery. Clones share them.
#[derive(Clone, Default)]
pub(super) struct ConnectionErrors(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    logged: Vec<Option<RDKafkaErrorCode>>,
    last: Option<String>,
}

impl ConnectionErrors {
    /// Adds the last error to the reason of a failed delivery.
    pub(super) fn explain(&self, reason: String) -> String {
        match &self.0.lock().last {
            Some(last) => format!("{reason}; the last connection error was: {last}"),
            None => reason,
        }
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Seen::default();
    }
}

impl ClientContext for ConnectionErrors {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        let is_also_an_error = facility == "FAIL" && matches!(level, RDKafkaLogLevel::Error);
        DefaultClientContext.log(
            if is_also_an_error { RDKafkaLogLevel::Debug } else { level },
            facility,
            message,
        );
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code();
        let mut seen = self.0.lock();
        // This one follows the errors of the single brokers, which say more.
        if code != Some(RDKafkaErrorCode::AllBrokersDown) || seen.last.is_none() {
            seen.last = Some(reason.to_owned());
        }
        if !seen.logged.contains(&code) {
            seen.logged.push(code);
            DefaultClientContext.error(error, reason);
        }
    }
}
