//! Messages that a transaction has published before it became a branch. Their rows name no branch, so a relay would send them
//! while other databases have not committed yet.

use pactum_core::vote::AbortReason;

use super::admission::time_max;
use crate::participant::resource::BranchContext;
use crate::postgres::driver::Session;
use crate::postgres::sessions::sql::abort_reason;
use crate::sql::limits::limited;

/// A visible row whose transaction still runs is our own. Each savepoint has an xid of its own, and only a recent one
/// can be widened to 64 bits.
const CLAIM: &str = "\
UPDATE pactum_participant.outbox SET branch = $1
WHERE branch IS NULL AND CASE WHEN created_at > now() - interval '1 day' THEN pg_xact_status(
    (pg_current_xact_id()::text::int8 + age(pg_current_xact_id()::xid) - age(xmin))::text::xid8
) = 'in progress' END";

pub(super) const NO_RIGHT: &str = "a message was published before its transaction became a branch, so this login needs SELECT and \
    UPDATE (branch) on pactum_participant.outbox";

pub(super) async fn claim(session: &mut dyn Session, branch: &BranchContext) -> Result<(), AbortReason> {
    let name = branch.name.to_string();
    let claimed = limited(time_max(branch), async { Ok(session.query(CLAIM, &[Some(&name)]).await?) }).await;
    claimed.map(drop).map_err(|error| abort_reason("the branch cannot be prepared", &error))
}
