//! Branches of other clusters that are prepared in the same database. The given log has no decisions about them. The
//! output has one line for each such cluster, which says what to do.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::id::Cluster;
use pactum_proto::error::ErrorCode;
use serde::Serialize;

use super::Site;
use super::scan::Other;
use super::select::Meant;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::table::age;

/// All branches of one other cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct OtherView {
    cluster: String,
    count: usize,
    oldest_ms: u64,
}

impl Site {
    /// The branches of other clusters; none if the branches of all clusters are listed anyway.
    pub(super) async fn others(&mut self) -> Result<Vec<Other>, Failure> {
        let Some(cluster) = self.cluster.clone() else { return Ok(Vec::new()) };
        let mut all = Vec::new();
        for database in &mut self.databases {
            all.extend(database.others(&cluster).await.map_err(|trouble| database.unreachable(&trouble))?);
        }
        Ok(all)
    }

    /// The refusal to end a branch of another cluster, if `meant` fits one.
    pub(super) fn of_other_cluster(&self, meant: &Meant, others: &[Other]) -> Option<Failure> {
        let other = others.iter().find(|other| meant.fits(&other.name))?;
        let (name, theirs) = (&other.name, &other.name.cluster);
        let ours = self.cluster.as_ref().map_or_default(Cluster::to_string);
        let failure = Failure::new(Exit::Refused, format!("{name} stays prepared"))
            .cause(format!("it belongs to cluster {theirs}, and the given log to cluster {ours}"))
            .code(ErrorCode::TransactionNotFound);
        Some(failure.next(way_out(theirs)))
    }
}

/// What to do about the branches of another cluster.
fn way_out(cluster: &Cluster) -> String {
    format!(
        "give the log of cluster {cluster}; if that log is lost, compare the databases, then end each \
         branch by hand: pactum branch finish ID --cluster {cluster} --overrule rollback --log-lost"
    )
}

/// One entry for each cluster.
pub(super) fn by_cluster(others: &[Other]) -> Vec<OtherView> {
    let mut clusters: BTreeMap<&Cluster, (usize, Duration)> = BTreeMap::new();
    for Other { name, age } in others {
        let (count, oldest) = clusters.entry(&name.cluster).or_default();
        *count += 1;
        *oldest = (*oldest).max(*age);
    }
    let view = |(cluster, (count, oldest)): (&Cluster, (usize, Duration))| OtherView {
        cluster: cluster.to_string(),
        count,
        oldest_ms: u64::try_from(oldest.as_millis()).unwrap_or(u64::MAX),
    };
    clusters.into_iter().map(view).collect()
}

/// One line of text for each cluster.
pub(super) fn lines(others: &[Other]) -> Vec<String> {
    let line = |view: OtherView| {
        let (branches, cluster) = (if view.count == 1 { "branch" } else { "branches" }, &view.cluster);
        format!(
            "{} {branches} of cluster {cluster} prepared here too, the oldest for {}. If that cluster still runs, its \
             coordinators end them. If not, use its own log: pactum branch list --cluster {cluster} --log URL",
            view.count,
            age(Duration::from_millis(view.oldest_ms)),
        )
    };
    by_cluster(others).into_iter().map(line).collect()
}
