//! The seam between the rules for PostgreSQL and the library whose connections do a service's work.
//!
//! ```text
//!  begin, check, PREPARE, evidence, repeating ──▶ Session ──▶ the service's pool: sqlx, tokio-postgres, SeaORM, Diesel
//!  commit, rollback and recovery of prepared branches ──▶ connections of the resource's own
//! ```
//!
//! | Library | Feature | [`Driver`] | Raw connection |
//! |---|---|---|---|
//! | sqlx | | `PgPool` | `PgConnection` |
//! | tokio-postgres | `tokio-postgres` | `deadpool_postgres::Pool` | `deadpool_postgres::Client` |
//! | SeaORM | `sea-orm` | `DatabaseConnection` | `DatabaseTransaction` |
//! | diesel-async | `diesel` | `deadpool::Pool<AsyncPgConnection>` | `AsyncPgConnection` |
//!
//! For another library or pool, implement [`Driver`], [`Pooled`] and [`Session`], and give the pool to
//! [`Pactum::postgres_with`](crate::client::Pactum::postgres_with). An adapter only carries text to the server and back. It
//! knows nothing of branches, and never repeats a statement.

mod connection;
pub(crate) mod error;
mod lending;
mod message;
mod recognise;
mod traits;
#[cfg(feature = "diesel")]
mod with_diesel;
#[cfg(feature = "sea-orm")]
mod with_sea_orm;
mod with_sqlx;
#[cfg(feature = "tokio-postgres")]
mod with_tokio_postgres;

pub use self::connection::BranchConnection;
pub(super) use self::connection::RawConnection;
pub(crate) use self::error::SqlError;
pub use self::lending::{Lending, Raw, Seen};
pub use self::message::{Answer, Message, Row};
pub(crate) use self::traits::ServicePool;
pub use self::traits::{Driver, Pooled, Session, SqlFuture};
#[cfg(feature = "sea-orm")]
pub use self::with_sea_orm::statements::NestedTransaction;
pub(super) use self::with_sqlx::is_outermost;
#[cfg(feature = "tokio-postgres")]
pub use self::with_tokio_postgres::statements::StatementText;
pub use crate::sql::pool::PoolStatus;
