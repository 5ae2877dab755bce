//! Lets only one call of a process at a time use a key. If all waited in the database, they would take the connections that the
//! first one needs. This decides nothing: the key's row does.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The address of a resource, a scope and a key.
type Name = (usize, String, String);

/// Each queue, and the number of its tickets.
type Queues = BTreeMap<Name, (Arc<tokio::sync::Mutex<()>>, usize)>;

static QUEUES: Mutex<Queues> = Mutex::new(BTreeMap::new());

/// A call that has a key or waits for it.
pub(super) struct KeyPermit {
    name: Name,
    queue: Arc<tokio::sync::Mutex<()>>,
}

impl KeyPermit {
    pub(super) fn new(name: Name) -> Self {
        let mut queues = QUEUES.lock();
        let (queue, tickets) = queues.entry(name.clone()).or_default();
        *tickets += 1;
        Self { name, queue: Arc::clone(queue) }
    }

    pub(super) async fn turn(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.queue).lock_owned().await
    }
}

impl Drop for KeyPermit {
    fn drop(&mut self) {
        let mut queues = QUEUES.lock();
        match queues.get_mut(&self.name) {
            Some((_, tickets)) if *tickets > 1 => *tickets -= 1,
            Some(_) | None => drop(queues.remove(&self.name)),
        }
    }
}
