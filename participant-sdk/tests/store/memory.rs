//! An in-memory `Store` for tests, which maps each key to a list of numbers. A test can give it a `Fault`, which is a
//! deliberate bug. The data is in a separate `Disk`, so a test can simulate a restart by opening a new store on that
//! disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use pactum::Store;
use tokio::task::yield_now;

type Change = (String, u32);

#[derive(Default)]
pub(super) struct Disk {
    pub(super) saved: BTreeMap<String, Vec<Change>>,
    pub(super) values: BTreeMap<String, Vec<u32>>,
    /// How many calls of `commit` have blocked forever because of a `Fault`. A test waits for such a call, and then
    /// simulates a crash.
    pub(super) hanging: usize,
    applied: BTreeMap<String, Vec<Change>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    AppliesAtPrepare,
    SkipsEmptyList,
    Reverses,
    AppliesAgain,
    CommitFailsIfGone,
    AbortFailsIfGone,
    AwaitsBeforeRemoving,
    BlocksBeforeRemoving,
    RemovesFirst,
    RecoversFromMemory,
    RefusesAfterSaving,
    HangsBeforeCommit,
    HangsAfterCommit,
}

pub(super) struct Memory {
    disk: Arc<Mutex<Disk>>,
    fault: Fault,
    remembered: Mutex<Vec<String>>,
}

impl Memory {
    pub(super) fn open(disk: &Arc<Mutex<Disk>>, fault: Fault) -> Self {
        Self { disk: Arc::clone(disk), fault, remembered: Mutex::default() }
    }

    pub(super) fn read(&self, key: &str) -> Vec<u32> {
        self.disk().values.get(key).cloned().unwrap_or_default()
    }

    pub(super) fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap()
    }

    async fn hang_if(&self, fault: Fault) {
        if self.fault == fault {
            self.disk().hanging += 1;
            std::future::pending::<()>().await;
        }
    }
}

impl Disk {
    fn apply(&mut self, id: &str, changes: Option<Vec<Change>>) {
        self.saved.remove(id);
        for (key, number) in changes.clone().unwrap_or_default() {
            self.values.entry(key).or_default().push(number);
        }
        self.applied.extend(changes.map(|changes| (id.to_owned(), changes)));
    }
}

impl Store for Memory {
    type Change = Change;
    type Error = &'static str;

    async fn prepare(&self, id: &str, mut changes: Vec<Change>) -> Result<(), Self::Error> {
        let refuses = self.fault == Fault::RefusesAfterSaving && !changes.is_empty();
        if self.fault == Fault::AppliesAtPrepare {
            self.disk().apply(id, Some(std::mem::take(&mut changes)));
        } else if self.fault == Fault::Reverses {
            changes.reverse();
        } else if self.fault == Fault::SkipsEmptyList && changes.is_empty() {
            return Ok(());
        }
        self.remembered.lock().unwrap().push(id.to_owned());
        self.disk().saved.insert(id.to_owned(), changes);
        if refuses { Err("the shelf is full") } else { Ok(()) }
    }

    async fn commit(&self, id: &str) -> Result<(), Self::Error> {
        self.hang_if(Fault::HangsBeforeCommit).await;
        let seen = self.disk().saved.get(id).cloned();
        if self.fault == Fault::CommitFailsIfGone && seen.is_none() {
            return Err("not found");
        }
        if self.fault == Fault::RemovesFirst {
            self.disk().saved.remove(id);
        }
        if self.fault == Fault::BlocksBeforeRemoving {
            std::thread::sleep(std::time::Duration::from_millis(5));
        } else {
            yield_now().await;
        }

        {
            let mut disk = self.disk();
            let changes = if [Fault::AwaitsBeforeRemoving, Fault::BlocksBeforeRemoving, Fault::RemovesFirst]
                .contains(&self.fault)
            {
                seen
            } else {
                disk.saved
                    .get(id)
                    .or(disk.applied.get(id).filter(|_| self.fault == Fault::AppliesAgain))
                    .cloned()
            };
            disk.apply(id, changes);
        }
        self.hang_if(Fault::HangsAfterCommit).await;
        Ok(())
    }

    async fn abort(&self, id: &str) -> Result<(), Self::Error> {
        let is_gone = self.disk().saved.remove(id).is_none();
        if is_gone && self.fault == Fault::AbortFailsIfGone { Err("not found") } else { Ok(()) }
    }

    async fn recover(&self) -> Result<Vec<String>, Self::Error> {
        let is_known = |id: &&String| {
            self.fault != Fault::RecoversFromMemory || self.remembered.lock().unwrap().contains(id)
        };
        Ok(self.disk().saved.keys().filter(is_known).cloned().collect())
    }
}
