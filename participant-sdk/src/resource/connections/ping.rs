//! Asks whether a database's server answers at all. A server that is full, or refuses our login, does.
//!
//! A kept connection is asked first, which runs no statement. That connection may be dead or busy while the server is well, so
//! only a failed [knock](Purpose::knock) shows that the server is away. Logins are rare here, since they are the first thing to
//! become slow on a busy machine, and more of them would make that worse.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use pactum_timers::sdk::{PING_INTERVAL, PING_USUAL, READ_TIME_MAX};
use sqlx::{ConnectOptions, Connection as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Connections, Purpose};
use crate::resource::limits::prompt;
use crate::resource::pool::again_if_moved;
use crate::session::resource::HookError;

/// PostgreSQL's SQLSTATE while it starts, recovers or shuts down.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// A server whose logins are slow this often is busy, and not starting.
const LOGINS_MAX: u8 = 3;

/// `ENFILE` and `EMFILE`. That this machine has no descriptor left says nothing about the server.
const OUT_OF_FILES: [i32; 2] = [23, 24];

/// The pings of one address. Several databases there may share them.
#[derive(Debug, Default)]
pub(in crate::resource) struct Pings(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The latest result. It also answers the pings that began before this time.
    latest: Option<(Instant, Result<(), HookError>)>,
    /// The ping on a kept connection. It outlives a caller that gives up, so that a slow server does not cost the connection.
    kept: Option<AbortOnDropHandle<bool>>,
    /// After each loss of the connections, a login must show that the server is not restarting. This counts the tries left.
    logins_left: u8,
}

impl Pings {
    pub(in crate::resource) async fn ping<P: Purpose>(
        &self,
        connections: impl FnOnce() -> Connections<P>,
    ) -> Result<(), HookError> {
        let began = Instant::now();
        let mut state = self.0.lock().await;
        if let Some((_, result)) = state.latest.as_ref().filter(|(until, _)| began < *until) {
            return result.clone();
        }

        let result = state.ask(&connections()).await.or_else(|error| {
            let is_ours = error.raw_os_error().is_some_and(|code| OUT_OF_FILES.contains(&code));
            if is_ours { Ok(()) } else { Err(HookError::new(error.to_string())) }
        });
        if result.is_err() {
            state.logins_left = LOGINS_MAX;
        }
        let until = if result.is_ok() { Instant::now() + PING_INTERVAL.get() / 2 } else { Instant::now() };
        state.latest.insert((until, result)).1.clone()
    }
}

impl State {
    async fn ask<P: Purpose>(&mut self, connections: &Connections<P>) -> io::Result<()> {
        if self.kept.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let ping = || AbortOnDropHandle::new(tokio::spawn(ping_kept(connections.clone())));
            self.kept = connections.has_any().then(ping);
        }

        // After a failure, requests wait for this ping. So the kept connection gets no head start then.
        let has_failed = matches!(self.latest, Some((_, Err(_))));
        if !has_failed && timeout(PING_USUAL.get(), self.kept_answers()).await == Ok(true) {
            return Ok(());
        }
        let knock = || Box::pin(async { P::knock(&connections.options()).await });
        tokio::select! {
            biased;
            true = self.kept_answers() => return Ok(()),
            answer = again_if_moved(&connections.shared.pool, knock) => answer?,
        }

        // A server that is starting says so at once, before it asks for a password.
        if self.logins_left > 0 && (has_failed || self.kept.is_none()) {
            self.logins_left -= 1;
            if let Ok(answer) = timeout(PING_USUAL.get(), Box::pin(log_in(&*connections.options()))).await {
                self.logins_left = 0;
                return answer;
            }
        }
        Ok(())
    }

    async fn kept_answers(&mut self) -> bool {
        let Some(kept) = &mut self.kept else { return false };
        let has_answered = kept.await.unwrap_or(false);
        (self.kept, self.logins_left) = (None, LOGINS_MAX);
        has_answered
    }
}

/// A ping makes the pool neither grow nor keep a surplus connection, so it does not count as a use.
async fn ping_kept<P: Purpose>(connections: Connections<P>) -> bool {
    let shared = &connections.shared;
    let Ok(mut idle) = timeout(READ_TIME_MAX.get(), connections.returned()).await else { return false };

    // Callers wait a moment for this connection, as they do for one that is being made.
    let _arriving = shared.growing.try_acquire();
    if prompt(idle.session.connection.ping()).await.is_err() {
        connections.suspect();
        return false;
    }

    let all = &mut shared.lock().all;
    all.insert(all.partition_point(|other| other.since <= idle.since), idle);
    shared.returned.notify_one();
    true
}

/// Fails only if the server cannot be reached, or is starting.
pub(super) async fn log_in<O: ConnectOptions<Connection: Sized>>(options: &O) -> io::Result<()> {
    match options.connect().await {
        Ok(connection) => connection.close().await.or(Ok(())),
        // TLS reports a refused certificate as invalid data.
        Err(sqlx::Error::Io(error)) if error.kind() != ErrorKind::InvalidData => Err(error),
        Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| code == CANNOT_CONNECT_NOW) => {
            Err(io::Error::other(error.message()))
        }
        Err(_refused) => Ok(()),
    }
}

impl<P: Purpose> Connections<P> {
    /// The options of the next login.
    pub(in crate::resource) fn options(&self) -> Arc<super::Options<P>> {
        self.shared.pool.connect_options()
    }

    /// Whether some connection is open, idle or not.
    pub(in crate::resource) fn has_any(&self) -> bool {
        self.shared.count() > 0
    }
}
