//! A gateway inside a test's process, and what its clients do.

use std::net::SocketAddr;

use pactum::Pactum;
use pactum::observe::Observer;
use pactum_gateway::{Database, Gateway, Listener, Options};
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::net::TcpListener;

/// Starts a gateway on a free port.
///
/// # Errors
/// It does not start.
pub async fn start(
    pactum: &Pactum,
    databases: &[Database],
    observer: Observer,
) -> anyhow::Result<(Gateway, SocketAddr)> {
    let (gateway, listener) = start_unheard(pactum, databases, observer).await?;
    let address = listener.local_addr()?;
    gateway.listen(Listener::Tcp(listener));
    Ok((gateway, address))
}

/// The same for one database of either kind.
pub(crate) async fn start_for(
    pactum: &Pactum,
    (name, url): (&str, &str),
    observer: Observer,
) -> anyhow::Result<(Gateway, SocketAddr)> {
    let databases = [Database::new(name, url)?];
    if !Database::is_mysql(url) {
        return start(pactum, &databases, observer).await;
    }
    let (gateway, listener) = start_unheard(pactum, &databases, observer).await?;
    let address = listener.local_addr()?;
    gateway.listen_for(name, Listener::Tcp(listener), None);
    Ok((gateway, address))
}

async fn start_unheard(
    pactum: &Pactum,
    databases: &[Database],
    observer: Observer,
) -> anyhow::Result<(Gateway, TcpListener)> {
    let (mut options, listener) = (Options::default(), TcpListener::bind("127.0.0.1:0").await?);
    options.observer = observer;
    Ok((Gateway::start(pactum.clone(), databases.to_vec(), options).await?, listener))
}

/// How a client reaches a database through the gateway, with the login of `url`.
///
/// # Errors
/// The URL is invalid.
pub fn through(address: SocketAddr, name: &str, url: &str) -> sqlx::Result<PgConnectOptions> {
    Ok(url.parse::<PgConnectOptions>()?.host("127.0.0.1").port(address.port()).database(name))
}

/// Runs one of the calls.
pub(crate) async fn call(
    connection: &mut PgConnection,
    sql: &'static str,
    argument: &str,
) -> sqlx::Result<String> {
    sqlx::query_scalar(sql).bind(argument).fetch_one(connection).await
}

pub(crate) const BEGIN: &str = "SELECT pactum.begin($1::int)";
pub(crate) const JOIN: &str = "SELECT pactum.join($1)";
pub(crate) const INCLUDE: &str = "SELECT pactum.include($1)";

/// The SQLSTATE of an error of the server or the gateway.
pub(crate) fn sqlstate(error: &sqlx::Error) -> Option<String> {
    Some(error.as_database_error()?.code()?.into_owned())
}

/// Whether a root may have committed although its COMMIT has this error.
pub(crate) fn is_unknown(error: &sqlx::Error) -> bool {
    sqlstate(error).is_none_or(|code| code == "08007")
}
