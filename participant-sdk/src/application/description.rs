//! Tells the coordinator whose transaction it is, if that stays open for long.
//!
//! A begin sends nothing, and the name and the labels travel with the commit. So a quick transaction needs no message for them.

use std::sync::Arc;

use pactum_core::id::TransactionId;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use pactum_timers::sdk::DESCRIBE_AFTER;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::Shared;
use super::details::Details;

/// Describes the transaction until the result is dropped.
pub(super) fn start(
    shared: &Arc<Shared>,
    id: TransactionId,
    details: Details,
) -> Option<AbortOnDropHandle<()>> {
    let shared = Arc::downgrade(shared);
    let describing = async move {
        // It is repeated, since the coordinator knows the transaction only once a branch has enlisted.
        let mut pause = DESCRIBE_AFTER.get();
        while pause < details.timeout {
            tokio::time::sleep(pause).await;
            if let Some(pipeline) = shared.upgrade().and_then(|shared| shared.choose(&id, 0)) {
                pipeline.send_and_forget(Call::Submit(v1::SubmitRequest {
                    id: Some(id.into()),
                    details: Some(details.description()),
                    ..v1::SubmitRequest::default()
                }));
            }
            pause *= 2;
        }
    };
    Some(AbortOnDropHandle::new(Handle::try_current().ok()?.spawn(describing)))
}
