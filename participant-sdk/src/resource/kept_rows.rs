//! The room for the rows that the streams of one resource keep in memory.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Each permit is a byte.
pub(super) struct KeptRows(pub(super) Arc<Semaphore>);

impl KeptRows {
    pub(super) const BYTES_MAX: u32 = 256 << 20;

    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(Self::BYTES_MAX as usize)))
    }
}
