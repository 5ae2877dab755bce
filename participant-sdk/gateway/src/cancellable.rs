//! A call waits at the gateway, where the server cannot cancel it.

use tokio::sync::Notify;

use crate::protocol::Report;
use crate::refusals;

/// Ends the wait when the client has `requested` that. As at a server, an earlier request has no effect.
pub(crate) async fn cancellable<T>(requested: &Notify, wait: impl Future<Output = T>) -> Result<T, Report> {
    tokio::select! {
        biased;
        () = requested.notified() => Err(refusals::cancelled()),
        result = wait => Ok(result),
    }
}
