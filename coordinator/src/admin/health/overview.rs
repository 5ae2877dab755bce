//! Builds the overview of the cluster's processes, resources and aborts from the status notes that the coordinators
//! write to the log. This module does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use pactum_proto::v1;

use super::vanished;
use crate::status::kind::time;
use crate::status::note::Cluster;

/// The maximum number of groups of aborts that are shown.
const ABORT_GROUPS_MAX: usize = 64;

/// Lists all processes, sorted by host. `silent` has the addresses of running coordinators that have written no note,
/// as when their role may not.
pub(crate) fn nodes(cluster: &Cluster, silent: impl Iterator<Item = String>) -> Vec<v1::Node> {
    let own = v1::Node { is_here: true, ..cluster.own.node.clone() };
    let mut nodes: Vec<v1::Node> = cluster.others.iter().map(|note| note.node.clone()).chain([own]).collect();
    nodes.extend(silent.map(|address| v1::Node {
        name: if address.is_empty() { "unnamed".to_owned() } else { address.clone() },
        role: "coordinator".to_owned(),
        address,
        ..v1::Node::default()
    }));

    for attached in cluster.nodes().into_iter().flat_map(|note| &note.attached) {
        let place = nodes.iter().position(|node| node.name == attached.node.name).unwrap_or_else(|| {
            nodes.push(attached.node.clone());
            nodes.len() - 1
        });
        nodes[place].resources.push(attached.resource.clone());
    }
    nodes.extend(vanished::listed(cluster).into_iter().map(|note| v1::Node {
        vanished: true,
        resources: note.content.participants.keys().cloned().collect(),
        ..note.content.node.clone()
    }));

    for node in &mut nodes {
        node.resources.sort();
        node.resources.dedup();
    }
    nodes.sort_by(|a, b| (&a.host, &a.name).cmp(&(&b.host, &b.name)));
    nodes
}

/// The resources that have a participant or a problem. `problems` has the ids of each resource's problems.
pub(crate) fn resources(
    cluster: &Cluster,
    problems: &BTreeMap<String, Vec<String>>,
) -> Vec<v1::ResourceState> {
    let (participants, hosts) = (cluster.participants(), cluster.database_hosts());
    let names: BTreeSet<&str> =
        participants.keys().copied().chain(problems.keys().map(String::as_str)).collect();
    let state = |resource: &str| v1::ResourceState {
        resource: resource.to_owned(),
        host: hosts.get(resource).copied().unwrap_or_default().to_owned(),
        participants: participants.get(resource).map_or(0, BTreeSet::len) as u64,
        problems: problems.get(resource).cloned().unwrap_or_default(),
    };
    names.into_iter().map(state).collect()
}

/// The recent aborts of all coordinators, the most frequent first.
pub(crate) fn aborts(cluster: &Cluster) -> Vec<v1::AbortGroup> {
    let mut groups: BTreeMap<_, v1::AbortGroup> = BTreeMap::new();
    for group in cluster.nodes().into_iter().flat_map(|note| &note.aborts) {
        let sum = groups.entry((&group.reason, &group.resource, &group.sqlstate)).or_default();
        let count = sum.count + group.count;
        if time(group.last_at) >= time(sum.last_at) {
            sum.clone_from(group);
        }
        sum.count = count;
    }

    let mut groups: Vec<v1::AbortGroup> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.count));
    groups.truncate(ABORT_GROUPS_MAX);
    groups
}
