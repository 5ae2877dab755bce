//! Statements that a branch runs when its transaction commits.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use sqlx::{SqlSafeStr, SqlStr};

use super::value::{Parameter, Value};

/// An `INSERT`, `UPDATE`, `DELETE`, `MERGE` or `SELECT` with parameters, for work that is known before the transaction
/// commits. See [`PostgresResource::at_commit`](crate::postgres::PostgresResource::at_commit).
///
/// ```
/// use pactum::Statement;
///
/// let debit = Statement::new("UPDATE accounts SET balance = balance - $1 WHERE id = $2").bind(100).bind(7).rows(1);
/// ```
///
/// Let settings end with the transaction (`set_config(…, true)`), because the next branch uses the same session. It is
/// closed if `search_path`, the role or a similar setting has changed for good. Custom settings cannot be checked.
#[derive(Clone)]
#[must_use = "it runs only as part of a transaction"]
pub struct Statement {
    pub(crate) sql: SqlStr,
    pub(crate) parameters: Vec<Value>,
    /// How many rows it must change or return.
    pub(crate) rows: Option<u64>,
    /// What another number of rows means. Default: a message with the numbers and the statement.
    pub(crate) unmet: Option<&'static str>,
}

impl Statement {
    /// Makes a statement from a literal. For text that your program composes, use [`AssertSqlSafe`](sqlx::AssertSqlSafe), and never put
    /// a user's input into it: bind that as a parameter.
    pub fn new(sql: impl SqlSafeStr) -> Self {
        Self { sql: sql.into_sql_str(), parameters: Vec::new(), rows: None, unmet: None }
    }

    /// Sets the next parameter: `$1`, `$2` and so on.
    ///
    /// | Value | Its type in the statement |
    /// |---|---|
    /// | an integer, `bool`, `Uuid`, `Decimal`, `BigDecimal` | as in sqlx. An unsigned integer gets the next wider type |
    /// | `f32`, `f64` | `real`, `double precision` or `numeric`, whichever the statement needs |
    /// | a string, or any other value that can be printed | what the statement needs: its text is converted. So times and JSON can be bound |
    /// | bytes: a `Vec`, slice or array of `u8` | `bytea` |
    /// | a `Vec`, slice or array of integers, floats, `bool`, `Uuid`, strings, bytes, or options of these | an array |
    /// | an `Option` of any of these | that of its content; `None` is NULL |
    ///
    /// If the statement cannot take a value's type, its text is converted as well. If nothing in the statement shows what
    /// a text must be converted to, it stays text. So compare two times like this: `$1::timestamptz <= $2`.
    ///
    /// ```
    /// use pactum::Statement;
    ///
    /// let note: Option<&str> = None;
    /// let insert = Statement::new("INSERT INTO parcels (weight, note, label, stops) VALUES ($1, $2, $3, $4)");
    /// let insert = insert.bind(2.5).bind(note).bind(b"%PDF").bind(vec![7, 9]);
    /// ```
    ///
    /// The values are part of the text that the server gets, so they can appear in its log. They are not in sqlx's log,
    /// unless your program uses the crate `log` and has no subscriber of `tracing`.
    #[expect(clippy::needless_pass_by_value, reason = "`bind(5)` reads better than `bind(&5)`")]
    pub fn bind<How>(mut self, value: impl Parameter<How>) -> Self {
        self.parameters.push(value.value());
        self
    }

    /// Sets the next parameter to NULL.
    pub fn bind_null(self) -> Self {
        self.bind(None::<&str>)
    }

    /// Aborts the transaction unless the statement changes (or returns) exactly this many rows.
    pub fn rows(mut self, rows: u64) -> Self {
        self.rows = Some(rows);
        self
    }

    /// The name under which sessions have it prepared. Equal texts with equal types of values have the same.
    pub(crate) fn name(&self) -> Name {
        let half = |salt: u8| {
            let mut hasher = DefaultHasher::new();
            (salt, self.sql.as_str()).hash(&mut hasher);
            self.parameters.iter().for_each(|value| (value.kind, value.is_array).hash(&mut hasher));
            u128::from(hasher.finish())
        };
        Name(half(0) << 64 | half(1))
    }
}

/// So that one statement can be given where several can.
impl IntoIterator for Statement {
    type Item = Self;
    type IntoIter = std::iter::Once<Self>;

    fn into_iter(self) -> Self::IntoIter {
        std::iter::once(self)
    }
}

/// Leaves out the parameters, which may be confidential.
impl fmt::Debug for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Statement").field("sql", &self.sql.as_str()).finish_non_exhaustive()
    }
}

/// The name of a prepared statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Name(u128);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pactum_{:032x}", self.0)
    }
}
