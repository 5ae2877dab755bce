//! A decision log on three servers, under load, while one of them is away, hangs, or is replaced by an empty one.

#![allow(clippy::print_stdout, reason = "the pauses are part of the output of a run")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pactum::Pactum;
use pactum_postgres_server::PostgresServer;
use pactum_test_kit::scale;
use pactum_test_kit::wait::SOON;
use pactum_tests::bank::Teller;
use pactum_tests::history::{Told, Transfer, check, transfer};
use pactum_tests::majority::{DATABASE, LogServers};
use pactum_tests::process::{BankProcess, Role, coordinator};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Applications that make transfers at the same time, each between accounts of its own.
const CLIENTS: usize = 4;
/// How many commits show that the log works. Most of them have begun after the fault.
const SOME: usize = 4 * CLIENTS;

/// Transfers that are made until it is [ended](Self::end).
struct Load {
    /// How many have committed, and the longest pause between two since the last look.
    committed: Arc<watch::Sender<(usize, Duration)>>,
    stop: watch::Sender<bool>,
    clients: JoinSet<Vec<Transfer>>,
}

impl Load {
    fn start(pactum: &Pactum, banks: &Arc<[BankProcess; 2]>) -> Self {
        let committed = Arc::new(watch::Sender::new((0, Duration::ZERO)));
        let last = Arc::new(Mutex::new(Instant::now()));
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for client in 0..CLIENTS {
            let (pactum, banks, stopped) = (pactum.clone(), Arc::clone(banks), stopped.clone());
            let (committed, last) = (Arc::clone(&committed), Arc::clone(&last));
            clients.spawn(async move {
                let mut done = Vec::new();
                while !*stopped.borrow() {
                    let amount = if done.len() % 2 == 0 { 5 } else { -5 };
                    let next = transfer(&pactum, &banks[0], &banks[1], &client.to_string(), amount).await;
                    if next.told == Told::Committed {
                        let pause = std::mem::replace(&mut *last.lock().unwrap(), Instant::now()).elapsed();
                        committed.send_modify(|(count, longest)| {
                            *count += 1;
                            *longest = pause.max(*longest);
                        });
                    }
                    done.push(next);
                }
                done
            });
        }
        Self { committed, stop, clients }
    }

    /// Waits for some more commits, and prints the longest pause before one of them.
    async fn goes_on(&self, when: &str) {
        let started = Instant::now();
        let mut before = 0;
        self.committed.send_modify(|(count, longest)| (before, *longest) = (*count, Duration::ZERO));
        let mut committed = self.committed.subscribe();
        let more = committed.wait_for(|(count, _)| *count >= before + SOME);
        let (_, longest) = *tokio::time::timeout(SOON, more).await.expect(when).unwrap();
        println!("{when}: {SOME} commits in {:?}, the longest pause was {longest:?}", started.elapsed());
    }

    async fn end(mut self) -> Vec<Transfer> {
        self.stop.send_replace(true);
        let mut all = Vec::new();
        while let Some(done) = self.clients.join_next().await {
            all.extend(done.unwrap());
        }
        all
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_go_on_whichever_server_of_the_log_is_away_or_replaced() {
    let log = LogServers::start();
    let coordinators: [Role; 2] = [coordinator(&log.url(), None).await, coordinator(&log.url(), None).await];
    let urls = coordinators.each_ref().map(Role::url);
    let bank = async |name| BankProcess::start(name, &coordinators.each_ref(), None).await;
    let banks = Arc::new([bank("bank-a").await, bank("bank-b").await]);
    let pactum = Pactum::builder_strict(urls).connect().await.unwrap();
    let load = Load::start(&pactum, &banks);
    load.goes_on("all servers work").await;
    // Servers 0 and 1 are also away further down.
    for place in scale(2..3, 0..3) {
        log.whole().await;
        log.with(place, PostgresServer::kill).await;
        load.goes_on(&format!("server {place} is away")).await;
        log.with(place, PostgresServer::restart).await;
        load.goes_on(&format!("server {place} is back")).await;
    }
    log.whole().await;
    log.with(2, PostgresServer::pause).await;
    load.goes_on("server 2 hangs").await;
    log.with(2, PostgresServer::resume).await;
    load.goes_on("server 2 answers again").await;
    log.whole().await;
    log.with(0, PostgresServer::wipe).await;
    load.goes_on("server 0 has lost its disk").await;
    log.with(0, |server| {
        server.restart()?;
        server.create_database(DATABASE)
    })
    .await;
    load.goes_on("an empty server replaces server 0").await;
    log.whole().await;
    // Now the new one is needed.
    log.with(1, PostgresServer::kill).await;
    load.goes_on("server 1 is away, and the new one decides").await;
    log.with(1, PostgresServer::restart).await;
    let transfers = load.end().await;
    let (committed, aborted) = check(&pactum, &[banks[0].books(), banks[1].books()], transfers).await;
    println!("{committed} transfers committed, {aborted} aborted");
}
