//! One session after its login, as a pure state machine. It opens no socket and reads no clock. Public only for fuzzing.
//!
//! `common` has what the shell needs of a session, and `mysql` the session of MySQL and MariaDB. That uses `scan` and `block`
//! too. The rest is for PostgreSQL:
//!
//! * `proxy`: passes messages on, holds those that need Pactum, and sends the gateway's own statements.
//! * `scan`: recognises these statements. `names`: remembers which prepared statements and portals have them.
//! * `flow`: matches the server's answers to what was sent.
//! * `block`: the state of the session's transaction, with its `savepoints` and its `snapshot`.
//! * `helpers`: ends the local settings of a helper's transaction with it. `effects`: finds these settings in a text.
//! * `message` and `wire`: the types and the format of messages.

mod block;
mod common;
mod effects;
mod flow;
mod helpers;
pub(crate) mod message;
pub mod mysql;
mod names;
mod proxy;
mod savepoints;
pub mod scan;
mod settings;
mod snapshot;
pub(crate) mod wire;

pub use self::block::{Block, Role};
pub use self::common::{BUFFER_MAX, Buffers, Protocol};
pub use self::effects::SettingNames;
pub(crate) use self::effects::{LOCAL, SESSION_CALL};
pub use self::helpers::Chore;
pub(crate) use self::proxy::{ALLOW_WRITES, CALL_FIRST, ONLY_BRANCHES_WRITE};
pub use self::proxy::{Event, Proxy, Proxy as Relay, Reply};
pub use self::snapshot::Replay;
pub use self::wire::{Fault, Report};
