//! The hosts of the log's server: one, or several of which one is the primary.
//!
//! A URL lists several as in libpq: `postgres://user@h1:5432,h2:5433/database`. A [`Survey`] chooses among
//! those that claim to be the primary. It may be read-only, whatever `target_session_attrs` says: decisions must stay readable.

use std::fmt;
use std::sync::Arc;

use pactum_guards::address::{Address, Host};
use pactum_guards::hosts;
use pactum_guards::survey::{Login, Survey};
use sqlx::postgres::PgConnectOptions;

use super::credentials::Credentials;
use crate::DecisionLogError;

/// The hosts of one log. Clones share the knowledge of the last primary.
#[derive(Clone)]
pub(crate) struct Hosts {
    address: Address,
    /// The name of the connections in `pg_stat_activity`.
    name: String,
    pub(crate) credentials: Option<Credentials>,
    searches: Arc<hosts::Searches>,
    /// Set while a log with several hosts is open.
    pub(crate) survey: Option<Arc<Survey>>,
}

/// Leaves out the options, which contain the password.
impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hosts({})", self.address.hosts().len())
    }
}

impl fmt::Display for Hosts {
    /// `host:port/database` of each.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places: Vec<String> =
            self.address.hosts().iter().map(|host| place(&self.address.options(host))).collect();
        f.write_str(&places.join(","))
    }
}

/// `host:port/database`.
pub(crate) fn place(options: &PgConnectOptions) -> String {
    let database = options.get_database().unwrap_or_else(|| options.get_username());
    format!("{}:{}/{database}", options.get_host(), options.get_port())
}

/// The options of each host in a URL that can be read.
pub(crate) fn options_of_each(url: &str) -> Vec<PgConnectOptions> {
    Address::parse(url).map_or_default(|it| it.hosts().iter().map(|host| it.options(host)).collect())
}

impl Hosts {
    /// Reads a URL. Does not connect.
    pub(crate) fn from_url(url: &str) -> Result<Self, DecisionLogError> {
        let address = Address::parse(url).map_err(|error| DecisionLogError::Database(error.into()))?;
        let name =
            address.options(&address.hosts()[0]).get_application_name().unwrap_or("pactum log").to_owned();
        Ok(Self { address, name, credentials: None, searches: Arc::default(), survey: None })
    }

    /// The survey of several hosts. If none runs, it is started.
    pub(crate) async fn survey(&self) -> Option<Arc<Survey>> {
        if self.survey.is_some() || self.address.hosts().len() == 1 {
            return self.survey.clone();
        }
        let hosts = Arc::new(self.clone());
        let login: Login = Arc::new(move |host| {
            let hosts = Arc::clone(&hosts);
            Box::pin(async move {
                hosts.current(&host).await.map_err(|error| sqlx::Error::Configuration(error.into()))
            })
        });
        let survey = Survey::start(self.address.hosts(), self.address.asks_for_read_write(), &login);
        survey.heard_all().await;
        Some(survey)
    }

    /// The options for a new connection to one host.
    async fn current(&self, host: &Host) -> Result<PgConnectOptions, DecisionLogError> {
        let mut options = self.address.options(host);
        if let Some(credentials) = &self.credentials {
            options = credentials.current(options).await?;
        }
        Ok(options.application_name(&self.name))
    }

    /// Calls `connect` for one host after the other until one succeeds. If all fail, returns the most useful error: a
    /// refusal with a reason tells more than a closed port.
    pub(crate) async fn first<T, F>(
        &self,
        connect: impl Fn(PgConnectOptions) -> F,
    ) -> Result<T, DecisionLogError>
    where
        F: Future<Output = Result<T, DecisionLogError>>,
    {
        self.address.warn();
        let (connect, survey, all) = (&connect, &self.survey().await, self.address.hosts());
        let attempt = |place: usize| async move {
            if survey.as_ref().is_some_and(|survey| survey.passes_over(place)) {
                let (setting, remedy) = (super::session::STANDBY, "another host is the primary");
                return Err(DecisionLogError::Refused {
                    setting,
                    found: format!("false at {}", all[place]),
                    remedy,
                });
            }
            connect(self.current(&all[place]).await?).await
        };
        hosts::first(all.len(), &self.searches, attempt, farther).await
    }
}

/// Chooses the error that is more useful to an operator.
fn farther(one: DecisionLogError, other: DecisionLogError) -> DecisionLogError {
    let is_standby = |error: &DecisionLogError| matches!(error, DecisionLogError::Refused { setting, .. } if *setting == super::session::STANDBY);
    // With several hosts it is normal that some are standbys.
    if is_standby(&other) || matches!(other, DecisionLogError::Database(_)) { one } else { other }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hung_host_delays_the_next_one_by_a_moment_only() {
        let hosts = Hosts::from_url("postgres://u@%2Fh0,%2Fh1,%2Fh2/db").unwrap();
        let connect = async |options: PgConnectOptions| match options.get_host() {
            "/h0" => std::future::pending().await,
            "/h1" => Err(DecisionLogError::Database("closed".into())),
            host => Ok(host.to_owned()),
        };
        assert_eq!(hosts.first(&connect).await.unwrap(), "/h2");
        // The next time h2 is tried first.
        let only_one =
            async |options: PgConnectOptions| Ok::<_, DecisionLogError>(options.get_host().to_owned());
        assert_eq!(hosts.first(&only_one).await.unwrap(), "/h2");
    }
}
