//! Notices that a session waits for a server process that no longer exists.
//!
//! If a machine dies while bytes are under way, the system repeats them at ever longer intervals. It can take two minutes to learn
//! that another machine has the address. A time limit would also cut living sessions, so the gateway asks the server after an outage.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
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

const LOOKS_MAX: u8 = 3;

/// What is known of the server processes behind one database's sessions.
#[derive(Debug, Default)]
pub(crate) struct Processes {
    /// Whether logins name their real processes, as the latest branch or a look has shown. A pooler makes these numbers up.
    are_named: AtomicBool,
    /// How often that was looked up. A session may end before its process is found, so one attempt is not enough.
    looks: AtomicU8,
    /// Sessions ask one at a time, so that they do not flood a server that has just started.
    asking: Mutex<()>,
}

impl Processes {
    pub(crate) fn note_branch(&self, is_in_named_process: bool) {
        self.are_named.store(is_in_named_process, Ordering::Relaxed);
        self.looks.store(LOOKS_MAX, Ordering::Relaxed);
    }
}

/// Returns once the database has been down, and has come back without this process. Poll it only while an answer is due.
pub(crate) fn vanished(database: Postgres, process: i32, login: Box<str>) -> BoxFuture<'static, ()> {
    tokio::spawn(learn(database.clone(), process, login.to_string()));
    Box::pin(async move {
        loop {
            database.resource().any().outage().await;
            if Box::pin(is_missing(&database, process, &login)).await {
                return;
            }
        }
    })
}

/// Finds out whether logins name their real processes, in a database that has had no branch.
async fn learn(database: Postgres, process: i32, login: String) {
    let processes = &database.processes;
    let is_unknown = || {
        !processes.are_named.load(Ordering::Relaxed) && processes.looks.load(Ordering::Relaxed) < LOOKS_MAX
    };
    if is_unknown() {
        // Most sessions that begin a branch do so at once, which makes the look needless.
        sleep(VANISHED_EVERY.get()).await;
        let _turn = processes.asking.lock().await;
        if is_unknown()
            && let Some(Ok(exists)) = ask(&database, process, login).await
        {
            processes.are_named.fetch_or(exists, Ordering::Relaxed);
            processes.looks.fetch_add(1, Ordering::Relaxed);
        }
    }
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
    match ask(&database, process, login).await? {
        Ok(exists) => Some(exists),
        Err(error) => (!is_down(&error)).then_some(true),
    }
}

async fn ask(database: &Postgres, process: i32, login: String) -> Option<Result<bool, sqlx::Error>> {
    let asking = async {
        let mut session = session::open(&database.options(), Pooler::Tolerated).await?;
        let answer = sqlx::query_scalar(EXISTS).bind(process).bind(login).fetch_one(&mut session).await;
        drop(session.close().await);
        answer
    };
    timeout(FIRST_ANSWER_WITHIN.get(), asking).await.ok()
}
