//! Waits until a server has archived the WAL file of a restore point. Before that, the point is lost with the server.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::database::Database;
use crate::failure::{Context as _, Failure};

/// `$1` file. Files are archived in the order of their names. Only the history of a timeline goes ahead.
const STATE: &str = "\
SELECT current_setting('archive_mode') = 'off'
       OR coalesce(last_archived_wal ~ '^[0-9A-F]{24}' AND last_archived_wal >= $1 COLLATE \"C\", false), failed_count
FROM pg_stat_archiver";

/// The archiver tries a file three times before it rests, and the first attempt may precede the first look.
const FAILURES_MAX: i64 = 2;

pub(super) async fn wait_for(server: &mut Database, file: &str, limit: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    let mut earlier_failures = None;
    server.revive().await?;
    let cause = loop {
        let state = sqlx::query_as(STATE).bind(file).fetch_one(&mut server.session).await;
        let (is_done, failures): (bool, i64) = state.context("cannot read pg_stat_archiver")?;
        if is_done {
            return Ok(());
        }
        if failures - *earlier_failures.get_or_insert(failures) >= FAILURES_MAX {
            break "its archive_command or archive_library fails, and the server's log says why";
        }
        if began.elapsed() >= limit {
            break "--archive-timeout has passed: see pg_stat_archiver";
        }
        sleep(Duration::from_millis(100)).await;
    };
    Err(Failure::failed(format!("the server of {} has not archived the WAL file {file}", server.name))
        .cause(cause))
}
