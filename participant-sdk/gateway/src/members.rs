//! The databases of a gateway with their participants: how they start, and how they come and go while it runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use pactum::participant::{SessionState, StartError};
use pactum::resource::PreparedName;
use pactum::{Participant, Resource as _};
use pactum_guards::survey::is_down;
use pactum_timers::gateway::{FIRST_ANSWER_WITHIN, FIRST_CHECK_USUAL};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::database::Database;
use crate::database::postgres::Postgres;
use crate::escapes::Escapes;
use crate::exporter::Exporters;
use crate::shared::{Member, Served, Shared};
use crate::watch::Watch;

/// The gateway begins the scans of all participants together, so that they share one overview of each server.
const OWN_SCAN_INTERVAL: Duration = Duration::from_hours(24);

const NOT_CHECKED: &str = "it has not been checked yet";

/// How the first check of a database has ended.
enum First {
    Passed,
    Failed(String),
    PutOff,
}

impl Shared {
    /// Starts the participants, and returns the names of those that have passed their check. The others go on trying.
    pub(crate) async fn start_all(&self, databases: &[Database]) -> Result<BTreeSet<String>, StartError> {
        let mut names = BTreeSet::new();
        for database in databases {
            if !names.insert(database.name()) {
                return Err(twice(database));
            }
            self.share(database);
        }
        let stalled = CancellationToken::new();
        let mut starts = FuturesUnordered::new();
        for database in databases {
            let stalled = &stalled;
            starts.push(async move { (database, self.start_one(database, stalled).await) });
        }
        let mut passed = BTreeSet::new();
        let mut failures = Vec::new();
        let mut progress = Instant::now();
        loop {
            let (database, first) = tokio::select! {
                next = starts.next() => match next {
                    Some(next) => next,
                    None => break,
                },
                // The queue at a silent server would take many minutes.
                () = sleep_until(progress + FIRST_ANSWER_WITHIN.get()), if !stalled.is_cancelled() => {
                    stalled.cancel();
                    continue;
                }
            };
            match first? {
                First::Passed => {
                    progress = Instant::now();
                    passed.insert(database.name().to_owned());
                }
                First::Failed(problem) => failures.push((database.resource().name().clone(), problem)),
                First::PutOff => {}
            }
        }
        let have_all_failed = failures.len() == databases.len();
        match failures.into_iter().min() {
            Some((resource, problem)) if have_all_failed => Err(StartError::Check { resource, problem }),
            _ => Ok(passed),
        }
    }

    async fn start_one(&self, database: &Database, stalled: &CancellationToken) -> Result<First, StartError> {
        let turn = OptionFuture::from(database.postgres().map(|it| it.resource().first_turn()));
        if stalled.run_until_cancelled(turn).await.is_none() {
            return self.add(database).await.map(|()| First::PutOff);
        }
        // A check would wait for a server that is down.
        let down = async {
            sleep(FIRST_CHECK_USUAL.get()).await;
            Box::pin(database.why_down()).await
        };
        let began = Instant::now();
        let problem = tokio::select! {
            biased;
            started = Box::pin(self.start(database, None)) => match started {
                Err(StartError::Check { resource, problem }) => {
                    // A slow database counts as down, even if it answers the next login in time.
                    let is_slow = began.elapsed() >= FIRST_ANSWER_WITHIN.get();
                    if !database.is_optional && !is_slow && Box::pin(database.why_down()).await.is_none() {
                        return Err(StartError::Check { resource, problem });
                    }
                    problem
                }
                started => return started.map(|()| First::Passed),
            },
            Some(why) = down => format!("no connection to the database: {why}"),
        };
        self.start(database, Some(problem.clone())).await?;
        Ok(First::Failed(problem))
    }

    fn share(&self, database: &Database) {
        if let Some(postgres) = database.postgres() {
            postgres.resource().share(&self.servers);
        }
    }

    /// Serves a database from now on. It takes part once it has passed its check.
    pub(crate) async fn add(&self, database: &Database) -> Result<(), StartError> {
        if self.members().contains_key(database.name()) {
            return Err(twice(database));
        }
        self.share(database);
        self.start(database, Some(NOT_CHECKED.to_owned())).await
    }

    async fn start(&self, database: &Database, down: Option<String>) -> Result<(), StartError> {
        let builder = self.pactum.participant().observer(self.options.observer.clone()).down(down);
        let builder = builder.scan_interval(OWN_SCAN_INTERVAL).resource(database.resource().clone());
        let participant = Box::pin(builder.start()).await?;
        let served = Arc::new(Served {
            metrics: self.metrics.of(database.name()),
            database: database.clone(),
            watch: Watch::default(),
            escapes: Escapes::default(),
            exporters: Exporters::default(),
            takers: parking_lot::Mutex::default(),
        });
        self.neighbours.introduce(participant, |participant| {
            self.members()
                .insert(database.name().to_owned(), Member { served, participant, is_leaving: false });
        });
        Ok(())
    }

    /// See [`Gateway::retire`](crate::Gateway::retire).
    pub(crate) async fn retire(&self, name: &str) -> bool {
        let leaving = self.members().get_mut(name).map(|member| {
            member.is_leaving = true;
            member.participant.drain();
            (Arc::clone(&member.served), member.participant.cluster())
        });
        let Some((served, cluster)) = leaving else { return true };
        let database = &served.database;
        // Open branches first, since they become prepared ones.
        if database.resource().has_open_branches() || served.metrics.has_open() {
            return false;
        }
        let is_cleared = match (cluster, database.postgres()) {
            (Some(cluster), Some(postgres)) => {
                postgres.resource().is_cleared(&cluster).await || postgres.is_dropped().await
            }
            (None, Some(postgres)) => Box::pin(self.may_go_unattached(postgres)).await,
            // A line that has never worked may be mistyped, so an error does not keep it.
            (cluster, None) => match cluster.clone().or_else(|| self.cluster()) {
                Some(ours) => {
                    database.resource().recover(&ours).await.map_or(cluster.is_none(), |it| it.is_empty())
                }
                None => false,
            },
        };
        if !is_cleared {
            return false;
        }
        let Some(member) = self.members().remove(name) else { return true };
        database.dismiss_clients();
        self.metrics.forget(name);
        member.participant.shutdown().await;
        true
    }

    /// Whether a database that was never attached may go. It may have branches of an earlier run, or its line may be mistyped.
    async fn may_go_unattached(&self, database: &Postgres) -> bool {
        let Ok(_turn) = timeout(FIRST_ANSWER_WITHIN.get(), self.last_looks.acquire()).await else {
            return false;
        };
        let prefix =
            self.cluster().map_or_else(|| PreparedName::PREFIX.to_owned(), |it| PreparedName::prefix_of(&it));
        let error = match database.has_prepared(None, &prefix).await {
            Ok(has_any) => return !has_any,
            Err(error) => error,
        };
        if let Some(other) = self.another_at_address_of(database) {
            return match other.has_prepared(Some(database), &prefix).await {
                Ok(has_any) => !has_any,
                Err(_) => database.is_dropped().await,
            };
        }
        // A server that is full or starting will answer later.
        if error.as_database_error().is_some() && is_down(&error) {
            return false;
        }
        tracing::warn!(
            database = database.name(),
            %error,
            "a line that has never worked is taken for mistyped; if it was right, look for branches with `pactum branch list`"
        );
        true
    }

    /// One that stays, and if possible one that works.
    fn another_at_address_of(&self, database: &Postgres) -> Option<Postgres> {
        let address = database.server().address();
        let members = self.members();
        let others = members.values().filter_map(|it| Some((it, it.served.database.postgres()?)));
        let others = others.filter(|(it, other)| !it.is_leaving && other.server().address() == address);
        others.min_by_key(|(it, _)| it.problem().is_some()).map(|(_, other)| other.clone())
    }
}

fn twice(database: &Database) -> StartError {
    StartError::ResourceTwice { resource: database.resource().name().clone() }
}

/// To how many coordinators a participant is attached.
pub(crate) fn attached(participant: &Participant) -> usize {
    participant.sessions().iter().filter(|session| session.is_attached()).count()
}

impl Member {
    /// Why a new branch would fail in this database.
    pub(crate) fn problem(&self) -> Option<String> {
        let name = self.served.name();
        let sessions = self.participant.sessions();
        let takes_new =
            |state: &SessionState| matches!(state, SessionState::Attached { incarnation: Some(_) });
        if self.is_leaving {
            Some(format!("{name} was removed or moved, and stays until it is known to have no branch"))
        } else if self.participant.is_draining() {
            Some(format!("an operator drains {name}"))
        } else if sessions.iter().any(|session| takes_new(&session.state)) {
            let unfit = || {
                self.served.database.resource().unfit().map(|why| format!("{name} cannot take part: {why}"))
            };
            self.served.watch.problem().or_else(unfit)
        } else {
            let why = match sessions.first().map(|session| &session.state) {
                Some(SessionState::Detached { problem }) => format!("{problem}; "),
                Some(_) | None => String::new(),
            };
            Some(format!("{why}no coordinator takes transactions of {name}"))
        }
    }
}
