//! The gateway's own statements on a client's session, and their answers.
//!
//! They use a statement and a portal with names of their own, so that the client's unnamed ones survive.

use super::{Held, Proxy};
use crate::protocol::flow::Owner;
use crate::protocol::message::{Backend, Field, Frontend, Object};
use crate::protocol::wire::{Reader, Report, length};

/// The name of the portal, and of a statement that runs once.
const NAME: &[u8] = b"pactum\0";

/// How the name of a statement begins that stays prepared.
const PREFIX: &str = "pactum_";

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
                self.rows.push(columns.map(|column| column.map(lossy_text)).collect());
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

/// The statements that are prepared on the session. There are only a few, and planning one costs more than running it.
///
/// Each list has a query, and then the commands that have followed it. The name of a statement is its position, as in `pactum_2_1`.
/// So a command whose text changes, such as PREPARE TRANSACTION, replaces its predecessor.
#[derive(Debug, Default)]
pub(super) struct Prepared(Vec<Vec<String>>);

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

    /// The number of the list that belongs to this query.
    fn list_of(&mut self, query: &str) -> usize {
        let known = self.0.iter().position(|list| list.first().is_none_or(|first| first == query));
        known.unwrap_or_else(|| {
            self.0.push(Vec::new());
            self.0.len() - 1
        })
    }

    /// Notes the text of a statement. Returns whether the server must parse it.
    fn replace(&mut self, list: usize, position: usize, text: &str) -> bool {
        let list = &mut self.0[list];
        match list.get_mut(position) {
            Some(known) if known == text => return false,
            Some(known) => text.clone_into(known),
            None => list.push(text.to_owned()),
        }
        true
    }
}

/// The strict conversion comes first, since it is much faster.
fn lossy_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

impl Proxy {
    /// Runs commands of the gateway, up to the first that fails. [`Replied`](super::Event::Replied) follows.
    pub fn run<'a>(&mut self, commands: impl Iterator<Item = &'a str>) {
        if matches!(self.held, Some(Held::Query(_) | Held::Answered)) {
            // This costs the server less, and the client's own Query would end its unnamed statement too.
            return self.run_as_query(&commands.collect::<Vec<_>>().join("; "));
        }
        self.reply = Some(Reply::default());
        for command in commands {
            self.run_once(command, &[], &Owner::Gateway);
        }
        self.send(Frontend::Sync, &[], &Owner::Gateway);
    }

    pub(super) fn run_as_query(&mut self, text: &str) {
        self.reply = Some(Reply::default());
        self.send(Frontend::Query, &[text.as_bytes(), &[0]], &Owner::Gateway);
    }

    /// The same for one query that comes often. Its parameters are text.
    pub fn query(&mut self, query: &str, values: &[Option<&str>]) {
        self.query_and_run(query, values, std::iter::empty());
    }

    /// The same for such a query, and the commands that follow it.
    pub fn query_and_run<'a>(
        &mut self,
        query: &str,
        values: &[Option<&str>],
        commands: impl Iterator<Item = &'a str>,
    ) {
        self.reply = Some(Reply::default());
        let list = self.prepared.list_of(query);
        self.run_prepared(list, 0, query, values);
        for (position, command) in (1..).zip(commands) {
            self.run_prepared(list, position, command, &[]);
        }
        self.send(Frontend::Sync, &[], &Owner::Gateway);
    }

    fn run_prepared(&mut self, list: usize, position: usize, text: &str, values: &[Option<&str>]) {
        if self.may_be_shared {
            return self.run_once(text, values, &Owner::Gateway);
        }

        let name = format!("{PREFIX}{list}_{position}\0");
        if self.prepared.replace(list, position, text) {
            self.parse(name.as_bytes(), text, &Owner::Gateway);
        }
        self.execute(name.as_bytes(), values, &Owner::Gateway);
    }

    /// Sends a command without a Sync. It works whatever statements the session has lost.
    pub(super) fn run_once(&mut self, command: &str, values: &[Option<&str>], owner: &Owner) {
        self.parse(NAME, command, owner);
        self.execute(NAME, values, owner);
        if self.may_be_shared {
            self.close(Object::Statement, NAME, owner);
        }
    }

    fn parse(&mut self, name: &[u8], text: &str, owner: &Owner) {
        self.close(Object::Statement, name, owner);
        self.send(Frontend::Parse, &[name, text.as_bytes(), &[0; 3]], owner);
    }

    fn execute(&mut self, statement: &[u8], values: &[Option<&str>], owner: &Owner) {
        let bytes = values.iter().map(|value| 4 + value.map_or(0, str::len));
        let mut parameters = Vec::with_capacity(2 + bytes.sum::<usize>());
        parameters.extend(u16::try_from(values.len()).unwrap_or(u16::MAX).to_be_bytes());
        for value in values {
            parameters.extend(value.map_or(-1, |value| length(value.len())).to_be_bytes());
            parameters.extend_from_slice(value.unwrap_or_default().as_bytes());
        }
        // After an error the last one is still there.
        self.close(Object::Portal, NAME, owner);
        self.send(Frontend::Bind, &[NAME, statement, &[0; 2], &parameters, &[0; 2]], owner);
        self.send(Frontend::Execute, &[NAME, &[0; 4]], owner);
        self.close(Object::Portal, NAME, owner);
    }

    /// The name must end with a zero byte.
    pub(super) fn close(&mut self, object: Object, name: &[u8], owner: &Owner) {
        self.send(Frontend::Close, &[&[object.into()], name], owner);
    }
}
