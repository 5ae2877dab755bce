//! Reads and writes single packets of MySQL's protocol, version 4.1.

use bytes::{BufMut as _, BytesMut};

use crate::protocol::common::Rest;
use crate::protocol::message::Field;
use crate::protocol::wire::{Reader, Report};

/// The length and the sequence number of a packet.
pub(crate) const HEAD: usize = 4;

/// After a packet of this length, the same message goes on in the next one.
const LENGTH_MAX: usize = 0xff_ffff;

/// The first bytes of a server's messages.
pub(crate) const OK: u8 = 0;
pub(super) const SEND_FILE: u8 = 0xfb;
pub(super) const END: u8 = 0xfe;
pub(crate) const ERROR: u8 = 0xff;

/// The flags of a server's status.
pub(super) const IN_TRANSACTION: u16 = 0x1;
const AUTOCOMMIT: u16 = 0x2;
pub(super) const MORE_RESULTS: u16 = 0x8;
pub(super) const HAS_CURSOR: u16 = 0x40;
const NO_BACKSLASH_ESCAPES: u16 = 0x200;
pub(super) const IN_READ_ONLY_TRANSACTION: u16 = 0x2000;
const ANSI_QUOTES: u16 = 0x8000;

/// The flags that describe the session, and not its last statement. Drivers escape their parameters by them.
const OF_SESSION: u16 =
    IN_TRANSACTION | AUTOCOMMIT | NO_BACKSLASH_ESCAPES | IN_READ_ONLY_TRANSACTION | ANSI_QUOTES;

/// Clients cut a longer message of an error off.
const MESSAGE_MAX: usize = 511;

/// The first byte of a client's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Command(pub(super) u8);

impl Command {
    pub(super) const QUIT: Self = Self(0x01);
    pub(super) const USE_DATABASE: Self = Self(0x02);
    pub(super) const QUERY: Self = Self(0x03);
    pub(super) const LIST_COLUMNS: Self = Self(0x04);
    pub(super) const REFRESH: Self = Self(0x07);
    pub(super) const STATISTICS: Self = Self(0x09);
    pub(super) const LIST_SESSIONS: Self = Self(0x0a);
    pub(super) const KILL: Self = Self(0x0c);
    pub(super) const DEBUG: Self = Self(0x0d);
    pub(super) const PING: Self = Self(0x0e);
    pub(super) const CHANGE_USER: Self = Self(0x11);
    pub(super) const PREPARE: Self = Self(0x16);
    pub(super) const EXECUTE: Self = Self(0x17);
    pub(super) const LONG_PARAMETER: Self = Self(0x18);
    pub(super) const CLOSE_STATEMENT: Self = Self(0x19);
    pub(super) const RESET_STATEMENT: Self = Self(0x1a);
    pub(super) const SET_OPTION: Self = Self(0x1b);
    pub(super) const FETCH: Self = Self(0x1c);
    pub(super) const RESET_CONNECTION: Self = Self(0x1f);
    /// Only at MariaDB.
    pub(super) const EXECUTE_MANY: Self = Self(0xfa);

    /// Whether it can change no row.
    pub(super) fn is_harmless(self) -> bool {
        matches!(
            self,
            Self::QUIT | Self::PING | Self::LONG_PARAMETER | Self::CLOSE_STATEMENT | Self::RESET_STATEMENT
        )
    }

    /// The text of a message, if that is a query.
    pub(super) fn query(message: &[u8]) -> Option<&[u8]> {
        message.strip_prefix(&[Self::QUERY.0])
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) length: usize,
    pub(crate) sequence: u8,
}

impl Head {
    /// `None` until it has arrived.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        let &[low, middle, high, sequence] = bytes.first_chunk()?;
        Some(Self { length: usize::from(low) | usize::from(middle) << 8 | usize::from(high) << 16, sequence })
    }
}

/// The packets of one direction.
#[derive(Debug, Default)]
pub(super) struct Packets {
    pub(super) rest: Rest,
    /// Whether the next packet belongs to the same message.
    pub(super) continues: bool,
}

impl Packets {
    /// Returns whether this packet begins a message. Otherwise it is hidden if that message is.
    pub(super) fn begin(&mut self, head: Head) -> bool {
        let continues = std::mem::replace(&mut self.continues, head.length == LENGTH_MAX);
        self.rest = Rest { bytes: HEAD + head.length, is_hidden: continues && self.rest.is_hidden };
        !continues
    }

    pub(super) fn is_between_messages(&self) -> bool {
        self.rest.bytes == 0 && !self.continues
    }
}

/// Appends a packet whose body is these parts. They are much shorter than the longest packet.
pub(crate) fn put(out: &mut BytesMut, sequence: u8, parts: &[&[u8]]) {
    out.put_uint_le(parts.iter().map(|part| part.len() as u64).sum(), 3);
    out.put_u8(sequence);
    for part in parts {
        out.put_slice(part);
    }
}

/// Reads a number whose first byte tells its size. NULL is 0.
pub(super) fn number(reader: &mut Reader<'_>) -> Option<usize> {
    let size = match *reader.bytes(1)?.first()? {
        small @ ..0xfb => return Some(small.into()),
        0xfb => 0,
        0xfc => 2,
        0xfd => 3,
        _ => 8,
    };
    reader
        .bytes(size)?
        .iter()
        .rev()
        .try_fold(0_usize, |sum, byte| Some(sum.checked_mul(256)? + usize::from(*byte)))
}

/// Reads bytes that follow their length as such a number.
pub(super) fn text<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    number(reader).and_then(|length| reader.bytes(length))
}

pub(super) fn flags(reader: &mut Reader<'_>) -> Option<u16> {
    Some(u16::from_le_bytes(*reader.bytes(2)?.first_chunk()?))
}

/// The values of a row in the text format.
pub(super) fn row(body: &[u8]) -> Vec<String> {
    let mut reader = Reader(body);
    std::iter::from_fn(|| text(&mut reader))
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .collect()
}

/// The answer to a statement without a result.
pub(super) fn put_ok(out: &mut BytesMut, status: u16) {
    put(out, 1, &[&[OK, 0, 0], &(status & OF_SESSION).to_le_bytes(), &[0, 0]]);
}

/// A result with one column of this name, and one row with this value. Both are ASCII.
pub(super) fn put_result(
    out: &mut BytesMut,
    (name, value): (&str, &str),
    status: u16,
    has_extended_metadata: bool,
) {
    /// The length of the rest; `ascii_general_ci`; 65535 bytes; `VARCHAR`; `NOT NULL`; no decimals.
    const TEXT_COLUMN: [u8; 13] = [12, 11, 0, 0xff, 0xff, 0, 0, 0xfd, 1, 0, 0, 0, 0];
    let with_length = |text: &str| match u8::try_from(text.len()) {
        Ok(length @ ..0xfb) => [&[length], text.as_bytes()].concat(),
        _ => [&[0xfd], &text.len().to_le_bytes()[..3], text.as_bytes()].concat(),
    };
    let no_metadata: &[u8] = if has_extended_metadata { &[0] } else { &[] };
    let end = [&[END, 0, 0], &(status & OF_SESSION).to_le_bytes()[..]];

    put(out, 1, &[&[1]]);
    put(out, 2, &[b"\x03def\0\0\0", &with_length(name), &[0], no_metadata, &TEXT_COLUMN]);
    put(out, 3, &end);
    put(out, 4, &[&with_length(value)]);
    put(out, 5, &end);
}

/// Appends one of the gateway's errors. It has no SQLSTATE in place of the greeting, whose sequence number is 0.
pub(crate) fn put_error(out: &mut BytesMut, sequence: u8, error: &Report) {
    let [sqlstate, message, hint] =
        [Field::Sqlstate, Field::Message, Field::Hint].map(|field| error.field(field).unwrap_or_default());
    let mut text = if hint.is_empty() { message } else { format!("{message}. {hint}") };
    text.truncate(text.floor_char_boundary(MESSAGE_MAX));
    let state = if sequence == 0 { String::new() } else { format!("#{sqlstate:0<5.5}") };
    put(out, sequence, &[&[ERROR], &number_for(&sqlstate).to_le_bytes(), state.as_bytes(), text.as_bytes()]);
}

/// Some drivers show only the number of an error. `docs/gateway/mysql.md` lists these.
fn number_for(sqlstate: &str) -> u16 {
    match sqlstate {
        "40001" => 1213,
        "40000" => 1402,
        "08007" => 1180,
        "25001" => 1400,
        "28000" => 1045,
        "53300" => 1040,
        // Drivers discard their connection after this one.
        "08001" | "08006" | "08P01" | "57P01" => 1927,
        _ => 1105,
    }
}

/// An error that the server has sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerError {
    pub(crate) number: u16,
    sqlstate: String,
    pub(crate) message: String,
}

impl ServerError {
    pub(crate) fn read(body: &[u8]) -> Self {
        let mut reader = Reader(body.get(1..).unwrap_or_default());
        let number = flags(&mut reader).unwrap_or_default();
        let sqlstate = reader.0.starts_with(b"#").then(|| reader.bytes(6)).flatten().unwrap_or(b"#HY000");
        let [sqlstate, message] =
            [&sqlstate[1..], reader.0].map(|text| String::from_utf8_lossy(text).into_owned());
        Self { number, sqlstate, message }
    }

    /// For operators, who get PostgreSQL's SQLSTATE where MySQL's own says nothing.
    pub(crate) fn report(&self) -> Report {
        let sqlstate = pactum::__private::sqlstate(self.number).unwrap_or(&self.sqlstate);
        Report::of_server(sqlstate, &format!("{} (error {})", self.message, self.number))
    }
}
