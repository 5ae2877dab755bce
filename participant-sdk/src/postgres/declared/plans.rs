//! Chooses the types of a statement's parameters, and writes the commands that run it.
//!
//! A value has the type that sqlx would give it, if that is known and loses nothing. The server infers the others
//! from the statement. An inferred type is that of a column at the time of the `PREPARE`, and stays when the column
//! changes: a `real` would go on rounding values for what is now a `numeric`. So a statement stays prepared only if all
//! inferred types are text. Any other one is prepared in the transaction that runs it, which costs no round trip.

use std::collections::{HashMap, HashSet};

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};

use super::statement::{Name, Statement};
use super::value::{Value, ValueKind};
use crate::postgres::driver::{Answer, Session};
use crate::postgres::sessions::sql::{Literal, Sql, code, run};
use crate::sql::lock_waits::SessionName;

/// The most statements that a session knows. It is closed when it has more.
const KNOWN_MAX: usize = 256;

/// Declares a parameter whose type the server infers.
const INFERRED: &str = "unknown";

/// Which values get their own type, in the order in which this is tried. The first rule keeps all digits of a float for a
/// `numeric`. The third is that of sqlx. The last accepts what sqlx refuses, such as a number that is compared with text.
const RULES: [fn(ValueKind) -> bool; 4] =
    [|kind| kind != ValueKind::Text && !kind.is_float(), |kind| kind != ValueKind::Text, |_| true, |_| false];

/// What a session knows of statements.
#[derive(Debug, Default)]
pub(crate) struct Plans {
    types: HashMap<Name, Types>,
    /// Those that stay prepared, once they were sent.
    prepared: HashSet<Name>,
    /// Whether the session is the service's, and in a transaction. No statement may stay prepared then.
    leaves_nothing: bool,
}

#[derive(Debug)]
struct Types {
    declared: Vec<&'static str>,
    /// Whether they are right for any later state of the tables, or cause an error.
    last: bool,
}

impl Plans {
    /// For a session that is in the transaction of one branch, and then goes back to its pool.
    pub(crate) fn for_one_branch() -> Self {
        Self { leaves_nothing: true, ..Self::default() }
    }

    pub(crate) fn knows(&self, statement: &Statement) -> bool {
        self.types.contains_key(&statement.name())
    }

    /// Whether the session should not be used again.
    pub(crate) fn is_full(&self) -> bool {
        self.types.len() > KNOWN_MAX
    }

    /// Call this after `DEALLOCATE ALL`.
    pub(crate) fn deallocated(&mut self) {
        self.prepared.clear();
    }

    /// Chooses the types of a statement. This waits for the locks of its tables.
    pub(crate) async fn learn(
        &mut self,
        session: &mut dyn Session,
        branch: &PreparedName,
        statement: &Statement,
    ) -> Result<(), sqlx::Error> {
        let values = &statement.parameters;
        let mut trial = TypeTrial { session, branch, statement, in_transaction: self.leaves_nothing };
        let (mut declared, mut used) = first_accepted(&mut trial).await?;
        for (place, value) in values.iter().enumerate() {
            if declared[place] == INFERRED && used.get(place).is_some_and(|used| distorts(used, value)) {
                declared[place] = value.type_name();
                match trial.types(&declared).await {
                    Ok(now) => used = now,
                    Err(error) if is_about_types(&error) => declared[place] = INFERRED,
                    Err(error) => return Err(error),
                }
            }
        }
        let last = declared.iter().zip(&used).all(|(declared, used)| *declared != INFERRED || is_text(used));
        self.types.insert(statement.name(), Types { declared, last });
        Ok(())
    }

    /// Adds the commands that run these statements, all of which it [knows](Self::knows).
    pub(crate) fn execute(&mut self, mut message: CommandBatch, statements: &[Statement]) -> CommandBatch {
        for statement in statements {
            let name = statement.name();
            let types = &self.types[&name];
            let stays = types.last && !self.leaves_nothing;
            if !stays || self.prepared.insert(name) {
                // The statement may end in a comment.
                message = message.command(|sql| {
                    define(sql.text("PREPARE ").splice(&name), statement, &types.declared).text("\n")
                });
            }
            message.places.push(message.commands);
            message = message.command(|sql| {
                list(sql.text("EXECUTE ").splice(&name), &statement.parameters, |sql, value| {
                    match &value.text {
                        Some(text) => sql.splice(&Literal(text)),
                        None => sql.text("NULL"),
                    }
                })
            });
            if !stays {
                message = message.command(|sql| sql.text("DEALLOCATE ").splice(&name));
            }
        }
        message
    }
}

/// The types of the first rule that the server accepts: as declared, and as it uses them.
async fn first_accepted(trial: &mut TypeTrial<'_>) -> Result<(Vec<&'static str>, Vec<String>), sqlx::Error> {
    let mut refused = Vec::new();
    let mut last_error = sqlx::Error::RowNotFound;
    for is_typed in RULES {
        let name = |value: &Value| if is_typed(value.kind) { value.type_name() } else { INFERRED };
        let declared: Vec<&str> = trial.statement.parameters.iter().map(name).collect();
        if refused.contains(&declared) {
            continue;
        }
        match trial.types(&declared).await {
            Ok(used) => return Ok((declared, used)),
            Err(error) if is_about_types(&error) => last_error = error,
            Err(error) => return Err(error),
        }
        refused.push(declared);
    }
    Err(last_error)
}

/// Tries types for a statement.
struct TypeTrial<'a> {
    session: &'a mut dyn Session,
    branch: &'a PreparedName,
    statement: &'a Statement,
    in_transaction: bool,
}

impl TypeTrial<'_> {
    /// Returns the types that the server uses if these are declared. A refusal does not fail the transaction.
    async fn types(&mut self, declared: &[&'static str]) -> Result<Vec<String>, sqlx::Error> {
        if !self.in_transaction {
            return try_types(self.session, self.branch, self.statement, declared).await;
        }
        run(self.session, Sql::default().text("SAVEPOINT pactum_trial")).await?;
        let used = try_types(self.session, self.branch, self.statement, declared).await;
        if used.as_ref().map_or_else(is_about_types, |_| true) {
            run(self.session, Sql::default().text("ROLLBACK TO pactum_trial; RELEASE pactum_trial")).await?;
        }
        used
    }
}

/// The extended protocol refuses text with several commands. So the statement can be part of a longer message afterwards.
async fn try_types(
    session: &mut dyn Session,
    branch: &PreparedName,
    statement: &Statement,
    declared: &[&'static str],
) -> Result<Vec<String>, sqlx::Error> {
    let sql = define(named(branch).text("PREPARE pactum_trial"), statement, declared);
    session.count(sql.as_str()).await?;
    let ask = Sql::default().ask(
        "SELECT pg_catalog.array_to_string(parameter_types, chr(10)) FROM pg_catalog.pg_prepared_statements \
          WHERE name = 'pactum_trial'",
    );
    let types: String = run(session, ask.text("; DEALLOCATE pactum_trial")).await?.last_row()?.get(0)?;
    Ok(types.lines().map(str::to_owned).collect())
}

/// What follows the name in a `PREPARE`.
fn define(sql: Sql, statement: &Statement, declared: &[&'static str]) -> Sql {
    list(sql, declared, |sql, name| sql.text(name)).text(" AS ").given(&statement.sql)
}

/// Items in parentheses, or nothing.
fn list<T>(mut sql: Sql, items: &[T], write: impl Fn(Sql, &T) -> Sql) -> Sql {
    for (place, item) in items.iter().enumerate() {
        sql = write(sql.text(if place == 0 { "(" } else { ", " }), item);
    }
    sql.text(if items.is_empty() { "" } else { ")" })
}

fn is_text(used: &str) -> bool {
    matches!(used.trim_end_matches("[]"), "text" | "character varying")
}

/// Whether a number would be compared as text, or could not have a fraction.
fn distorts(used: &str, value: &Value) -> bool {
    let is_whole = matches!(used.trim_end_matches("[]"), "smallint" | "integer" | "bigint");
    (value.kind.is_number() && is_text(used)) || (value.kind.is_float() && is_whole)
}

/// Whether other types might be accepted: no such operator, function or cast, several of them, or a type that does not fit,
/// is ambiguous or cannot be inferred.
fn is_about_types(error: &sqlx::Error) -> bool {
    matches!(code(error).as_deref(), Some("42883" | "42846" | "42725" | "42804" | "42P08" | "42P18"))
}

/// Whether the error may come from what a session knew before a table changed, or from a statement that is gone.
pub(crate) fn may_be_outdated(error: &sqlx::Error) -> bool {
    is_about_types(error) || matches!(code(error).as_deref(), Some("0A000" | "22P02" | "26000"))
}

/// Begins a text with the branch's name, by which its session is found (`sessions/lock_waits.rs`).
fn named(branch: &PreparedName) -> Sql {
    Sql::default().text("/*").splice(&SessionName::new(branch)).text("*/")
}

/// Commands that are sent together.
pub(crate) struct CommandBatch {
    sql: Sql,
    commands: usize,
    /// Which of them run the statements.
    places: Vec<usize>,
}

impl CommandBatch {
    pub(crate) fn new(branch: &PreparedName) -> Self {
        Self { sql: named(branch), commands: 0, places: Vec::new() }
    }

    /// Adds exactly one command.
    pub(crate) fn command(self, write: impl FnOnce(Sql) -> Sql) -> Self {
        Self { sql: write(self.sql).text("; "), commands: self.commands + 1, ..self }
    }

    /// The text, which more commands can follow, and where the statements' answers will be.
    pub(crate) fn finish(self) -> (Sql, Places) {
        (self.sql, Places(self.places))
    }
}

/// Which commands of a message run the statements.
pub(crate) struct Places(Vec<usize>);

impl Places {
    /// Why the branch votes no, if a statement has changed another number of rows than it should.
    pub(crate) fn wrong_count(&self, answers: &Answer, statements: &[Statement]) -> Option<AbortReason> {
        statements.iter().zip(&self.0).find_map(|(statement, place)| {
            let (expected, count) = (statement.rows?, answers.counts[*place]);
            let message = || format!("{count} rows and not {expected}: {}", statement.sql.as_str());
            let reason =
                || AbortReason::new(AbortKind::VotedNo, &statement.unmet.map_or_else(message, str::to_owned));
            (count != expected).then(reason)
        })
    }
}
