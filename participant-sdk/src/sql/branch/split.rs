//! Detects *split work*: one transaction has two local transactions in a database, which do not see each other's changes.

use pactum_core::id::TransactionId;

use crate::context::access::registry::{BranchInUse, Registry};
use crate::sql::database::{Finished, Local as _, SqlDatabase};

/// Whether a write in the branch `place` would be split from reads that its transaction has made in another local transaction.
///
/// That matters in two cases. A reader that is still in use would miss the write. And above READ COMMITTED, a database detects a
/// conflict only between the reads and the writes of one local transaction.
pub(super) fn splits_from_reader<D: SqlDatabase>(
    begun: &Registry<Finished<D>>,
    place: &BranchInUse<Finished<D>>,
    id: TransactionId,
) -> bool {
    let has_snapshot =
        |local: &D::Local| local.is_read_only() && local.options().may_write_later && local.keeps_snapshot();
    place.others().has_reader_in_use
        || begun.find_idle(id, |other| has_snapshot(&other.local).then_some(())).is_some()
}
