//! Asks whether a database's server answers at all. A server that is full, or refuses our login, does.
//!
//! A kept connection is asked first, which runs no statement. That connection may be dead or busy while the server is well, so
//! only a failed login shows that the server is away.

use std::io::ErrorKind;
use std::sync::Arc;

use pactum_timers::sdk::{PING_AFTER_REFUSAL, PING_INTERVAL, PING_USUAL, READ_TIME_MAX};
use sqlx::{ConnectOptions as _, Connection as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{Connections, Purpose};
use crate::resource::limits::prompt;
use crate::resource::pool::again_if_moved;
use crate::session::resource::HookError;

/// PostgreSQL's SQLSTATE while it starts, recovers or shuts down.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// The pings of one address. Several databases there may share them.
#[derive(Debug, Default)]
pub(in crate::resource) struct Pings(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The latest result. It also answers the pings that began before this time.
    latest: Option<(Instant, Result<(), HookError>)>,
    /// The ping on a kept connection. It outlives a caller that gives up, so that a slow server does not cost the connection.
    kept: Option<AbortOnDropHandle<bool>>,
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

        let answer = state.ask(&connections()).await;
        let until = match answer {
            Ok(Answer::Welcome) => Instant::now() + PING_INTERVAL.get() / 2,
            Ok(Answer::Refusal) => Instant::now() + PING_AFTER_REFUSAL.get(),
            Err(_) => Instant::now(),
        };
        state.latest.insert((until, answer.map(drop))).1.clone()
    }
}

enum Answer {
    Welcome,
    Refusal,
}

impl State {
    async fn ask<P: Purpose>(&mut self, connections: &Connections<P>) -> Result<Answer, HookError> {
        if self.kept.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
            self.kept = Some(AbortOnDropHandle::new(tokio::spawn(ping_kept(connections.clone()))));
        }

        // sqlx repeats a refused login for seconds, so after a failure the kept connection gets no head start.
        let has_failed = matches!(self.latest, Some((_, Err(_))));
        if !has_failed && timeout(PING_USUAL.get(), self.kept_answers()).await == Ok(true) {
            return Ok(Answer::Welcome);
        }
        let pool = &connections.shared.pool;
        tokio::select! {
            biased;
            true = self.kept_answers() => Ok(Answer::Welcome),
            answer = again_if_moved(pool, || Box::pin(log_in(connections))) => answer,
        }
    }

    async fn kept_answers(&mut self) -> bool {
        let Some(kept) = &mut self.kept else { return false };
        let has_answered = kept.await.unwrap_or(false);
        self.kept = None;
        has_answered
    }
}

/// A ping makes the pool neither grow nor keep a surplus connection, so it does not count as a use.
async fn ping_kept<P: Purpose>(connections: Connections<P>) -> bool {
    if !connections.has_any() {
        return connections.acquire().await.is_ok();
    }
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

async fn log_in<P: Purpose>(connections: &Connections<P>) -> Result<Answer, HookError> {
    let options = connections.options();
    let error = match options.connect().await {
        Ok(connection) => {
            connection.close().await.ok();
            return Ok(Answer::Welcome);
        }
        Err(error) => error,
    };

    // TLS reports a refused certificate as invalid data.
    let is_unreached = matches!(&error, sqlx::Error::Io(cause) if cause.kind() != ErrorKind::InvalidData);
    let is_starting = error
        .as_database_error()
        .and_then(sqlx::error::DatabaseError::code)
        .is_some_and(|code| code == CANNOT_CONNECT_NOW);
    if is_unreached || is_starting {
        Err(connections.purpose().no_connection(&error, &options))
    } else {
        Ok(Answer::Refusal)
    }
}

impl<P: Purpose> Connections<P> {
    /// The options of the next login.
    pub(in crate::resource) fn options(&self) -> Arc<super::Options<P>> {
        self.shared.pool.connect_options()
    }

    /// Whether a ping needs no login: some connection is open, idle or not.
    pub(in crate::resource) fn has_any(&self) -> bool {
        self.shared.count() > 0
    }
}
