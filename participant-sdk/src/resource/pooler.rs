//! Refuses a connection pooler that gives a server session to another client after each transaction.
//!
//! With such a pooler, session settings do not hold for us and affect other clients. So this check runs before
//! anything is set. It opens two connections, and the second begins a transaction while the first is idle. If the
//! second gets the first one's server session, or the first gets another session at its next statement, the pooler
//! shares sessions.
//!
//! Under load the check can miss such a pooler by chance. When a connection is reused, its session's number shows it
//! (`connections.rs`).

use std::future::Future;
use std::time::Duration;

use pactum_core::id::ResourceName;
use sqlx::{ConnectOptions, Connection};

use super::HookError;

/// The time limit of the whole check. A pooler in session mode may let the second connection wait, which is no
/// reason to refuse it.
const LOOK_TIME_MAX: Duration = Duration::from_secs(3);

/// How often to compare the two sessions, since other clients may interfere.
const ROUNDS: usize = 3;

/// A connection that can ask which session of the server serves it.
pub(super) trait Served: Connection + Sized {
    /// What the user must change.
    const CURE: &'static str;

    /// Sends the statements `before`, and asks for the session in the same message.
    fn session(&mut self, before: &'static str) -> impl Future<Output = Result<String, sqlx::Error>> + Send;
}

/// Looks for such a pooler. If the check fails, it is ignored: the next use of a connection reports the problem.
pub(super) async fn check<C: Served>(resource: &ResourceName, options: &C::Options) -> Result<(), HookError> {
    let options = options.clone().disable_statement_logging();
    match tokio::time::timeout(LOOK_TIME_MAX, shares_sessions::<C>(&options)).await {
        Ok(Ok(true)) => Err(HookError::new(format!(
            "resource {resource}: two connections share one session of the server: {}",
            C::CURE
        ))),
        Ok(Ok(false)) | Err(_) => Ok(()),
        Ok(Err(error)) => {
            tracing::debug!(%resource, %error, "could not find out whether a pooler shares sessions");
            Ok(())
        }
    }
}

async fn shares_sessions<C: Served>(options: &C::Options) -> Result<bool, sqlx::Error> {
    let mut one = options.connect().await?;
    let session = one.session("").await?;
    let mut other = options.connect().await?;
    // Without a transaction first, since a pooler in statement mode refuses them.
    let mut shares = other.session("").await? == session;
    for _ in 0..ROUNDS {
        if shares {
            break;
        }
        shares = other.session("BEGIN; ").await? == session || one.session("").await? != session;
        other.session("ROLLBACK; ").await?;
    }
    // They hold nothing, so errors while closing do not matter.
    drop(futures::future::join(one.close(), other.close()).await);
    Ok(shares)
}
