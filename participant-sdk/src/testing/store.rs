//! Tests the hooks of a [`Store`] without a coordinator.
//!
//! The test does not know what a change means. So it first commits some changes without faults, and records what `read`
//! returns after each commit. Each scenario with faults then uses fresh keys, and must produce the same values.

use std::fmt::{self, Debug};
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures::future::join_all;
use pactum_core::id::Cluster;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::branch_context;
use super::steps::run_steps;
use crate::error::BoxError;
use crate::store::Store;
use crate::store::ids::id_of;

/// The test interrupts a commit at each of its await points in turn, up to this many.
const STEPS_MAX: usize = 24;

/// How many times two threads commit the same id at once. This finds races in hooks that never await, and so cannot be
/// interrupted.
const RACES: usize = 50;

/// If a second commit takes longer than this, it probably waits for a lock that the paused commit holds. The test then
/// resumes the paused commit.
const LOCK_WAIT: Duration = Duration::from_millis(300);

const HOOK_TIME_MAX: Duration = Duration::from_secs(30);

const MUST_WORK: &str = "the hook must succeed in a healthy store";
const MUST_SAVE: &str = "`prepare` must save the id and its changes in the store, and `recover` must list them from there, not from memory";
const MUST_REPEAT: &str =
    "`commit` and `abort` must remove the id, and must succeed without effect if it is gone";
const MUST_BE_ATOMIC: &str = "`commit` must apply a change and remove it in one atomic step, such as a rename, a script or a local transaction";

/// A rule that a [`Store`] breaks. The message says what happened and how to fix the store.
#[derive(thiserror::Error)]
#[error("{found}. To mend it: {cure}")]
pub struct StoreFault {
    found: String,
    cure: &'static str,
}

/// Prints the same message as `Display`, because a test that returns or unwraps the error shows its `Debug` form.
impl Debug for StoreFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

type Checked<T = ()> = Result<T, StoreFault>;

/// Tests a [`Store`] with restarts, repeated hooks, commits that overlap, and commits that are cut off.
///
/// * `open` opens the same storage again on each call, as another process would. Use throw-away storage, because the
///   test commits changes.
/// * `change` builds a change for a key from a number. The change may set, add or append the number. Keys are short
///   texts of `a-z` and `0-9`.
/// * `read` returns the committed value of a key, and must also succeed for a key that was never written. The value
///   must not contain the key, because the test compares the values of different keys.
///
/// The test cannot find a missing `fsync`, because it does not simulate a power loss. `docs/guides/stores.md` has an example.
///
/// # Errors
/// The first rule that the store breaks.
pub async fn check_store<S: Store, V: PartialEq + Debug>(
    open: impl AsyncFn() -> Result<S, BoxError>,
    change: impl Fn(&str, u32) -> S::Change,
    read: impl AsyncFn(&S, &str) -> Result<V, BoxError>,
) -> Result<(), StoreFault> {
    let mut test = Test { open, change, read, readings: Vec::new(), ids: Mutex::default() };
    let result = Box::pin(test.run()).await;

    if result.is_err()
        && let Ok(store) = test.open().await
    {
        for id in test.ids.into_inner() {
            call("`abort`", MUST_WORK, store.abort(&id)).await.ok();
        }
    }
    result
}

struct Test<Open, Change, Read, V> {
    open: Open,
    change: Change,
    read: Read,
    /// The expected values of a key: before any commit, after committing the number 1, and after committing 1 and then
    /// 2.
    readings: Vec<V>,
    /// The ids of all branches that the test has tried to prepare. They are aborted if the test fails, to clean up the
    /// store.
    ids: Mutex<Vec<String>>,
}

/// A prepared branch. It changes two keys, so that the test notices a commit that was only half applied.
struct TestBranch {
    id: String,
    keys: [String; 2],
}

impl<S, V, Open, Change, Read> Test<Open, Change, Read, V>
where
    S: Store,
    V: PartialEq + Debug,
    Open: AsyncFn() -> Result<S, BoxError>,
    Change: Fn(&str, u32) -> S::Change,
    Read: AsyncFn(&S, &str) -> Result<V, BoxError>,
{
    async fn run(&mut self) -> Checked {
        self.readings = self.undisturbed().await?;
        self.order().await?;
        self.restarts().await?;
        self.repetitions().await?;
        self.overlaps().await?;
        self.races().await?;
        self.crashes().await
    }

    async fn undisturbed(&self) -> Checked<Vec<V>> {
        let (store, keys) = (self.open().await?, new_keys());
        let mut readings = vec![self.read(&store, &keys[0]).await?];
        for number in [1, 2] {
            self.transact(&store, &keys, &[number]).await?;
            let reading = self.read(&store, &keys[0]).await?;
            if readings.contains(&reading) {
                let found =
                    format!("after a commit with the number {number}, `read` still returns {reading:?}");
                return Err(StoreFault {
                    found,
                    cure: "`commit` must apply all changes, and `read` must show their number",
                });
            }
            readings.push(reading);
        }
        Ok(readings)
    }

    async fn order(&self) -> Checked {
        let (store, keys) = (self.open().await?, new_keys());
        self.transact(&store, &keys, &[1, 2]).await?;
        self.expect(
            &store,
            &keys,
            2,
            "after two changes in one commit",
            "`commit` must apply all changes, in their order",
        )
        .await
    }

    async fn restarts(&self) -> Checked {
        let store = self.open().await?;
        let committed = self.prepare(&store, &new_keys(), &[1]).await?;
        let aborted = self.prepare(&store, &new_keys(), &[1]).await?;
        let empty = self.prepare(&store, &new_keys(), &[]).await?;
        self.expect(&store, &committed.keys, 0, "after `prepare`", "only `commit` may apply changes").await?;
        drop(store);

        let store = self.open().await?;
        for branch in [&committed, &aborted] {
            expect_listed(&store, branch, true, "`recover` misses a branch after a restart", MUST_SAVE)
                .await?;
        }
        let cure = "`prepare` must save an empty list too, because the SDK labels the store with one";
        expect_listed(&store, &empty, true, "`recover` misses an id that has no changes", cure).await?;

        for branch in [&aborted, &empty] {
            call("`abort` after a restart", MUST_SAVE, store.abort(&branch.id)).await?;
            expect_listed(&store, branch, false, "`recover` lists a branch after its `abort`", MUST_REPEAT)
                .await?;
        }
        call("`commit` after a restart", MUST_SAVE, store.commit(&committed.id)).await?;
        drop(store);

        let store = self.open().await?;
        self.expect(&store, &committed.keys, 1, "after a `commit` between two restarts", MUST_SAVE).await?;
        self.expect(&store, &aborted.keys, 0, "after `abort`", "`abort` must discard the changes").await?;
        expect_listed(&store, &committed, false, "`recover` lists a branch after its `commit`", MUST_REPEAT)
            .await
    }

    async fn repetitions(&self) -> Checked {
        let (store, keys) = (self.open().await?, new_keys());
        let aborted = self.prepare(&store, &keys, &[3]).await?;
        call("`abort`", MUST_WORK, store.abort(&aborted.id)).await?;
        let committed = self.transact(&store, &keys, &[1]).await?;
        self.transact(&store, &keys, &[2]).await?;
        drop(store);

        let store = self.open().await?;
        call("a repeated `commit`", MUST_REPEAT, store.commit(&committed.id)).await?;
        self.expect(&store, &keys, 2, "after a repeated `commit`", MUST_REPEAT).await?;
        for id in [aborted.id, new_id()] {
            call("a repeated `abort`", MUST_REPEAT, store.abort(&id)).await?;
        }
        self.expect(&store, &keys, 2, "after a repeated `abort`", MUST_REPEAT).await
    }

    /// Simulates a process that hangs in the middle of its commit. Meanwhile a second process commits the same id and a
    /// later transaction. Then the first process resumes, and must not apply its changes again.
    async fn overlaps(&self) -> Checked {
        let [slow, other] = self.open_twice().await?;
        for steps in stops() {
            let branch = self.prepare(&slow, &new_keys(), &[1]).await?;
            let mut stopped = pin!(call("`commit`", MUST_WORK, slow.commit(&branch.id)));
            if run_steps(stopped.as_mut(), steps).await?.is_ready() {
                continue;
            }

            // The paused commit and this second commit may make each other fail. That is allowed, because the SDK
            // repeats a failed commit.
            let mut overtaking = pin!(async {
                other.commit(&branch.id).await.ok()?;
                self.transact(&other, &branch.keys, &[2]).await.ok()
            });
            let (later, _) = match timeout(LOCK_WAIT, &mut overtaking).await {
                Ok(later) => (later, stopped.await),
                Err(_elapsed) => tokio::join!(overtaking, stopped),
            };
            call("a repeated `commit`", MUST_REPEAT, other.commit(&branch.id)).await?;

            let commits = if later.is_some() { 2 } else { 1 };
            self.expect(
                &other,
                &branch.keys,
                commits,
                "after two commits of one id have overlapped",
                MUST_BE_ATOMIC,
            )
            .await?;
        }
        Ok(())
    }

    async fn races(&self) -> Checked {
        let stores = self.open_twice().await?;
        for _ in 0..RACES {
            let branch = self.prepare(&stores[0], &new_keys(), &[1]).await?;
            let start = Arc::new(Barrier::new(2));
            let threads = stores.clone().map(|store| {
                let (id, start) = (branch.id.clone(), Arc::clone(&start));
                tokio::task::spawn_blocking(move || {
                    start.wait();
                    Handle::current().block_on(call("`commit`", MUST_WORK, store.commit(&id)))
                })
            });
            join_all(threads).await;

            call("a repeated `commit`", MUST_REPEAT, stores[0].commit(&branch.id)).await?;
            self.expect(
                &stores[0],
                &branch.keys,
                1,
                "after two commits of one id have overlapped",
                MUST_BE_ATOMIC,
            )
            .await?;
        }
        Ok(())
    }

    async fn crashes(&self) -> Checked {
        for steps in stops() {
            let store = self.open().await?;
            let branch = self.prepare(&store, &new_keys(), &[1]).await?;
            if run_steps(pin!(call("`commit`", MUST_WORK, store.commit(&branch.id))), steps).await?.is_ready()
            {
                continue;
            }
            drop(store);

            let (store, when) = (self.open().await?, "after a `commit` that was cut off by a crash");
            if call("`recover`", MUST_WORK, store.recover()).await?.contains(&branch.id) {
                call("a `commit` after a crash", MUST_BE_ATOMIC, store.commit(&branch.id)).await?;
            }
            self.expect(&store, &branch.keys, 1, when, MUST_BE_ATOMIC).await?;
        }
        Ok(())
    }

    async fn open(&self) -> Checked<S> {
        call("`open`", "it must open the same storage each time", (self.open)()).await
    }

    /// Opens the store twice, as two processes would. If the store admits only one process at a time, both results are
    /// the same instance.
    async fn open_twice(&self) -> Checked<[Arc<S>; 2]> {
        let first = Arc::new(self.open().await?);
        let second = self.open().await.map_or_else(|_| Arc::clone(&first), Arc::new);
        Ok([first, second])
    }

    async fn read(&self, store: &S, key: &str) -> Checked<V> {
        call(
            "`read`",
            "it must also return a value for a key that was never written",
            (self.read)(store, key),
        )
        .await
    }

    async fn prepare(&self, store: &S, keys: &[String; 2], numbers: &[u32]) -> Checked<TestBranch> {
        let id = new_id();
        self.ids.lock().push(id.clone());
        let changes: Vec<_> =
            numbers.iter().flat_map(|number| keys.iter().map(|key| (self.change)(key, *number))).collect();
        let what = format!("`prepare` with {} changes", changes.len());
        call(&what, "it must accept any number of changes, also none", store.prepare(&id, changes)).await?;
        Ok(TestBranch { id, keys: keys.clone() })
    }

    async fn transact(&self, store: &S, keys: &[String; 2], numbers: &[u32]) -> Checked<TestBranch> {
        let branch = self.prepare(store, keys, numbers).await?;
        call("`commit`", MUST_WORK, store.commit(&branch.id)).await?;
        Ok(branch)
    }

    /// Checks that each key has the value that was recorded after `commits` commits without faults.
    async fn expect(
        &self,
        store: &S,
        keys: &[String; 2],
        commits: usize,
        when: &str,
        cure: &'static str,
    ) -> Checked {
        for key in keys {
            let (found, expected) = (self.read(store, key).await?, &self.readings[commits]);
            if found != *expected {
                return Err(StoreFault {
                    found: format!("{when}, `read` returns {found:?} instead of {expected:?}"),
                    cure,
                });
            }
        }
        Ok(())
    }
}

async fn expect_listed(
    store: &impl Store,
    branch: &TestBranch,
    expected: bool,
    otherwise: &str,
    cure: &'static str,
) -> Checked {
    let listed = call("`recover`", MUST_WORK, store.recover()).await?;
    if listed.contains(&branch.id) == expected {
        return Ok(());
    }
    Err(StoreFault {
        found: format!("{otherwise}: the id is {}, and the list is {listed:?}", branch.id),
        cure,
    })
}

async fn call<T>(
    what: &str,
    cure: &'static str,
    hook: impl Future<Output = Result<T, impl Into<BoxError>>>,
) -> Checked<T> {
    let found = match timeout(HOOK_TIME_MAX, hook).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => format!("{what} has failed: {}", error.into()),
        Err(_elapsed) => format!("{what} hangs"),
    };
    Err(StoreFault { found, cure })
}

/// The numbers of polls after which the test interrupts a commit. An operation that completes before it is awaited
/// offers no point to interrupt, and this depends on timing. So the first three numbers are tried several times.
fn stops() -> impl Iterator<Item = usize> {
    (1..=STEPS_MAX).chain((1..=3).cycle().take(STEPS_MAX))
}

fn new_id() -> String {
    id_of(&branch_context(&Cluster::new("test").expect("the name is valid"), Duration::ZERO).name)
}

fn new_keys() -> [String; 2] {
    [(); 2].map(|()| format!("key{:016x}", rand::random::<u64>()))
}
