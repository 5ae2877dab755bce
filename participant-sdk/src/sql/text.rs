//! Builds SQL text that contains names.
//!
//! Statements such as `PREPARE TRANSACTION`, `XA PREPARE` and `SET` take no bind parameters, so names must be part of the
//! text. All such text is made here. It accepts only values that cannot contain a quote, and text of this
//! crate. The statements of a service are declared safe by the service.

use std::fmt;
use std::ops::Range;

use pactum_core::id::{BranchId, PreparedName};
use sqlx::{AssertSqlSafe, SqlStr};

/// A value that can be inserted into SQL text without quoting.
///
/// Implement it only for types that cannot contain a quote or a backslash, or that quote themselves.
pub(crate) trait Splice: fmt::Display {}

/// `a-z 0-9 - _ . :`
impl Splice for PreparedName {}
impl Splice for BranchId {}
impl Splice for uuid::Uuid {}
impl Splice for i64 {}
impl Splice for u32 {}
impl Splice for u64 {}
impl Splice for &'static str {}

/// SQL text made of literals of this crate and of [`Splice`] values.
#[derive(Debug)]
pub(crate) struct Sql {
    text: String,
    /// Where the values are that contain a semicolon. Only a literal of this crate can end a command.
    values: Vec<Range<usize>>,
    /// Where the query begins whose rows are read.
    asked: Option<usize>,
}

/// What stands between two commands. No literal has it anywhere else.
const NEXT: &str = "; ";

/// Room for a few commands with a branch's name, which has up to 116 bytes. An empty text would be copied several times as it grows.
const USUAL_BYTES: usize = 512;

impl Default for Sql {
    fn default() -> Self {
        Self { text: String::with_capacity(USUAL_BYTES), values: Vec::new(), asked: None }
    }
}

impl Sql {
    /// Appends a literal of this crate.
    pub(crate) fn text(mut self, literal: &'static str) -> Self {
        self.text.push_str(literal);
        self
    }

    /// Begins the query whose rows are read. Its columns must be text.
    pub(crate) fn ask(mut self, literal: &'static str) -> Self {
        self.asked = Some(self.text.len());
        self.text(literal)
    }

    /// Where its commands are.
    pub(crate) fn commands(&self) -> impl Iterator<Item = Range<usize>> {
        let is_in_value = |at: &usize| self.values.iter().any(|value| value.contains(at));
        let ends = self.text.match_indices(';').map(|(at, _)| at);
        let ends = ends.filter(move |at| self.text[*at..].starts_with(NEXT) && !is_in_value(at));
        let mut start = 0;
        let commands = ends
            .chain([self.text.len()])
            .map(move |end| std::mem::replace(&mut start, end + NEXT.len())..end);
        commands.filter(|command| !command.is_empty())
    }

    /// Whether the rows of this command are read.
    pub(crate) fn asks(&self, command: &Range<usize>) -> bool {
        self.asked == Some(command.start)
    }

    /// Appends a value that needs no quoting.
    pub(crate) fn splice(mut self, value: &dyn Splice) -> Self {
        use fmt::Write as _;
        let start = self.text.len();
        write!(self.text, "{value}").expect("writing to a String cannot fail");
        self.end_value(start)
    }

    fn end_value(mut self, start: usize) -> Self {
        if self.text.as_bytes()[start..].contains(&b';') {
            self.values.push(start..self.text.len());
        }
        self
    }

    /// Appends other text of this kind.
    pub(crate) fn append(mut self, other: &Self) -> Self {
        let shift = self.text.len();
        self.values.extend(other.values.iter().map(|value| value.start + shift..value.end + shift));
        self.text.push_str(&other.text);
        self
    }

    /// Appends a statement of the service, which has declared it safe.
    pub(crate) fn given(mut self, sql: &SqlStr) -> Self {
        let start = self.text.len();
        self.text.push_str(sql.as_str());
        self.end_value(start)
    }

    /// Declares the text safe. All parts are literals of this crate or
    /// [`Splice`] values, so no input can end a string or a statement.
    pub(crate) fn trusted(self) -> AssertSqlSafe<String> {
        AssertSqlSafe(self.text)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use sqlx::SqlSafeStr as _;

    use super::Sql;

    #[test]
    fn only_a_literal_ends_a_command() {
        let inner = Sql::default().text("B '").splice(&"x; y").text("'; ").given(&"C; D;".into_sql_str());
        let sql = Sql::default().text("A; ").append(&inner).text(" E; ");
        let commands: Vec<_> = sql.commands().map(|command| &sql.as_str()[command]).collect();
        assert_eq!(commands, ["A", "B 'x; y'", "C; D; E"]);
    }
}
