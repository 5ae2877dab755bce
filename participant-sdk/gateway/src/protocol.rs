//! One session after its login, as a pure state machine. It opens no socket and reads no clock. Public only for fuzzing.
//!
//! * `proxy`: passes messages on, holds those that need Pactum, and sends the gateway's own statements.
//! * `scan`: recognises these statements. `names`: remembers which prepared statements and portals have them.
//! * `flow`: matches the server's answers to what was sent.
//! * `block`: the state of the session's transaction, with its `savepoints` and its `snapshot`.
//! * `message` and `wire`: the types and the format of messages.

mod block;
mod flow;
pub(crate) mod message;
mod names;
mod proxy;
mod savepoints;
pub mod scan;
mod snapshot;
pub(crate) mod wire;

pub use self::block::Role;
pub(crate) use self::proxy::{ALLOW_WRITES, CALL_FIRST, ONLY_BRANCHES_WRITE};
pub use self::proxy::{BUFFER_MAX, Event, Proxy, Proxy as Relay, Reply};
pub use self::wire::{Fault, Report};
