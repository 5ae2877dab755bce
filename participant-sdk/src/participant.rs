//! The connection between a service's resources and the coordinators.
//!
//! [`Pactum::postgres`](crate::Pactum::postgres) and [`Pactum::attach`](crate::Pactum::attach) start a [`Participant`](crate::Participant) for
//! you. Start one yourself only to drain it, to see its state, or to change its settings:
//!
//! ```no_run
//! # async fn example(pactum: pactum::Pactum, pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
//! use pactum::PostgresResource;
//!
//! let bank = PostgresResource::new("bank-a", pool)?;
//! let participant = pactum.participant().resource(bank.clone()).start().await?;
//! // ... serve requests with `pactum.participate` ...
//! participant.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! A participant connects to the coordinators and stays attached, so the service needs no open port. It runs
//! the hooks of its [`Resource`](crate::Resource)s when a coordinator asks for it.
//!
//! A prepared branch survives a crash of this process. After a restart the participant finds it and asks for
//! the decision. Another process with the same resource can do so, too.

mod calls;
pub(crate) mod driver;
pub(crate) mod enlister;
mod enlists;
pub(crate) mod erased;
pub(crate) mod examine;
pub(crate) mod health;
pub(crate) mod hook_error;
pub(crate) mod hooks;
pub(crate) mod lifecycle;
pub(crate) mod lock_waits;
mod operators;
pub(crate) mod recovery;
pub(crate) mod resource;
pub(crate) mod shutdown;
mod state;
pub(crate) mod streams;
pub(crate) mod tasks;
pub(crate) mod throwaway;
pub(crate) mod turns;

pub use self::enlister::{EnlistError, Enlister};
pub use self::lifecycle::{ParticipantBuilder, RESOURCES_MAX, StartError};
pub use self::recovery::RecoveryError;
pub use self::streams::status::{Quarantined, SessionState, SessionStatus};
pub use self::turns::Turn;
