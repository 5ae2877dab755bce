//! The contents of the notes through which coordinators share what they see. The notes are stored in the log as
//! protobuf messages, so that coordinators of different versions can read each other's.
//!
//! | Name | Content | Removed |
//! |---|---|---|
//! | `node/ID` | [`NodeNote`]: what one coordinator sees | when it stops, or has vanished |
//! | `vanished/PROCESS` | [`Vanished`] | when it is replaced, dismissed or old |
//! | `mark/PROBLEM/EVENT` | a `Problem`: an event that needs a person | when it is dismissed |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_proto::v1;
use prost::Message;

use super::kind::{DATABASE_DOWN, DATABASE_UNFIT};
use crate::decision_log::notes::Notes;

pub(crate) const NODE: &str = "node/";
pub(crate) const VANISHED: &str = "vanished/";
pub(crate) const MARK: &str = "mark/";

/// What one coordinator knows that the others cannot see for themselves.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NodeNote {
    #[prost(message, required, tag = "1")]
    pub(crate) node: v1::Node,
    /// The id of this run of the coordinator (its incarnation). The note is valid for as long as that incarnation is
    /// running.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) incarnation: Vec<u8>,
    /// How many coordinators are running, including this one.
    #[prost(uint64, tag = "3")]
    pub(crate) coordinators: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) attached: Vec<Attached>,
    /// The problems that the coordinator knows of without asking the log or a participant.
    #[prost(message, repeated, tag = "5")]
    pub(crate) observed: Vec<v1::Problem>,
    /// The coordinator's latest list of problems, without their transactions. Empty if no list was requested recently.
    #[prost(message, repeated, tag = "6")]
    pub(crate) listed: Vec<v1::Problem>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) aborts: Vec<v1::AbortGroup>,
    /// The coordinator's oldest transactions that are in doubt, which means that their prepared branches wait for the
    /// decision.
    #[prost(message, repeated, tag = "8")]
    pub(crate) driven: Vec<Driven>,
    /// The resources at which the coordinator has committed in the last seconds. That ends the others' series of failures.
    #[prost(string, repeated, tag = "9")]
    pub(crate) committing: Vec<String>,
}

/// A transaction in doubt, as its coordinator sees it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Driven {
    #[prost(message, required, tag = "1")]
    pub(crate) transaction: v1::Transaction,
    #[prost(uint64, tag = "2")]
    pub(crate) in_doubt_seconds: u64,
}

/// One resource of a participant that is connected to the coordinator.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Attached {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) instance: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) resource: String,
    #[prost(string, tag = "3")]
    pub(crate) database_host: String,
    /// The participant's process. Its list of resources is left empty.
    #[prost(message, required, tag = "4")]
    pub(crate) node: v1::Node,
    /// Whether it has taken no new branches for a while.
    #[prost(bool, tag = "5")]
    pub(crate) is_drained: bool,
}

/// A process that has disappeared without a clean shutdown.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Vanished {
    #[prost(message, required, tag = "1")]
    pub(crate) node: v1::Node,
    #[prost(message, optional, tag = "2")]
    pub(crate) since: Option<prost_types::Timestamp>,
    /// How many coordinators were running before the process vanished, including the one in that process. 0 if the
    /// process contained no coordinator.
    #[prost(uint64, tag = "3")]
    pub(crate) coordinators: u64,
    /// For each resource of the process, how many participants were connected before it vanished, including the one in
    /// that process.
    #[prost(btree_map = "string, uint64", tag = "4")]
    pub(crate) participants: BTreeMap<String, u64>,
    /// The database host of each resource of the process. It is stored here because no participant may be left to
    /// report it.
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) database_hosts: BTreeMap<String, String>,
}

/// A decoded note, with its name and its age.
#[derive(Clone, Debug)]
pub(crate) struct DecodedNote<T> {
    pub(crate) name: String,
    pub(crate) age: Duration,
    pub(crate) content: T,
}

/// Decodes the notes whose names start with `prefix`. Removed and unreadable notes are left out.
pub(crate) fn read<T: Message + Default>(notes: &Notes, prefix: &str) -> Vec<DecodedNote<T>> {
    let present = notes.iter().filter(|(name, note)| name.starts_with(prefix) && !note.content.is_empty());
    present
        .filter_map(|(name, note)| {
            let content = T::decode(note.content.as_slice()).ok()?;
            Some(DecodedNote { name: name.clone(), age: note.age, content })
        })
        .collect()
}

/// The state of the cluster according to all notes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    /// This coordinator's own note, as of now.
    pub(crate) own: NodeNote,
    /// The notes of the other running coordinators.
    pub(crate) others: Vec<NodeNote>,
    pub(crate) vanished: Vec<DecodedNote<Vanished>>,
    pub(crate) marks: Vec<DecodedNote<v1::Problem>>,
}

impl Cluster {
    /// Builds the state of the cluster from `notes`. The notes of coordinators that no longer run are left out:
    /// `is_live` tells by a coordinator's incarnation id whether it is running.
    pub(crate) fn new(own: NodeNote, own_name: &str, notes: &Notes, is_live: impl Fn(&[u8]) -> bool) -> Self {
        let others = read::<NodeNote>(notes, NODE).into_iter();
        let others = others.filter(|note| note.name != own_name && is_live(&note.content.incarnation));
        Self {
            own,
            others: others.map(|note| note.content).collect(),
            vanished: read(notes, VANISHED),
            marks: read(notes, MARK),
        }
    }

    /// The notes of all running coordinators. They are sorted, so that every coordinator gets the same order.
    pub(crate) fn nodes(&self) -> Vec<&NodeNote> {
        let mut nodes: Vec<&NodeNote> = self.others.iter().chain([&self.own]).collect();
        nodes.sort_by_key(|note| &note.incarnation);
        nodes
    }

    /// The participants of each resource, at any coordinator.
    pub(crate) fn participants(&self) -> BTreeMap<&str, BTreeSet<&[u8]>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for attached in self.nodes().into_iter().flat_map(|note| &note.attached) {
            all.entry(attached.resource.as_str()).or_default().insert(attached.instance.as_slice());
        }
        all
    }

    /// Returns the database host of each resource. If a database is broken when its participant starts, the participant
    /// cannot register and report the host, so hosts are also taken from earlier problems and from vanished processes.
    pub(crate) fn database_hosts(&self) -> BTreeMap<&str, &str> {
        let former = self.vanished.iter().flat_map(|note| &note.content.database_hosts);
        let attached = self.nodes().into_iter().flat_map(|note| &note.attached);
        let listed = self.nodes().into_iter().flat_map(|note| &note.listed);
        let listed =
            listed.filter(|problem| DATABASE_DOWN.includes(problem) || DATABASE_UNFIT.includes(problem));

        // Later entries overwrite earlier ones, so the host that a connected participant reports has priority.
        let all = listed
            .map(|problem| (&problem.part, &problem.host))
            .chain(former)
            .chain(attached.map(|attached| (&attached.resource, &attached.database_host)));
        all.filter(|(_, host)| !host.is_empty())
            .map(|(resource, host)| (resource.as_str(), host.as_str()))
            .collect()
    }
}
