//! `Gate` is a test resource without data. A test adds it to a transaction in order to pause that transaction: the gate
//! blocks its own vote or its own commit until the test opens it.

use std::sync::{Arc, OnceLock};

use pactum::participant::Enlister;
use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, Registration,
};
use pactum::{AbortReason, Cluster, Context, Resource, ResourceName};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Open,
    StopsVote,
    StopsCommit,
    /// A call of `prepare` or `commit` has reached the gate, and is blocked until the state is set to `Open`.
    Reached,
}

#[derive(Clone)]
pub(super) struct Gate {
    name: ResourceName,
    enlister: Arc<OnceLock<Enlister>>,
    pub(super) state: watch::Sender<State>,
}

impl Gate {
    pub(super) fn new() -> Self {
        Self {
            name: "gate".parse().unwrap(),
            enlister: Arc::default(),
            state: watch::Sender::new(State::Open),
        }
    }

    pub(super) async fn enlist(&self, tx: &Context) {
        drop(self.enlister.get().unwrap().begin(tx, &self.name).await.unwrap());
    }

    pub(super) async fn until(&self, wanted: State) {
        self.state.subscribe().wait_for(|state| *state == wanted).await.unwrap();
    }

    async fn stop_if(&self, state: State) {
        if *self.state.borrow() == state {
            self.state.send_replace(State::Reached);
            self.until(State::Open).await;
        }
    }
}

impl Resource for Gate {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::new("gate"))
    }

    fn bind(&self, enlister: Enlister) {
        self.enlister.get_or_init(|| enlister);
    }

    async fn prepare(&self, _: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        self.stop_if(State::StopsVote).await;
        Ok(Prepared::Yes(Evidence::new("only", "memory")))
    }

    async fn commit(
        &self,
        _: &BranchContext,
        _: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.stop_if(State::StopsCommit).await;
        Ok(BranchOutcome::Committed)
    }

    async fn abort(&self, _: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}
