//! Whether a program uses or holds a connection.

use std::cell::Cell;

use pactum_core::id::ResourceName;

use super::Context;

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

impl Context {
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
