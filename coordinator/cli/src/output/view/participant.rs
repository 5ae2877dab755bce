//! A resource of an attached process.

use std::collections::BTreeMap;

use pactum_core::id::InstanceId;
use pactum_documents::fields::millis;
use pactum_proto::settings::DATABASE_HOST;
use pactum_proto::v1;
use serde::Serialize;

/// A resource of an attached process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ParticipantView {
    pub(crate) resource: String,
    pub(crate) instance: String,
    pub(crate) identity: String,
    pub(crate) marker: bool,
    pub(crate) peer: String,
    pub(crate) version: String,
    pub(crate) attached_ms: u64,
    pub(crate) branches_open: u64,
    /// Whether it accepts no new branches.
    pub(crate) draining: bool,
    /// The settings of its database that it reported, by name.
    pub(crate) settings: BTreeMap<String, String>,
    /// Where its database runs. Null if it does not tell that.
    pub(crate) host: Option<String>,
    /// The ids of its resource's problems. Null if they are unknown.
    pub(crate) problems: Option<Vec<String>>,
}

impl From<v1::Participant> for ParticipantView {
    fn from(from: v1::Participant) -> Self {
        Self {
            resource: from.resource,
            instance: InstanceId::from_slice(&from.instance).unwrap_or(InstanceId::NIL).to_string(),
            identity: from.identity,
            marker: from.marker,
            peer: from.peer,
            version: from.version,
            attached_ms: millis(from.attached_for).unwrap_or(0),
            branches_open: from.branches_open,
            draining: from.draining,
            host: from.settings.get(DATABASE_HOST).cloned(),
            problems: None,
            settings: from.settings.into_iter().collect(),
        }
    }
}
