//! The hosts of the log's server: one, or several of which one is the primary.
//!
//! A URL lists several as in libpq: `postgres://user@h1:5432,h2:5433/database`. The first host that is the primary on
//! the latest known timeline is used. It may be read-only, whatever `target_session_attrs` says: decisions must stay readable.

use std::fmt;
use std::sync::Arc;

use pactum_guards::address::{HOSTS_MAX, one_each};
use pactum_guards::{hosts, parameters};
use sqlx::postgres::PgConnectOptions;

use super::address::connect_options;
use super::credentials::Credentials;
use crate::DecisionLogError;

/// The hosts of one log. Clones share the knowledge of the last primary.
#[derive(Clone)]
pub(super) struct Hosts {
    /// The URL of each host, and its options when it was first read.
    candidates: Vec<(String, PgConnectOptions)>,
    /// The name of the connections in `pg_stat_activity`.
    name: String,
    pub(super) credentials: Option<Credentials>,
    searches: Arc<hosts::Searches>,
}

/// Leaves out the options, which contain the password.
impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hosts({})", self.candidates.len())
    }
}

impl fmt::Display for Hosts {
    /// `host:port/database` of each.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places: Vec<String> = self.candidates.iter().map(|(_, options)| place(options)).collect();
        f.write_str(&places.join(","))
    }
}

/// `host:port/database`.
pub(super) fn place(options: &PgConnectOptions) -> String {
    let database = options.get_database().unwrap_or_else(|| options.get_username());
    format!("{}:{}/{database}", options.get_host(), options.get_port())
}

/// The options of each host in a URL that can be read. Does not warn of unknown parameters again.
pub(super) fn options_of_each(url: &str) -> Vec<PgConnectOptions> {
    one_each(&parameters::known(url).0).iter().filter_map(|url| connect_options(url).ok()).collect()
}

impl Hosts {
    /// Reads a URL. Does not connect.
    pub(super) fn from_url(url: &str) -> Result<Self, DecisionLogError> {
        let urls = one_each(url);
        if urls.len() > HOSTS_MAX {
            return Err(DecisionLogError::Refused {
                setting: "the log's URL",
                found: format!("{} hosts", urls.len()),
                remedy: "give at most 16",
            });
        }
        let parse = |url: String| match connect_options(&url) {
            Ok(options) => Ok((url, options)),
            Err(error) => Err(DecisionLogError::Database(error.into())),
        };
        let candidates = urls.into_iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { candidates, name: "pactum log".into(), credentials: None, searches: Arc::default() })
    }

    #[must_use]
    pub(super) fn called(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// The options for a new connection to one host. Its URL is read again, and with it PostgreSQL's password file.
    async fn current(&self, place: usize) -> Result<PgConnectOptions, DecisionLogError> {
        let (url, first) = &self.candidates[place];
        let mut options = options_of_each(url).pop().unwrap_or_else(|| first.clone());
        if let Some(credentials) = &self.credentials {
            options = credentials.current(options).await?;
        }
        Ok(options.application_name(&self.name))
    }

    /// Calls `connect` for one host after the other until one succeeds. If all fail, returns the most useful error: a
    /// refusal with a reason tells more than a closed port.
    pub(super) async fn first<T, F>(
        &self,
        connect: impl Fn(PgConnectOptions) -> F,
    ) -> Result<T, DecisionLogError>
    where
        F: Future<Output = Result<T, DecisionLogError>>,
    {
        let connect = &connect;
        let attempt = |place: usize| async move { connect(self.current(place).await?).await };
        hosts::first(self.candidates.len(), &self.searches, attempt, farther).await
    }

    /// Calls `look` for all hosts at once, and leaves out those that return `None`.
    pub(super) async fn each<T, F>(&self, look: impl Fn(PgConnectOptions) -> F) -> Vec<T>
    where
        F: Future<Output = Option<T>>,
    {
        let look = &look;
        let all = (0..self.candidates.len())
            .map(|place| async move { look(self.current(place).await.ok()?).await });
        futures::future::join_all(all).await.into_iter().flatten().collect()
    }

    pub(super) fn are_several(&self) -> bool {
        self.candidates.len() > 1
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
        let hosts = Hosts::from_url("postgres://u@h0,h1,h2/db").unwrap();
        let connect = async |options: PgConnectOptions| match options.get_host() {
            "h0" => std::future::pending().await,
            "h1" => Err(DecisionLogError::Database("closed".into())),
            host => Ok(host.to_owned()),
        };
        assert_eq!(hosts.first(&connect).await.unwrap(), "h2");
        // The next time h2 is tried first.
        let only_one =
            async |options: PgConnectOptions| Ok::<_, DecisionLogError>(options.get_host().to_owned());
        assert_eq!(hosts.first(&only_one).await.unwrap(), "h2");
    }
}
