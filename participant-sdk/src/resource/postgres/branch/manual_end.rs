//! Looks from outside whether a service has ended its branch by hand, while the session cannot be asked (`lone_commit.rs`).
//!
//! A session has its branch's name until its transaction ends or fails.

use std::time::Instant;

use pactum_core::id::PreparedName;
use pactum_core::outcome::BranchOutcome;
use pactum_timers::sdk::{ABORT_NOTICED, LONE_COMMIT_FINDING, MANUAL_END_QUEUE};

use crate::lone_commit::{self, Watch};
use crate::resource::limits::prompt;
use crate::resource::postgres::sessions::connections::Connections;
use crate::resource::waits::SessionName;

/// With `$2`, a session of the same login must also have run one statement outside of a branch for a second.
const HAS_LEFT: &str = "SELECT NOT bool_or(application_name = $1) AND (NOT $2 OR bool_or(state = 'active' \
            AND usename = session_user AND NOT starts_with(application_name, 'pactum') AND query_start < now() - interval '1 s')) \
       FROM pg_catalog.pg_stat_activity WHERE datname = current_database()";

/// Whether no session has the branch's name, and one may be busy in its place. False if the server does not tell.
pub(crate) async fn is_busy_outside(monitoring: &Connections, name: &PreparedName) -> bool {
    has_left(monitoring, name, true).await
}

async fn has_left(monitoring: &Connections, name: &PreparedName, must_be_busy: bool) -> bool {
    let Ok(mut control) = monitoring.acquire_by(Instant::now() + MANUAL_END_QUEUE.get()).await else {
        return false;
    };
    let ask = sqlx::query_scalar(HAS_LEFT).bind(SessionName::new(name).to_string()).bind(must_be_busy);
    let answer = prompt(ask.fetch_one(control.session())).await;
    matches!(control.conclude(answer, "looking for a session"), Ok(Some(true)))
}

/// How a branch has ended that was given up before its vote. If the service has left the local transaction and keeps the
/// connection, this waits for it, so that the application's answer waits too.
pub(crate) async fn outcome(
    monitoring: &Connections,
    name: &PreparedName,
    mut watch: Option<Watch>,
) -> BranchOutcome {
    if let Some(watch) = &mut watch
        && !watch.is_returned_within(ABORT_NOTICED.get()).await
        && has_left(monitoring, name, false).await
    {
        watch.is_returned_within(LONE_COMMIT_FINDING.get()).await;
    }
    let found = lone_commit::find(watch).await;
    found.as_ref().and_then(lone_commit::outcome).map_or(BranchOutcome::Aborted, BranchOutcome::Heuristic)
}
