//! Notices a log file that was replaced by an older copy.
//!
//! With presumed abort a missing record means abort, so a file that lost records would turn reported commits into
//! aborts. Therefore the log and a file beside it hold the same number. Both are raised at each opening and
//! periodically. An older copy then does not match the file beside it. In that case all live incarnations are put in
//! doubt (`lib.rs`), and both numbers continue above the higher one.
//!
//! ```text
//!  beside: "7"  ──1──▶ "7 8"  ──────────────3──▶ "8"
//!  inside:  7                  ──2──▶ 8
//! ```
//! After a crash between these steps, the file beside still has the number that is inside. A copy of *both* files, or
//! one made after the last raise, is noticed only by its [heartbeats](crate::heartbeats).

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use sqlx::sqlite::SqliteConnection;

use super::doubt;
use super::file::{beside, private};
use super::values::database;
use crate::DecisionLogError;

/// Compares the two numbers and raises both. If they do not match, first puts the live incarnations in doubt. Durable
/// on return.
///
/// # Errors
/// The log is new, but the file beside it belongs to another one ([`DecisionLogError::Refused`]). The new log has
/// another cluster name, so branches of the old one would never be ended.
pub(super) async fn advance(connection: &mut SqliteConnection, path: &Path) -> Result<(), DecisionLogError> {
    let (inside, known, fits) = compare(connection, path).await?;
    let file = beside(path, ".generation");
    if !fits && inside == 0 {
        return Err(DecisionLogError::Refused {
            setting: "generation",
            found: format!("0 in {}, which is new, and another in {}", path.display(), file.display()),
            remedy: "restore the log that belongs to this file, or remove the file if this should be another log",
        });
    }
    let mut next = inside + 1;
    if !fits {
        doubt::doubt_all(connection, difference(inside, &known)).await?;
        let newest = known.split_whitespace().filter_map(|number| number.parse::<i64>().ok()).max();
        next = next.max(newest.unwrap_or(0).saturating_add(1));
    }
    write(&file, format!("{inside} {next}\n")).await?;
    sqlx::query("UPDATE log_state SET generation = ?1")
        .bind(next)
        .execute(connection)
        .await
        .map_err(database)?;
    write(&file, format!("{next}\n")).await
}

/// Why the log must have gone back in time, if it did. Changes nothing.
pub(super) async fn went_back(
    connection: &mut SqliteConnection,
    path: &Path,
) -> Result<Option<String>, DecisionLogError> {
    let (inside, known, fits) = compare(connection, path).await?;
    Ok((!fits).then(|| difference(inside, &known)))
}

fn difference(inside: i64, known: &str) -> String {
    format!("the log's generation is {inside}, the file beside it has {known}")
}

/// The number in the log, those in the file beside it, and whether they match.
async fn compare(
    connection: &mut SqliteConnection,
    path: &Path,
) -> Result<(i64, String, bool), DecisionLogError> {
    let inside: i64 = sqlx::query_scalar("SELECT generation FROM log_state")
        .fetch_one(&mut *connection)
        .await
        .map_err(database)?;
    let file = beside(path, ".generation");
    let known = in_background({
        let file = file.clone();
        move || match std::fs::read_to_string(&file) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    })
    .await?;
    let fits = match &known {
        // A log that was never opened has no such file.
        None => inside == 0,
        Some(text) => text.split_whitespace().any(|number| number == inside.to_string()),
    };
    Ok((inside, known.as_deref().unwrap_or("none").trim().to_owned(), fits))
}

/// Replaces the file atomically, and forces its content and its name.
async fn write(file: &Path, text: String) -> Result<(), DecisionLogError> {
    let (file, new) = (file.to_owned(), beside(file, ".new"));
    in_background(move || {
        let mut content = private().truncate(true).open(&new)?;
        content.write_all(text.as_bytes())?;
        content.sync_all()?;
        std::fs::rename(&new, &file)?;
        if cfg!(windows) {
            // A directory cannot be opened like a file there. If a crash undoes the rename, the log is doubted.
            return File::options().write(true).open(&file)?.sync_all();
        }
        let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    })
    .await
}

async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, DecisionLogError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(DecisionLogError::Database(Box::new(error))),
        Err(panicked) => Err(DecisionLogError::Database(Box::new(panicked))),
    }
}
