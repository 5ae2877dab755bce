//! What a service may keep in its database besides its work: locks, leases, a journal, messages and idempotency keys.

pub(super) mod install;
#[cfg(feature = "journal")]
pub(crate) mod journal;
pub(super) mod lease;
pub(super) mod lock;
#[cfg(feature = "outbox")]
pub mod outbox;
