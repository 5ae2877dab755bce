//! The same stage with idempotency keys and synchronous failovers.
//!
//! Clients send each request until it is answered, and every fourth to both shops at once. Afterwards each has one order, one
//! row in stock, one payment and its message. It is sent once more, and the outcome of its transaction is asked for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use pactum::{Pactum, Standing};
use pactum_postgres_server::PostgresServer;
use pactum_proto::headers::{parse_context, parse_enlisted};
use pactum_test_kit::Proxy;
use pactum_test_kit::wait::{self, SOON};
use sqlx::PgPool;
use tempfile::NamedTempFile;
use tokio::sync::{Semaphore, watch};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::provider::Provider;
use super::{Stage, Victim};
use crate::dice::Dice;

const CLIENTS: usize = 12;

/// The requests for each fault, in a long run.
const SHARE_MAX: usize = 200;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill(Victim),
    Failover(usize),
}

const FAULTS: [Fault; 6] = [
    Fault::Kill(Victim::Shop(0)),
    Fault::Failover(1),
    Fault::Kill(Victim::Relay),
    Fault::Kill(Victim::Shop(1)),
    Fault::Kill(Victim::Broker),
    Fault::Failover(0),
];

/// A coordinator that dies together with the log's primary needs an operator. So faults wait until the log knows who is alive.
const IS_CALM: &str =
    "SELECT count(*) FILTER (WHERE ended_at IS NULL) = 3 AND NOT bool_or(doubted) FROM pactum.incarnations";

/// Returns counters.
///
/// # Errors
/// A guarantee is broken, or a server does not start.
pub async fn run(requests: usize, seed: u64) -> anyhow::Result<BTreeMap<&'static str, usize>> {
    let (provider, early) = (Provider::start(seed).await?, NamedTempFile::new()?);
    let (mut stage, mut standbys) = (Stage::new(&provider, &early).await?, Vec::new());
    for (server, url) in stage.servers.iter().zip(&mut stage.setup.databases) {
        standbys.push(Standby::start(server, url).await?);
    }
    stage.setup.has_keys = true;
    stage.start().await?;
    let clients = Arc::new(Clients::new(stage.ready.subscribe())?);
    let sending = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&clients).send_all(requests)));
    let (mut dice, mut counters, share) =
        (Dice::new(seed), BTreeMap::new(), SHARE_MAX.min(requests / FAULTS.len()));
    for (turn, fault) in FAULTS.into_iter().cycle().take(requests / share).enumerate() {
        let until = async |what, is_true: &dyn Fn() -> bool| {
            wait::until(what, async || {
                (sending.is_finished() || is_true()).then_some(()).with_context(|| stage.tail())
            })
            .await;
        };
        let has_answered = |count| clients.answered.load(Ordering::Relaxed) >= count;
        until("answers", &|| has_answered(turn * share)).await;
        until_calm(&stage).await?;
        // Each fault must hit work.
        clients.allowed.add_permits(share);
        until("more answers", &|| has_answered(turn * share + share / 4)).await;
        let counter = match fault {
            Fault::Kill(victim) => stage.kill(victim, &mut dice).await?,
            Fault::Failover(place) => {
                let is_killed = (turn / FAULTS.len() + place).is_multiple_of(2);
                block_in_place(|| standbys[place].take_over(&mut stage.servers[place], is_killed))?
            }
        };
        *counters.entry(counter).or_default() += 1;
    }
    clients.allowed.add_permits(requests);
    let answers = sending.await?.with_context(|| stage.tail())?;
    counters.extend([("requests", answers.len()), ("repetitions", clients.failed.load(Ordering::Relaxed))]);
    // A new coordinator remembers nothing.
    let pactum = Pactum::embedded_strict(&stage.setup.databases[0]).await?;
    let asked = stream::iter(&answers).map(|(key, answer)| clients.ask_again(&pactum, *key, answer));
    asked.buffer_unordered(CLIENTS).try_collect::<()>().await.with_context(|| stage.tail())?;
    let facts = stage.finish(&provider, || std::fs::read_to_string(&early)).await?;
    facts.check()?;
    ensure!(
        facts.orders.keys().cloned().eq(answers.keys().map(Uuid::to_string)),
        "orders and requests differ"
    );
    let heuristics = stage.servers[0].psql("orders", "SELECT resource, outcome FROM pactum.heuristics")?;
    ensure!(heuristics.is_empty(), "heuristic outcomes: {heuristics}");
    Ok(counters)
}

async fn until_calm(stage: &Stage) -> sqlx::Result<()> {
    let log = PgPool::connect_lazy(&stage.servers[0].url("orders"))?;
    wait::until("a calm log", async || {
        let is_calm = sqlx::query_scalar::<_, bool>(IS_CALM).fetch_one(&log).await.unwrap_or(false);
        is_calm.then_some(()).with_context(|| stage.tail())
    })
    .await;
    log.close().await;
    Ok(())
}

struct Clients {
    http: reqwest::Client,
    shops: watch::Receiver<[String; 3]>,
    /// One permit for each new request.
    allowed: Semaphore,
    answered: AtomicUsize,
    failed: AtomicUsize,
}

impl Clients {
    fn new(shops: watch::Receiver<[String; 3]>) -> reqwest::Result<Self> {
        let http = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(10)).build()?;
        Ok(Self { http, shops, allowed: Semaphore::new(0), answered: 0.into(), failed: 0.into() })
    }

    async fn send_all(self: Arc<Self>, requests: usize) -> anyhow::Result<BTreeMap<Uuid, String>> {
        stream::iter(0..requests)
            .map(|number| self.request(number))
            .buffer_unordered(CLIENTS)
            .try_collect()
            .await
    }

    async fn request(&self, number: usize) -> anyhow::Result<(Uuid, String)> {
        self.allowed.acquire().await?.forget();
        let (key, shops) = (Uuid::new_v4(), number..=number + usize::from(number.is_multiple_of(4)));
        let mut answers = futures::future::try_join_all(shops.map(|shop| self.send(key, shop))).await?;
        answers.dedup();
        ensure!(answers.len() == 1, "{key} has two answers: {answers:?}");
        self.answered.fetch_add(1, Ordering::Relaxed);
        Ok((key, answers.remove(0)))
    }

    /// Tries one shop after the other.
    async fn send(&self, key: Uuid, mut shop: usize) -> anyhow::Result<String> {
        let began = Instant::now();
        loop {
            let url = format!("http://{}/{key}", self.shops.borrow()[shop % 2]);
            let sent = async {
                let answer = self.http.post(url).send().await?;
                reqwest::Result::Ok((answer.status().is_success(), answer.text().await?))
            };
            match sent.await {
                Ok((true, answer)) => return Ok(answer),
                // The table's own key would hide a second run.
                Ok((false, error)) if error.contains("duplicate key") => {
                    anyhow::bail!("{key} has run twice: {error}")
                }
                failed => ensure!(began.elapsed() < SOON, "{key} gets no answer: {failed:?}"),
            }
            self.failed.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(50)).await;
            shop += 1;
        }
    }

    async fn ask_again(&self, pactum: &Pactum, key: Uuid, answer: &str) -> anyhow::Result<()> {
        ensure!(self.send(key, 0).await? == answer, "the answer to {key} has changed");
        let (context, branches) = answer.split_once('/').context("an answer is malformed")?;
        let standing = pactum.outcome(parse_context(context)?.0, parse_enlisted(branches)?.branches).await?;
        let is_same =
            matches!(&standing, Standing::Decided(it) if it.is_committed() && it.heuristic().is_none());
        ensure!(is_same, "{answer} had committed, and is now {standing:?}");
        Ok(())
    }
}

/// The synchronous standby of a database.
struct Standby {
    server: PostgresServer,
    /// The two hosts of the URL: first that of the primary.
    hosts: [Proxy; 2],
}

impl Standby {
    async fn start(primary: &PostgresServer, url: &mut String) -> anyhow::Result<Self> {
        let server = block_in_place(|| Self::copy(primary))?;
        let hosts = [Proxy::start(primary.port()).await, Proxy::start(server.port()).await];
        *url = url.replace(
            &format!("127.0.0.1:{}", primary.port()),
            &format!("{},{}", hosts[0].address(), hosts[1].address()),
        );
        Ok(Self { server, hosts })
    }

    /// After its promotion, commits wait for the next standby.
    fn copy(primary: &PostgresServer) -> anyhow::Result<PostgresServer> {
        let server = primary.standby("standby")?;
        server.set("synchronous_standby_names", "ANY 1 (standby)")?;
        primary.wait_for_standbys(&["standby"])?;
        Ok(server)
    }

    /// A primary that is not killed goes on until its successor has a standby. Returns the name of the counter.
    fn take_over(&mut self, primary: &mut PostgresServer, is_killed: bool) -> anyhow::Result<&'static str> {
        if is_killed {
            primary.kill()?;
        }
        self.server.promote()?;
        let next = Self::copy(&self.server)?;
        self.hosts[0].redirect(next.port());
        self.hosts.swap(0, 1);
        if !is_killed {
            primary.kill()?;
        }
        *primary = std::mem::replace(&mut self.server, next);
        Ok(if is_killed { "failovers" } else { "failovers_with_two_primaries" })
    }
}
