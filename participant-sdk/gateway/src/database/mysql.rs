//! A MySQL or MariaDB database behind the gateway, and the connections that its clients get.

use std::borrow::Cow;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use pactum::__private::is_down;
use pactum::participant::StartError;
use pactum::{MysqlResource, Resource as _};
use pactum_guards::tls::{Protection, mysql_verifies};
use pactum_timers::gateway::CONNECT_WITHIN;
use socket2::SockRef;
use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions, MySqlSslMode};
use sqlx::postgres::PgSslMode;
use sqlx::{ConnectOptions as _, Connection as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use url::Url;

use super::DatabaseError;
use crate::socket::{KEEPALIVE, UserTimeout};
use crate::tls::Tls;

/// The resource opens half as many connections to end branches. The pool itself stays empty.
const POOL_SIZE: u32 = 32;

/// The parameters of a URL that the gateway takes. Those of a client's driver belong into the client's URL.
const PARAMETERS: &str =
    "listen, ssl-mode, ssl-ca, ssl-cert, ssl-key, tcp_user_timeout, durable_storage and replaces";

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Mysql {
    pub(crate) resource: MysqlResource,
    pub(super) client_port: Option<u16>,
    /// For the connections of clients. `None` if the URL has turned TLS off.
    pub(crate) tls: Option<Tls>,
    pub(crate) user_timeout: UserTimeout,
    /// All of its URL but the login.
    place: Arc<str>,
    /// Held while an unfinished login is [closed](Self::close_unfinished).
    closing: Arc<Mutex<()>>,
}

/// What a URL says.
struct Address {
    options: MySqlConnectOptions,
    client_port: Option<u16>,
    authorities: Option<PathBuf>,
    is_durable: bool,
    replaced: Vec<String>,
    place: Arc<str>,
}

impl Address {
    /// The error repeats no part of the text, which may be a password.
    fn parse(text: &str) -> Result<Self, String> {
        let malformed = "write it like mysql://user:password@host/database?listen=7604, and in a user name or password @ as \
                         %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25";
        let before_query = text.split('?').next().unwrap_or_default();
        if before_query
            .rsplit('@')
            .next()
            .and_then(|rest| rest.split('/').next())
            .is_some_and(|host| host.contains(','))
        {
            return Err("several hosts need PostgreSQL. Give one address that leads to the primary".into());
        }
        let mut url = Url::parse(text).map_err(|_secret| malformed)?;
        let is_mode = |(key, _): &(Cow<'_, str>, _)| matches!(&**key, "ssl-mode" | "sslmode");
        if url.query_pairs().filter(is_mode).any(|(_, mode)| mode.parse::<MySqlSslMode>().is_err()) {
            return Err("ssl-mode must be disabled, preferred, required, verify_ca or verify_identity".into());
        }
        let options = MySqlConnectOptions::from_url(&url).map_err(|_secret| malformed)?;
        if !url.has_host()
            || url.fragment().is_some()
            || url.path().contains('@')
            || options.get_database().is_none()
        {
            return Err(malformed.into());
        }
        let verifies =
            mysql_verifies(text).map_err(|refused| format!("it is {refused}: {}", refused.remedy))?;
        let options = if verifies { options.ssl_mode(MySqlSslMode::VerifyIdentity) } else { options };

        let _has_host = (url.set_username(""), url.set_password(None));
        let place = url.as_str().into();
        let mut address = Self {
            options,
            client_port: None,
            authorities: None,
            is_durable: false,
            replaced: Vec::new(),
            place,
        };
        for (key, value) in url.query_pairs() {
            match &*key {
                "listen" => {
                    address.client_port = Some(value.parse().map_err(|_text| "listen must be a port")?);
                }
                "durable_storage" => {
                    address.is_durable =
                        value.parse().map_err(|_text| "durable_storage must be true or false")?;
                }
                "replaces" => address.replaced.push(value.into_owned()),
                "ssl-ca" | "sslca" => address.authorities = Some(value.into_owned().into()),
                "ssl-mode" | "sslmode" | "ssl-cert" | "sslcert" | "ssl-key" | "sslkey" => {}
                _ => return Err(format!("it has an unknown parameter. The gateway takes {PARAMETERS}")),
            }
        }
        Ok(address)
    }

    fn of(name: &str, url: &str) -> Result<Self, StartError> {
        let resource = name.parse()?;
        Self::parse(url).map_err(|problem| StartError::Check {
            resource,
            problem: format!("its URL is invalid: {problem}"),
        })
    }
}

impl Mysql {
    pub(super) fn new(name: &str, url: &str) -> Result<Self, DatabaseError> {
        let (user_timeout, url) = UserTimeout::take_from(url);
        let Address { options, client_port, authorities, is_durable, replaced, place } =
            Address::of(name, &url)?;
        let mode = match options.get_ssl_mode() {
            MySqlSslMode::Disabled => PgSslMode::Disable,
            MySqlSslMode::Preferred | MySqlSslMode::Required => PgSslMode::Require,
            MySqlSslMode::VerifyCa | MySqlSslMode::VerifyIdentity => PgSslMode::VerifyFull,
        };
        let tls = Tls::new(&Protection { mode, authorities }).map_err(|problem| StartError::Check {
            resource: name.parse().expect("the address has checked the name"),
            problem: format!("its ssl-ca cannot be used: {problem}"),
        })?;

        let pool = MySqlPoolOptions::new().max_connections(POOL_SIZE).connect_lazy_with(options);
        let resource = MysqlResource::new(name, pool).map_err(StartError::from)?;
        let resource = replaced.iter().fold(resource, |resource, replaced| resource.replaces(replaced));
        let resource = if is_durable { resource.durable_storage() } else { resource };
        Ok(Self { resource, client_port, tls, user_timeout, place, closing: Arc::default() })
    }

    pub(super) fn set_login(&self, url: &str) -> Result<(), DatabaseError> {
        let name = self.resource.name().as_str();
        let new = Address::of(name, &UserTimeout::take_from(url).1)?;
        if new.place != self.place {
            return Err(DatabaseError::Moved(name.to_owned()));
        }
        self.resource.own_pool().set_connect_options(new.options);
        Ok(())
    }

    fn options(&self) -> Arc<MySqlConnectOptions> {
        self.resource.own_pool().connect_options()
    }

    /// Whether its URL forbids connections without TLS.
    pub(crate) fn needs_tls(&self) -> bool {
        !matches!(self.options().get_ssl_mode(), MySqlSslMode::Disabled | MySqlSslMode::Preferred)
    }

    /// Without the brackets of an IPv6 address.
    pub(crate) fn host(&self) -> String {
        self.options().get_host().trim_matches(['[', ']']).to_owned()
    }

    /// Logs in once. Returns the error if that may pass without a change of any setting.
    pub(super) async fn why_down(&self) -> Option<String> {
        let tried = async { self.options().connect().await?.close().await };
        tried.await.err().filter(is_down).map(|error| error.to_string())
    }

    /// Closes a connection whose login has had no verdict.
    ///
    /// The server blocks a host after a hundred of these in a row, and all clients have the gateway's host. So they are closed one at a
    /// time, and each is followed by a login of the gateway, which resets that count.
    pub(crate) async fn close_unfinished(self, close: impl Future<Output = ()>) {
        let _turn = self.closing.lock().await;
        close.await;
        let _over = timeout(CONNECT_WITHIN.get(), self.why_down()).await;
    }

    /// Opens a connection whose greeting is not read yet.
    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        let connecting = TcpStream::connect((self.host(), self.options().get_port()));
        let socket = timeout(CONNECT_WITHIN.get(), connecting).await??;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
        self.user_timeout.apply(&socket)?;
        Ok(socket)
    }
}
