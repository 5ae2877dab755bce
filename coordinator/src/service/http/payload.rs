//! The bytes that a participant gets for a payload: a text as it is, anything else as JSON.
//!
//! A repeated submit is recognised by a digest of these bytes. So the JSON has one form, however the caller's library
//! arranges it: no blanks, keys in order, and the same escapes.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde_json::value::RawValue;
use serde_json::{Error, from_str};

/// Limit of arrays and objects inside each other. `serde_json` has the same.
const DEPTH_MAX: usize = 128;

/// Each number stays as the caller wrote it.
pub(super) fn exact(payload: &RawValue) -> Result<String, Error> {
    if payload.get().starts_with('"') {
        return from_str(payload.get());
    }
    let mut json = String::new();
    write(payload, 0, &mut json)?;
    Ok(json)
}

fn write(value: &RawValue, depth: usize, json: &mut String) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(Error::custom("it is nested too deeply"));
    }
    let text = value.get();
    let comma = |place| if place == 0 { "" } else { "," };
    match text.bytes().next() {
        Some(b'{') => {
            json.push('{');
            for (place, (key, value)) in
                from_str::<BTreeMap<String, &RawValue>>(text)?.into_iter().enumerate()
            {
                json.extend([comma(place), &serde_json::to_string(&key)?, ":"]);
                write(value, depth + 1, json)?;
            }
            json.push('}');
        }
        Some(b'[') => {
            json.push('[');
            for (place, value) in from_str::<Vec<&RawValue>>(text)?.into_iter().enumerate() {
                json.push_str(comma(place));
                write(value, depth + 1, json)?;
            }
            json.push(']');
        }
        Some(b'"') => json.push_str(&serde_json::to_string(&from_str::<String>(text)?)?),
        _ => json.push_str(text),
    }
    Ok(())
}
