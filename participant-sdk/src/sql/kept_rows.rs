//! The room for the rows that the streams of one resource keep in memory.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Each permit is a byte.
pub(crate) struct KeptRows(pub(crate) Arc<Semaphore>);

impl KeptRows {
    pub(crate) const BYTES_MAX: u32 = 256 << 20;

    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(Self::BYTES_MAX as usize)))
    }
}
