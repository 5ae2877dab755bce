//! One session after its login, as a pure state machine. It opens no socket and reads no clock. Public only for fuzzing.
//!
//! * `relay`: passes messages on, and holds those that need Pactum.
//! * `scan`: recognises these statements. `names`: remembers which prepared statements and portals have them.
//! * `flow`: matches the server's answers to what was sent. `own`: the gateway's own statements.
//! * `block`: the state of the session's transaction, with its `savepoints` and its `snapshot`.
//! * `message` and `wire`: the types and the format of messages.

mod block;
mod flow;
pub(crate) mod message;
mod names;
mod own;
mod relay;
mod savepoints;
pub mod scan;
mod snapshot;
pub(crate) mod wire;

pub use self::block::Role;
pub use self::own::Reply;
pub(crate) use self::relay::{ALLOW_WRITES, ONLY_BRANCHES_WRITE};
pub use self::relay::{BUFFER_MAX, Event, Relay};
pub use self::wire::{Fault, Report};
