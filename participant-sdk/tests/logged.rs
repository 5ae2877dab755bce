//! A log that tests can read.

use std::sync::{Arc, Mutex, OnceLock};

use tracing::Dispatch;
use tracing::subscriber::NoSubscriber;

/// A subscriber for events up to this level, and a function that returns what it has written.
pub(crate) fn log(level: tracing::Level) -> (impl tracing::Subscriber + Send + Sync, impl Fn() -> String) {
    // With a single subscriber, an event that first occurs on another test's thread is switched off for all.
    static SECOND: OnceLock<Dispatch> = OnceLock::new();
    SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
    let written = Writer::default();
    let writer = written.clone();
    let log = tracing_subscriber::fmt().with_max_level(level).with_writer(move || writer.clone()).finish();
    (log, move || String::from_utf8(written.0.lock().unwrap().clone()).unwrap())
}

#[derive(Clone, Default)]
struct Writer(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
