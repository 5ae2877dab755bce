//! Lets the databases of one server share the session that watches it.
//!
//! Each database asks its host once, and so learns which server answers for it. The first keeps its session. The others rest
//! until that one sees a change or ends, and then ask again, a few at a time. So none takes over an answer of another.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_timers::guards::HOST_ANSWER;
use parking_lot::Mutex;
use sqlx::{Connection as _, Executor as _, PgConnection, Row as _};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::{LOOK_AGAIN, Login, Seen, connect, limited, look};
use crate::address::Host;
use crate::hosting::WANTED;

/// How many databases ask one host at a time.
const ASKING_MAX: usize = 4;

/// A look at the locks costs a busy server more, and a command waits for 5 s.
const LOOKS_FOR_EACH_AT_LOCKS: usize = 4;

const RUN: &str = concat!("SELECT ", crate::server_run!());

/// The databases at one host.
pub(super) struct AtHost {
    asking: Semaphore,
    /// For those whose last try has failed, so that they do not delay the others.
    asking_again: Semaphore,
    /// By the run of the server. A watcher closes its channel when it has news.
    watchers: Mutex<BTreeMap<String, watch::Receiver<()>>>,
}

impl AtHost {
    pub(super) fn of(host: &Host) -> Arc<Self> {
        static ALL: Mutex<BTreeMap<String, Arc<AtHost>>> = Mutex::new(BTreeMap::new());
        let new = || Self {
            asking: Semaphore::new(ASKING_MAX),
            asking_again: Semaphore::new(ASKING_MAX),
            watchers: Mutex::default(),
        };
        let mut all = ALL.lock();
        all.retain(|_, known| Arc::strong_count(known) > 1);
        Arc::clone(all.entry(host.to_string()).or_insert_with(|| Arc::new(new())))
    }

    /// Notes the state of the host, and returns when it must be asked again.
    pub(super) async fn watch(
        &self,
        host: &Host,
        login: &Login,
        has_failed: bool,
        note: &(impl Fn(Seen) + Sync),
    ) -> sqlx::Result<()> {
        let queue = if has_failed { &self.asking_again } else { &self.asking };
        let turn = queue.acquire().await;
        let mut connection = connect(host, login).await?;
        let run = limited(HOST_ANSWER.get(), connection.fetch_one(RUN)).await?.try_get(0)?;
        // Before the look, so that no later change is missed.
        let role = self.become_watcher(run);
        let mut timeline = None;
        let first = limited(HOST_ANSWER.get(), look(&mut connection, &mut timeline)).await?;
        note(first.clone());
        let _watching = match role {
            Ok(watching) => watching,
            Err(mut watcher) => {
                timeout(HOST_ANSWER.get(), connection.close()).await.ok();
                drop(turn);
                watcher.changed().await.ok();
                return Ok(());
            }
        };
        drop(turn);
        loop {
            for _ in 0..LOOKS_FOR_EACH_AT_LOCKS {
                sleep(LOOK_AGAIN).await;
                let seen = limited(HOST_ANSWER.get(), look(&mut connection, &mut timeline)).await?;
                if seen != first {
                    note(seen);
                    return Ok(());
                }
            }
            if is_in_the_way(&mut connection).await {
                return Ok(());
            }
        }
    }

    /// Fails with the channel of the watcher, if the server has one.
    fn become_watcher(&self, run: String) -> Result<watch::Sender<()>, watch::Receiver<()>> {
        let mut watchers = self.watchers.lock();
        watchers.retain(|_, watcher| watcher.has_changed().is_ok());
        if let Some(watcher) = watchers.get(&run) {
            return Err(watcher.clone());
        }
        let (watching, watcher) = watch::channel(());
        watchers.insert(run, watcher);
        Ok(watching)
    }
}

/// The locks may be withheld. A lost connection shows at the next look.
async fn is_in_the_way(connection: &mut PgConnection) -> bool {
    let wanted = limited(HOST_ANSWER.get(), connection.fetch_all(WANTED)).await.unwrap_or_default();
    wanted.iter().any(|row| row.try_get(1).unwrap_or(false))
}
