//! Moves a log from a SQLite file to PostgreSQL. At no moment can both decide.
//!
//! ```text
//!  file:      lock ─────────────────────┬─ end incarnations, read ─▶ seal "moving to X" ──────────▶ seal "moved to X"
//!  database:  empty log X ─ BEGIN, lock ┴─ insert ──────────────────────────────────────▶ COMMIT ─┘
//! ```
//!
//! * The new log gets the cluster name, the floor and all rows of the old one. So the names of prepared branches stay valid,
//!   and its coordinators recover the old incarnations like any that have ended. Doubts move too.
//! * The file is *sealed* before the COMMIT. No coordinator of any version opens a sealed file (`sqlite/departure.rs`).
//! * The seal names the target by the random cluster name X that it had while it was empty. An address would not do: the
//!   database behind it may be replaced after the new log has decided something.
//! * The target must never have been opened. A coordinator that had read the name X would go on using it.
//! * The COMMIT includes two entries of the audit, with both names. From them a later run learns that it has happened.
//! * A seal is removed only if X was put to another use, since the COMMIT can then never happen.

use std::path::Path;

use futures::future::BoxFuture;

use crate::postgres::PostgresLogOptions;
use crate::postgres::history::arrival::{Arrival, Target};
use crate::sqlite::departure::Source;
use crate::{DecisionLogError, tables};

/// A log that is in PostgreSQL, and whose file is sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moved {
    /// The name of the cluster, which has not changed.
    pub cluster: String,
    /// How many rows this run copied. `None` if an earlier run had done that.
    pub rows: Option<u64>,
    /// Whether transactions without a record wait for an operator, as they would have in the file.
    pub in_doubt: bool,
}

/// Why a log was not moved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MoveError {
    /// The file cannot be used. Nothing was moved by this run.
    #[error(transparent)]
    Source(DecisionLogError),
    /// The database cannot be used. Nothing was moved by this run.
    #[error(transparent)]
    Target(DecisionLogError),
    /// The database has a log that was opened before. The file is not sealed.
    #[error("the database has a log that was already used")]
    Occupied,
    /// The database has this log already, from another file. That one was sealed, and this one is not.
    #[error("the database got this log from another copy of the file")]
    Copy,
    /// The file is sealed for another log than the one in this database.
    #[error("its move to {address} has begun or is done, and this database does not have that log")]
    Elsewhere {
        /// Host, port and database of that move.
        address: String,
    },
    /// The file may be sealed, and the database may have the log. Another run completes the move.
    #[error(transparent)]
    Unfinished(DecisionLogError),
}

/// Moves the log in the file at `from` to a database that has no used log. `who` is recorded in the audit. After an error or
/// a crash, call it again with the same arguments.
///
/// # Errors
/// See [`MoveError`].
pub async fn move_to_postgres(from: &Path, to: PostgresLogOptions, who: &str) -> Result<Moved, MoveError> {
    boxed(from, to, who).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn boxed<'a>(
    from: &'a Path,
    to: PostgresLogOptions,
    who: &'a str,
) -> BoxFuture<'a, Result<Moved, MoveError>> {
    Box::pin(async move {
        let mut source = Source::open(from).await.map_err(MoveError::Source)?;
        let moved = move_from(&mut source, to, who).await;
        source.close().await;
        moved
    })
}

async fn move_from(source: &mut Source, to: PostgresLogOptions, who: &str) -> Result<Moved, MoveError> {
    let (address, seal) = (to.to_string(), source.seal.clone());
    let mut target = Target::connect(to).await.map_err(MoveError::Target)?;
    if let Some(seal) = &seal
        && !target.has_log()
    {
        return Err(MoveError::Elsewhere { address: seal.address.clone() });
    }
    let found = target.claim().await.map_err(MoveError::Target)?;
    let has_arrived = found.moved_from.as_ref() == Some(&source.cluster);
    if let Some(seal) = &seal
        && (seal.target != found.first_name || seal.is_done && !has_arrived)
    {
        return Err(MoveError::Elsewhere { address: seal.address.clone() });
    }
    let rows = if !found.is_used {
        source.end_incarnations().await.map_err(MoveError::Source)?;
        let rows = copy(source, &mut target).await?;
        let arrival =
            Arrival { cluster: &source.cluster, first_name: &found.first_name, file: &source.name, who };
        target.record(arrival).await.map_err(MoveError::Target)?;
        source.seal(&found.first_name, &address, false).await.map_err(MoveError::Unfinished)?;
        Some(rows)
    } else if has_arrived {
        // A copy may have decided other things. A seal would make the next run report that these were moved.
        seal.ok_or(MoveError::Copy)?;
        None
    } else {
        source.unseal().await.map_err(MoveError::Source)?;
        return Err(MoveError::Occupied);
    };
    let in_doubt = target.commit().await.map_err(MoveError::Unfinished)?;
    source.seal(&found.first_name, &address, true).await.map_err(MoveError::Unfinished)?;
    Ok(Moved { cluster: source.cluster.clone(), rows, in_doubt })
}

/// Copies all tables, and returns the number of rows.
async fn copy(source: &mut Source, target: &mut Target) -> Result<u64, MoveError> {
    let mut rows = 0;
    for table in &tables::ALL {
        let mut pages = source.pages(table);
        while let Some(page) = pages.next().await.map_err(MoveError::Source)? {
            rows += target.insert(table, page).await.map_err(MoveError::Target)?;
        }
    }
    Ok(rows)
}
