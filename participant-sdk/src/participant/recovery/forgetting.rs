//! Lets a resource delete its *evidence*, the record of how a branch has ended, once no coordinator will ask about the
//! branch again.
//!
//! A periodic sweep asks the resource to list its evidence, so the evidence of earlier processes is found too.
//!
//! The log does not force the end of a transaction to disk, so after a crash a coordinator may repeat a recent commit.
//! Evidence is therefore deleted only if two sweeps in a row have found it unneeded. If a commit is repeated after its
//! evidence was deleted, its outcome is reported as unprovable, and no row changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use pactum_core::id::{PreparedName, TransactionId};
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::evidence_service_client::EvidenceServiceClient;
use pactum_timers::sdk::{EVIDENCE_SWEEP, SCAN_TIMEOUT};
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use super::scan;
use crate::error::BoxError;
use crate::participant::erased::DynResource;
use crate::participant::hooks::caught;
use crate::participant::resource::BranchContext;
use crate::participant::state::ParticipantState;

/// Sweeps until the participant stops.
pub(crate) async fn run(resource: Arc<dyn DynResource>, shared: Arc<ParticipantState>) {
    let sweeping = async {
        let mut earlier = BTreeSet::new();
        loop {
            sleep(EVIDENCE_SWEEP.get()).await;
            let now = Box::pin(needless(&*resource, &shared)).await.unwrap_or_else(|error| {
                warn!(resource = %resource.name(), %error, "the evidence of ended branches is kept for longer");
                BTreeSet::new()
            });

            for name in now.intersection(&earlier) {
                let branch = BranchContext { name: name.clone(), deadline: Instant::now() };
                if let Err(panic) = caught(resource.forget(&branch)).await {
                    error!(panic, branch = %name, "the forget hook panicked");
                }
            }
            earlier = now;
        }
    };
    shared.stop.run_until_cancelled(sweeping).await;
}

/// Returns the branches whose evidence no attached coordinator needs. Every coordinator is asked, because an undecided
/// transaction is known only to the coordinator at which it began.
async fn needless(
    resource: &dyn DynResource,
    shared: &ParticipantState,
) -> Result<BTreeSet<PreparedName>, BoxError> {
    let coordinators = shared.connections.all();
    let Some(cluster) = shared.cluster().filter(|_| !coordinators.is_empty()) else {
        return Ok(BTreeSet::new());
    };
    let mut names = timeout(SCAN_TIMEOUT.get(), caught(resource.list_evidence(&cluster))).await???;
    names.retain(|name| name.cluster == cluster);
    if names.is_empty() {
        return Ok(BTreeSet::new());
    }

    // Keep the evidence of transactions that still have a prepared branch here. Such a branch may be half committed or
    // half rolled back, and its evidence then says which of the two to complete.
    let mut needed: BTreeSet<_> =
        scan::list(resource, &cluster).await?.iter().map(|prepared| prepared.name.id).collect();
    for connection in coordinators {
        let mut client = EvidenceServiceClient::new(connection);
        for names in names.chunks(BATCH_MESSAGES_MAX) {
            let request = v1::GetNeededRequest { ids: names.iter().map(|name| name.id.into()).collect() };
            for id in timeout(SCAN_TIMEOUT.get(), client.get_needed(request)).await??.into_inner().ids {
                needed.insert(TransactionId::try_from(id)?);
            }
        }
    }
    Ok(names.into_iter().filter(|name| !needed.contains(&name.id)).collect())
}
