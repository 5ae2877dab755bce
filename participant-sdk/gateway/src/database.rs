//! One database behind the gateway. `database/` has what differs between PostgreSQL and MySQL.

pub(crate) mod mysql;
pub(crate) mod postgres;

use pactum::__private::AnyProxied;
use pactum::Resource as _;
use pactum::participant::StartError;
use pactum_timers::gateway::FIRST_ANSWER_WITHIN;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::mysql::Mysql;
use self::postgres::Postgres;

/// A database that clients reach through the gateway. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Database {
    resource: AnyProxied,
    pub(crate) kind: Kind,
    /// Cancelled when the gateway no longer serves it.
    retired: CancellationToken,
    pub(crate) is_optional: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Postgres(Postgres),
    /// Also MariaDB.
    Mysql(Mysql),
}

/// A database cannot be used. The text never has its URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// Its name or its URL is invalid.
    #[error(transparent)]
    Invalid(#[from] StartError),
    /// Its TLS settings are.
    #[error("sslrootcert of database {name} cannot be used: {problem}")]
    Tls {
        /// The database.
        name: String,
        /// What is wrong.
        problem: String,
    },
    /// A new URL leads to another address or database.
    #[error("only the login of database {0} can change while it is served")]
    Moved(String),
}

impl Database {
    /// `name` is what clients give as the database, and the name of its resource. The login in `url` ends and recovers
    /// branches. Clients get neither that login nor its certificate. If `url` lists [several hosts](pactum::follow_primary),
    /// new connections lead to the primary. This does not wait for a connection.
    ///
    /// A URL that begins with `mysql://` or `mariadb://` needs [a listener of its own](crate::Gateway::listen_for).
    ///
    /// # Errors
    /// The name or the URL is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(name: &str, url: &str) -> Result<Self, DatabaseError> {
        let kind = if Self::is_mysql(url) {
            Kind::Mysql(Mysql::new(name, url)?)
        } else {
            Kind::Postgres(Postgres::new(name, url)?)
        };
        let resource = match &kind {
            Kind::Postgres(postgres) => postgres.resource().any(),
            Kind::Mysql(mysql) => mysql.resource.lent(),
        };
        Ok(Self { resource, kind, retired: CancellationToken::new(), is_optional: false })
    }

    /// Whether this is the URL of MySQL or MariaDB.
    pub fn is_mysql(url: &str) -> bool {
        ["mysql://", "mariadb://"].iter().any(|scheme| url.starts_with(scheme))
    }

    /// The port that the parameter `listen` of its URL asks for. Only MySQL and MariaDB have one.
    pub fn client_port(&self) -> Option<u16> {
        self.mysql().and_then(|mysql| mysql.client_port)
    }

    /// Why no client could connect at a listener with this TLS. One of MySQL has TLS on both sides of the gateway, or on neither.
    pub fn tls_conflict(&self, tls: Option<&crate::ClientTls>) -> Option<&'static str> {
        (!self.mysql()?.needs_tls() && tls?.is_required).then_some(
            "its clients must use TLS, so its server must too: add ssl-mode=required, or a stricter mode, to its URL",
        )
    }

    /// At PostgreSQL, prepares all branches as this role, which must be granted to the gateway's login and to those of its clients.
    #[must_use]
    pub fn branch_owner(mut self, role: &str) -> Self {
        if let Kind::Postgres(postgres) = &mut self.kind {
            postgres.set(|resource| resource.branch_owner(role));
        }
        self
    }

    /// Says that the PostgreSQL server with this system identifier is gone for good. Its unfinished branches end as *hazard*.
    #[must_use]
    pub fn replaces(mut self, system_identifier: u64) -> Self {
        if let Kind::Postgres(postgres) = &mut self.kind {
            postgres.set(|resource| resource.replaces(system_identifier));
        }
        self
    }

    /// Lets the gateway start and be ready without this database, if it can use another. One broken tenant then does not take the
    /// gateways of all others out of their balancer.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Uses the login in this URL for the gateway's next connections of its own.
    ///
    /// # Errors
    /// The URL is invalid, or has another server, database or `sslmode`. Nothing has changed.
    pub fn set_login(&self, url: &str) -> Result<(), DatabaseError> {
        match (&self.kind, Self::is_mysql(url)) {
            (Kind::Postgres(postgres), false) => postgres.set_login(url),
            (Kind::Mysql(mysql), true) => mysql.set_login(url),
            _ => Err(DatabaseError::Moved(self.name().to_owned())),
        }
    }

    /// Why it cannot be reached, if that may pass without a change of any setting.
    pub(crate) async fn why_down(&self) -> Option<String> {
        let asking = async {
            match &self.kind {
                Kind::Postgres(postgres) => postgres.why_down().await,
                Kind::Mysql(mysql) => mysql.why_down().await,
            }
        };
        timeout(FIRST_ANSWER_WITHIN.get(), asking)
            .await
            .unwrap_or_else(|_| Some(String::from("it does not answer")))
    }

    /// Closes the connections of its clients. Its name may now stand for another database.
    pub(crate) fn dismiss_clients(&self) {
        self.retired.cancel();
    }

    /// Returns when it is no longer served.
    pub(crate) fn retired(&self) -> impl Future<Output = ()> + use<> {
        // A token of its own, so that the sessions share no lock when they are polled.
        self.retired.child_token().cancelled_owned()
    }

    /// The name that clients use.
    pub fn name(&self) -> &str {
        self.resource.name().as_str()
    }

    pub(crate) fn resource(&self) -> &AnyProxied {
        &self.resource
    }

    pub(crate) fn postgres(&self) -> Option<&Postgres> {
        if let Kind::Postgres(postgres) = &self.kind { Some(postgres) } else { None }
    }

    pub(crate) fn mysql(&self) -> Option<&Mysql> {
        if let Kind::Mysql(mysql) = &self.kind { Some(mysql) } else { None }
    }
}
