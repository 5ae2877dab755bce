//! Finds branches that are prepared although they have not voted, as those of a gateway are. Only their databases know that.

use std::collections::BTreeSet;

use pactum_core::id::{Branch, Gid};
use pactum_proto::v1;

use super::blocked::InDatabase;
use super::branches::Answer;
use crate::admin::Admin;
use crate::wire::FINDINGS_MAX;

impl Admin {
    /// The transactions of those of these branches that are prepared, or whose database does not say.
    pub(in crate::admin) async fn prepared_early(&self, branches: Vec<(Gid, Branch)>) -> BTreeSet<Gid> {
        let resources: BTreeSet<_> = branches.iter().map(|(_, branch)| branch.resource.clone()).collect();
        let answers = self.ask_prepared(resources.into_iter().collect(), FINDINGS_MAX).await;
        let held =
            branches.iter().filter(|(gid, branch)| in_database(*gid, branch, &answers) != InDatabase::Ended);
        held.map(|(gid, _)| *gid).collect()
    }
}

/// What the lists of prepared branches say about this one.
pub(in crate::admin) fn in_database(gid: Gid, branch: &Branch, answers: &[Answer]) -> InDatabase {
    let lists = || answers.iter().filter(|(resource, _)| *resource == branch.resource).map(|(_, list)| list);
    let is_it = |finding: &v1::BranchFinding| {
        finding.branch == branch.id.number()
            && finding.id.as_ref().is_some_and(|id| id.gid == gid.as_uuid().as_bytes())
    };
    if lists().flatten().any(|list| list.findings.iter().any(is_it)) {
        InDatabase::Prepared
    } else if lists().next().is_some() && lists().all(|list| list.as_ref().is_ok_and(|list| !list.more)) {
        InDatabase::Ended
    } else {
        InDatabase::Unknown
    }
}
