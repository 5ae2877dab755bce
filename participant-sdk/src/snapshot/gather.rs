//! Gets a connection of each pool for a snapshot, without a deadlock.
//!
//! Writers take their connections in any order, and keep one while they wait for the next. So the snapshot gives way:
//!
//! * Snapshots of the same databases stand in a line, and only the first asks the pools. So together they keep at most one
//!   connection of each pool from the writers while they wait.
//! * If the first has some connections and the others are late, it returns those that it has. It keeps its place in the queues
//!   of the busy pools, and asks the others again when one of these has answered.
//! * Writers that use the pools in opposite orders could keep it giving way for ever. So from the second time on, new
//!   transactions wait for the snapshot, while those that have a connection finish.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::SnapshotError;
use super::precedence::Precedence;
use super::source::{AnyView, Source};

/// For how many milliseconds each round keeps connections while it waits for the others. The short rounds hardly delay a writer
/// that needs one of them. The long ones are for pools that all have long queues.
const PATIENCE: [u64; 10] = [50, 50, 100, 100, 250, 250, 500, 1000, 2000, 5000];

/// A snapshot fails if its line has not moved for this long.
const STANDSTILL_MAX: Duration = Duration::from_secs(11);

/// By the sorted addresses of their resources.
static LINES: Mutex<BTreeMap<Vec<usize>, Weak<Line>>> = Mutex::new(BTreeMap::new());

type Gathered = Result<Vec<AnyView>, SnapshotError>;

/// Opens a view of each source. They have the order of the sources.
pub(crate) fn gather(sources: Vec<&dyn Source>) -> BoxFuture<'_, Gathered> {
    Box::pin(async move {
        let line = Line::of(&sources);
        tokio::select! {
            biased;
            () = line.stands_still() => Err(SnapshotError::NoConnection),
            gathered = line.pass(&sources) => gathered,
        }
    })
}

/// The snapshots that wait for the same pools.
struct Line {
    first: tokio::sync::Mutex<()>,
    /// When the first last got what it had waited for.
    moved: Mutex<Instant>,
}

impl Line {
    fn of(sources: &[&dyn Source]) -> Arc<Self> {
        let mut addresses: Vec<usize> = sources.iter().map(|source| source.address()).collect();
        addresses.sort_unstable();
        let mut lines = LINES.lock();
        lines.retain(|_, line| line.strong_count() > 0);
        if let Some(line) = lines.get(&addresses).and_then(Weak::upgrade) {
            return line;
        }
        let line = Arc::new(Self { first: tokio::sync::Mutex::new(()), moved: Mutex::new(Instant::now()) });
        lines.insert(addresses, Arc::downgrade(&line));
        line
    }

    async fn stands_still(&self) {
        let mut since = Instant::now();
        while since.elapsed() < STANDSTILL_MAX {
            sleep_until(since + STANDSTILL_MAX).await;
            since = since.max(*self.moved.lock());
        }
    }

    async fn pass(&self, sources: &[&dyn Source]) -> Gathered {
        let _first = self.first.lock().await;
        let mut asked = FuturesUnordered::new();
        for (place, source) in sources.iter().enumerate() {
            asked.push(ask(place, *source));
        }
        let mut returned: Vec<usize> = Vec::new();
        let mut precedences = Vec::new();
        for (round, patience) in PATIENCE.into_iter().enumerate() {
            // It has no connection during this wait.
            let Some((place, view)) = asked.next().await else { return Ok(Vec::new()) };
            let mut views = BTreeMap::from([(place, view?)]);
            for place in returned {
                *self.moved.lock() = Instant::now();
                asked.push(ask(place, sources[place]));
            }
            let until = Instant::now() + Duration::from_millis(patience);
            while let Ok(Some((place, view))) = timeout_at(until, asked.next()).await {
                views.insert(place, view?);
            }
            if asked.is_empty() {
                *self.moved.lock() = Instant::now();
                return Ok(views.into_values().collect());
            }
            if round > 0 {
                let (precedence, guard) = Precedence::begin();
                precedences.push(guard);
                for source in sources {
                    source.grant(&precedence);
                }
            }
            returned = views.into_keys().collect();
        }
        Err(SnapshotError::NoConnection)
    }
}

fn ask(place: usize, source: &dyn Source) -> BoxFuture<'_, (usize, Result<AnyView, SnapshotError>)> {
    source.open().map(move |view| (place, view)).boxed()
}
