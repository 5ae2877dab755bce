//! A bank's resource, and its work in each way. The banks' processes and the services have the same.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use pactum::observe::Observer;
use pactum::participant::ParticipantBuilder;
use pactum::resource::NoVote;
use pactum::{Context, Lease, MysqlResource, Pactum, PostgresResource, Statement};
use pactum_gateway::Gateway;
use pactum_proto::headers::{format_context, parse_enlisted};
use sqlx::{MySqlConnection, PgConnection, PgPool};

use super::client::{Local, Pool};
use crate::gateway;
use crate::gauntlet::arguments::RoleArguments;
use crate::gauntlet::ledger::{self, mariadb};
use crate::gauntlet::work::{Flaw, Way, Work};

const FROZEN: &str = "the account is frozen";
const FAILS: &str = "delete from missing";
const CHANGES_NO_ROW: &str = "update accounts set balance = 0 where id = -1";
const FAILS_AT_PREPARE: &str = "insert into once values (1), (1)";

/// A bank's resource. It has a one-shot operation for each of its ways, with the name of the way.
#[derive(Clone, Debug)]
pub(super) enum Teller {
    Postgres(PostgresResource, LostLease),
    Mariadb(MysqlResource),
    /// A pool whose connections lead through the gateway, which is a participant of its own.
    Gateway(Pool, Arc<Gateway>),
}

impl Teller {
    pub(super) async fn open(
        name: &str,
        url: &str,
        connections_max: u32,
        arguments: &RoleArguments,
    ) -> anyhow::Result<Self> {
        if url.starts_with("mysql") {
            let resource = MysqlResource::new(name, mariadb::pool(url, connections_max)?)?;
            return Ok(Self::Mariadb(resource.operation(Way::Mariadb.name(), |bank, payload| {
                Box::pin(async move { at_mariadb(bank, &read(&payload)?).await.map_err(|error| no(&error)) })
            })));
        }
        let has_standbys = arguments.standbys_min.is_some() && name == ledger::BANKS[0];
        let pool = if has_standbys {
            pactum::follow_primary(ledger::pool_options(connections_max), url).await?
        } else {
            ledger::pool(url, connections_max)?
        };
        let lease = LostLease::lose(pool.clone());
        let same = lease.clone();
        let resource = PostgresResource::new(name, pool)?
            .operation(Way::Connection.name(), |bank, payload| {
                Box::pin(async move { at_postgres(bank, &read(&payload)?).await.map_err(|error| no(&error)) })
            })
            .statements(Way::AtCommit.name(), move |payload| {
                statements(&read(payload)?, &same).map_err(|error| no(&error))
            });
        Ok(Self::Postgres(if has_standbys { resource.witnessed() } else { resource }, lease))
    }

    /// Starts a gateway for a bank, as soon as that answers.
    pub(super) async fn start_gateway(
        pactum: &Pactum,
        (name, url): (&str, &str),
        connections_max: u32,
        observer: &Observer,
    ) -> anyhow::Result<Self> {
        loop {
            match gateway::start_for(pactum, (name, url), observer.clone()).await {
                Ok((gateway, address)) => {
                    let pool = Pool::new(address, name, url, connections_max)?;
                    return Ok(Self::Gateway(pool, Arc::new(gateway)));
                }
                Err(error) => tracing::warn!(%error, "the gateway cannot start yet"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The violations that its gateway has seen.
    pub(super) fn violations(&self) -> u64 {
        if let Self::Gateway(_, gateway) = self { gateway.violations() } else { 0 }
    }

    /// Adds it to a participant.
    pub(super) fn join(&self, builder: ParticipantBuilder) -> ParticipantBuilder {
        match self {
            Self::Postgres(resource, _) => builder.resource(resource.clone()),
            Self::Mariadb(resource) => builder.resource(resource.clone()),
            Self::Gateway(..) => builder,
        }
    }

    /// Does the work in a branch of the context's transaction.
    pub(super) async fn work(&self, context: &Context, work: &Work) -> anyhow::Result<()> {
        match self {
            Self::Postgres(resource, lease) if work.way == Way::AtCommit => {
                Ok(resource.at_commit(context, statements(work, lease)?).await?)
            }
            Self::Postgres(resource, lease) => {
                let mut branch = resource.begin(context).await?;
                if work.flaw == Some(Flaw::LostLease) {
                    ledger::apply(&mut branch, &work.leg).await?;
                    drop(branch.check(lease.get()?).await);
                } else {
                    at_postgres(&mut branch, work).await?;
                }
                let enlisted = branch.enlist().await;
                // With a flaw the application goes on to commit, so that the refusal is up to Pactum.
                if work.flaw.is_some() { Ok(()) } else { Ok(enlisted?) }
            }
            Self::Mariadb(resource) => {
                let mut branch = resource.begin(context).await?;
                at_mariadb(&mut branch, work).await?;
                Ok(branch.enlist().await?)
            }
            Self::Gateway(pool, _) => {
                let mut local = pool.local().await?;
                let joined = local.join(&format_context(&context.id(), context.time_left())).await?;
                let record = |enlisted: &str| {
                    parse_enlisted(enlisted)
                        .map(|it| it.branches.into_iter().for_each(|it| context.record_enlisted(it)))
                };
                joined.as_deref().map(record).transpose()?;
                at_gateway(&mut local, work).await?;
                if joined.is_none() {
                    record(&local.finish("").await?)?;
                }
                let committed = local.commit().await;
                // As above.
                if work.flaw.is_some() { Ok(()) } else { Ok(committed?) }
            }
        }
    }
}

fn read(payload: &[u8]) -> Result<Work, NoVote> {
    let work = std::str::from_utf8(payload).ok().and_then(Work::parse);
    work.ok_or_else(|| NoVote::new("the payload is malformed"))
}

fn no(error: &anyhow::Error) -> NoVote {
    NoVote::new(format!("{error:#}"))
}

fn not_on_its_way<T>(work: &Work) -> anyhow::Result<T> {
    anyhow::bail!("this way cannot do {}", work.text())
}

pub(super) async fn at_gateway(local: &mut Local, work: &Work) -> anyhow::Result<()> {
    match local {
        Local::Postgres(local) => at_postgres(local, work).await,
        Local::Mariadb(xa) => at_mariadb(&mut xa.connection, work).await,
    }
}

async fn at_postgres(connection: &mut PgConnection, work: &Work) -> anyhow::Result<()> {
    ledger::apply(connection, &work.leg).await?;
    match work.flaw {
        None => {}
        Some(Flaw::Frozen) => anyhow::bail!(FROZEN),
        Some(Flaw::Error) => drop(sqlx::query(FAILS).execute(connection).await),
        Some(Flaw::Deferred) => sqlx::query(FAILS_AT_PREPARE).execute(connection).await.map(drop)?,
        Some(Flaw::WrongCount | Flaw::LostLease) => return not_on_its_way(work),
    }
    Ok(())
}

async fn at_mariadb(connection: &mut MySqlConnection, work: &Work) -> anyhow::Result<()> {
    mariadb::apply(connection, &work.leg).await?;
    match work.flaw {
        None => {}
        Some(Flaw::Frozen) => anyhow::bail!(FROZEN),
        // Here a transaction goes on after an error, so the program must return it.
        Some(Flaw::Error) => sqlx::query(FAILS).execute(connection).await.map(drop)?,
        Some(Flaw::WrongCount | Flaw::Deferred | Flaw::LostLease) => return not_on_its_way(work),
    }
    Ok(())
}

fn statements(work: &Work, lease: &LostLease) -> anyhow::Result<Vec<Statement>> {
    let flaw = match work.flaw {
        None => None,
        Some(Flaw::Error) => Some(Statement::new(FAILS)),
        Some(Flaw::WrongCount) => Some(Statement::new(CHANGES_NO_ROW).rows(1)),
        Some(Flaw::Deferred) => Some(Statement::new(FAILS_AT_PREPARE)),
        Some(Flaw::LostLease) => Some(Statement::check(lease.get()?)),
        Some(Flaw::Frozen) => return not_on_its_way(work),
    };
    Ok(std::iter::once(ledger::statement(&work.leg)).chain(flaw).collect())
}

/// A lease that another holder has taken over.
#[derive(Clone, Debug, Default)]
pub(super) struct LostLease(Arc<OnceLock<Lease>>);

impl LostLease {
    /// Takes a lease and loses it, as soon as the database answers.
    fn lose(pool: PgPool) -> Self {
        let lease = Self::default();
        let place = Arc::clone(&lease.0);
        tokio::spawn(async move {
            let name = uuid::Uuid::new_v4().to_string();
            let lost = take(&pool, &name).await;
            drop(take(&pool, &name).await);
            place.get_or_init(|| lost);
        });
        lease
    }

    fn get(&self) -> anyhow::Result<&Lease> {
        self.0.get().context("this process has lost no lease yet")
    }
}

async fn take(pool: &PgPool, name: &str) -> Lease {
    loop {
        if let Ok(Some(lease)) = Lease::acquire(pool, name, Duration::from_millis(1)).await {
            return lease;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
