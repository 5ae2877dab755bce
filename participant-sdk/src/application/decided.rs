//! Asks the coordinators which transactions have a commit.

use std::collections::BTreeMap;

use pactum_core::id::{Branch, TransactionId};
use pactum_proto::limits::DECIDED_IDS_MAX;
use pactum_proto::v1;
use pactum_proto::v1::decisions_service_client::DecisionsServiceClient;
use pactum_timers::sdk::CATCH_UP_ANSWER;

use super::Pactum;
use super::ask_any::{ask_any, malformed};
use crate::error::Unreachable;
use crate::resource::backlog::Decided;

const UNCLEAR: &str = "the log cannot tell whether it has committed";

/// Leaves out those without a commit.
pub(crate) async fn decided(
    pactum: &Pactum,
    ids: &[TransactionId],
    with_branches: bool,
) -> Result<BTreeMap<TransactionId, Decided>, Unreachable> {
    let mut found = BTreeMap::new();
    for ids in ids.chunks(DECIDED_IDS_MAX) {
        let call = |connection| {
            let request =
                v1::GetDecidedRequest { ids: ids.iter().copied().map(Into::into).collect(), with_branches };
            async { DecisionsServiceClient::new(connection).get_decided(request).await }
        };
        let answer = ask_any(&pactum.shared, &ids[0], CATCH_UP_ANSWER.get(), "catch_up", call).await?;
        for id in answer.unclear {
            found.insert(id.try_into().map_err(malformed)?, Decided::Perhaps(UNCLEAR.into()));
        }
        for commit in answer.committed {
            let id = commit.id.unwrap_or_default().try_into().map_err(malformed)?;
            let branches: Result<Vec<_>, _> = commit.branches.into_iter().map(Branch::try_from).collect();
            let branches = branches.map_err(malformed)?;
            found.insert(id, Decided::Commit((!branches.is_empty()).then(|| branches.into())));
        }
    }
    Ok(found)
}
