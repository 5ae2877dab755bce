//! The values that a program binds to its statements.

use pactum::Statement;
use serde::{Deserialize, Serialize};
use sqlx::query::Query;
use sqlx::{Database, Encode, Type};

/// `None` is NULL. JSON carries each as it is, and a driver converts it to the type that its users would bind.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Value {
    Integer(Option<i64>),
    /// Its bits.
    Float(Option<u64>),
    Numeric(Option<String>),
    Text(Option<String>),
    /// Without a time zone.
    Time(Option<String>),
    Bytes(Option<Vec<u8>>),
}

type Bound<'a, D> = Query<'a, D, <D as Database>::Arguments>;

impl Value {
    /// What must follow its parameter at PostgreSQL, since sqlx binds it as text here.
    pub(super) fn cast(&self) -> &'static str {
        match self {
            Self::Numeric(_) => "::numeric",
            Self::Time(_) => "::timestamp",
            Self::Integer(_) | Self::Float(_) | Self::Text(_) | Self::Bytes(_) => "",
        }
    }

    pub(super) fn bind<'a, D: Database>(query: Bound<'a, D>, value: &Self) -> Bound<'a, D>
    where
        Option<i64>: Encode<'a, D> + Type<D>,
        Option<f64>: Encode<'a, D> + Type<D>,
        Option<String>: Encode<'a, D> + Type<D>,
        Option<Vec<u8>>: Encode<'a, D> + Type<D>,
    {
        match value.clone() {
            Self::Integer(number) => query.bind(number),
            Self::Float(bits) => query.bind(bits.map(f64::from_bits)),
            Self::Numeric(text) | Self::Text(text) | Self::Time(text) => query.bind(text),
            Self::Bytes(bytes) => query.bind(bytes),
        }
    }

    pub(super) fn declare(statement: Statement, value: &Self) -> Statement {
        match value.clone() {
            Self::Integer(number) => statement.bind(number),
            Self::Float(bits) => statement.bind(bits.map(f64::from_bits)),
            Self::Numeric(text) | Self::Text(text) | Self::Time(text) => statement.bind(text),
            Self::Bytes(bytes) => statement.bind(bytes),
        }
    }
}
