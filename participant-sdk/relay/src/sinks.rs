//! The sinks that come with Pactum. Each rejects a message only if the fault is certainly that message's own.

#[cfg(feature = "kafka")]
pub(crate) mod kafka;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "webhook")]
pub(crate) mod webhook;
