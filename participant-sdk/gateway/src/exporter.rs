//! Sessions of the gateway that export snapshots.
//!
//! A client can import a snapshot only while the exporting transaction is open. Under READ COMMITTED, one transaction exports a
//! new snapshot with each statement. So all calls of some seconds share one session, however many there are.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use pactum::BoxError;
use pactum_guards::session::{self, Pooler};
use pactum_timers::gateway::{EXPORT_ANSWER, SNAPSHOT_KEPT};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL application_name = 'pactum-snapshots'; \
     SET LOCAL idle_in_transaction_session_timeout = '1min'";

/// Knows the newest session on one database.
#[derive(Debug, Default)]
pub(crate) struct Exporters(Mutex<Weak<Exporter>>);

/// One session. It ends when it is dropped, or has failed.
pub(crate) struct Exporter {
    session: Mutex<Option<PgConnection>>,
    /// They are replaced when another host becomes the primary.
    options: Arc<PgConnectOptions>,
    began: Instant,
}

impl Exporters {
    pub(crate) async fn get(&self, options: Arc<PgConnectOptions>) -> Result<Arc<Exporter>, BoxError> {
        let mut newest = self.0.lock().await;
        if let Some(it) = newest
            .upgrade()
            .filter(|it| it.began.elapsed() < SNAPSHOT_KEPT.get() && Arc::ptr_eq(&it.options, &options))
            && it.run(|session| Box::pin(async { Ok(session.ping().await?) })).await.is_ok()
        {
            return Ok(it);
        }
        let session =
            Mutex::new(Some(timeout(EXPORT_ANSWER.get(), session::open(&options, Pooler::Refused)).await??));
        let exporter = Arc::new(Exporter { session, options, began: Instant::now() });
        exporter.run(|session| Box::pin(async { Ok(sqlx::raw_sql(BEGIN).execute(session).await?) })).await?;
        *newest = Arc::downgrade(&exporter);
        Ok(exporter)
    }
}

impl Exporter {
    /// Runs in a task, so that a caller that gives up does not break the session of the others.
    pub(crate) fn run<T, W>(self: &Arc<Self>, work: W) -> BoxFuture<'static, Result<T, BoxError>>
    where
        T: Send + 'static,
        W: FnOnce(&mut PgConnection) -> BoxFuture<'_, Result<T, BoxError>> + Send + 'static,
    {
        let this = Arc::clone(self);
        let task = tokio::spawn(async move {
            let mut place = this.session.lock().await;
            let mut session = place.take().ok_or("the gateway's connection has failed")?;
            let result = timeout(EXPORT_ANSWER.get(), work(&mut session)).await??;
            *place = Some(session);
            Ok(result)
        });
        Box::pin(async { task.await? })
    }

    /// Keeps its snapshots for the clients.
    pub(crate) async fn keep(self: Arc<Self>) {
        sleep(SNAPSHOT_KEPT.get()).await;
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let (Some(session), Ok(runtime)) =
            (self.session.get_mut().take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async { timeout(EXPORT_ANSWER.get(), session.close()).await });
        }
    }
}
