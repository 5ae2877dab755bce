//! Two checks of a database connection that durability depends on. The decision log and the SDK both use them.
//!
//! * [`notices`] reads the WARNINGs of a PostgreSQL server, which turn a success into an unknown result.
//! * [`pooler`] detects a connection pooler behind which session settings do not hold.
//!
//! This crate is a part of Pactum, and has no stable interface of its own.

pub mod notices;
pub mod pooler;
