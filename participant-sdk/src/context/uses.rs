//! Records where a program works, and what it holds.

use std::cell::Cell;

use pactum_core::id::ResourceName;

use super::sightings::Used;
use super::{Context, Enlisted};

thread_local! {
    /// How often this thread has used a connection.
    static COUNT: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn note_use_on_thread() {
    COUNT.set(COUNT.get().wrapping_add(1));
}

/// Sets a flag if this thread uses a connection before the watch is dropped, which a panic does too.
pub(super) struct UseWatch<'a> {
    before: usize,
    has_used: &'a mut bool,
}

impl<'a> UseWatch<'a> {
    pub(super) fn new(has_used: &'a mut bool) -> Self {
        Self { before: COUNT.get(), has_used }
    }
}

impl Drop for UseWatch<'_> {
    fn drop(&mut self) {
        *self.has_used |= COUNT.get() != self.before;
    }
}

/// The program holds a resource, or is beginning one, until this is dropped. It could use it at any time.
#[derive(Debug)]
pub(crate) struct Held(Context);

impl Held {
    pub(crate) fn new(context: &Context) -> Self {
        context.lock().held += 1;
        Self(context.clone())
    }

    /// The program adds work to a resource without locks.
    pub(crate) fn note_work(&self, resource: &ResourceName) {
        self.0.note_work(resource);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.lock().held -= 1;
    }
}

impl Enlisted {
    pub(super) fn note_service(&mut self) {
        self.sightings.note_service();
        self.loans.note_work(None);
    }

    fn is_wait_due(&mut self, name: &ResourceName) -> bool {
        // The program may know the result of a call whose response the SDK has not recorded.
        let has_unseen_work = self.unanswered > 0 || self.loans.raw_beside(name).is_some();
        has_unseen_work && !self.sightings.is_declined || self.sightings.has_turned(name)
    }
}

impl Context {
    pub(crate) fn decline_waiting_rule(&self) {
        self.lock().sightings.is_declined = true;
    }

    pub(crate) fn note_use(&self, name: &ResourceName) {
        let mut enlisted = self.lock();
        enlisted.sightings.note_use(name);
        enlisted.loans.note_work(Some(name));
    }

    /// Whether the transaction must wait before it works in this database.
    pub(crate) fn is_wait_due(&self, name: &ResourceName) -> bool {
        self.lock().is_wait_due(name)
    }

    /// Returns the other databases and services that the transaction has used, if it must catch up in this database
    /// now. Returns `None` if it need not wait.
    pub(crate) fn unseen(&self, name: &ResourceName) -> Option<Used> {
        let mut enlisted = self.lock();
        if !enlisted.is_wait_due(name) {
            return None;
        }

        let sightings = &enlisted.sightings;
        let raw = enlisted.loans.raw_beside(name);
        Some(Used {
            databases: sightings.used_beside(name).chain(raw).cloned().collect(),
            services: (sightings.services_used_at > 0).then(|| self.id()),
        })
    }

    /// The current value of the counter that orders uses and waits. Read it before a wait, and pass it to
    /// [`Self::caught_up`] afterwards. A use of another database during the wait then still causes a new wait.
    pub(crate) fn sightings_clock(&self) -> u64 {
        self.lock().sightings.clock
    }

    pub(crate) fn caught_up(&self, name: &ResourceName, clock: u64) {
        self.lock().sightings.caught_up(name, clock);
    }

    fn note_work(&self, resource: &ResourceName) {
        note_use_on_thread();
        self.lock().check_work_after_statements(resource);
    }

    /// A statement of the program is about to run in this database.
    pub(crate) fn begin_work(&self, database: &ResourceName) {
        self.note_work(database);
        self.note_use(database);
    }
}
