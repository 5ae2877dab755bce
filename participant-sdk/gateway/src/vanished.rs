//! Notices that a session waits for a server process that no longer exists.
//!
//! If a machine dies while bytes are under way, the system repeats them at ever longer intervals. It can take two minutes to learn
//! that another machine has the address. A time limit would also cut living sessions, so the gateway asks the server after an outage.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_guards::session::{self, Pooler};
use pactum_guards::survey::is_down;
use pactum_timers::gateway::{FIRST_ANSWER_WITHIN, VANISHED_EVERY};
use sqlx::Connection as _;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::database::postgres::Postgres;

/// Every role may read these two columns. A new server may have given the number to another process.
const EXISTS: &str =
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE pid = $1 AND usename = $2::name)";

/// What is known of the server processes behind one database's sessions.
#[derive(Debug, Default)]
pub(crate) struct Processes {
    /// Whether the latest branch ran in the process that its login had named. A pooler makes these numbers up.
    are_named: AtomicBool,
    /// Sessions ask one at a time, so that they do not flood a server that has just started.
    asking: AssertUnwindSafe<Mutex<()>>,
}

impl Processes {
    pub(crate) fn note_branch(&self, is_in_named_process: bool) {
        self.are_named.store(is_in_named_process, Ordering::Relaxed);
    }
}

/// Returns once the database has been down, and has come back without this process. Poll it only while an answer is due.
pub(crate) fn vanished(database: Postgres, process: i32, login: Box<str>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            database.resource().any().outage().await;
            if Box::pin(is_missing(&database, process, &login)).await {
                return;
            }
        }
    })
}

async fn is_missing(database: &Postgres, process: i32, login: &str) -> bool {
    loop {
        sleep(VANISHED_EVERY.get()).await;
        if !database.processes.are_named.load(Ordering::Relaxed) {
            return false;
        }
        // A task, because the session stops polling when its answer comes, and must not keep the others' turn.
        match tokio::spawn(exists(database.clone(), process, login.to_owned())).await {
            Ok(Some(exists)) => return !exists,
            Ok(None) => {}
            Err(_) => return false,
        }
    }
}

/// Returns `None` while the server is down. A process counts as existing if the server refuses to tell.
async fn exists(database: Postgres, process: i32, login: String) -> Option<bool> {
    let _turn = database.processes.asking.lock().await;
    if timeout(Duration::ZERO, database.resource().any().outage()).await.is_ok() {
        return None;
    }
    let asking = async {
        let mut session = session::open(&database.options(), Pooler::Tolerated).await?;
        let answer = sqlx::query_scalar(EXISTS).bind(process).bind(login).fetch_one(&mut session).await;
        drop(session.close().await);
        answer
    };
    match timeout(FIRST_ANSWER_WITHIN.get(), asking).await.ok()? {
        Ok(exists) => Some(exists),
        Err(error) => (!is_down(&error)).then_some(true),
    }
}
