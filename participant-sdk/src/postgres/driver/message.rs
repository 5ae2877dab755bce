//! Commands that are sent together, and their answer.

use std::str::FromStr;

use super::error::SqlError;
use super::traits::Session;
use crate::sql::text::Sql;

/// The most rows that an answer keeps. Our own commands are at the end, and a service's may return many.
const ROWS_KEPT: usize = 4;

/// Commands that run one after the other, until one of them fails.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    sql: &'a Sql,
    needs_warnings: bool,
}

impl<'a> Message<'a> {
    pub(crate) fn new(sql: &'a Sql, needs_warnings: bool) -> Self {
        Self { sql, needs_warnings }
    }

    /// All commands, for the simple protocol. It may contain the values of a service, so do not log it.
    pub fn text(self) -> &'a str {
        self.sql.as_str()
    }

    /// The commands one by one, for the extended protocol. Send them together, with a single Sync at the end.
    pub fn commands(self) -> impl Iterator<Item = &'a str> {
        self.sql.commands().map(move |command| &self.text()[command])
    }

    /// Whether [`Answer::set_warning`] would be of use.
    pub fn needs_warnings(self) -> bool {
        self.needs_warnings
    }

    /// Runs the message with the required methods of a session, in as few calls as possible.
    ///
    /// # Errors
    /// That of the first command that failed.
    pub async fn run_in_steps(self, session: &mut (impl Session + ?Sized)) -> Result<Answer, SqlError> {
        let (text, mut answer, mut unsent) = (self.text(), Answer::default(), None);
        for command in self.sql.commands() {
            let sql = &text[command.clone()];
            let is_asked = self.sql.asks(&command);
            // A message that prepares or commits must arrive in one piece, and its counts are not read.
            let is_counted = !self.needs_warnings && sql.starts_with("EXECUTE ");
            if !is_asked && !is_counted {
                unsent.get_or_insert(command.start);
                answer.add_count(0);
                continue;
            }
            if let Some(start) = unsent.take() {
                session.execute(&text[start..command.start]).await?;
            }
            if is_asked {
                session.query(sql, &[]).await?.into_iter().for_each(|row| answer.add_row(row));
                answer.add_count(0);
            } else {
                answer.add_count(session.count(sql).await?);
            }
        }
        if let Some(start) = unsent {
            session.execute(&text[start..]).await?;
        }
        Ok(answer)
    }
}

/// What the server has answered to a [`Message`]. Add its parts in the order in which they come.
#[derive(Debug, Default)]
pub struct Answer {
    pub(in crate::postgres) counts: Vec<u64>,
    /// The last ones.
    pub(crate) rows: Vec<Row>,
    pub(in crate::postgres) warning: Option<String>,
    /// Whether a warning would have been noticed.
    pub(in crate::postgres) has_listened: bool,
}

impl Answer {
    /// Adds a row.
    pub fn add_row(&mut self, row: Row) {
        if self.rows.len() == ROWS_KEPT {
            self.rows.remove(0);
        }
        self.rows.push(row);
    }

    /// Adds the end of a command, with the number of rows that it has changed or returned.
    pub fn add_count(&mut self, rows: u64) {
        self.counts.push(rows);
    }

    /// Sets the first WARNING that came with the answer, or says that there was none. A PREPARE whose wait for a standby
    /// is cancelled succeeds with a warning. Without this call, that is ruled out by further statements.
    pub fn set_warning(&mut self, warning: Option<String>) {
        (self.warning, self.has_listened) = (warning, true);
    }

    pub(crate) fn last_row(&self) -> Result<&Row, sqlx::Error> {
        self.rows.last().ok_or(sqlx::Error::RowNotFound)
    }
}

/// The columns of a row, as text. `None` is NULL. Make it with `collect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row(Vec<Option<String>>);

impl FromIterator<Option<String>> for Row {
    fn from_iter<I: IntoIterator<Item = Option<String>>>(columns: I) -> Self {
        Self(columns.into_iter().collect())
    }
}

impl Row {
    /// Reads a column that may be NULL. A `bool` must have been cast to text.
    pub(crate) fn optional<T: FromStr>(&self, index: usize) -> Result<Option<T>, sqlx::Error> {
        let column = self.0.get(index).ok_or_else(|| self.unreadable(index))?;
        column.as_deref().map(|text| text.parse().ok().ok_or_else(|| self.unreadable(index))).transpose()
    }

    pub(crate) fn get<T: FromStr>(&self, index: usize) -> Result<T, sqlx::Error> {
        self.optional(index)?.ok_or_else(|| self.unreadable(index))
    }

    /// Whether a column has this text.
    pub(crate) fn is(&self, index: usize, text: &str) -> bool {
        self.0.get(index).is_some_and(|column| column.as_deref() == Some(text))
    }

    fn unreadable(&self, index: usize) -> sqlx::Error {
        sqlx::Error::Decode(
            format!("column {index} of the server's answer is {:?}", self.0.get(index)).into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::super::SqlFuture;
    use super::*;

    #[derive(Default)]
    struct Calls(Vec<String>);

    impl Session for Calls {
        fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
            self.0.push(format!("execute {commands}"));
            Box::pin(async { Ok(()) })
        }

        fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
            self.0.push(format!("count {command}"));
            Box::pin(async { Ok(7) })
        }

        fn query<'a>(&'a mut self, query: &'a str, _: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
            self.0.push(format!("query {query}"));
            Box::pin(async { Ok(vec![Row(vec![Some("3".into())])]) })
        }
    }

    #[test]
    fn a_message_is_divided_between_its_own_commands_and_never_inside_a_value() {
        let sql = Sql::default().text("BEGIN; SELECT 1; EXECUTE a('").splice(&"; EXECUTE b; ").text("'); ");
        let sql = sql.ask("SELECT 3").text("; COMMIT; ");
        let mut calls = Calls::default();
        let answer = calls.run(Message::new(&sql, false)).now_or_never().unwrap().unwrap();
        let expected = [
            "execute BEGIN; SELECT 1; ",
            "count EXECUTE a('; EXECUTE b; ')",
            "query SELECT 3",
            "execute COMMIT; ",
        ];
        assert_eq!(calls.0, expected);
        assert_eq!(answer.counts, [0, 0, 7, 0, 0]);
        assert_eq!(answer.last_row().unwrap().get::<u8>(0).unwrap(), 3);
        let commit = Sql::default().text("EXECUTE a; COMMIT");
        calls.run(Message::new(&commit, true)).now_or_never().unwrap().unwrap();
        assert_eq!(calls.0[expected.len()..], ["execute EXECUTE a; COMMIT"]);
    }
}
