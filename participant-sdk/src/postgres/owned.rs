//! *Owned sessions*: connections that the resource opens for a service's branches, and that serve nothing else.
//!
//! Owned sessions take the place of the service's pool, so the code in `branch` applies the same rules to both. An
//! owned session needs fewer statements, because the resource knows everything that the session was used for:
//!
//! | Step | Borrowed from the service's pool | Owned |
//! |---|---|---|
//! | settings and usual time limits | read again every second | read once (`statements.rs`) |
//! | no writes after a rollback | three statements in each branch | the session is read-only all the time |
//! | the locks that name the session | a query that is planned each time | a prepared call |
//! | the list of prepared branches, for the waiting rule | a round trip on another connection | part of that call |
//! | the check at the vote | a round trip | sent with the PREPARE (`vote.rs`) |
//! | the return to the pool | an empty transaction, its rollback, and a ping | its advisory locks are released |

pub(crate) mod options;
pub(super) mod separate_checks;
pub(super) mod statements;
pub(super) mod vote;

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use sqlx::{PgConnection, PgPool};

use self::statements::Facts;
use super::driver::{Pooled, SqlError, is_outermost};
use super::sessions::connections::{Connections, Control, SessionPurpose};
use crate::context::TIME_LEFT_MAX;
use crate::sql::pool::{PoolSource, PoolStatus};

/// The owned sessions of one resource.
pub(super) struct OwnedSessions {
    connections: Connections,
    acquire_timeout: Duration,
}

impl OwnedSessions {
    /// Creates a pool of owned sessions with the same size and connection options as `pool`.
    pub(super) fn like(pool: &PgPool) -> Self {
        let options = pool.options();
        Self {
            connections: Connections::like(pool, options.get_max_connections(), SessionPurpose::Owned.into()),
            acquire_timeout: options.get_acquire_timeout().min(TIME_LEFT_MAX),
        }
    }
}

impl PoolSource for OwnedSessions {
    type Taken = Box<dyn Pooled>;

    fn acquire(&self) -> BoxFuture<'_, Result<Box<dyn Pooled>, sqlx::Error>> {
        Box::pin(async {
            let control = self.connections.acquire_by(Instant::now() + self.acquire_timeout).await;
            let control = control.map_err(|error| SqlError::lost(error.to_string()))?;
            Ok(Box::new(OwnedSession { control, is_discarded: false }) as Box<dyn Pooled>)
        })
    }

    fn status(&self) -> PoolStatus {
        self.connections.status()
    }

    fn drop_idle(&self) {
        self.connections.drop_idle();
    }
}

/// An owned session that is checked out. When it is dropped, it returns to its pool, unless it was discarded.
pub(super) struct OwnedSession {
    control: Control,
    is_discarded: bool,
}

impl OwnedSession {
    pub(super) fn discard(mut self) {
        self.is_discarded = true;
    }
}

/// Returns what was recorded about an owned session when it was set up. `None` if the session is borrowed from the
/// service's pool.
pub(crate) fn facts_of(session: &dyn Pooled) -> Option<&Arc<Facts>> {
    (session as &dyn Any).downcast_ref::<OwnedSession>()?.control.known().owned.as_ref()
}

impl Deref for OwnedSession {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        self.control.session_ref()
    }
}

impl DerefMut for OwnedSession {
    fn deref_mut(&mut self) -> &mut PgConnection {
        self.control.session()
    }
}

impl Drop for OwnedSession {
    fn drop(&mut self) {
        // If the service has leaked a nested transaction, sqlx's count of the nesting depth is wrong, and the next
        // branch would get wrong savepoints. So such a session is closed too.
        if self.is_discarded || !is_outermost(self) {
            self.control.discard();
        } else {
            self.control.answered();
        }
    }
}
