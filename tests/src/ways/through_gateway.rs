//! The service of the way *gateway*: ordinary pools of sqlx, and no SDK. The gateway runs in the same process.
//!
//! The database of a program's first part is the root. All parts of one database share its transaction.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use pactum::Pactum;
use pactum::observe::Observer;
use pactum_gateway::{Database, Gateway};
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection as _, PgPool, PgTransaction};

use super::program::{Answer, End, Program};
use super::session::Session;
use super::way::NAMES;
use crate::gateway::{self, BEGIN, INCLUDE, JOIN, call, is_unknown, sqlstate};

/// How often a transaction is run that ends with SQLSTATE 40001.
const RUNS_MAX: usize = 20;

/// A pool must notice by itself that a firewall has dropped a connection.
const PING_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Service {
    _gateway: Gateway,
    address: SocketAddr,
    databases: Vec<Database>,
    pools: Vec<PgPool>,
}

impl Service {
    pub(super) async fn start(pactum: &Pactum, urls: &[String]) -> anyhow::Result<Self> {
        let databases = NAMES
            .iter()
            .zip(urls)
            .map(|(name, url)| Database::new(name, url))
            .collect::<Result<Vec<_>, _>>()?;
        let (gateway, address) = gateway::start(pactum, &databases, Observer::default()).await?;
        let pool = |place: usize| {
            let options = PgPoolOptions::new().test_before_acquire(false).before_acquire(|connection, _| {
                Box::pin(async {
                    Ok(matches!(tokio::time::timeout(PING_WITHIN, connection.ping()).await, Ok(Ok(()))))
                })
            });
            gateway::through(address, NAMES[place], &urls[place])
                .map(|through| options.connect_lazy_with(through))
        };
        Ok(Self {
            _gateway: gateway,
            address,
            databases,
            pools: (0..urls.len()).map(pool).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn connect_to(&self, urls: &[String]) -> anyhow::Result<()> {
        for (place, url) in urls.iter().enumerate() {
            self.databases[place].set_login(url)?;
            self.pools[place].set_connect_options(gateway::through(self.address, NAMES[place], url)?);
        }
        Ok(())
    }

    pub(super) async fn run(&self, program: &Program) -> Answer {
        let mut runs = 0;
        loop {
            runs += 1;
            let error = match self.work(program).await {
                Ok((root, _forgotten)) => match root.commit().await {
                    Ok(()) => return Answer::Committed,
                    Err(error) if is_unknown(&error) => return Answer::Unknown(error.to_string()),
                    Err(error) => error.into(),
                },
                Err(error) => error,
            };
            if runs == RUNS_MAX || error.downcast_ref().and_then(sqlstate).is_none_or(|code| code != "40001")
            {
                return Answer::Failed(error.to_string());
            }
        }
    }

    /// Does all but the root's COMMIT. Returns the root, and the branches that the program does not commit.
    async fn work(
        &self,
        program: &Program,
    ) -> anyhow::Result<(PgTransaction<'static>, Vec<PgTransaction<'static>>)> {
        let first = program.parts.first().map_or(0, |part| part.database);
        let mut root = self.pools[first].begin().await?;
        // A forgotten part has a branch of its own, which may be the second in its database.
        let begin = if program.forgets() { "SELECT pactum.begin_separate($1::int)" } else { BEGIN };
        let context = call(&mut root, begin, &program.timeout.as_secs().to_string()).await?;
        let (mut others, mut forgotten, mut enlisted) = (BTreeMap::new(), Vec::new(), Vec::new());
        for part in &program.parts {
            let is_forgotten = part.end == End::Forget;
            if is_forgotten || (part.database != first && !others.contains_key(&part.database)) {
                let mut joined = self.pools[part.database].begin().await?;
                enlisted.push(call(&mut joined, JOIN, &context).await?);
                if is_forgotten {
                    forgotten.push(joined);
                } else {
                    others.insert(part.database, joined);
                }
            }
            let joined = if is_forgotten { forgotten.last_mut() } else { others.get_mut(&part.database) };
            let mut session = Session::Postgres(joined.unwrap_or(&mut root));
            if part.end == End::Leave {
                session.send("SAVEPOINT part").await?;
            }
            for sql in &part.statements {
                session.perform(sql).await?;
            }
            if part.end == End::Leave {
                session.send("ROLLBACK TO part").await?;
            }
        }
        for other in others.into_values() {
            other.commit().await?;
        }
        ensure!(!program.fails, "the program fails");
        // The order of the joins counts, and not this one.
        enlisted.sort();
        if !enlisted.is_empty() {
            call(&mut root, INCLUDE, &enlisted.join(",")).await?;
        }
        Ok((root, forgotten))
    }
}
