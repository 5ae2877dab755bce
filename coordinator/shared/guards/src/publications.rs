//! Keeps Pactum's tables from stopping the user's logical replication (`docs/databases/replication.md`).
//!
//! A subscriber that receives a row for a table or column that it lacks applies nothing more. So all statements that create
//! tables or add columns in a user's database go through [`guarded`].
//!
//! The rule is written in SQL, so that it also holds where users put the statements into migrations of their own. It compares
//! the catalog before and after the statements, and so needs no list of tables. That subscribers are ready is stated in the
//! comment of the schema: a setting of the database would need a superuser, and would outlast the tables.

/// It has no percent sign and no question mark, which the drivers of some migration tools take for parameters.
const GUARD: &str = include_str!("publications.sql");

/// The SQLSTATE of a refusal, in the class "object not in prerequisite state".
pub const REFUSED: &str = "55PUB";

/// A schema in which Pactum creates tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schema {
    /// `pactum`
    Log,
    /// `pactum_participant`
    Participant,
}

/// One statement that creates the schema if it is missing, and runs `statements`. It fails without any effect if they add
/// something that is published, and that subscribers are not stated to have.
pub fn guarded(schema: Schema, statements: &str) -> String {
    let schema = match schema {
        Schema::Log => "pactum",
        Schema::Participant => "pactum_participant",
    };
    GUARD.replace("{schema}", schema).replace("{code}", REFUSED).replace("{statements}", statements.trim())
}

/// The instructions for the user, if this error is the refusal of a [`guarded`] statement.
pub fn refusal(error: &sqlx::Error) -> Option<&str> {
    let error = error.as_database_error()?;
    (error.code()? == REFUSED).then(|| error.message())
}
