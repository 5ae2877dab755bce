//! Notices *split work*: a transaction has two local transactions in one database, which do not see each other's changes.
//!
//! The names of the branches show if two processes have worked for one resource, so no database is asked. Whether that
//! does harm cannot be known: an UPDATE that has missed a row of the other branch looks like one that rightly finds none.
//! So there is a warning, unless the program asks for a refusal, as strict mode does.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use pactum_core::id::{Branch, ResourceName};

use super::{Context, Enlisted};

/// The resources for which this process has warned.
static WARNED: Mutex<BTreeSet<ResourceName>> = Mutex::new(BTreeSet::new());

/// How many of them there may be. Responses can name any resource.
const WARNED_MAX: usize = 1000;

/// What a context knows of split work.
#[derive(Debug, Default)]
pub(super) struct Splits {
    is_refused: bool,
    /// Describes the first.
    first: Option<Arc<str>>,
    unreported: Vec<(ResourceName, Arc<str>)>,
}

impl Context {
    /// Makes the transaction abort if its work in one database is split between local transactions, which do not see
    /// each other's changes. [Strict mode](crate#strict-mode) does so for all transactions. Otherwise it may commit, and a warning is logged once for each resource.
    ///
    /// Work is split if it reaches two processes of a service, or if a `begin` cannot
    /// [continue](crate::PostgresResource::begin_with) an earlier branch. That `begin` then fails. This call covers earlier
    /// and later work. It does not cover two begins inside a called service, which can ask for that by its own context.
    pub fn refuse_split_work(&self) {
        let mut enlisted = self.lock();
        enlisted.splits.is_refused = true;
        enlisted.refusal_of_split();
    }

    /// Notes that a `begin` cannot continue an earlier branch of this process. Returns why the transaction must abort, if
    /// it must.
    pub(crate) fn found_overlap(&self, resource: &ResourceName) -> Option<Arc<str>> {
        let cause = "the first is still in use, or has another isolation level. Drop it before the next begin, or say \
             with `BeginOptions::separate` that this is intended";
        self.change(|enlisted| enlisted.found_split(resource, cause))
    }

    /// Changes the branches, and warns of new split work outside of the lock.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Enlisted) -> T) -> T {
        let (value, unreported) = {
            let mut enlisted = self.lock();
            (change(&mut enlisted), std::mem::take(&mut enlisted.splits.unreported))
        };
        for (resource, problem) in unreported {
            if is_first_warning(&resource) {
                tracing::warn!(
                    %resource, transaction = %self.id(),
                    "{problem}; strict mode or `Context::refuse_split_work` makes such a transaction abort"
                );
            }
        }
        value
    }
}

fn is_first_warning(resource: &ResourceName) -> bool {
    let mut warned = WARNED.lock().unwrap_or_else(PoisonError::into_inner);
    warned.len() < WARNED_MAX && warned.insert(resource.clone())
}

impl Enlisted {
    /// Compares a new branch with the known ones.
    pub(super) fn look_for_split(&mut self, new: &Branch) {
        if !new.id.is_remote()
            && self
                .branches
                .iter()
                .any(|known| known.resource == new.resource && known.instance != new.instance)
        {
            self.found_split(&new.resource, "two processes have worked there");
        }
    }

    fn found_split(&mut self, resource: &ResourceName, cause: &str) -> Option<Arc<str>> {
        let problem: Arc<str> = format!(
            "the work in {resource} is split between two local transactions, which do not see each other's changes: \
             {cause}"
        )
        .into();
        self.splits.first.get_or_insert_with(|| Arc::clone(&problem));
        if !self.splits.is_refused {
            self.splits.unreported.push((resource.clone(), problem));
        }
        self.refusal_of_split()
    }

    /// Makes the transaction abort if its work is split and must not be. Returns why.
    fn refusal_of_split(&mut self) -> Option<Arc<str>> {
        let problem = self.splits.first.clone().filter(|_| self.splits.is_refused)?;
        self.set_rollback_only(&problem);
        Some(problem)
    }
}
