//! Credentials that may change while a coordinator runs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum_timers::log::CREDENTIALS_WAIT;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;

use super::hosts::{options_of_each, place};
use crate::DecisionLogError;
use crate::log_url::LogUrl;

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type Current =
    dyn Fn(PgConnectOptions) -> BoxFuture<'static, Result<PgConnectOptions, BoxError>> + Send + Sync;

/// Supplies the current user and password of a log in PostgreSQL. It is asked before each new connection.
#[derive(Clone)]
pub struct Credentials(Arc<Current>);

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// `current` gets the options of one host in the log's URL, and returns those to connect with. They must lead to the
    /// same database. If it fails or takes more than 5 s, this attempt to connect fails, and the error is logged.
    ///
    /// ```
    /// # use pactum_log::postgres::Credentials;
    /// # async fn password_from_vault() -> std::io::Result<String> { Ok(String::new()) }
    /// let credentials = Credentials::new(|options| async move { Ok(options.password(&password_from_vault().await?)) });
    /// ```
    pub fn new<F>(current: impl Fn(PgConnectOptions) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<PgConnectOptions, BoxError>> + Send + 'static,
    {
        Self(Arc::new(move |options| current(options).boxed()))
    }

    /// `read` returns the log's current URL, for example from a file, and may block. Each server gets the options of the
    /// address with its host, port and database. While there is no such address, it keeps the last ones.
    pub fn from_url(read: impl Fn() -> Option<LogUrl> + Send + Sync + 'static) -> Self {
        let key = |options: &PgConnectOptions| (place(options), options.get_socket().cloned());
        let last: Mutex<BTreeMap<(String, Option<PathBuf>), PgConnectOptions>> = Mutex::default();
        let current = Arc::new(move |options: PgConnectOptions| {
            let url = read();
            let urls = url.iter().flat_map(|url| url.reveal().split_whitespace());
            let mut last = last.lock();
            last.extend(urls.flat_map(options_of_each).map(|found| (key(&found), found)));
            last.get(&key(&options)).cloned().unwrap_or(options)
        });
        Self::new(move |options| {
            let current = Arc::clone(&current);
            async move { Ok(tokio::task::spawn_blocking(move || current(options)).await?) }
        })
    }

    pub(crate) async fn current(
        &self,
        options: PgConnectOptions,
    ) -> Result<PgConnectOptions, DecisionLogError> {
        let problem = match tokio::time::timeout(CREDENTIALS_WAIT.get(), (self.0)(options)).await {
            // See `connect_options`.
            Ok(Ok(options)) => return Ok(options.extra_float_digits(None)),
            Ok(Err(error)) => crate::causes::chain(&*error),
            Err(_elapsed) => format!("they did not come within {:?}", CREDENTIALS_WAIT.get()),
        };
        Err(DecisionLogError::Database(format!("the log's credentials are not available: {problem}").into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::connect_options;

    #[tokio::test]
    async fn each_server_keeps_the_last_options_of_its_own_address() {
        let text = Arc::new(Mutex::new(None));
        let credentials = Credentials::from_url({
            let text = Arc::clone(&text);
            move || text.lock().map(LogUrl::new)
        });
        for (now, user) in [
            (None, "first"),
            (Some("postgres://other@a/log postgres://second@c,b/log"), "second"),
            (None, "second"),
            (Some("postgres://thi"), "second"),
            (Some("postgres://other@b/another"), "second"),
            (Some("postgres://plain@b/log?connect_timeout=5?sslmode=require"), "second"),
            (Some("postgres://third@b/log"), "third"),
        ] {
            *text.lock() = now;
            let options =
                credentials.current(connect_options("postgres://first@b/log").unwrap()).await.unwrap();
            assert_eq!((options.get_username(), options.get_host()), (user, "b"), "{now:?}");
        }
    }
}
