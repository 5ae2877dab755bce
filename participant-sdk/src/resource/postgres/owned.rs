//! *Owned sessions*: connections that the resource opens for a service's branches, and that serve nothing else.
//!
//! They take the place of the service's pool, so the code in `branch` applies the same rules to them. It needs fewer statements,
//! because it knows what a session was used for:
//!
//! | Step | Borrowed from the service's pool | Owned |
//! |---|---|---|
//! | settings and usual time limits | read again every second | read once (`statements.rs`) |
//! | no writes after a rollback | three statements in each branch | the session is read-only all the time |
//! | the branch's name and time limits | five statements | one prepared call |
//! | the list of prepared branches, for the waiting rule | a round trip on another connection | part of that call |
//! | the check at the vote | a round trip | sent with the PREPARE (`vote.rs`) |
//! | the return to the pool | an empty transaction, its rollback, and a ping | its advisory locks are released |
//!
//! The time limits are still set in each transaction, since they depend on its deadline.

pub(super) mod options;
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
use super::sessions::connections::{Connections, Control, Task};
use crate::context::TIME_LEFT_MAX;
use crate::resource::pool::{PoolStatus, Source};

/// The owned sessions of one resource.
pub(super) struct OwnedSessions {
    connections: Connections,
    acquire_timeout: Duration,
}

impl OwnedSessions {
    /// As many sessions as this pool would have, with its options.
    pub(super) fn like(pool: &PgPool) -> Self {
        let options = pool.options();
        Self {
            connections: Connections::like(pool, options.get_max_connections(), Task::Owned.into()),
            acquire_timeout: options.get_acquire_timeout().min(TIME_LEFT_MAX),
        }
    }
}

impl Source for OwnedSessions {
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

/// An owned session that is in use. Like a connection of a pool, it is used again unless it was discarded.
pub(super) struct OwnedSession {
    control: Control,
    is_discarded: bool,
}

impl OwnedSession {
    pub(super) fn discard(mut self) {
        self.is_discarded = true;
    }
}

/// What is known of a session. `None` if it is borrowed.
pub(super) fn facts_of(session: &dyn Pooled) -> Option<&Arc<Facts>> {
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
        // After a leaked nested transaction, sqlx would misjudge those of the next branch.
        if self.is_discarded || !is_outermost(self) {
            self.control.discard();
        } else {
            self.control.answered();
        }
    }
}
