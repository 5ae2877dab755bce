//! The gateway's own statements on a client's session, and their answers.
//!
//! They use a statement and a portal with names of their own, so that the client's unnamed ones survive.

use bytes::BytesMut;

use super::message::Frontend::{self, Bind, Close, Execute, Parse};
use super::message::{Backend, Field, Object};
use super::wire::{Reader, Report, length, put};

/// The name of the portal, and of a statement that runs once.
const NAME: &[u8] = b"pactum\0";

/// How the name of a prepared query begins.
const PREFIX: &str = "pactum_";

/// What `parse` and `execute` write, and what `execute` does alone.
const PARSED_AND_EXECUTED: &[Frontend] = &[Close, Parse, Close, Bind, Execute, Close];
const EXECUTED: &[Frontend] = &[Close, Bind, Execute, Close];

/// More than any statement of the gateway returns.
const ROWS_MAX: usize = 4;

/// The server's answer to one message of the gateway.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The columns of each row, as text.
    pub rows: Vec<Vec<Option<String>>>,
    /// The first warning.
    pub warning: Option<String>,
    /// The statements after the failed one did not run.
    pub error: Option<Report>,
}

impl Reply {
    /// Adds a message of the server.
    pub(super) fn add(&mut self, kind: Backend, body: &[u8]) {
        match kind {
            // The client can replace a prepared query with one that has no end.
            Backend::DataRow if self.rows.len() < ROWS_MAX => {
                let mut row = Reader(body);
                let columns = (0..row.count().unwrap_or(0)).map_while(|_| row.value());
                self.rows.push(
                    columns.map(|text| text.map(|text| String::from_utf8_lossy(text).into_owned())).collect(),
                );
            }
            Backend::Notice if self.warning.is_none() => {
                self.warning = Some(Report::read(body))
                    .filter(|notice| notice.is("WARNING"))
                    .and_then(|it| it.field(Field::Message));
            }
            Backend::Error => self.error = Some(Report::read(body)),
            _ => {}
        }
    }
}

/// The queries that are prepared on the session. There are only a few, and planning one costs more than running it.
#[derive(Debug, Default)]
pub(super) struct Prepared(Vec<Box<str>>);

impl Prepared {
    /// The session may have lost them.
    pub(super) fn forget(&mut self) {
        self.0.clear();
    }

    /// The client frees a statement, which may be one of them.
    pub(super) fn freed(&mut self, name: &[u8]) {
        if name.starts_with(PREFIX.as_bytes()) {
            self.forget();
        }
    }

    /// Writes the messages that run a query whose parameters are text. Returns their types.
    pub(super) fn query(
        &mut self,
        out: &mut BytesMut,
        query: &str,
        values: &[Option<&str>],
    ) -> &'static [Frontend] {
        let known = self.0.iter().position(|known| **known == *query);
        let name = format!("{PREFIX}{}\0", known.unwrap_or(self.0.len()));
        if known.is_none() {
            self.0.push(query.into());
            parse(out, name.as_bytes(), query);
        }
        execute(out, name.as_bytes(), values);
        if known.is_none() { PARSED_AND_EXECUTED } else { EXECUTED }
    }
}

/// Writes the messages that run a command. Returns their types.
pub(super) fn command(out: &mut BytesMut, command: &str) -> &'static [Frontend] {
    parse(out, NAME, command);
    execute(out, NAME, &[]);
    PARSED_AND_EXECUTED
}

fn parse(out: &mut BytesMut, name: &[u8], text: &str) {
    put(out, Close, &[&[Object::Statement.into()], name]);
    put(out, Parse, &[name, text.as_bytes(), &[0; 3]]);
}

fn execute(out: &mut BytesMut, statement: &[u8], values: &[Option<&str>]) {
    let mut parameters = u16::try_from(values.len()).unwrap_or(u16::MAX).to_be_bytes().to_vec();
    for value in values {
        parameters.extend(value.map_or(-1, |value| length(value.len())).to_be_bytes());
        parameters.extend(value.unwrap_or_default().bytes());
    }
    // After an error the last one is still there.
    put(out, Close, &[&[Object::Portal.into()], NAME]);
    put(out, Bind, &[NAME, statement, &[0; 2], &parameters, &[0; 2]]);
    put(out, Execute, &[NAME, &[0; 4]]);
    put(out, Close, &[&[Object::Portal.into()], NAME]);
}
