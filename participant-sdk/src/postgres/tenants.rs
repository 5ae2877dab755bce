//! Lets the databases of a gateway share their servers, so that an idle database costs no session and no statement.
//!
//! Each database stays a resource of its own, and only its own sessions end its branches or tell how they ended. Those of one
//! server share two things:
//!
//! * A budget of connections.
//! * An *overview*: one session reads which databases have prepared branches, or waits for locks. A database that has none
//!   answers its hooks from that. All others get a *direct query*: the hook runs on a session of their own, as for any resource.
//!
//! An overview never answers a question that came after it was begun. Whatever it leaves in doubt leads to a direct query. If a server
//! has only a few databases, each question is a direct query.
//!
//! `servers` groups the databases, `tenant` has what is known of one, and `idle_hooks` chooses between overview and direct query.

pub(super) mod idle_hooks;
mod orphans;
mod overview;
pub(crate) mod servers;
pub(crate) mod tenant;
