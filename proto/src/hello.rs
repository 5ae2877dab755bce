//! How a participant introduces itself.

use std::collections::BTreeMap;

use pactum_core::id::{InstanceId, ResourceName, TransactionId};

use crate::convert::ConvertError;
use crate::v1;

/// Most resources of one participant.
const RESOURCES_MAX: usize = 64;
/// Longest version of a participant, in bytes.
const VERSION_BYTES_MAX: usize = 64;
/// Longest identity of a resource, in bytes.
const IDENTITY_BYTES_MAX: usize = 256;
/// Most identities that one resource replaces.
pub const REPLACES_MAX: usize = 16;
/// Most settings of one resource.
pub const SETTINGS_MAX: usize = 32;
/// Longest key of a resource's setting, in bytes.
pub const SETTING_KEY_BYTES_MAX: usize = 64;
/// Longest value of a resource's setting, in bytes.
pub const SETTING_VALUE_BYTES_MAX: usize = 256;
/// The setting, with its value, of a resource whose submitted operations take locks. Coordinators run the operations of
/// such resources one after the other.
pub const ORDERED_OPERATIONS: (&str, &str) = ("operations", "ordered");
/// The setting, with its value, of a resource that applies writes when they commit. Coordinators commit its branches of one
/// transaction oldest first, so that the later write wins.
pub const OLDEST_FIRST: (&str, &str) = ("commits", "oldest-first");
/// Most committed transactions that a participant names when it introduces itself.
const COMMITTED_MAX: usize = 32;

/// One resource of a participant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    /// Identifies the database, so that a copy or a restored one is noticed.
    pub identity: String,
    /// Whether it keeps a marker table.
    pub marker: bool,
    /// Settings and versions, for operators.
    pub settings: BTreeMap<String, String>,
    /// Prefixes of the identities of databases that this one has permanently replaced.
    pub replaces: Vec<String>,
}

impl Registration {
    /// Whether it has [`ORDERED_OPERATIONS`].
    pub fn orders_operations(&self) -> bool {
        self.has(ORDERED_OPERATIONS)
    }

    /// Whether it has [`OLDEST_FIRST`].
    pub fn commits_oldest_first(&self) -> bool {
        self.has(OLDEST_FIRST)
    }

    fn has(&self, (name, value): (&str, &str)) -> bool {
        self.settings.get(name).is_some_and(|set| set == value)
    }
}

/// A participant's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Transactions of the cluster `cluster` that the participant was told are committed.
    pub committed: Vec<TransactionId>,
    /// The cluster that it was attached to before.
    pub cluster: String,
    /// The participant's process.
    pub instance: InstanceId,
    /// Its resources.
    pub resources: BTreeMap<ResourceName, Registration>,
    /// The version of its SDK.
    pub version: String,
    /// Features beyond those of the first release.
    pub features: Vec<i32>,
}

fn at_most(bytes_max: usize, field: &str, given: &str) -> Result<(), ConvertError> {
    if given.len() > bytes_max {
        return Err(ConvertError::new(field, format!("at most {bytes_max} bytes are allowed")));
    }
    Ok(())
}

impl TryFrom<v1::Hello> for Hello {
    type Error = ConvertError;

    fn try_from(given: v1::Hello) -> Result<Self, ConvertError> {
        let error = |field: &str, problem: String| ConvertError::new(format!("hello.{field}"), problem);
        let instance =
            InstanceId::from_slice(&given.instance).map_err(|wrong| error("instance", wrong.to_string()))?;
        if instance.is_nil() {
            return Err(error("instance", "it must not be all zero".into()));
        }
        if given.resources.is_empty() || given.resources.len() > RESOURCES_MAX {
            return Err(error("resources", format!("1 to {RESOURCES_MAX} are allowed")));
        }
        at_most(VERSION_BYTES_MAX, "hello.version", &given.version)?;
        let mut resources = BTreeMap::new();
        for resource in given.resources {
            let name = ResourceName::new(&resource.resource)
                .map_err(|wrong| error("resources.resource", wrong.to_string()))?;
            if resources.insert(name, resource.try_into()?).is_some() {
                return Err(error("resources", "a resource is named twice".into()));
            }
        }
        if given.committed.len() > COMMITTED_MAX {
            return Err(error("committed", format!("at most {COMMITTED_MAX} are allowed")));
        }
        let committed = given.committed.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?;
        let v1::Hello { version, features, cluster, .. } = given;
        Ok(Self { committed, cluster, instance, resources, version, features })
    }
}

impl TryFrom<v1::Registration> for Registration {
    type Error = ConvertError;

    fn try_from(given: v1::Registration) -> Result<Self, ConvertError> {
        at_most(IDENTITY_BYTES_MAX, "hello.resources.identity", &given.identity)?;
        let settings = "hello.resources.settings";
        if given.settings.len() > SETTINGS_MAX {
            return Err(ConvertError::new(settings, format!("at most {SETTINGS_MAX} are allowed")));
        }
        for (key, value) in &given.settings {
            at_most(SETTING_KEY_BYTES_MAX, settings, key)?;
            at_most(SETTING_VALUE_BYTES_MAX, settings, value)?;
        }
        let is_valid = |replaced: &String| (1..=IDENTITY_BYTES_MAX).contains(&replaced.len());
        if given.replaces.len() > REPLACES_MAX || !given.replaces.iter().all(is_valid) {
            let problem = format!("at most {REPLACES_MAX} of 1 to {IDENTITY_BYTES_MAX} bytes are allowed");
            return Err(ConvertError::new("hello.resources.replaces", problem));
        }
        let v1::Registration { identity, marker, settings, replaces, .. } = given;
        Ok(Self { identity, marker, settings: settings.into_iter().collect(), replaces })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn hello(change: impl FnOnce(&mut v1::Hello)) -> Result<Hello, String> {
        let resource = v1::Registration { resource: "bank-a".into(), ..v1::Registration::default() };
        let mut hello =
            v1::Hello { instance: vec![1; 16], resources: vec![resource], ..v1::Hello::default() };
        change(&mut hello);
        hello.try_into().map_err(|error: ConvertError| error.field)
    }

    #[test]
    fn everything_in_a_hello_has_a_limit() {
        let texts = |count: usize, bytes: usize| vec!["x".repeat(bytes); count];
        let settings = |count: usize| (0..count).map(|number| (number.to_string(), String::new())).collect();
        hello(|it| it.version = "v".repeat(64)).unwrap();
        hello(|it| it.resources[0].identity = "i".repeat(256)).unwrap();
        hello(|it| it.resources[0].replaces = texts(16, 256)).unwrap();
        hello(|it| it.resources[0].settings = settings(32)).unwrap();
        hello(|it| it.resources[0].settings = [("k".repeat(64), "v".repeat(256))].into()).unwrap();
        let twice = |it: &mut v1::Hello| it.resources.push(it.resources[0].clone());
        let refused = [
            (hello(|it| it.instance.clear()), "instance"),
            (hello(|it| it.instance = vec![0; 16]), "instance"),
            (hello(|it| it.version = "v".repeat(65)), "version"),
            (hello(|it| it.resources.clear()), "resources"),
            (hello(|it| it.resources = vec![it.resources[0].clone(); 65]), "resources"),
            (hello(twice), "resources"),
            (hello(|it| it.resources[0].resource = "two words".into()), "resources.resource"),
            (hello(|it| it.resources[0].identity = "i".repeat(257)), "resources.identity"),
            (hello(|it| it.resources[0].replaces = texts(17, 1)), "resources.replaces"),
            (hello(|it| it.resources[0].replaces = texts(1, 257)), "resources.replaces"),
            (hello(|it| it.resources[0].replaces = texts(1, 0)), "resources.replaces"),
            (hello(|it| it.resources[0].settings = settings(33)), "resources.settings"),
            (
                hello(|it| it.resources[0].settings = [("k".repeat(65), String::new())].into()),
                "resources.settings",
            ),
            (
                hello(|it| it.resources[0].settings = [("k".into(), "v".repeat(257))].into()),
                "resources.settings",
            ),
            (hello(|it| it.committed = vec![v1::TransactionId::default(); 33]), "committed"),
        ];
        for (result, field) in refused {
            assert_eq!(result, Err(format!("hello.{field}")));
        }
    }
}
