//! The bodies of the calls. They are read as the JSON libraries of other languages write them: `null` for a field that is
//! not set, `30.0` for 30, and `[]` for an empty map.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use http::request::Parts;
use pactum_core::commit_order::CommitOrder;
use pactum_proto::error::invalid_argument;
use pactum_proto::headers::{EnlistedHeader, is_traceparent, parse_enlisted};
use pactum_proto::v1;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tonic::Status;

use super::payload;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Draw {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct BeginBody {
    #[serde(default, deserialize_with = "or_null")]
    pub(super) name: String,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) labels: Labels,
    #[serde(default, deserialize_with = "seconds")]
    pub(super) timeout_seconds: Option<prost_types::Duration>,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) request_id: String,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) separate_branches: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Submit {
    pub(super) transaction: String,
    pub(super) order: Option<String>,
    pub(super) operations: Vec<Operation>,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) name: String,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) labels: Labels,
    #[serde(default, deserialize_with = "seconds")]
    pub(super) timeout_seconds: Option<prost_types::Duration>,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) wait: Wait,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Operation {
    resource: String,
    name: String,
    #[serde(default)]
    payload: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Commit {
    pub(super) transaction: String,
    pub(super) enlisted: Vec<String>,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) wait: Wait,
    pub(super) order: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Abort {
    pub(super) transaction: String,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) enlisted: Vec<String>,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) message: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
pub(super) struct Ask {
    pub(super) transaction: String,
    #[serde(default, deserialize_with = "or_null")]
    pub(super) enlisted: Vec<String>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Wait {
    #[default]
    Finished,
    Decision,
}

impl From<Wait> for i32 {
    fn from(wait: Wait) -> Self {
        match wait {
            Wait::Finished => v1::Wait::Finished.into(),
            Wait::Decision => v1::Wait::Decision.into(),
        }
    }
}

#[derive(Default)]
pub(super) struct Labels(HashMap<String, String>);

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct MapOrEmptyList;

        impl<'de> Visitor<'de> for MapOrEmptyList {
            type Value = Labels;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object whose values are strings")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Labels, A::Error> {
                HashMap::deserialize(MapAccessDeserializer::new(map)).map(Labels)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Labels, A::Error> {
                match list.next_element::<IgnoredAny>()? {
                    None => Ok(Labels::default()),
                    Some(_) => Err(A::Error::invalid_type(Unexpected::Seq, &self)),
                }
            }
        }

        from.deserialize_any(MapOrEmptyList)
    }
}

fn or_null<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<prost_types::Duration>, D::Error> {
    let Some(number) = Option::<serde_json::Number>::deserialize(from)? else { return Ok(None) };
    // The service lowers it further, to its own limit.
    let seconds = number.as_f64().unwrap_or(f64::MAX).min(u32::MAX.into());
    let length = Duration::try_from_secs_f64(seconds).ok().and_then(|length| length.try_into().ok());
    length.map(Some).ok_or_else(|| D::Error::custom("it must not be negative"))
}

/// Reads a body. An error names the field.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    let mut json = serde_json::Deserializer::from_slice(if body.is_empty() { b"{}" } else { body });
    let request = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let is_of_field = error.inner().is_data() && error.path().iter().next().is_some();
        let field = if is_of_field { error.path().to_string() } else { "body".to_owned() };
        invalid_argument(&field, &error.inner().to_string())
    })?;
    json.end().map_err(|error| invalid_argument("body", &error.to_string()))?;
    Ok(request)
}

/// The operations of a submit. Their branches are numbered from 1.
pub(super) fn operations(given: &[Operation]) -> Result<Vec<v1::Operation>, Status> {
    let operation = |(branch, Operation { resource, name, payload }): (u64, &Operation)| {
        let payload = payload.as_deref().map(payload::exact).transpose().map_err(|error| {
            invalid_argument(&format!("operations[{}].payload", branch - 1), &error.to_string())
        })?;
        let payload = payload.unwrap_or_default().into_bytes();
        Ok(v1::Operation { branch, resource: resource.clone(), name: name.clone(), payload })
    };
    (1..).zip(given).map(operation).collect()
}

pub(super) fn details(name: String, Labels(labels): Labels, from: &Parts) -> v1::Details {
    v1::Details { name, labels: labels.into_iter().collect(), ..traced(from) }
}

/// Details with nothing but the request's header `traceparent`. An invalid one is ignored.
pub(super) fn traced(from: &Parts) -> v1::Details {
    let header = from.headers.get("traceparent").and_then(|value| value.to_str().ok());
    let traceparent = header.filter(|text| is_traceparent(text)).unwrap_or_default().to_owned();
    v1::Details { traceparent, ..v1::Details::default() }
}

/// Adds the commit order.
pub(super) fn ordered(mut details: v1::Details, order: Option<&str>) -> Result<v1::Details, Status> {
    let order = order.map_or(Ok(CommitOrder::default()), str::parse);
    let order = order.map_err(|error| invalid_argument("order", &error.to_string()))?;
    details.labels.insert(CommitOrder::LABEL.into(), order.name().into());
    Ok(details)
}

/// The branches in `pactum-enlisted` headers.
pub(super) fn enlisted_in(headers: &[String]) -> Result<EnlistedHeader, Status> {
    let mut all = EnlistedHeader::default();
    let mut seen = HashSet::new();
    for header in headers {
        let enlisted = parse_enlisted(header).map_err(|error| invalid_argument("enlisted", error.rule))?;
        all.more |= enlisted.more;
        all.too_many |= enlisted.too_many;
        let new = enlisted.branches.into_iter().filter(|branch| !seen.contains(branch));
        let new: Vec<_> = new.collect();
        seen.extend(new.iter().cloned());
        all.branches.extend(new);
    }
    Ok(all)
}
