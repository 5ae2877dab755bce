//! The values of a statement's parameters: their text, and the type that sqlx would give them.

use std::any::type_name;
use std::marker::PhantomData;

use uuid::Uuid;

/// A value for [`Statement::bind`](crate::postgres::declared::statement::Statement::bind), which lists the types that have this trait.
///
/// The compiler infers `How`. It only lets one method take both values that can be printed, and those that cannot.
pub trait Parameter<How> {
    #[doc(hidden)]
    fn value(&self) -> Value;

    #[doc(hidden)]
    fn null() -> Value;
}

/// A parameter, ready to be sent.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "a value may be confidential")]
pub struct Value {
    /// In PostgreSQL's notation; `None` is NULL.
    pub(crate) text: Option<String>,
    pub(crate) kind: ValueKind,
    pub(crate) is_array: bool,
}

/// The type of a value, or of an array's elements. Narrow integers come before wide ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ValueKind {
    Smallint,
    Integer,
    Bigint,
    Numeric,
    Real,
    Double,
    Boolean,
    Uuid,
    Bytes,
    /// A string, or a value of which only the text is known.
    Text,
}

impl ValueKind {
    /// By the type's name, since `T` may be any type that can be printed, also one that borrows.
    fn of<T: ?Sized>() -> Self {
        let mut name = type_name::<T>();
        while let Some(borrowed) = name.strip_prefix("&mut ").or_else(|| name.strip_prefix('&')) {
            name = borrowed;
        }
        match name {
            "i8" | "u8" | "i16" => Self::Smallint,
            "u16" | "i32" => Self::Integer,
            "u32" | "i64" | "u64" | "isize" | "usize" | "i128" | "u128" => Self::Bigint,
            "f32" => Self::Real,
            "f64" => Self::Double,
            "bool" => Self::Boolean,
            _ if name == type_name::<Uuid>() => Self::Uuid,
            _ if name.ends_with("Decimal")
                && (name.starts_with("rust_decimal::") || name.starts_with("bigdecimal::")) =>
            {
                Self::Numeric
            }
            _ => Self::Text,
        }
    }

    pub(crate) fn is_float(self) -> bool {
        matches!(self, Self::Real | Self::Double)
    }

    pub(crate) fn is_number(self) -> bool {
        self <= Self::Double
    }
}

impl Value {
    /// The name of its type in SQL.
    pub(crate) fn type_name(&self) -> &'static str {
        let names = match self.kind {
            ValueKind::Smallint => ["smallint", "smallint[]"],
            ValueKind::Integer => ["integer", "integer[]"],
            ValueKind::Bigint => ["bigint", "bigint[]"],
            ValueKind::Numeric => ["numeric", "numeric[]"],
            ValueKind::Real => ["real", "real[]"],
            ValueKind::Double => ["double precision", "double precision[]"],
            ValueKind::Boolean => ["boolean", "boolean[]"],
            ValueKind::Uuid => ["uuid", "uuid[]"],
            ValueKind::Bytes => ["bytea", "bytea[]"],
            ValueKind::Text => ["text", "text[]"],
        };
        names[usize::from(self.is_array)]
    }

    /// The NULL of the same type.
    fn emptied(self) -> Self {
        Self { text: None, ..self }
    }
}

/// For [`Parameter`]: a value that can be printed.
#[derive(Debug)]
pub struct Printed;

impl<T: ToString> Parameter<Printed> for T {
    fn value(&self) -> Value {
        let text = self.to_string();
        let kind = ValueKind::of::<T>();
        // Only if it must be: an index of integers is not used for a comparison with a numeric.
        let is_huge = kind == ValueKind::Bigint && text.parse::<i64>().is_err();
        Value { text: Some(text), kind: if is_huge { ValueKind::Numeric } else { kind }, is_array: false }
    }

    fn null() -> Value {
        Value { text: None, kind: ValueKind::of::<T>(), is_array: false }
    }
}

/// For [`Parameter`]: a value or NULL.
#[derive(Debug)]
pub struct Optional<How>(PhantomData<How>);

impl<How, T: Parameter<How>> Parameter<Optional<How>> for Option<T> {
    fn value(&self) -> Value {
        self.as_ref().map_or_else(T::null, T::value)
    }

    fn null() -> Value {
        T::null()
    }
}

impl<How, T: Parameter<How>> Parameter<Optional<How>> for &Option<T> {
    fn value(&self) -> Value {
        self.as_ref().map_or_else(T::null, T::value)
    }

    fn null() -> Value {
        T::null()
    }
}

/// For [`Parameter`]: bytes, or an array.
#[derive(Debug)]
pub struct List;

macro_rules! lists {
    ($([$($generics:tt)*] $list:ty),*) => {$(
        impl<T: Element, $($generics)*> Parameter<List> for $list {
            fn value(&self) -> Value {
                T::list(&self[..])
            }

            fn null() -> Value {
                T::list(&[]).emptied()
            }
        }
    )*};
}

lists!([] Vec<T>, [] &Vec<T>, [] &[T], [const N: usize] [T; N], [const N: usize] &[T; N]);

/// What a list can consist of.
pub trait Element: Sized {
    /// The value of a list.
    fn list(elements: &[Self]) -> Value;
}

impl Element for u8 {
    fn list(bytes: &[Self]) -> Value {
        let text = format!("\\x{}", hex::encode(bytes));
        Value { text: Some(text), kind: ValueKind::Bytes, is_array: false }
    }
}

macro_rules! elements {
    ($($element:ty),*) => {$(
        impl Element for $element {
            fn list(elements: &[Self]) -> Value {
                array(elements)
            }
        }

        impl Element for Option<$element> {
            fn list(elements: &[Self]) -> Value {
                array(elements)
            }
        }
    )*};
}

elements!(i16, u16, i32, u32, i64, u64, usize, f32, f64, bool, Uuid, String, &String, &str, Vec<u8>, &[u8]);

fn array<How, T: Parameter<How>>(elements: &[T]) -> Value {
    let (mut text, mut kind) = (String::from("{"), T::null().kind);
    for (place, element) in elements.iter().map(T::value).enumerate() {
        kind = kind.max(element.kind);
        if place > 0 {
            text.push(',');
        }
        let Some(element) = element.text else {
            text.push_str("NULL");
            continue;
        };
        text.push('"');
        text.push_str(&element.replace('\\', "\\\\").replace('"', "\\\""));
        text.push('"');
    }
    text.push('}');
    Value { text: Some(text), kind, is_array: true }
}
