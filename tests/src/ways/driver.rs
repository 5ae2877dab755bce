//! The driver of all ways in Rust: a service with two or three databases.
//!
//! A driver gets its `Setup` as an argument, and prints `ready`. It then reads `Order`s and prints an `Answer` to each
//! `Run`, all as lines of JSON. It ends with its standard input.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use pactum::resource::BeginOptions;
use pactum::resource::postgres::driver::Driver;
use pactum::{
    Certainty, Context, Lease, Pactum, PostgresResource, Statement, TransactionError, WithTransaction as _,
};
use pactum_proto::headers::{EnlistedHeader, format_enlisted};
use pactum_relay::Relay;
use pactum_timers::sdk::TURN_MARGIN;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::PgPool;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::messages::{self, Consumer};
use super::pools::Database;
use super::program::{Answer, Code, End, NO_DEADLINE, Part, Program};
use super::remote::Remote;
use super::session::{Session, perform_on};
use super::through_gateway;
use super::value::Value;
use super::{NAMES, Way};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) way: Way,
    /// The coordinator's URL, or the log's if it is embedded.
    pub(super) coordinator: String,
    pub(super) databases: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Run(Program),
    /// Runs them all at once. The answer is a list.
    Together(Vec<Program>),
    /// Drops the future of the running program, if there is one.
    Drop,
    /// Gives the pools the URLs for their next connections.
    Connect(Vec<String>),
}

enum Driven {
    Sdk(&'static Service),
    Gateway(Box<through_gateway::Service>),
}

struct Service {
    setup: Setup,
    pactum: Pactum,
    databases: Vec<Database>,
    lost_lease: Lease,
    _relays: Vec<Relay>,
}

/// Runs the driver.
///
/// # Errors
/// The setup is invalid, or the service cannot start.
///
/// # Panics
/// An order is invalid.
#[expect(clippy::print_stdout, reason = "the suite reads the answers")]
pub fn run(setup: &str) -> anyhow::Result<()> {
    let filter = tracing_subscriber::EnvFilter::new("info,sqlx=warn");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
    let (send, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            send.send(serde_json::from_str(&line).expect("it is an order")).ok();
        }
        std::process::exit(0);
    });
    tokio::runtime::Runtime::new()?.block_on(async {
        let service = Box::pin(Driven::start(serde_json::from_str(setup)?)).await?;
        println!("ready");
        while let Some(order) = orders.recv().await {
            let program = match order {
                Order::Run(program) => program,
                Order::Together(programs) => {
                    let answers = futures::future::join_all(programs.iter().map(|it| service.run(it))).await;
                    println!("{}", serde_json::to_string(&answers)?);
                    continue;
                }
                Order::Drop => continue,
                Order::Connect(urls) => {
                    service.connect_to(&urls)?;
                    continue;
                }
            };
            let answer = tokio::select! {
                answer = Box::pin(service.run(&program)) => answer,
                _drop = orders.recv() => Answer::Unknown(String::from("its future was dropped")),
            };
            println!("{}", serde_json::to_string(&answer)?);
        }
        Ok(())
    })
}

impl Driven {
    async fn start(setup: Setup) -> anyhow::Result<Self> {
        let pactum = if setup.way.is_embedded() {
            Pactum::embedded_strict(&setup.coordinator).await?
        } else {
            // It would find a way around the forwarder.
            Pactum::builder_strict([&setup.coordinator]).discovery(false).connect().await?
        };
        if setup.way == Way::Gateway {
            return Ok(Self::Gateway(Box::new(
                through_gateway::Service::start(&pactum, &setup.databases).await?,
            )));
        }
        let mut databases = vec![Database::add(&pactum, setup.way, NAMES[0], &setup.databases[0]).await?];
        let pool = databases[0].own_pool().context("the first must be PostgreSQL")?.clone();
        for (name, url) in NAMES.into_iter().zip(&setup.databases).skip(1) {
            databases.push(if setup.way == Way::Journal && name == NAMES[1] {
                Database::Remote(Remote::add(&pactum, &pool, url).await?)
            } else {
                Database::add(&pactum, setup.way, name, url).await?
            });
        }
        let (lost_lease, mut relays) = (lost_lease(&pool).await?, Vec::new());
        for pool in databases.iter().filter_map(Database::own_pool).filter(|_| setup.way == Way::Messages) {
            relays.push(Relay::start(&pactum, pool, "suite", Consumer(pool.clone())).await?);
        }
        Ok(Self::Sdk(Box::leak(Box::new(Service { setup, pactum, databases, lost_lease, _relays: relays }))))
    }

    fn connect_to(&self, urls: &[String]) -> anyhow::Result<()> {
        match self {
            Self::Sdk(service) => Ok(service
                .databases
                .iter()
                .zip(urls)
                .try_for_each(|(database, url)| database.connect_to(url))?),
            Self::Gateway(service) => service.connect_to(urls),
        }
    }

    async fn run(&self, program: &Program) -> Answer {
        match self {
            Self::Sdk(service) => service.run(program).await,
            Self::Gateway(service) => service.run(program).await,
        }
    }
}

impl Service {
    async fn run(&'static self, program: &Program) -> Answer {
        if self.setup.way == Way::Http {
            return self.run_over_http(program).await;
        }
        if program.forgets() {
            let run = self.run_without_closure(program).await;
            return run.unwrap_or_else(|error| Answer::Unknown(error.to_string()));
        }
        let work = async |tx| {
            self.reserve(&tx, program).await?;
            for part in &program.parts {
                self.work_by_code(&tx, part, part.end).await?;
            }
            ensure!(!program.fails, "the program fails");
            Ok(())
        };
        let Err(error) = Box::pin(self.pactum.begin().timeout(program.timeout).atomic(work)).await else {
            return Answer::Committed;
        };
        match error.downcast_ref() {
            Some(error @ TransactionError::Heuristic { .. }) => panic!("no operator is at work: {error:?}"),
            Some(error) if error.certainty() != Certainty::DidNotHappen => Answer::Unknown(error.to_string()),
            _ => Answer::Failed(format!("{error:#}")),
        }
    }

    async fn run_without_closure(&self, program: &Program) -> anyhow::Result<Answer> {
        let tx = self.pactum.begin().timeout(program.timeout).await?;
        self.reserve(tx.context(), program).await?;
        for part in &program.parts {
            self.work(tx.context(), part, part.end.without_closure()).await?;
        }
        let outcome = tx.commit().outcome().await?;
        Ok(outcome.abort_reason().map_or(Answer::Committed, |reason| Answer::Failed(reason.to_string())))
    }

    async fn reserve(&self, tx: &Context, program: &Program) -> anyhow::Result<()> {
        if let Database::Remote(remote) = &self.databases[1] {
            remote.work(tx, program).await
        } else {
            Ok(())
        }
    }

    async fn work_by_code(&'static self, tx: &Context, part: &Part, end: End) -> anyhow::Result<()> {
        let owned = part.clone();
        let helper =
            Box::pin(self.pactum.participate(move |tx| async move { self.work(&tx, &owned, end).await }))
                .with(tx);
        match part.runs_in {
            Code::Program => self.work(tx, part, end).await,
            Code::Helper => helper.await,
            Code::Task => tokio::spawn(helper).await?,
            Code::HelperBesideBranch => {
                // The helper waits for its caller, and is refused at the deadline. Let its wait end at once instead.
                TURN_MARGIN.set(NO_DEADLINE);
                let _open = self.databases[part.database].begin(tx, BeginOptions::new()).await?;
                helper.await
            }
        }
    }

    async fn work(&self, tx: &Context, part: &Part, end: End) -> anyhow::Result<()> {
        match &self.databases[part.database] {
            // It was reserved first.
            Database::Remote(_) => Ok(()),
            // The other parts need `begin` or `at_commit`, which share the handle's local transaction.
            Database::Postgres(database)
                if self.setup.way == Way::Handle
                    && !part.declared
                    && !part.lost_lease
                    && end != End::Forget =>
            {
                perform_on(&database.on(tx), part, end).await
            }
            Database::Postgres(database) => {
                self.work_in(database, |it| Session::Postgres(it), tx, part, end).await
            }
            Database::TokioPostgres(database, _) => {
                self.work_in(database, |it| Session::TokioPostgres(it), tx, part, end).await
            }
            Database::SeaOrm(database) => {
                self.work_in(database, |it| Session::SeaOrm(it), tx, part, end).await
            }
            Database::Diesel(database, _) => {
                self.work_in(database, |it| Session::Diesel(it), tx, part, end).await
            }
            Database::Mysql(database, _) => {
                let mut branch = database.begin(tx).await?;
                for sql in &part.statements {
                    Session::MysqlBranch(&mut branch).perform(sql).await?;
                }
                match end {
                    End::Enlist => branch.enlist().await?,
                    End::Drop | End::Forget => drop(branch),
                    End::Leave => branch.leave().await,
                }
                Ok(())
            }
        }
    }

    async fn work_in<D: Driver>(
        &self,
        database: &PostgresResource<D>,
        session: fn(&mut pactum::PostgresBranch<D>) -> Session<'_>,
        tx: &Context,
        part: &Part,
        end: End,
    ) -> anyhow::Result<()> {
        let message = (self.setup.way == Way::Messages).then(|| messages::of(tx, part));
        if part.declared || self.setup.way.declares() {
            let statements = part.statements.iter().map(|sql| {
                let statement = sql.values.iter().fold(Statement::new(sql.numbered(|_| "")), Value::declare);
                sql.rows.into_iter().fold(statement, Statement::rows)
            });
            let check = part.lost_lease.then(|| Statement::check(&self.lost_lease));
            return Ok(database
                .at_commit(
                    tx,
                    message
                        .into_iter()
                        .flat_map(messages::statements)
                        .chain(statements)
                        .chain(check)
                        .collect::<Vec<_>>(),
                )
                .await?);
        }
        let mut branch = database.begin(tx).await?;
        if let Some((message, note)) = message {
            branch.publish(message).await?;
            session(&mut branch).perform(&note).await?;
        }
        for sql in &part.statements {
            session(&mut branch).perform(sql).await?;
        }
        if part.lost_lease {
            // The branch must vote no even if the error is ignored.
            branch.check(&self.lost_lease).await.ok();
        }
        match end {
            End::Enlist => branch.enlist().await?,
            End::Drop | End::Forget => drop(branch),
            End::Leave => branch.leave().await,
        }
        Ok(())
    }

    /// As `docs/reference/http.md` describes it.
    async fn run_over_http(&'static self, program: &Program) -> Answer {
        let begun = match self.post("begin", &json!({ "timeout_seconds": program.timeout.as_secs() })).await {
            Ok(begun) => begun,
            Err(error) => return Answer::Failed(error.to_string()),
        };
        let header = begun["context"].as_str().expect("it has begun");
        let (mut enlisted, mut failure) =
            (Vec::new(), program.fails.then(|| String::from("the program fails")));
        for part in &program.parts {
            let call = Context::parse(header).expect("it is a context");
            let worked = self.work_by_code(&call, part, part.end.without_closure()).await;
            let branches = EnlistedHeader { branches: call.enlisted(), more: false, too_many: false };
            enlisted.extend(format_enlisted(&branches));
            if let Err(error) = worked {
                failure = Some(error.to_string());
                break;
            }
        }
        let request = json!({ "transaction": header, "enlisted": enlisted });
        let mut problem = String::new();
        for _ in 0..50 {
            match (self.post(if failure.is_some() { "abort" } else { "commit" }, &request).await, &failure) {
                (Ok(_), Some(_)) => break,
                (Ok(outcome), None) if outcome["state"] == "committed" => return Answer::Committed,
                (Ok(outcome), None) if outcome["state"] == "aborted" => {
                    return Answer::Failed(outcome.to_string());
                }
                (Ok(outcome), None) => problem = outcome.to_string(),
                (Err(error), _) => problem = error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        failure.map_or(Answer::Unknown(problem), Answer::Failed)
    }

    async fn post(&self, call: &str, body: &serde_json::Value) -> anyhow::Result<serde_json::Value> {
        let (host, body) = (pactum_process::host_and_port(&self.setup.coordinator), body.to_string());
        let request = format!(
            "POST /v1/{call} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut socket, mut response) = (TcpStream::connect(host).await?, String::new());
        socket.write_all(request.as_bytes()).await?;
        socket.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("no answer")?;
        if !head.starts_with("HTTP/1.1 200") {
            bail!("{body}");
        }
        Ok(serde_json::from_str(body)?)
    }
}

/// A lease that another holder has taken.
async fn lost_lease(pool: &PgPool) -> anyhow::Result<Lease> {
    let take = async || {
        sqlx::raw_sql("UPDATE pactum_participant.lease SET until = '-infinity' WHERE name LIKE 'job-%'")
            .execute(pool)
            .await?;
        Lease::acquire(pool, &format!("job-{}", std::process::id()), Duration::from_hours(1))
            .await?
            .context("it is free")
    };
    let lost = take().await?;
    let _taken = take().await?;
    Ok(lost)
}
