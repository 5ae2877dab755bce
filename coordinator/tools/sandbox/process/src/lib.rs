//! Child processes for the demo, the benchmarks, the examples and the tests, and forwarders between processes.
//!
//! Most children run the same program as the parent, in another role. [`Child`] is the parent's side of the connection,
//! and [`Parent`] is the child's side:
//!
//! ```text
//! parent ── stdin: one line per order ──▶ child
//!        ◀── stdout: one line per report ──
//! ```
//!
//! A child ends when its standard input is closed, so it never outlives its parent. Orders are not passed as arguments,
//! because they may contain passwords. [`halt`] lets a process kill or stop itself at an exact step.
//!
//! A [`Forwarder`] passes on connections between two processes. [`free_port`] reserves a port for a server. Unix
//! only.

mod child;
mod forwarder;
mod halt;
mod parent;
mod port;

pub use child::{Child, send};
pub use forwarder::{Forwarder, host_and_port};
pub use halt::{go_on, halt};
pub use parent::{Parent, report};
pub use port::{Port, free_address, free_port};
pub use rustix::process::Signal;
