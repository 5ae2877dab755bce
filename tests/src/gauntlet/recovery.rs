//! Measures how long it takes until the transactions of a killed coordinator are finished.
//!
//! The name of a prepared transaction contains its coordinator's incarnation. So both banks' `pg_prepared_xacts` are read
//! every 100 ms, until no branch of the killed coordinator is left. The time counts from the kill. If a database, the log
//! or a link failed meanwhile, it counts from the end of that outage. Other killed or stopped processes do not change it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum::resource::PreparedName;

use super::stage::Stage;
use super::tally::Death;

const LOOK: Duration = Duration::from_millis(100);
/// A recovery is over when no branch was seen for this long.
const SETTLED: Duration = Duration::from_secs(6);
/// A query that takes longer has met a database that is being killed.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Results over all recoveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recoveries {
    /// Kills that left a branch prepared.
    pub(crate) measured: u64,
    /// Those without an outage.
    pub(crate) undisturbed: u64,
    pub(crate) worst: Duration,
    pub(crate) worst_undisturbed: Duration,
    /// A description of the slowest one.
    pub(crate) worst_was: String,
}

/// A killed coordinator whose recovery is measured.
#[derive(Debug)]
struct Watched {
    death: Death,
    counts_from: Instant,
    disturbed: bool,
    /// When a branch of it was last seen.
    last_seen: Option<Instant>,
    /// The first look after that, which found none.
    gone: Option<Instant>,
    /// The branch that was last seen.
    sample: String,
}

/// Measures recoveries.
#[derive(Debug)]
pub(crate) struct Clock {
    stage: Arc<Stage>,
    watched: Vec<Watched>,
    recoveries: Recoveries,
}

impl Clock {
    pub(crate) fn new(stage: Arc<Stage>) -> Self {
        Self { stage, watched: Vec::new(), recoveries: Recoveries::default() }
    }

    /// Runs until `stop` is set and all recoveries are over.
    pub(crate) async fn run(mut self, stop: tokio::sync::watch::Receiver<bool>) -> Recoveries {
        let mut every = tokio::time::interval(LOOK);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let deaths = std::mem::take(&mut self.stage.tally.lock().deaths);
            self.watched.extend(deaths.into_iter().map(|death| Watched {
                counts_from: death.at,
                disturbed: false,
                last_seen: None,
                gone: None,
                sample: String::new(),
                death,
            }));
            if self.watched.is_empty() {
                if *stop.borrow() {
                    return self.recoveries;
                }
                continue;
            }
            let prepared = self.prepared().await;
            self.look(prepared.as_ref(), Instant::now());
        }
    }

    /// The prepared branches of both banks. `None` if a database does not answer.
    async fn prepared(&self) -> Option<Vec<PreparedName>> {
        let mut all = Vec::new();
        for books in &self.stage.servers.books {
            let names = tokio::time::timeout(LOOK_MAX, books.prepared()).await.ok()?.ok()?;
            all.extend(names.iter().filter_map(|name| name.parse::<PreparedName>().ok()));
        }
        Some(all)
    }

    fn look(&mut self, prepared: Option<&Vec<PreparedName>>, now: Instant) {
        let owners: Option<BTreeSet<_>> =
            prepared.map(|names| names.iter().map(|name| name.id.incarnation).collect());
        for watched in &mut self.watched {
            let from = self.stage.outages.recovery_start(watched.counts_from);
            // An outage after the end of its last branch does not matter.
            if watched.gone.is_none() && from != Some(watched.counts_from) {
                watched.disturbed = true;
                watched.counts_from = from.unwrap_or(now);
            }
            let Some(owners) = &owners else { continue };
            if watched.death.incarnations.iter().any(|incarnation| owners.contains(incarnation)) {
                watched.last_seen = Some(now);
                watched.gone = None;
                let its = prepared
                    .into_iter()
                    .flatten()
                    .find(|name| watched.death.incarnations.contains(&name.id.incarnation));
                watched.sample = its.map_or_default(ToString::to_string);
            } else if watched.last_seen.is_some() && watched.gone.is_none() {
                watched.gone = Some(now);
            }
        }
        let done = |watched: &Watched| {
            owners.is_some()
                && now.duration_since(watched.death.at) >= SETTLED
                && watched.last_seen.is_none_or(|seen| now.duration_since(seen) >= SETTLED)
        };
        let (settled, rest): (Vec<Watched>, Vec<Watched>) = self.watched.drain(..).partition(done);
        self.watched = rest;
        for watched in settled {
            self.recoveries.count(&watched);
        }
    }
}

impl Recoveries {
    fn count(&mut self, watched: &Watched) {
        let Some(gone) = watched.gone else { return }; // no branch was left prepared
        let took = gone.saturating_duration_since(watched.counts_from);
        self.measured += 1;
        if !watched.disturbed {
            self.undisturbed += 1;
            self.worst_undisturbed = self.worst_undisturbed.max(took);
        }
        if took > self.worst {
            self.worst = took;
            let disturbed = if watched.disturbed { "after outages" } else { "undisturbed" };
            self.worst_was = format!(
                "{} was killed; the last branch was {} ({disturbed})",
                watched.death.coordinator, watched.sample
            );
        }
    }
}
