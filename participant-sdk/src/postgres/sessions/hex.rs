//! Names of databases and roles on a session of any `client_encoding`.
//!
//! The server converts all text to and from that encoding, which a client of the gateway chooses. Only ASCII is the same in all
//! of them. So a name travels as the hexadecimal digits of its UTF-8.

use std::fmt;
use std::str::FromStr;

use crate::sql::text::Splice;

/// The digits of an expression, for [`Hex`].
macro_rules! to_hex {
    ($text:expr) => {
        concat!("encode(convert_to(", $text, ", 'UTF8'), 'hex')")
    };
}
pub(crate) use to_hex;

/// A text that is written and parsed as such digits.
pub(crate) struct Hex(pub(crate) String);

impl Splice for Hex {}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

impl FromStr for Hex {
    type Err = ();

    fn from_str(digits: &str) -> Result<Self, ()> {
        let mut bytes = vec![0; digits.len() / 2];
        hex::decode_to_slice(digits, &mut bytes).or(Err(()))?;
        String::from_utf8(bytes).map(Self).or(Err(()))
    }
}
