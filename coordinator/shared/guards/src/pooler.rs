//! Detects a connection pooler that gives a server session to another client after each transaction.
//!
//! With such a pooler, session settings do not hold for us and affect other clients. So this check runs before
//! anything is set. It opens two connections, and the second begins a transaction while the first is idle. If the
//! second gets the first one's server session, or the first gets another session at its next statement, the pooler
//! shares sessions.
//!
//! Under load the check can miss such a pooler by chance. So callers also compare the session when they use a
//! connection again.

use std::ops::RangeInclusive;
use std::pin::pin;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum_timers::guards::{POOLER_CHECK, POOLER_CONNECT, POOLER_ROUNDS};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection, PgConnection, Row as _};
use tokio::time::{Instant, timeout};

/// How often to compare the two sessions. A busy pooler passes about one round in four by chance. A distant server gets as
/// many rounds as fit into the time.
const ROUNDS: RangeInclusive<usize> = 3..=16;

/// Sends some statements, and asks in the same message which session of the server serves the connection.
pub type AskSession<C> = for<'a> fn(&'a mut C, &'static str) -> BoxFuture<'a, Result<String, sqlx::Error>>;

/// Asks MySQL for the session. Inside an expression, since a proxy may answer the plain question itself.
pub const MYSQL_SESSION: &str = "SELECT CONCAT('session ', CONNECTION_ID())";

/// The [`AskSession`] of PostgreSQL.
pub fn postgres_session<'a>(
    connection: &'a mut PgConnection,
    before: &'static str,
) -> BoxFuture<'a, Result<String, sqlx::Error>> {
    Box::pin(async move {
        let sql = AssertSqlSafe(format!("{before}SELECT pg_catalog.pg_backend_pid()::text"));
        sqlx::raw_sql(sql).fetch_all(connection).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
    })
}

/// Whether such a pooler was found. `false` also if the server refuses a second connection.
///
/// # Errors
/// The first connection or a statement failed, or there was [no answer in time](is_unanswered).
pub async fn shares_sessions<C: Connection>(
    options: &C::Options,
    ask: AskSession<C>,
) -> Result<bool, sqlx::Error> {
    shares_sessions_in(*ROUNDS.end(), options, ask).await
}

/// The same with at most this many rounds.
pub(crate) async fn shares_sessions_in<C: Connection>(
    rounds: usize,
    options: &C::Options,
    ask: AskSession<C>,
) -> Result<bool, sqlx::Error> {
    let options = options.clone().disable_statement_logging();
    // They hold nothing, so errors while closing do not matter.
    let close = |connection: C| connection.close().map(drop);
    in_time(Box::pin(compare(rounds, || options.connect(), ask, close))).await
}

/// The same for connections that are made and closed by these functions.
///
/// # Errors
/// The first connection or a statement failed.
pub async fn shares_sessions_of<
    C,
    Made: Future<Output = Result<C, sqlx::Error>>,
    Closed: Future<Output = ()>,
>(
    connect: impl Fn() -> Made,
    ask: AskSession<C>,
    close: impl Fn(C) -> Closed,
) -> Result<bool, sqlx::Error> {
    in_time(Box::pin(compare(*ROUNDS.end(), connect, ask, close))).await
}

async fn in_time(check: impl Future<Output = Result<bool, sqlx::Error>>) -> Result<bool, sqlx::Error> {
    let late = "the server did not answer in time, during the check for a pooler";
    let checked = timeout(POOLER_CHECK.get(), check).await;
    checked.unwrap_or_else(|_| Err(std::io::Error::new(std::io::ErrorKind::TimedOut, late).into()))
}

/// Whether the check has failed as it does behind a pooler whose sessions are all busy.
pub fn is_unanswered(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::TimedOut)
}

async fn compare<C, Made: Future<Output = Result<C, sqlx::Error>>, Closed: Future<Output = ()>>(
    rounds: usize,
    connect: impl Fn() -> Made,
    ask: AskSession<C>,
    close: impl Fn(C) -> Closed,
) -> Result<bool, sqlx::Error> {
    // A slow login says nothing about a pooler, so both logins may take the whole time of the check.
    let mut one = connect().await?;
    let session = ask(&mut one, "").await?;
    // The server may have no connection left. A later connection will report that.
    let Ok(mut other) = connect().await else {
        close(one).await;
        return Ok(false);
    };

    let mut second = pin!(async {
        // Without a transaction first, since a pooler in statement mode refuses them.
        ask(&mut other, "").await.map(|found| Some((other, found == session)))
    });
    let second = match timeout(POOLER_CONNECT.get(), &mut second).await {
        Ok(second) => second?,
        // The first connection overtakes the second only if it has kept its session.
        Err(_) if ask(&mut one, "").await? != session => return Ok(true),
        Err(_) => second.now_or_never().unwrap_or(Ok(None))?,
    };
    let Some((mut other, mut shares)) = second else { return Ok(false) };
    let began = Instant::now();
    for round in 0..rounds {
        if shares || round >= *ROUNDS.start() && began.elapsed() > POOLER_ROUNDS.get() {
            break;
        }
        shares = ask(&mut other, "BEGIN; ").await? == session || ask(&mut one, "").await? != session;
        ask(&mut other, "ROLLBACK; ").await?;
        // A pooler may hand out the session that was used last, as PgBouncer does. That is now the other connection's.
        // Without this question, both connections could get their former sessions in every round.
        shares = shares || ask(&mut one, "").await? != session;
    }
    futures::future::join(close(one), close(other)).await;
    Ok(shares)
}
