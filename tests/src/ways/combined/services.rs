//! Runs a program as a user would, in two strict services with a coordinator server.
//!
//! Each service has its own `Pactum`. A handler runs in a task of its own, and learns of the transaction only by headers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::{BoxFuture, join_all};
use http::{Request, Response};
use pactum::idempotency::{self, Key};
use pactum::resource::BeginOptions;
use pactum::{Certainty, Context, ContextLayer, Pactum, Statement, TransactionError, WithTransaction as _};
use pactum_test_kit::wait::SOON;
use pactum_timers::guards::POOLER_CHECK;
use pactum_timers::sdk::{CHECK_TIMEOUT, TURN_MARGIN};
use sqlx::AssertSqlSafe;
use tokio::sync::Mutex;
use tower::{Layer as _, ServiceExt as _, service_fn};

use super::lists::List;
use super::program::{DATABASES, EACH, Level, Program, Step, Transport};
use super::rival::Rival;
use crate::ways::pools::{Branch, Database};
use crate::ways::program::{Answer, NO_DEADLINE};
use crate::ways::way::Way;

pub(super) struct Services {
    caller: Pactum,
    called: Pactum,
    databases: Vec<Database>,
    lists: Vec<List>,
    rival: Arc<Rival>,
    next_key: AtomicU64,
    /// The errors of the handlers, for the report. A caller learns only that its call has failed.
    hidden: Mutex<Vec<String>>,
}

/// The code of one program.
#[derive(Clone)]
struct Code {
    services: Arc<Services>,
    program: Arc<Program>,
}

impl Services {
    pub(super) async fn start(
        coordinator: &str,
        urls: &[String],
        drivers: [Way; DATABASES],
        rival: Arc<Rival>,
    ) -> anyhow::Result<Self> {
        // On a busy machine, the checks at the start take longer than a service would wait.
        CHECK_TIMEOUT.set(SOON);
        POOLER_CHECK.set(SOON);
        let mut services = Self {
            caller: Pactum::connect_strict(coordinator).await?,
            called: Pactum::connect_strict(coordinator).await?,
            databases: Vec::new(),
            lists: Vec::new(),
            rival,
            next_key: AtomicU64::new(0),
            hidden: Mutex::default(),
        };
        for (place, (url, driver)) in urls.iter().zip(drivers).enumerate() {
            let pactum = if place < EACH { &services.caller } else { &services.called };
            let database = Box::pin(Database::add(pactum, driver, &format!("db{place}"), url)).await?;
            idempotency::install(database.own_pool().context("it is PostgreSQL")?).await?;
            let list = List::new(place, Arc::clone(&services.rival))?;
            pactum.attach(list.clone()).await?;
            services.databases.push(database);
            services.lists.push(list);
        }
        Ok(services)
    }

    pub(super) async fn stop(&self) {
        self.caller.clone().shutdown().await;
        self.called.clone().shutdown().await;
    }

    pub(super) async fn run(self: &Arc<Self>, program: &Program) -> Answer {
        // A program that waits for itself is refused at its deadline, which the suite does not wait for.
        TURN_MARGIN.set(if program.may_wait_for_itself() { NO_DEADLINE } else { Duration::ZERO });

        self.hidden.lock().await.clear();
        let code = Code { services: Arc::clone(self), program: Arc::new(program.clone()) };
        let ended = Box::pin(code.request()).await;
        for list in &self.lists {
            list.settle().await;
        }
        let Err(error) = ended else { return Answer::Committed };
        let why = format!("{error:#} {}", self.hidden.lock().await.join("; "));
        let certainty = error.downcast_ref().map_or(Certainty::DidNotHappen, TransactionError::certainty);
        if certainty == Certainty::DidNotHappen { Answer::Failed(why) } else { Answer::Unknown(why) }
    }
}

impl Code {
    async fn request(&self) -> anyhow::Result<()> {
        let begin = || self.services.caller.begin().timeout(NO_DEADLINE);
        let work = |tx| self.work(tx);
        let Some(place) = self.program.key else { return begin().atomic(work).await };
        let name = self.services.next_key.fetch_add(1, Ordering::Relaxed);
        let key = Key::new("suite", name, "request")?;
        let key = if self.program.key_has_options { key.begin_with(self.options(place)) } else { key };
        // The second request must have no effect.
        for _ in 0..2 {
            self.services.databases[place].idempotent(begin(), &key, work).await?;
        }
        Ok(())
    }

    async fn work(&self, tx: Context) -> anyhow::Result<()> {
        self.services.rival.note_run().await?;
        self.perform(&tx, &self.program.steps, &mut Vec::new()).await?;
        ensure!(!self.program.fails, "the program fails");
        Ok(())
    }

    fn perform<'a>(
        &'a self,
        tx: &'a Context,
        steps: &'a [Step],
        held: &'a mut Vec<(usize, Branch)>,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            for step in steps {
                self.step(tx, step, held).await?;
            }
            Ok(())
        })
    }

    async fn step(&self, tx: &Context, step: &Step, held: &mut Vec<(usize, Branch)>) -> anyhow::Result<()> {
        let services = &self.services;
        match *step {
            Step::Begin { database, read_only, ref steps } => {
                let options = self.options(database);
                let options = if read_only { options.read_only() } else { options };
                held.push((database, Box::pin(services.databases[database].begin(tx, options)).await?));
                let worked = self.perform(tx, steps, held).await;
                held.pop();
                worked
            }
            Step::Run { work, rival } => {
                let (_, branch) =
                    held.iter_mut().rfind(|(database, _)| *database == work.database).expect("it is held");
                let value = branch.session().number(&work.sql()).await?;
                services.rival.note_read(work, value).await;
                services.rival.turn(rival).await
            }
            Step::AtCommit(work) => {
                let statement = Statement::new(AssertSqlSafe(work.sql()));
                Box::pin(services.databases[work.database].at_commit(tx, statement)).await?;
                services.rival.turn(work.rival_after_at_commit()).await
            }
            Step::Append { list, number, rival } => {
                services.lists[list].append(tx, number).await?;
                services.rival.turn(rival).await
            }
            Step::Call { transport, ref steps } => {
                let has_worked = match transport {
                    Transport::Layer => self.clone().call_through_layer(steps.clone()).await?,
                    Transport::Headers => self.clone().call_with_headers(tx, steps.clone()).await?,
                };
                ensure!(has_worked, "the call has failed");
                Ok(())
            }
            Step::Together(ref calls) => {
                let calls: Vec<_> = calls.iter().map(|call| self.alone(tx, call)).collect();
                join_all(calls).await.into_iter().collect()
            }
        }
    }

    async fn alone(&self, tx: &Context, step: &Step) -> anyhow::Result<()> {
        self.perform(tx, std::slice::from_ref(step), &mut Vec::new()).await
    }

    async fn call_through_layer(self, steps: Vec<Step>) -> anyhow::Result<bool> {
        let server = ContextLayer::server().layer(service_fn(move |request: Request<Vec<Step>>| {
            let handling = self.clone().handle(request.into_body());
            async move { Ok::<_, !>(Response::new(handling.await)) }
        }));
        // As in a channel of tonic, the request is under way before its future is polled.
        let channel = service_fn(move |request: Request<Vec<Step>>| {
            let answer = tokio::spawn(server.clone().oneshot(request));
            async move { anyhow::Ok(answer.await??) }
        });
        Ok(ContextLayer::client().layer(channel).oneshot(Request::new(steps)).await?.into_body())
    }

    async fn call_with_headers(self, tx: &Context, steps: Vec<Step>) -> anyhow::Result<bool> {
        let call = Context::parse(&tx.header_value())?;
        let has_worked = tokio::spawn(self.handle(steps).with(&call)).await?;
        tx.record_response(&call.response_headers());
        Ok(has_worked)
    }

    /// The handler of the called service. Returns whether it has succeeded.
    async fn handle(self, steps: Vec<Step>) -> bool {
        let code = self.clone();
        let work = move |tx: Context| async move { code.perform(&tx, &steps, &mut Vec::new()).await };
        let Err(error) = self.services.called.participate(work).await else { return true };
        self.services.hidden.lock().await.push(format!("(handler: {error:#})"));
        false
    }

    fn options(&self, database: usize) -> BeginOptions {
        let options = BeginOptions::new();
        match self.program.level(database) {
            None => options,
            Some(Level::ReadCommitted) => options.read_committed(),
            Some(Level::RepeatableRead) => options.repeatable_read(),
            Some(Level::Serializable) => options.serializable(),
        }
    }
}
