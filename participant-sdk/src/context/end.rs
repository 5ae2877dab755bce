//! What waits until the application is done with its transaction.

use futures::future::{BoxFuture, join_all};
use pactum_core::id::Branch;

use super::state::Context;

#[derive(Default)]
pub(super) struct End {
    has_come: bool,
    then: Vec<Box<dyn FnOnce() + Send>>,
    /// Each commits a local transaction that has voted read-only, or rolls it back if it is dropped.
    readers: Vec<BoxFuture<'static, ()>>,
    unfinished: Vec<Branch>,
}

impl Context {
    /// After the commit has returned: the branches that had not committed in time. They will, but their work may not be
    /// visible yet, and the others may have committed before them. Usually there are none.
    pub fn unfinished(&self) -> Vec<Branch> {
        self.state.end.lock().unfinished.clone()
    }

    /// Calls `then` when the application is done with the transaction, if that was begun in this process.
    pub(crate) fn at_end(&self, then: impl FnOnce() + Send + 'static) {
        if self.is_own() {
            self.state.end.lock().then.push(Box::new(then));
        }
    }

    /// Keeps a local transaction that has voted read-only. `commit` is run after the application's commit, or dropped.
    pub(crate) fn keep_reader(&self, commit: BoxFuture<'static, ()>) {
        let mut end = self.state.end.lock();
        if !end.has_come {
            end.readers.push(commit);
        }
    }

    /// The transaction has committed, except for these branches.
    pub(crate) async fn committed(&self, unfinished: &[Branch]) {
        self.state.end.lock().unfinished = unfinished.to_vec();
        let readers = std::mem::take(&mut self.state.end.lock().readers);
        // In tasks, so that a caller who hangs up leaves no session in the middle of a message.
        join_all(readers.into_iter().map(tokio::spawn)).await;
    }

    /// The application is done with the transaction.
    pub(crate) fn end(&self) {
        let (all, _readers) = {
            let mut end = self.state.end.lock();
            end.has_come = true;
            (std::mem::take(&mut end.then), std::mem::take(&mut end.readers))
        };
        self.lock().at_commit.forget();
        for then in all {
            then();
        }
    }
}
