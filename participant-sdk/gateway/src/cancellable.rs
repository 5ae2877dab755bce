//! A call waits at the gateway, where the server cannot cancel it.

use std::sync::Arc;

use tokio::sync::{Notify, watch};

use crate::protocol::Report;
use crate::refusals;

/// What other tasks tell a session. Its clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Signals {
    /// Its client has asked on another connection to cancel its statement.
    pub(crate) requested: Arc<Notify>,
    /// It should end its statement with this error, since the statement waits for the end of an outage.
    pub(crate) stalled: watch::Sender<Option<Report>>,
}

/// Ends the wait when the client has `requested` that. As at a server, an earlier request has no effect.
pub(crate) async fn cancellable<T>(requested: &Notify, wait: impl Future<Output = T>) -> Result<T, Report> {
    tokio::select! {
        biased;
        () = requested.notified() => Err(refusals::cancelled()),
        result = wait => Ok(result),
    }
}
