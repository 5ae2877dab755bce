//! Pings a database server to find out whether it is reachable. A server counts as reachable even if it has no free
//! connection or refuses our login, because it has answered.
//!
//! The ping first tries an idle connection of the pool, without running a statement. That connection may be dead or
//! busy while the server is healthy, so its failure proves nothing. The server counts as down only if a
//! [ping](SessionSetup::ping) fails too: a new connection that waits for the server's first answer and does not log in.
//! Pings rarely log in, because logins are the first thing to become slow on a busy machine, and more of them would
//! make that worse.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use pactum_timers::sdk::{PING_INTERVAL, PING_USUAL, READ_TIME_MAX};
use sqlx::{ConnectOptions, Connection as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Connections, SessionSetup};
use crate::participant::hook_error::HookError;
use crate::sql::limits::prompt;
use crate::sql::pool::again_if_moved;

/// PostgreSQL's SQLSTATE while it starts, recovers or shuts down.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// How many pings may also try a login, to find out whether the server is restarting. If all of these logins are slow,
/// the server is taken to be busy, since a server that is starting refuses a login at once.
const LOGINS_MAX: u8 = 3;

/// The error numbers `ENFILE` and `EMFILE`. They mean that this machine has run out of file descriptors, which says
/// nothing about the server.
const OUT_OF_FILES: [i32; 2] = [23, 24];

/// The state of the pings to one server address. All databases at that address may share it.
#[derive(Debug, Default)]
pub(crate) struct Pings(Mutex<PingState>);

#[derive(Debug, Default)]
struct PingState {
    /// The time until which the latest result is valid, and that result. A ping that began before this time returns the
    /// result without contacting the server.
    latest: Option<(Instant, Result<(), HookError>)>,
    /// The task that pings an idle connection of the pool. The task keeps running if its caller times out, because
    /// cancelling it would close the connection although the server may only be slow.
    kept: Option<AbortOnDropHandle<bool>>,
    /// How many more logins may be tried. When the pool has lost its connections, a login checks that the server is not
    /// restarting, which a ping cannot tell.
    logins_left: u8,
}

impl Pings {
    pub(crate) async fn ping<P: SessionSetup>(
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

impl PingState {
    async fn ask<P: SessionSetup>(&mut self, connections: &Connections<P>) -> io::Result<()> {
        if self.kept.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            let ping = || AbortOnDropHandle::new(tokio::spawn(ping_kept(connections.clone())));
            self.kept = connections.has_any().then(ping);
        }

        // Normally the idle connection gets some time to answer before we also ping. After a failed ping we ping at
        // once, because requests are waiting to learn whether the server is back.
        let has_failed = matches!(self.latest, Some((_, Err(_))));
        if !has_failed && timeout(PING_USUAL.get(), self.kept_answers()).await == Ok(true) {
            return Ok(());
        }

        let ping = || Box::pin(async { P::ping(&connections.options()).await });
        tokio::select! {
            biased;
            true = self.kept_answers() => return Ok(()),
            answer = again_if_moved(&connections.shared.pool, ping) => answer?,
        }

        // A server that is starting answers a ping, but refuses a login at once, before it asks for a password.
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

/// Pings an idle connection of the pool, and returns whether it answered. The connection keeps its idle time, so pings
/// neither grow the pool nor keep a surplus connection from being closed.
async fn ping_kept<P: SessionSetup>(connections: Connections<P>) -> bool {
    let shared = &connections.shared;
    let Ok(mut idle) = timeout(READ_TIME_MAX.get(), connections.returned()).await else { return false };

    // Hold the permit for opening a connection while this one is out of the pool. A caller that needs a connection then
    // believes that one is being opened, and waits briefly for it instead of opening another.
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

/// Logs in and disconnects. Fails only if the server cannot be reached or is starting: a refused login counts as an
/// answer.
pub(super) async fn log_in<O: ConnectOptions<Connection: Sized>>(options: &O) -> io::Result<()> {
    match options.connect().await {
        Ok(connection) => connection.close().await.or(Ok(())),
        // Any I/O error means that the server is unreachable, except `InvalidData`, with which the TLS library reports
        // a rejected certificate.
        Err(sqlx::Error::Io(error)) if error.kind() != ErrorKind::InvalidData => Err(error),
        Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| code == CANNOT_CONNECT_NOW) => {
            Err(io::Error::other(error.message()))
        }
        Err(_refused) => Ok(()),
    }
}

impl<P: SessionSetup> Connections<P> {
    /// The connection options that the next login will use.
    pub(crate) fn options(&self) -> Arc<super::Options<P>> {
        self.shared.pool.connect_options()
    }

    /// Whether the pool has at least one open connection, idle or in use.
    pub(crate) fn has_any(&self) -> bool {
        self.shared.count() > 0
    }
}
