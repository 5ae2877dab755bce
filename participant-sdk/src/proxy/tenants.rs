//! What the gateway does with its tenants. None of it is part of the SDK's interface.

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Gid};
use pactum_timers::sdk::{DIRECT_QUERY_TRUSTED, TIDY_PERIOD_MAX};

use super::AnyProxied;
use super::postgres::ProxiedResource;
use crate::participant::hook_error::HookError;
use crate::postgres::sessions::lock_waits::behind_prepared;
use crate::postgres::tenants::servers::Servers;
use crate::postgres::tenants::tenant::Tenant;
use crate::sql::database::SqlDatabase as _;

#[doc(hidden)]
impl ProxiedResource {
    /// The same resource, with what all kinds of database can do.
    pub fn any(&self) -> AnyProxied {
        AnyProxied(self.inner.clone())
    }

    /// Lets it share its server with the others of these. Call this after its settings.
    pub fn share(&self, servers: &Servers) {
        let inner = &self.inner;
        let phase_two = inner.phase_two().connections.clone();
        inner.tenant.get_or_init(|| {
            Tenant::new(
                servers,
                &inner.own.connect_options(),
                phase_two,
                inner.monitoring().clone(),
                inner.early.clone(),
            )
        });
    }

    /// Waits until its first check can begin at once, since that has a time limit.
    pub fn first_turn(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(tenant) = self.inner.tenant.get() else { return };
            let turn = tenant.turn(false).await;
            tenant.state().turn = turn;
        })
    }

    /// Whether the database's server has so many databases that they share one session for monitoring.
    pub fn is_one_of_many(&self) -> bool {
        self.inner.tenant.get().is_some_and(|tenant| tenant.is_one_of_many())
    }

    /// Tries its own login, if it is a database that is seldom queried directly and was not lately. A branch that joins next finds a
    /// session that can end it.
    pub fn try_login(&self) -> BoxFuture<'_, Result<(), HookError>> {
        Box::pin(async move {
            let Some(tenant) = self.inner.tenant.get().filter(|it| it.server().has_many()) else {
                return Ok(());
            };
            let is_recent =
                tenant.state().queried_at.is_some_and(|at| at.elapsed() < DIRECT_QUERY_TRUSTED.get());
            let has_session = tenant.phase_two.was_used_within(TIDY_PERIOD_MAX.get() / 2);
            if is_recent && has_session && tenant.home().is_some() {
                Ok(())
            } else {
                tenant.try_login().await
            }
        })
    }

    /// A client was refused for lack of room. A limit of this database or its login says nothing about the server.
    pub fn note_full(&self) {
        if let Some(tenant) = self.inner.tenant.get() {
            let is_limited = tenant.state().home.as_ref().is_some_and(|home| home.is_limited);
            if !is_limited {
                tenant.server().phase_two.note_full();
            }
        }
    }

    /// Call this before a client's login. At a full server, the sessions that end branches come first.
    pub fn give_way(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(tenant) = self.inner.tenant.get() {
                tenant.server().phase_two.give_way().await;
            }
        })
    }

    /// The server processes that wait for a lock of a prepared branch, each with that branch's transaction.
    pub fn waiting_for_prepared(&self) -> BoxFuture<'_, Vec<(i32, Gid)>> {
        Box::pin(async move {
            let listed = self.inner.availability().unless_down(behind_prepared(&self.inner)).await;
            listed.ok().and_then(Result::ok).unwrap_or_default()
        })
    }

    /// Makes the next scan query it directly, as after a new login.
    pub fn query_soon(&self) {
        if let Some(tenant) = self.inner.tenant.get() {
            tenant.state().place = "".into();
        }
    }

    /// Whether it is known to have no prepared branch of this cluster. An overview shows that also after its login was dropped.
    pub fn is_cleared<'a>(&'a self, cluster: &'a Cluster) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if let Some(tenant) = self.inner.tenant.get() {
                let place = tenant.place();
                let overview = tenant.server().overview().await;
                let state = tenant.state();
                if let (Some(overview), Some(home)) = (overview, &state.home)
                    && state.place == place
                    && overview.run == home.run
                    && !overview.prepared.contains(&home.database)
                {
                    return true;
                }
            }
            self.hooks().recover(cluster).await.is_ok_and(|found| found.is_empty())
        })
    }
}
