//! Tracks *vanished* processes, which have disappeared without a clean shutdown. This module does no I/O.
//!
//! A restarted process often has a different host name and process id, so it cannot be recognised by its name. Instead,
//! a vanished process counts as replaced once there are again as many coordinators, and as many participants for each
//! of its resources, as before it vanished.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use pactum_proto::v1;
use pactum_timers::coordinator::{VANISHED_AFTER, VANISHED_KEPT};
use prost::Message as _;

use crate::decision_log::notes::NoteChanges;
use crate::status::kind::{PROCESS_VANISHED, time};
use crate::status::note::{Cluster, DecodedNote, NodeNote, VANISHED, Vanished};

/// The maximum number of vanished processes that are stored.
const VANISHED_MAX: usize = 1000;

/// Returns the vanished processes to show to operators: those that have been gone for a while and were not replaced.
pub(crate) fn listed(cluster: &Cluster) -> Vec<&DecodedNote<Vanished>> {
    let participants = cluster.participants();
    let is_listed = |note: &&DecodedNote<Vanished>| {
        note.age >= VANISHED_AFTER.get() && !is_over(note, cluster.own.coordinators, &participants)
    };
    cluster.vanished.iter().filter(is_listed).collect()
}

fn is_over(
    note: &DecodedNote<Vanished>,
    coordinators: u64,
    participants: &BTreeMap<&str, BTreeSet<&[u8]>>,
) -> bool {
    let is_restored = |(resource, before): (&String, &u64)| {
        participants.get(resource.as_str()).map_or(0, BTreeSet::len) as u64 >= *before
    };
    let is_replaced =
        coordinators >= note.content.coordinators && note.content.participants.iter().all(is_restored);
    is_replaced || note.age >= VANISHED_KEPT.get()
}

/// A service is no problem by itself. If branches wait for it, another problem says so.
pub(crate) fn problem(vanished: &Vanished, cluster: &Cluster) -> Option<v1::Problem> {
    let v1::Node { name, host, role, .. } = &vanished.node;
    let cause = format!(
        "the {role} {name} has ended or lost its connection without stopping, and nothing has replaced it"
    );
    let mut problem =
        v1::Problem { host: host.clone(), since: vanished.since, ..PROCESS_VANISHED.at(name, &cause) };
    let attached = cluster.participants();
    if vanished.participants.keys().any(|resource| !attached.contains_key(resource.as_str())) {
        problem.set_concern(v1::Concern::Critical);
    }
    matches!(role.as_str(), "coordinator" | "gateway").then_some(problem)
}

/// Computes the changes that bring the log's notes about vanished processes up to date. `ended` has the status notes of
/// coordinators that are no longer running. `departed` has the participants whose streams to this coordinator have
/// broken.
///
/// A note younger than [`VANISHED_AFTER`] is left alone, because our view of the other coordinators may be older than
/// that note. The second result is true if there is such a note, so that the caller knows to call again later.
pub(crate) fn update(
    cluster: &Cluster,
    ended: Vec<DecodedNote<NodeNote>>,
    departed: Vec<Vanished>,
) -> (NoteChanges, bool) {
    let (mut changes, mut has_young) = (NoteChanges::new(), false);
    let mut present: BTreeMap<String, Vanished> = BTreeMap::new();
    let participants = cluster.participants();
    for note in &cluster.vanished {
        has_young |= note.age < VANISHED_AFTER.get();
        if note.age >= VANISHED_AFTER.get() && is_over(note, cluster.own.coordinators, &participants) {
            changes.insert(note.name.clone(), Vec::new());
        } else {
            present.insert(note.name.clone(), note.content.clone());
        }
    }

    let mut new = departed;
    for note in ended {
        if note.age < VANISHED_AFTER.get() {
            has_young = true;
        } else {
            changes.insert(note.name, Vec::new());
            new.push(of_coordinator(note.content));
        }
    }

    // One process can contain a coordinator and several participants. Merge their entries, so that the log has a single
    // note for the process.
    for mut vanished in new {
        let name = format!("{VANISHED}{}", vanished.node.name);
        if let Some(earlier) = present.remove(&name) {
            vanished = merged(earlier, vanished);
        }
        if present.len() < VANISHED_MAX {
            changes.insert(name.clone(), vanished.encode_to_vec());
            present.insert(name, vanished);
            has_young = true;
        }
    }
    (changes, has_young)
}

fn of_coordinator(note: NodeNote) -> Vanished {
    let inside = || note.attached.iter().filter(|attached| attached.node.name == note.node.name);
    let copies =
        |resource: &str| note.attached.iter().filter(|other| other.resource == resource).count() as u64;
    Vanished {
        since: Some(SystemTime::now().into()),
        coordinators: note.coordinators,
        participants: inside()
            .map(|attached| (attached.resource.clone(), copies(&attached.resource)))
            .collect(),
        database_hosts: inside().map(|it| (it.resource.clone(), it.database_host.clone())).collect(),
        node: note.node,
    }
}

fn merged(one: Vanished, other: Vanished) -> Vanished {
    let since = time(one.since).min(time(other.since));
    // Prefer the entry that comes from a coordinator's note, because it describes the process best.
    let (mut merged, rest) = if other.coordinators > 0 { (other, one) } else { (one, other) };
    merged.since = Some(since.into());
    merged.database_hosts.extend(rest.database_hosts);
    for (resource, before) in rest.participants {
        merged.participants.entry(resource).or_insert(before);
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::status::note::Attached;

    fn gone(name: &str, resource: &str, copies: u64) -> Vanished {
        let node = v1::Node { name: name.to_owned(), ..v1::Node::default() };
        Vanished { node, participants: [(resource.to_owned(), copies)].into(), ..Vanished::default() }
    }

    fn cluster(running: u8, age: Duration) -> Cluster {
        let attached =
            |number| Attached { instance: vec![number], resource: "stock".into(), ..Attached::default() };
        Cluster {
            own: NodeNote {
                coordinators: 1,
                attached: (0..running).map(attached).collect(),
                ..NodeNote::default()
            },
            vanished: vec![DecodedNote {
                name: "vanished/a/1".into(),
                age,
                content: gone("a/1", "stock", 2),
            }],
            ..Cluster::default()
        }
    }

    #[test]
    fn a_process_is_listed_until_as_many_copies_run_as_before() {
        let old = VANISHED_AFTER.get();
        let state = |running, age| {
            let cluster = cluster(running, age);
            let (changes, has_young) = update(&cluster, Vec::new(), Vec::new());
            (listed(&cluster).len(), changes.len(), has_young)
        };
        assert_eq!(state(1, old), (1, 0, false));
        assert_eq!(state(2, old), (0, 1, false));
        assert_eq!(state(1, VANISHED_KEPT.get()), (0, 1, false));
        assert_eq!(state(1, Duration::ZERO), (0, 0, true));
        assert_eq!(
            state(2, Duration::ZERO),
            (0, 0, true),
            "another coordinator may still list the process as attached"
        );
    }

    #[test]
    fn a_gateway_and_its_participants_are_one_process() {
        let node = v1::Node { name: "b/2".into(), role: "gateway".into(), ..v1::Node::default() };
        let content = NodeNote { node, coordinators: 2, ..NodeNote::default() };
        let ended = DecodedNote { name: "node/b".into(), age: VANISHED_AFTER.get(), content };
        let departed = vec![gone("b/2", "orders", 2), gone("b/2", "stock", 2)];

        let (changes, _) = update(&Cluster::default(), vec![ended], departed);
        assert_eq!(changes.keys().collect::<Vec<_>>(), ["node/b", "vanished/b/2"]);
        let merged = Vanished::decode(changes["vanished/b/2"].as_slice()).unwrap();
        assert_eq!(
            (merged.node.role.as_str(), merged.coordinators, merged.participants.len()),
            ("gateway", 2, 2)
        );
    }
}
