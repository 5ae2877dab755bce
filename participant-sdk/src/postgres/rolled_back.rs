//! A transaction on a connection of the service's pool that is no branch, and never commits.

use super::driver::{Pooled, SqlError};
use crate::sql::limits::prompt;

/// It is rolled back when it is dropped, without a wait.
pub(crate) struct RolledBack {
    session: Unsettled,
    is_spoiled: bool,
}

impl RolledBack {
    /// Runs the commands that begin it. The future may be dropped.
    pub(crate) async fn begin(connection: Box<dyn Pooled>, commands: &str) -> Result<Self, SqlError> {
        let mut session = Unsettled(Some(connection));
        session.get().begin(commands).await?;
        Ok(Self { session, is_spoiled: false })
    }

    pub(crate) fn session(&mut self) -> &mut dyn Pooled {
        self.session.get()
    }

    pub(super) fn session_ref(&self) -> &dyn Pooled {
        self.session.0.as_deref().expect(HELD)
    }

    /// The connection is not used again.
    #[cfg(feature = "outbox")]
    pub(crate) fn set_rollback_only(&mut self) {
        self.is_spoiled = true;
    }
}

impl Drop for RolledBack {
    fn drop(&mut self) {
        let mut session = Unsettled(self.session.0.take());
        if self.is_spoiled || session.get().is_interrupted() {
            return;
        }
        if session.get().queue_roll_back() {
            session.give_back();
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(session.roll_back());
        }
    }
}

/// A connection that may be in a transaction. Dropping this closes it.
struct Unsettled(Option<Box<dyn Pooled>>);

const HELD: &str = "it is taken only at the end";

impl Unsettled {
    fn get(&mut self) -> &mut dyn Pooled {
        self.0.as_deref_mut().expect(HELD)
    }

    fn give_back(mut self) {
        drop(self.0.take());
    }

    async fn roll_back(mut self) {
        if prompt(async { Ok(self.get().roll_back().await?) }).await.is_ok() {
            self.give_back();
        }
    }
}

impl Drop for Unsettled {
    fn drop(&mut self) {
        if let Some(session) = self.0.take() {
            session.close();
        }
    }
}
