//! Faults of the log's servers, if it has three: at any time of one only.
//!
//! The next one fails when the last one votes again on the transactions of all coordinators, past ones too. Until then the
//! log cannot do without another one. While a server is away, one coordinator also has a
//! [wrong address](super::addresses). Not during a replacement, whose end takes longest even without that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use pactum_postgres_server::PostgresServer;

use super::{Attack, Dice};
use crate::gauntlet::journal::now;
use crate::gauntlet::register::{self, Row};
use crate::gauntlet::tally::LogFault;
use crate::majority::{DATABASE, Votes};
use pactum_test_kit::proxy::Weather;

/// How long a server is away. A replaced one is away for longer, until the new one has started.
const AWAY_MILLISECONDS: std::ops::Range<u64> = 1_000..5_000;
/// Between the return of a server and the next fault.
const BETWEEN_MILLISECONDS: std::ops::Range<u64> = 100..1_500;
/// How often the votes are read.
const LOOK: Duration = Duration::from_millis(200);
/// A server that does not vote again after this time is reported, and other faults wait for it.
const RETURN_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Kill,
    Pause,
    CutOff,
    /// Its disk is lost, and an empty server takes its place.
    Replace,
}

impl Harm {
    const ALL: [Self; 4] = [Self::Kill, Self::Pause, Self::CutOff, Self::Replace];

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Pause => "paused",
            Self::CutOff => "cut off",
            Self::Replace => "replaced",
        }
    }
}

impl Attack {
    pub(super) async fn log_servers(self: Arc<Self>, mut dice: Dice) {
        let votes = Votes::read_from(&self.stage.servers.log_urls);
        let (mut places, mut harms) = (Vec::new(), Vec::new());
        let mut before = None;
        self.until_whole(&votes).await;
        while self.rest(dice.time(BETWEEN_MILLISECONDS)).await {
            // Each server, and each fault, once before any comes again.
            if places.is_empty() {
                places.extend(0..self.stage.servers.logs.len());
            }
            if harms.is_empty() {
                harms.extend(Harm::ALL);
            }
            let place = places.swap_remove(dice.place(places.len()));
            let harm = harms.swap_remove(dice.place(harms.len()));
            let (time, name) = (dice.time(AWAY_MILLISECONDS), self.stage.servers.logs[place].name);
            self.stage.tally.list(&format!("{name} is {} for {time:?}", harm.name()));
            let from = now();
            let misled = self.log_address(place, before.replace(place), time, dice.fork(place as u64));
            let misled = OptionFuture::from((harm != Harm::Replace).then_some(misled));
            let (harmed, _) = tokio::join!(self.harm(place, harm, time, &mut dice), misled);
            if let Err(error) = harmed {
                self.stage.tally.violation(format!("{name} does not come back: {error:#}"));
                return;
            }
            let to = now();
            self.stage.tally.list(&format!("{name} is back"));
            self.until_whole(&votes).await;
            self.stage.tally.list(&format!("{name} votes again"));
            let fault = LogFault { harm: harm.name(), server: name, from, to, until: now() };
            self.stage.tally.lock().log_faults.push(fault);
        }
    }

    /// Waits until all servers vote on the transactions of all coordinators, or the run is to stop.
    async fn until_whole(&self, votes: &Votes) {
        let since = Instant::now();
        while !votes.are_all().await && self.rest(LOOK).await {
            if since.elapsed() > RETURN_MAX && !self.is_log_late.swap(true, Ordering::Relaxed) {
                self.stage.tally.note("a server of the log did not get its votes back in time");
            }
        }
        self.is_log_late.store(false, Ordering::Relaxed);
    }

    async fn harm(&self, place: usize, harm: Harm, time: Duration, dice: &mut Dice) -> anyhow::Result<()> {
        let (server, links) = (&self.stage.servers.logs[place], &self.stage.log_links[place]);
        let set = |weather| {
            for link in links {
                link.set_weather(weather, 100);
            }
        };
        let heal = |cut| {
            for link in links {
                link.heal(cut);
            }
        };
        match harm {
            Harm::Kill => server.crash(time).await,
            Harm::Pause => {
                server.with(PostgresServer::pause).await?;
                tokio::time::sleep(time).await;
                server.with(PostgresServer::resume).await
            }
            Harm::CutOff => {
                let weather =
                    *dice.pick(&[Weather::LostUp, Weather::LostDown, Weather::Lost, Weather::HalfOpen]);
                set(weather);
                tokio::time::sleep(time).await;
                heal(dice.chance(50));
                Ok(())
            }
            Harm::Replace => {
                // First nobody may write any more, so that the rows can be kept for the checks at the end.
                set(Weather::HalfOpen);
                let rows = register::last_rows(&self.stage.servers.log_urls[place]).await?;
                self.stage.lost_rows().extend(rows.into_iter().map(|row| Row { place, ..row }));
                server.with(PostgresServer::wipe).await?;
                tokio::time::sleep(time).await;
                server.revive().await?;
                server.database(DATABASE).await?;
                heal(true);
                Ok(())
            }
        }
    }
}
