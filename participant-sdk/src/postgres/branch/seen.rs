//! Finds the statements of a handle that would end the branch's local transaction.

use pactum_guards::lexer::{Reading, Syntax, read};
use sqlx::{AssertSqlSafe, PgConnection, Row as _};

/// How sqlx names the statements that it prepares. One of them may be a COMMIT of the session's earlier user.
const OF_SQLX: &[u8] = b"sqlx_s_";

fn ending_of(reading: &Reading) -> Option<&'static str> {
    let may_commit = reading.executed.iter().any(|name| name.is_empty() || name.starts_with(OF_SQLX));
    reading.ending.or(may_commit.then_some("EXECUTE of a statement that the driver has prepared"))
}

/// Names the statement for which this text must not be sent. `usual` is its reading with the default syntax.
pub(crate) async fn refusal(
    connection: &mut PgConnection,
    text: &str,
    usual: &Reading,
) -> Result<Option<&'static str>, sqlx::Error> {
    let mut syntax = Syntax::default();
    let (usual, ending) = (ending_of(usual), |syntax| ending_of(&read(text.as_bytes(), syntax)));
    // sqlx does not tell the session's settings. They matter only for a backslash, and seldom even then.
    if !text.contains('\\') || Syntax::all().all(|syntax| ending(syntax) == usual) {
        return Ok(usual);
    }
    for name in Syntax::SETTINGS {
        let row = sqlx::raw_sql(AssertSqlSafe(format!("SHOW {name}"))).fetch_one(&mut *connection).await?;
        syntax.set(name.as_bytes(), row.try_get::<&str, _>(0)?.as_bytes());
    }
    Ok(ending(syntax))
}
