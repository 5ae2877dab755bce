//! Whether the gateway's own login reaches a database. Clients have other connections, so they could prepare branches that
//! the gateway cannot end.

use std::time::Duration;

use pactum::resource::OtherCluster;
use pactum::{Cluster, Resource as _};
use pactum_timers::gateway::{LOOK_EVERY, LOOK_WITHIN};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::database::Database;
use crate::database::postgres::Postgres;

/// What the last look at a database has found.
#[derive(Debug, Default)]
pub(crate) struct Watch(Mutex<Found>);

#[derive(Debug, Default)]
struct Found {
    failure: Option<(Cluster, String)>,
    /// The other clusters whose branches had been prepared for a while.
    others: Vec<Cluster>,
    /// Since when the logins of clients have not reached the server.
    away_since: Option<Instant>,
}

fn cannot_use(name: &str, why: &str) -> String {
    format!("the gateway's own login cannot use {name}: {why}")
}

impl Watch {
    /// Why the last look has failed.
    pub(crate) fn problem(&self) -> Option<String> {
        self.0.lock().failure.as_ref().map(|(_, problem)| problem.clone())
    }

    /// Why the gateway could not end a branch that began now. An earlier failure is checked again.
    pub(crate) async fn problem_now(&self, database: &Database) -> Option<String> {
        // On a server with many databases, a look goes through the session of any one of them, and can fail because of
        // that neighbour. So only this database's own login decides.
        if let Some(tenant) = database.postgres().map(Postgres::resource).filter(|it| it.is_one_of_many()) {
            let error = tenant.try_login().await.err()?;
            return Some(cannot_use(database.name(), &error.to_string()));
        }

        let (cluster, _) = self.0.lock().failure.clone()?;
        self.look(database, &cluster).await;
        self.problem()
    }

    /// Notes whether a client's login has found the server away. If so, returns for how long all logins have.
    pub(crate) fn note_login(&self, is_away: bool) -> Option<Duration> {
        let since = &mut self.0.lock().away_since;
        *since = is_away.then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| since.elapsed())
    }

    pub(crate) async fn look(&self, database: &Database, cluster: &Cluster) {
        let (name, listing) = (database.name(), database.resource().examine_all(cluster, 0));
        let why = match timeout(LOOK_WITHIN.get(), listing).await {
            Ok(Ok(listed)) => return self.reached(name, listed.others),
            Ok(Err(error)) => error.to_string(),
            Err(_) => String::from("it does not answer"),
        };
        let problem = cannot_use(name, &why);
        if self.0.lock().failure.replace((cluster.clone(), problem.clone())).is_none() {
            tracing::warn!(problem, "no transaction can join");
        }
    }

    fn reached(&self, database: &str, mut others: Vec<OtherCluster>) {
        let mut found = self.0.lock();
        if found.failure.take().is_some() {
            tracing::info!(database, "the gateway's own login works again");
        }
        others.retain(|other| other.oldest >= LOOK_EVERY.get());
        for other in others.iter().filter(|other| !found.others.contains(&other.cluster)) {
            tracing::warn!(
                database,
                cluster = %other.cluster,
                branches = other.count,
                "branches of another decision log hold locks: only a gateway or service on that log can end them"
            );
        }
        found.others = others.into_iter().map(|other| other.cluster).collect();
    }
}
