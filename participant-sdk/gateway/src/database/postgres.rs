//! A PostgreSQL database behind the gateway, and the connections that its clients get.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use pactum::__private::ProxiedResource;
use pactum::Resource as _;
use pactum::participant::StartError;
use pactum_guards::address::Address;
use pactum_guards::session::{self, Pooler};
use pactum_guards::survey::is_down;
use pactum_guards::tls::Protection;
use pactum_timers::gateway::{CANCEL_WITHIN, CONNECT_WITHIN, FIRST_ANSWER_WITHIN};
use socket2::SockRef;
use sqlx::Connection as _;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::DatabaseError;
use crate::cancellable::Signals;
use crate::protocol::message::Encryption;
use crate::protocol::wire;
use crate::socket::{KEEPALIVE, Socket, UserTimeout};
use crate::tls::Tls;
use crate::vanished::Processes;

/// The codes of two first messages.
pub(crate) const CANCEL_REQUEST: i32 = 80_877_102;
pub(crate) const SSL_REQUEST: i32 = 80_877_103;

const HAS_PREPARED: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts \
        WHERE database = coalesce($1, current_database()::text) AND starts_with(gid, $2)) \
    WHERE NOT pg_catalog.pg_is_in_recovery()";

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Postgres {
    resource: ProxiedResource,
    tls: Option<Tls>,
    address: Arc<Address>,
    /// For both connections of each client's session.
    pub(crate) user_timeout: UserTimeout,
    pub(crate) processes: Arc<Processes>,
}

impl Postgres {
    pub(super) fn new(name: &str, url: &str) -> Result<Self, DatabaseError> {
        let (user_timeout, rest) = UserTimeout::take_from(url);
        let url = rest.as_str();
        let resource = ProxiedResource::new(name, url)?;
        let tls = Protection::of(url)
            .map_err(|refused| refused.to_string())
            .and_then(|protection| Tls::new(&protection))
            .map_err(|problem| DatabaseError::Tls { name: name.to_owned(), problem })?;
        Ok(Self {
            address: Arc::new(parse(&resource, url)?),
            resource,
            tls,
            user_timeout,
            processes: Arc::default(),
        })
    }

    /// Changes a setting of its resource.
    pub(super) fn set(&mut self, change: impl FnOnce(ProxiedResource) -> ProxiedResource) {
        self.resource = change(self.resource.clone());
    }

    pub(super) fn set_login(&self, url: &str) -> Result<(), DatabaseError> {
        let (_, url) = UserTimeout::take_from(url);
        let (new, now) = (parse(&self.resource, &url)?, self.options());
        let place = |address: &Address, options: &PgConnectOptions| {
            let mode = std::mem::discriminant(&options.get_ssl_mode());
            (address.hosts().to_vec(), address.asks_for_read_write(), name_at_server(options), mode)
        };
        let login = new.hosts().iter().find(|host| host.is_in(&now)).map(|host| new.options(host));
        let login = login.filter(|login| place(&new, login) == place(&self.address, &now));
        self.resource
            .own_pool()
            .set_connect_options(login.ok_or_else(|| DatabaseError::Moved(self.name().to_owned()))?);
        self.resource.query_soon();
        Ok(())
    }

    /// Logs in once. Returns the error if that may pass without a change of any setting.
    pub(super) async fn why_down(&self) -> Option<String> {
        let follower = self.resource.follower();
        let connecting = async {
            follower.found().await?;
            session::open(&self.options(), Pooler::Tolerated).await?.close().await
        };
        let tried = connecting.await;
        let is_refused = follower.survey().is_some_and(|survey| survey.is_refused());
        tried.err().filter(|error| is_down(error) && !is_refused).map(|error| error.to_string())
    }

    /// Whether its server says that it does not exist. A database with prepared branches can be neither dropped nor renamed.
    pub(crate) async fn is_dropped(&self) -> bool {
        let options = self.options();
        let tried = timeout(FIRST_ANSWER_WITHIN.get(), session::open(&options, Pooler::Tolerated)).await;
        matches!(tried, Ok(Err(sqlx::Error::Database(error))) if error.code().as_deref() == Some("3D000"))
    }

    /// Whether it has prepared transactions with this prefix, or whether the `other` database of its server has.
    pub(crate) async fn has_prepared(&self, other: Option<&Self>, prefix: &str) -> sqlx::Result<bool> {
        let asking = async {
            let mut session = session::open(&self.options(), Pooler::Tolerated).await?;
            let query = sqlx::query_scalar::<_, bool>(HAS_PREPARED)
                .bind(other.map(Self::name_at_server))
                .bind(prefix);
            let answer = query.fetch_one(&mut session).await;
            drop(session.close().await);
            answer
        };
        timeout(FIRST_ANSWER_WITHIN.get(), Box::pin(asking)).await.map_err(io::Error::from)?
    }

    /// Returns when another host has become the primary. The former one may go on running.
    pub(crate) async fn left(&self, server: &Server) {
        match self.resource.follower().survey() {
            Some(survey) => survey.left(&server.options).await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.resource.name().as_str()
    }

    pub(crate) fn resource(&self) -> &ProxiedResource {
        &self.resource
    }

    pub(crate) fn name_at_server(&self) -> String {
        name_at_server(&self.options())
    }

    pub(crate) fn options(&self) -> Arc<PgConnectOptions> {
        self.resource.own_pool().connect_options()
    }

    /// The server that new sessions get.
    pub(crate) fn server(&self) -> Server {
        let options = self.options();
        let hostaddr =
            self.address.hosts().iter().find(|host| host.is_in(&options)).and_then(|host| host.hostaddr);
        Server { options, tls: self.tls.clone(), hostaddr, user_timeout: self.user_timeout }
    }

    /// Whether a session may stay on a server that has reported this parameter at its login. Of several hosts, the last
    /// known primary may have become a standby, and a client would keep that connection.
    pub(crate) fn accepts(&self, parameter: &[u8]) -> bool {
        self.resource.hosts().is_none() || parameter != b"in_hot_standby\0on\0"
    }
}

fn parse(resource: &ProxiedResource, url: &str) -> Result<Address, StartError> {
    let invalid = |error| StartError::Check {
        resource: resource.name().clone(),
        problem: format!("its URL is invalid: {error}"),
    };
    Address::parse(url).inspect(Address::warn).map_err(invalid)
}

fn name_at_server(options: &PgConnectOptions) -> String {
    options.get_database().unwrap_or(options.get_username()).to_owned()
}

/// One host of a database.
#[derive(Clone)]
pub(crate) struct Server {
    options: Arc<PgConnectOptions>,
    tls: Option<Tls>,
    hostaddr: Option<IpAddr>,
    user_timeout: UserTimeout,
}

impl Server {
    pub(crate) fn address(&self) -> (String, Option<IpAddr>, u16) {
        (self.options.get_host().to_owned(), self.hostaddr, self.options.get_port())
    }

    /// Opens a connection on which nothing was said yet, except for TLS.
    pub(crate) async fn connect(&self) -> io::Result<Box<dyn Socket>> {
        timeout(CONNECT_WITHIN.get(), Box::pin(self.connect_now())).await?
    }

    async fn connect_now(&self) -> io::Result<Box<dyn Socket>> {
        let options = &self.options;
        let (host, port) = (options.get_host(), options.get_port());
        if host.starts_with('/') {
            return Ok(Box::new(UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?));
        }
        let mut socket = match self.hostaddr {
            Some(address) => TcpStream::connect((address, port)).await?,
            None => TcpStream::connect((host, port)).await?,
        };
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
        self.user_timeout.apply(&socket)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        socket.write_all([8, SSL_REQUEST].map(i32::to_be_bytes).as_flattened()).await?;
        match socket.read_u8().await?.into() {
            Encryption::Accepted => Ok(Box::new(tls.connect(host, socket).await?)),
            Encryption::Declined if matches!(options.get_ssl_mode(), PgSslMode::Prefer) => {
                Ok(Box::new(socket))
            }
            Encryption::Declined | Encryption::Other(_) => {
                Err(io::Error::other("the server has no TLS, and sslmode requires it"))
            }
        }
    }
}

/// Cancels the running statement of one session.
#[derive(Clone)]
pub(crate) struct Cancel {
    database: Postgres,
    server: Server,
    request: Arc<[u8]>,
    pub(crate) signals: Signals,
}

impl Cancel {
    /// `key` is what the server gave the session.
    pub(crate) fn new(database: &Postgres, server: Server, key: &[u8]) -> Self {
        let head = [wire::length(8 + key.len()), CANCEL_REQUEST].map(i32::to_be_bytes);
        Self {
            database: database.clone(),
            server,
            request: [head.as_flattened(), key].concat().into(),
            signals: Signals::default(),
        }
    }

    pub(crate) fn is_at(&self, database: &str) -> bool {
        self.database.name() == database
    }

    /// Returns when the server has signalled the session, which it shows by closing the connection.
    pub(crate) async fn send(&self) {
        let sending = async {
            let mut server = self.server.connect().await?;
            server.write_all(&self.request).await?;
            server.flush().await?;
            drop(server.read_u8().await);
            io::Result::Ok(())
        };
        if let Err(error) =
            timeout(CANCEL_WITHIN.get(), sending).await.unwrap_or_else(|late| Err(late.into()))
        {
            tracing::debug!(database = self.database.name(), %error, "a statement could not be cancelled");
        }
    }
}

impl std::fmt::Debug for Cancel {
    /// The key is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cancel").finish_non_exhaustive()
    }
}
