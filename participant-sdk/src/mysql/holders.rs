//! Tells other processes which branches hold locks that their sessions wait for. For MariaDB.
//!
//! MariaDB does not list who has which user lock, so a process finds only the sessions of its own branches. If one of them
//! blocks a session of another program, the process runs a statement that only sleeps and contains the branch's name. The
//! others read it in the process list. Nothing is stored, and nothing is done while no other program waits.

use std::collections::HashMap;
use std::sync::Arc;

use sqlx::MySqlConnection;
use tokio::sync::Mutex;

use super::sql::{Sql, column, send};
use super::state::MysqlDatabase;
use crate::sql::limits::prompt;
use crate::sql::lock_waits::{Named, SessionName};

/// The beginning of the statement. It lasts until others have looked twice, and less than a statement may take on these
/// connections (2 s).
const TELL: &str = "DO SLEEP(1.8), 'pactum holds";

/// `_` stands for the quote.
const TOLD: &str =
    "SELECT info FROM information_schema.processlist WHERE info LIKE 'DO SLEEP(1.8), _pactum holds%'";

/// How many branches one statement names.
const HOLDERS_MAX: usize = 1000;

/// Held while a statement runs, so that there is one at a time.
#[derive(Clone, Debug, Default)]
pub(super) struct Telling(Arc<Mutex<()>>);

/// Names these sessions to other processes for some time. Does not wait.
pub(super) fn tell(inner: &MysqlDatabase, holders: &HashMap<u64, Named>) {
    if holders.is_empty() {
        return;
    }
    let Ok(telling) = Arc::clone(&inner.telling.0).try_lock_owned() else { return };
    let mut sql = Sql::default().text(TELL);
    for (session, branch) in holders.iter().take(HOLDERS_MAX) {
        sql = sql.text(";").splice(session).text(" ").splice(&SessionName(*branch));
    }
    let connections = inner.monitoring().clone();
    tokio::spawn(async move {
        let _telling = telling;
        let Ok(mut control) = connections.acquire().await else { return };
        let told = prompt(send(control.session(), sql.text("'"))).await;
        if let Err(error) = control.conclude(told, "naming the branches that hold locks") {
            tracing::debug!(?error, "other processes may not see a deadlock");
        }
    });
}

/// The sessions that other processes have named.
pub(super) async fn told(session: &mut MySqlConnection) -> Result<Vec<(u64, Named)>, sqlx::Error> {
    let mut found = Vec::new();
    for row in send(session, Sql::default().text(TOLD)).await? {
        found.extend(column(&row, 0)?.unwrap_or_default().split(';').filter_map(read));
    }
    Ok(found)
}

/// Reads `17 pactum …`.
fn read(holder: &str) -> Option<(u64, Named)> {
    let (session, name) = holder.trim_end_matches('\'').split_once(" pactum ")?;
    Some((session.parse().ok()?, SessionName::read(name)?))
}
