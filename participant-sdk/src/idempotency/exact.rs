//! Reads JSON as `serde_json` does, but every float exactly.
//!
//! The feature `float_roundtrip` would do that for the whole program. A service would then parse the floats in its requests
//! differently, and these would no longer match the keys that it has stored.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde_json::de::StrRead;
use serde_json::value::RawValue;
use serde_json::{Error, Result};

pub(super) fn from_str<T: DeserializeOwned>(json: &str) -> Result<T> {
    T::deserialize(Exact::of(serde_json::from_str(json)?))
}

/// The text of one value.
#[derive(Clone, Copy)]
struct Exact<'a>(&'a str);

impl<'a> Exact<'a> {
    fn of(value: &'a RawValue) -> Self {
        Self(value.get())
    }

    fn usual(self) -> serde_json::Deserializer<StrRead<'a>> {
        serde_json::Deserializer::from_str(self.0)
    }

    fn entries(self) -> Result<MapDeserializer<'a, std::vec::IntoIter<(Self, Self)>, Error>> {
        Ok(MapDeserializer::new(self.usual().deserialize_map(Entries)?.into_iter()))
    }

    /// `None` for an integer, and for a decimal number with more digits than a float is written with.
    fn float(self) -> Option<f64> {
        let float = self.0.parse().ok()?;
        (self.0.contains('e') || serde_json::to_string(&float).ok()? == self.0).then_some(float)
    }
}

/// Leaves these types to the standard library. As keys of a map they are in quotes.
macro_rules! parse {
    ($($method:ident => $visit:ident,)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
            visitor.$visit(self.0.trim_matches('"').parse().map_err(Error::custom)?)
        }
    )*};
}

impl<'a> Deserializer<'a> for Exact<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        if self.0.starts_with('{') {
            self.entries()?.deserialize_any(visitor)
        } else if self.0.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(self.0)?;
            SeqDeserializer::new(items.into_iter().map(Self::of)).deserialize_any(visitor)
        } else if let Some(float) = self.float() {
            visitor.visit_f64(float)
        } else {
            self.usual().deserialize_any(visitor)
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        if self.0 == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // A `RawValue` asks for its text with such a name.
        if name.starts_with("$serde_json") {
            self.usual().deserialize_newtype_struct(name, visitor)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if self.0.starts_with('{') {
            visitor.visit_enum(MapAccessDeserializer::new(self.entries()?))
        } else {
            self.usual().deserialize_enum(name, variants, visitor)
        }
    }

    parse! {
        deserialize_bool => visit_bool,
        deserialize_f32 => visit_f32,
        deserialize_f64 => visit_f64,
        deserialize_i8 => visit_i64,
        deserialize_i16 => visit_i64,
        deserialize_i32 => visit_i64,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u64,
        deserialize_u16 => visit_u64,
        deserialize_u32 => visit_u64,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'a> IntoDeserializer<'a, Error> for Exact<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Collects the entries of an object in their order.
struct Entries;

impl<'a> Visitor<'a> for Entries {
    type Value = Vec<(Exact<'a>, Exact<'a>)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> std::result::Result<Self::Value, M::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry()? {
            entries.push((Exact::of(key), Exact::of(value)));
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Price(f64);

    #[derive(Serialize, Deserialize)]
    enum Shape {
        Unit,
        Tuple(f32, Option<Price>, Option<char>, (), u128),
        Struct { by_number: BTreeMap<i8, f64>, raw: Box<RawValue> },
        Any(serde_json::Value),
    }

    #[test]
    fn every_shape_comes_back_as_it_was_written() {
        for n in 0..300_u16 {
            let float = f64::from(n).exp() / -7e20;
            let shapes = [
                Shape::Unit,
                Shape::Tuple(f32::from(n) / 7.0, Some(Price(float)), None, (), u128::MAX),
                Shape::Struct {
                    by_number: [(-1, float)].into(),
                    raw: RawValue::from_string("[1.50, 2]".into()).unwrap(),
                },
                Shape::Any(serde_json::json!({ "\"ü": [float, -0.0, 1, "1e3", true, null] })),
            ];
            let written = serde_json::to_string(&shapes).unwrap();
            assert_eq!(serde_json::to_string(&from_str::<Vec<Shape>>(&written).unwrap()).unwrap(), written);
        }
    }
}
