//! What a transaction does, in a form that each way can run.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sqlx::AssertSqlSafe;

use super::value::Value;

/// So long that a test fails before it: whatever waits for this deadline counts as stuck.
pub(super) const NO_DEADLINE: Duration = Duration::from_mins(10);

/// One transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Program {
    pub(super) parts: Vec<Part>,
    /// It returns an error after its work.
    pub(super) fails: bool,
    pub(super) timeout: Duration,
}

/// One `begin` or `at_commit`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Part {
    /// Its place among the databases.
    pub(super) database: usize,
    pub(super) statements: Vec<Sql>,
    pub(super) end: End,
    /// It uses `at_commit`.
    pub(super) declared: bool,
    /// It checks a lease that it has lost.
    pub(super) lost_lease: bool,
    pub(super) runs_in: Code,
}

/// The code that does a part. A way without helpers does all in the program itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Code {
    Program,
    /// A function that joins the transaction.
    Helper,
    /// The same in a task, for which the program waits.
    Task,
    /// A helper that is called while the program has a branch of that database open.
    HelperBesideBranch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum End {
    Enlist,
    /// Inside a closure. A way without one enlists.
    Drop,
    Leave,
    /// It is not handed over, and the program has no closure that would do that.
    Forget,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sql {
    /// With a `?` for each value.
    pub(super) text: String,
    pub(super) values: Vec<Value>,
    /// It is an error if it changes another number of rows.
    pub(super) rows: Option<u64>,
    pub(super) guard: Guard,
}

/// How a statement is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Guard {
    /// An error ends the program.
    None,
    /// An error is ignored.
    Caught,
    /// After a savepoint, to which an error rolls back.
    Savepoint,
    /// It changes nothing, and meets a conflict every second time. An error ends the program.
    Conflict,
}

impl End {
    pub(super) fn without_closure(self) -> Self {
        if self == Self::Drop { Self::Enlist } else { self }
    }
}

impl Guard {
    pub(super) fn handles_errors(self) -> bool {
        matches!(self, Self::Caught | Self::Savepoint)
    }
}

impl Program {
    pub(super) fn new(parts: impl IntoIterator<Item = Part>) -> Self {
        Self { parts: parts.into_iter().collect(), fails: false, timeout: NO_DEADLINE }
    }

    /// Adds the item `id` to both databases, and changes a row that all transfers change.
    pub(super) fn transfer(id: u64) -> Self {
        let change = "UPDATE items SET amount = amount + 1 WHERE id = 0";
        Self::new([0, 1].map(|database| Part::new(database, [Sql::insert(id), Sql::new(change).rows(1)])))
    }

    pub(super) fn and(mut self, part: Part) -> Self {
        self.parts.push(part);
        self
    }

    pub(super) fn forgets(&self) -> bool {
        self.parts.iter().any(|part| part.end == End::Forget)
    }

    pub(super) fn needs_second_run(&self) -> bool {
        self.parts.iter().flat_map(|part| &part.statements).any(|sql| sql.guard == Guard::Conflict)
    }
}

impl Part {
    pub(super) fn new(database: usize, statements: impl IntoIterator<Item = Sql>) -> Self {
        let statements = statements.into_iter().collect();
        Self {
            database,
            statements,
            end: End::Drop,
            declared: false,
            lost_lease: false,
            runs_in: Code::Program,
        }
    }
}

impl Sql {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), values: Vec::new(), rows: None, guard: Guard::None }
    }

    pub(super) fn insert(id: u64) -> Self {
        Self::new(format!("INSERT INTO items (id, amount) VALUES ({id}, 1)"))
    }

    pub(super) fn values(self, values: impl IntoIterator<Item = Value>) -> Self {
        Self { values: values.into_iter().collect(), ..self }
    }

    /// The text with `$1`, `$2` and so on, each followed by what `after` returns.
    pub(super) fn numbered(&self, after: fn(&Value) -> &'static str) -> AssertSqlSafe<String> {
        AssertSqlSafe((1..).zip(&self.values).fold(self.text.clone(), |text, (number, value)| {
            text.replacen('?', &format!("${number}{}", after(value)), 1)
        }))
    }

    pub(super) fn rows(self, rows: u64) -> Self {
        Self { rows: Some(rows), ..self }
    }

    pub(super) fn guard(self, guard: Guard) -> Self {
        Self { guard, ..self }
    }
}

/// Why a transfer must not commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    Error,
    WrongCount,
    DeferredConstraint,
    LostLease,
}

impl Flaw {
    pub(super) const ALL: [Self; 4] =
        [Self::Error, Self::WrongCount, Self::DeferredConstraint, Self::LostLease];

    /// The flaw is in the first database, which is always PostgreSQL.
    pub(super) fn transfer(self, id: u64) -> Program {
        let mut program = Program::transfer(id);
        // Last, so that the other database has worked by then.
        program.parts.reverse();
        let part = &mut program.parts[1];
        match self {
            Self::Error => program.fails = true,
            Self::WrongCount => part.statements.push(Sql::new("DELETE FROM items WHERE id = -1").rows(1)),
            Self::DeferredConstraint => part.statements.push(Sql::new("INSERT INTO once VALUES (1), (1)")),
            Self::LostLease => part.lost_lease = true,
        }
        program
    }
}

/// What a way tells its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    Committed,
    /// It certainly has not committed.
    Failed(String),
    Unknown(String),
}
