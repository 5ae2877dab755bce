//! Refuses a connection pooler that gives a server session to another client after each transaction
//! (`pactum_guards::pooler`).
//!
//! Under load the check can miss such a pooler by chance. When a connection is reused, its session's number shows it
//! (`connections.rs`).

use std::future::Future;

use pactum_core::id::ResourceName;
use pactum_guards::pooler::is_unanswered;
use sqlx::Connection;

use crate::participant::hook_error::HookError;

/// A connection that can ask which session of the server serves it.
pub(crate) trait ServerSession: Connection + Sized {
    /// What the user must change.
    const CURE: &'static str;

    /// Whether these options lead to such a pooler.
    fn has_pooler(options: &Self::Options) -> impl Future<Output = Result<bool, sqlx::Error>> + Send;
}

/// Looks for such a pooler. If a connection fails, that is ignored: the next one reports the problem.
pub(crate) async fn check<C: ServerSession>(
    resource: &ResourceName,
    options: &C::Options,
) -> Result<(), HookError> {
    match C::has_pooler(options).await {
        Ok(true) => Err(HookError::new(format!(
            "resource {resource}: two connections share one session of the server: {}",
            C::CURE
        ))),
        Ok(false) => Ok(()),
        Err(error) if is_unanswered(&error) => Err(HookError::new(format!("resource {resource}: {error}"))),
        Err(error) => {
            tracing::debug!(%resource, %error, "could not find out whether a pooler shares sessions");
            Ok(())
        }
    }
}
