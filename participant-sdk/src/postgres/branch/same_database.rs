//! Makes sure that a branch is prepared where the resource's own connections can end it.
//!
//! They may lead elsewhere than the service's pool: their URL is wrong, or the address has moved on while connections
//! stayed with the former server.

use super::end_limits::PhaseTwo;
use crate::participant::hook_error::HookError;

/// Compares the [`place`](pactum_guards::place) of a session with that of the newest connection that ends branches.
///
/// # Errors
/// They differ, or that could not be found out.
pub(crate) async fn check(phase_two: &PhaseTwo, place: &str) -> Result<(), HookError> {
    let purpose = phase_two.connections.purpose();
    if **purpose.place() == *place {
        return Ok(());
    }
    // In a box, since this is rare and the future is large.
    Box::pin(async {
        let _one_at_a_time = phase_two.doubting.lock().await;
        if **purpose.place() != *place {
            // The server may have restarted.
            phase_two.connections.one_more().await?;
        }
        let own = purpose.place();
        if **own == *place {
            return Ok(());
        }
        Err(HookError::new(format!(
            "the pool leads to database {place}, but the connections that end branches lead to {own}: both must lead \
             to the same"
        )))
    })
    .await
}
