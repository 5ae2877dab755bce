//! Follows the server's answer to one command, in order to know where it ends.
//!
//! The greeting hides each capability that would change this framing (`handshake.rs`). So columns and rows always end with a
//! packet that cannot be one of them.

use super::packet::{Command, END, ERROR, HAS_CURSOR, MORE_RESULTS, OK, SEND_FILE, flags, number};
use crate::protocol::wire::{Reader, Report};

/// A row that begins with the byte [`END`] is longer.
const END_MAX: usize = 8;

/// What the server sends next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// Questions about a password, and then its verdict.
    Login,
    OnePacket,
    /// The next result of a statement. With a cursor, its rows come only when the client fetches them.
    Results {
        wants_cursor: bool,
    },
    Columns {
        wants_cursor: bool,
    },
    Rows,
    /// Nothing, until the client has sent the file of a `LOAD DATA LOCAL`.
    Upload,
    /// The head of a prepared statement.
    Prepared,
    /// So many lists of its parameters and columns.
    Descriptions(u8),
}

/// What one message of an answer is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Row,
    Error,
    Other,
}

impl Answer {
    pub(super) fn results(wants_cursor: bool) -> Self {
        Self::Results { wants_cursor }
    }

    /// The answer to a command, if it has one.
    pub(super) fn to(command: Command, body: &[u8]) -> Result<Option<Self>, Report> {
        Ok(Some(match command {
            Command::QUIT | Command::LONG_PARAMETER | Command::CLOSE_STATEMENT => return Ok(None),
            Command::QUERY | Command::LIST_SESSIONS | Command::EXECUTE_MANY => Self::results(false),
            Command::EXECUTE => Self::results(body.get(4).is_some_and(|flags| flags & 1 != 0)),
            Command::PREPARE => Self::Prepared,
            Command::FETCH | Command::LIST_COLUMNS => Self::Rows,
            Command::CHANGE_USER => Self::Login,
            Command::USE_DATABASE
            | Command::REFRESH
            | Command::STATISTICS
            | Command::KILL
            | Command::DEBUG
            | Command::PING
            | Command::RESET_STATEMENT
            | Command::SET_OPTION
            | Command::RESET_CONNECTION => Self::OnePacket,
            Command(other) => {
                return Err(Report::error("0A000", &format!("the gateway does not pass on command {other}"))
                    .hint("For replication, connect to the server itself."));
            }
        }))
    }

    /// Takes the beginning of the next message, and notes the server's status. Also returns whether it is the last one.
    pub(super) fn take(&mut self, start: &[u8], length: usize, status: &mut u16) -> (Part, bool) {
        let Some((&first, rest)) = start.split_first() else { return (Part::Other, false) };
        let mut reader = Reader(rest);
        let is_end = first == END && length <= END_MAX && *self != Self::Login;
        let is_ok = first == OK && matches!(self, Self::Login | Self::OnePacket | Self::Results { .. });
        if is_end || is_ok {
            // The status follows the number of warnings, or of changed rows and the last id.
            let _skipped = if is_end {
                flags(&mut reader).map(drop)
            } else {
                number(&mut reader).and(number(&mut reader)).map(drop)
            };
            *status = flags(&mut reader).unwrap_or(*status);
        }
        let has_more = *status & MORE_RESULTS != 0;

        let next = match *self {
            _ if first == ERROR => return (Part::Error, true),
            Self::OnePacket => None,
            Self::Login => (!is_ok).then_some(Self::Login),
            Self::Results { .. } if is_ok || is_end => has_more.then_some(*self),
            Self::Results { .. } if first == SEND_FILE => Some(Self::Upload),
            Self::Results { wants_cursor } => Some(Self::Columns { wants_cursor }),
            // A procedure that uses a cursor of its own has the flag too.
            Self::Columns { wants_cursor } if is_end => {
                (!wants_cursor || *status & HAS_CURSOR == 0 || has_more).then_some(Self::Rows)
            }
            Self::Rows if is_end => has_more.then_some(Self::results(false)),
            Self::Rows => return (Part::Row, false),
            Self::Prepared => {
                let _id = reader.bytes(4);
                let lists = [flags(&mut reader), flags(&mut reader)].map(|count| u8::from(count > Some(0)));
                Self::descriptions(lists[0] + lists[1])
            }
            Self::Descriptions(lists) if is_end => Self::descriptions(lists - 1),
            Self::Columns { .. } | Self::Descriptions(_) | Self::Upload => Some(*self),
        };
        *self = next.unwrap_or(*self);
        (Part::Other, next.is_none())
    }

    fn descriptions(lists: u8) -> Option<Self> {
        (lists > 0).then_some(Self::Descriptions(lists))
    }
}
