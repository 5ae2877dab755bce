//! The prepared branches of one database that are decided, or may be. Programs that [catch up](crate::catch_up) wait for them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use pactum_core::id::{Branch, PreparedName, ResourceName, TransactionId};
use pactum_core::outcome::BranchOutcome;
use pactum_timers::sdk::CATCH_UP_LINGERS;
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::lookup::LookUps;
use crate::error::Unreachable;
use crate::participant::health::availability::Availability;
use crate::participant::hook_error::HookError;

/// A resource of a database. Only this crate can name it.
pub trait AsListing: Send + Sync {
    fn listing(&self) -> &dyn Listing;
}

/// What a database does for programs that catch up. Only this crate can name it.
pub trait Listing: Send + Sync {
    fn resource(&self) -> &ResourceName;

    fn backlog(&self) -> &Backlog;

    fn reachability(&self) -> Arc<Availability>;

    /// Includes each prepared branch whose rows are not visible yet.
    fn prepared(&self) -> BoxFuture<'_, Result<Vec<PreparedName>, HookError>>;
}

/// What is known of a transaction that has a commit, or may have one.
#[derive(Clone, Debug)]
pub(crate) enum Decided {
    /// With its branches, once they are known.
    Commit(Option<Arc<[Branch]>>),
    /// The log has answered that it cannot tell, as after a restore.
    Unclear,
    /// The log could not be asked, for this reason.
    Perhaps(Arc<str>),
}

impl Decided {
    /// For people who wait for one of its branches.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Commit(_) => String::from("its transaction has committed"),
            Self::Unclear => String::from("the log cannot tell whether it has committed"),
            Self::Perhaps(why) => why.to_string(),
        }
    }

    pub(crate) fn branches(&self) -> Option<&[Branch]> {
        match self {
            Self::Commit(branches) => branches.as_deref(),
            Self::Unclear | Self::Perhaps(_) => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct BacklogEntry {
    pub(crate) decided: Decided,
    /// When this process first found it in this state.
    pub(crate) since: Instant,
}

pub(crate) type Entries = Arc<BTreeMap<PreparedName, BacklogEntry>>;

/// Branches of other transactions, in any database.
pub(crate) type Branches = BTreeSet<(TransactionId, Branch)>;

/// Branches that still hide their rows and hold their locks.
pub(crate) type Hidden = Arc<Branches>;

/// Lets the programs of one process share their queries, and what they have learnt of each commit.
#[derive(Debug, Default)]
pub struct Backlog {
    looks: LookUps<(), Entries>,
    last: Mutex<Entries>,
    hidden: LookUps<Branches, Hidden>,
    /// Whether the latest look has found any prepared branch, decided or not.
    had_prepared: AtomicBool,
    commits: CommitEvents,
}

/// The branches that this process commits. A listener that falls behind misses some, and learns of those at its next look.
#[derive(Debug)]
struct CommitEvents(broadcast::Sender<PreparedName>);

impl Default for CommitEvents {
    fn default() -> Self {
        Self(broadcast::Sender::new(64))
    }
}

impl Backlog {
    /// Tells the waiting programs how a branch has ended, which saves them a look.
    pub(crate) fn note_end(&self, name: &PreparedName, outcome: &BranchOutcome) {
        if *outcome == BranchOutcome::Committed && self.commits.0.receiver_count() > 0 {
            self.commits.0.send(name.clone()).ok();
        }
    }

    /// The branches that this process commits from now on.
    pub(crate) fn commits(&self) -> broadcast::Receiver<PreparedName> {
        self.commits.0.subscribe()
    }

    /// Whether the next look will probably find nothing. This only chooses the cheaper way to look.
    pub(crate) fn was_empty(&self) -> bool {
        !self.had_prepared.load(Ordering::Relaxed)
    }

    /// The entries at some moment after this call began. `ask` gets transactions, and whether their branches are needed.
    pub(crate) async fn look<L, A>(
        &self,
        listing: impl Fn() -> L,
        ask: impl Fn(Vec<TransactionId>, bool) -> A,
    ) -> Result<Entries, HookError>
    where
        L: Future<Output = Result<Vec<PreparedName>, HookError>>,
        A: Future<Output = Result<BTreeMap<TransactionId, Decided>, Unreachable>>,
    {
        let (listing, ask) = (&listing, &ask);
        let look = |callers: Vec<()>| async move {
            let last = Arc::clone(&self.last.lock());
            let prepared = listing().await?;
            self.had_prepared.store(!prepared.is_empty(), Ordering::Relaxed);
            let (ids, with_branches) = questions(&prepared, &last);
            let answers = ask(ids, with_branches).await.map_err(|error| Arc::from(error.to_string()));
            let entry = |name: PreparedName| {
                let answer = match &answers {
                    Ok(answers) => answers.get(&name.id).cloned(),
                    Err(problem) => Some(Decided::Perhaps(Arc::clone(problem))),
                };
                renewed(last.get(&name), answer).map(|entry| (name, entry))
            };
            let entries = Entries::new(prepared.into_iter().filter_map(entry).collect());
            *self.last.lock() = Arc::clone(&entries);
            Ok(vec![entries; callers.len()])
        };
        self.looks.ask(&(), look).await
    }

    /// Which of these branches are hidden at some moment after this call began. The answer may name others too.
    pub(crate) async fn hidden<A: Future<Output = Hidden>>(
        &self,
        branches: &Branches,
        ask: impl Fn(Branches) -> A,
    ) -> Hidden {
        if branches.is_empty() {
            return Hidden::default();
        }
        let look = |questions: Vec<Branches>| {
            let callers = questions.len();
            let answer = ask(questions.into_iter().flatten().collect());
            async move { Ok(vec![answer.await; callers]) }
        };
        self.hidden.ask(branches, look).await.unwrap_or_default()
    }
}

/// The transactions to ask about, and whether the branches of one are needed.
fn questions(prepared: &[PreparedName], last: &Entries) -> (Vec<TransactionId>, bool) {
    let (mut ids, mut with_branches) = (Vec::new(), false);
    for name in prepared {
        match last.get(name) {
            Some(BacklogEntry { decided: Decided::Commit(None), since })
                if since.elapsed() >= CATCH_UP_LINGERS.get() =>
            {
                with_branches = true;
                ids.push(name.id);
            }
            Some(BacklogEntry { decided: Decided::Commit(_), .. }) => {}
            Some(_) | None => ids.push(name.id),
        }
    }
    (ids, with_branches)
}

/// A commit stays one, whatever is answered later.
fn renewed(last: Option<&BacklogEntry>, answer: Option<Decided>) -> Option<BacklogEntry> {
    let decided = match (last.map(|last| &last.decided), answer) {
        (_, Some(complete @ Decided::Commit(Some(_)))) => complete,
        (Some(known @ Decided::Commit(_)), _) => known.clone(),
        (_, answer) => answer?,
    };
    let unchanged = last.filter(|last| discriminant(&last.decided) == discriminant(&decided));
    Some(BacklogEntry { since: unchanged.map_or_else(Instant::now, |last| last.since), decided })
}
