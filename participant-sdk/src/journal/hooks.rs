//! The hooks of a journal.
//!
//! A reservation is durable before its vote, so the branch is *open, yet prepared*, like one of the gateway. Only the
//! process that has handed out the receipt votes yes. The evidence is the key.

use std::sync::Arc;

use pactum_core::coordinator::Operation;
use pactum_core::id::{Cluster, ResourceName};
use pactum_core::outcome::{BranchOutcome, HeuristicOutcome};
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use uuid::Uuid;

use super::entries::Journal;
use super::rules::{Effect, Fact, State};
use super::table::{Change, ListedEntry, word};
use super::{Journaled, sweeper};
use crate::participant::enlister::Enlister;
use crate::participant::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};

/// The name of the one-shot operation.
const OPERATION: &str = "reserve";

impl<Request: 'static, Receipt: 'static> Resource for Journaled<Request, Receipt> {
    fn name(&self) -> &ResourceName {
        self.journal.store.name()
    }

    fn bind(&self, enlister: Enlister) {
        if self.journal.memory().enlister.replace(enlister.clone()).is_none() {
            sweeper::start(Arc::downgrade(&self.journal), enlister);
        }
    }

    async fn check(&self) -> Result<Registration, HookError> {
        // Reservations do not depend on each other, so submitted ones need no order either.
        Box::pin(self.journal.store.check()).await.map(Registration::with_nested_branches)
    }

    fn database_host(&self) -> Option<String> {
        self.journal.store.database_host()
    }

    async fn why_unfit(&self) -> Result<Option<String>, HookError> {
        Box::pin(self.journal.store.why_unfit()).await
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        let journal = &self.journal;
        if let Some(operation) = operation {
            let request =
                String::from_utf8(operation.payload.to_vec()).ok().filter(|_| &*operation.name == OPERATION);
            let unknown = || {
                AbortReason::new(AbortKind::VotedNo, "its only operation is reserve, with JSON as payload")
            };
            // The vote has the result.
            journal.reserve_in(branch, Ok(request.ok_or_else(unknown)?)).await.ok();
        }
        let vote = journal.memory().votes.remove(&branch.name);
        let lost =
            || AbortReason::new(AbortKind::LocalFailure, "this process has no reservation of this branch");
        let vote = vote.unwrap_or_else(|| Err(lost()));
        // A one-shot branch may have voted yes in another process, and a failed try has ended its own entry.
        if vote.is_err() && operation.is_none() {
            journal.give_up(branch.name.clone(), None);
        }
        vote.map(|key| Prepared::Yes(evidence(key)))
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        Box::pin(self.journal.end(branch, Some(key(decided)), true)).await
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.journal.memory().votes.remove(&branch.name);
        Box::pin(self.journal.end(branch, prepared.map(key), false)).await
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        // Another instance is probably still working on the rest. An embedded coordinator would never learn of their aborts,
        // and this process would go on asking. If that instance has died, its holds last until their deadlines.
        let listed = self.journal.store.undecided(cluster).await?.into_iter().filter(|it| !it.is_elsewhere);
        Ok(listed
            .map(|it| PreparedBranch { name: it.name, evidence: evidence(it.key.unwrap_or_default()) })
            .collect())
    }

    async fn catch_up(&self, cluster: &Cluster) -> Result<(), HookError> {
        Box::pin(sweeper::catch_up(&self.journal, cluster)).await
    }

    async fn examine(&self, questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError> {
        let names = questions.iter().map(|question| question.name.to_string()).collect();
        let listed = self.journal.store.named(names).await?;
        let find = |question: &BranchQuestion| match listed.iter().find(|it| it.name == question.name) {
            Some(listed) => self.journal.finding(listed),
            None => BranchFinding::new(question.name.clone(), BranchPresence::Unknown)
                .with_note("the journal has no entry"),
        };
        Ok(questions.iter().map(find).collect())
    }

    async fn examine_all(&self, cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError> {
        let listed = self.journal.store.undecided(cluster).await?;
        let findings = listed.iter().map(|listed| self.journal.finding(listed));
        Ok(PreparedFindings::first(limit, findings.filter(|it| it.presence == BranchPresence::Prepared)))
    }

    async fn overrule(
        &self,
        branch: &BranchContext,
        prepared: &Evidence,
        commit: bool,
    ) -> Result<BranchPresence, HookError> {
        let (journal, name) = (&self.journal, &branch.name);
        // An error says that nothing was done. The sweeper repeats a call that has failed.
        let change = Change::new(name, Some(key(prepared)), Fact::Overruled { commit });
        let Ok(Some(stored)) = journal.store.apply(change).await else {
            return Ok(BranchPresence::Unknown);
        };
        if stored.entry.state == State::Confirming && !commit {
            return Err(HookError::new(
                "its confirm has begun, and may have taken effect: it cannot be cancelled any more",
            ));
        }
        let found = Box::pin(journal.advance(name, change.key, change.fact, true)).await;
        Ok(found.ok().flatten().and_then(|(_, state)| ended(state)).unwrap_or(BranchPresence::Unknown))
    }
}

impl Journal {
    async fn end(
        &self,
        branch: &BranchContext,
        key: Option<Uuid>,
        commit: bool,
    ) -> Result<BranchOutcome, HookError> {
        // An abort ends any execution.
        let found =
            self.advance(&branch.name, key.filter(|_| commit), Fact::Decided { commit }, false).await?;
        // An execution that the journal has lost may still be held (law 8).
        let found = found.filter(|(found, _)| key.is_none() || *found == key);
        let effect = found.map_or(Some(Effect::NotKnown), |(_, state)| state.effect());
        if let (Some(key), None) = (key, found) {
            tracing::error!(resource = %self.store.name(), branch = %branch.name, %key, "the journal has lost a reservation");
        }
        Ok(match (effect.ok_or_else(|| HookError::new("the reservation has not ended yet"))?, commit) {
            (Effect::Made, true) => BranchOutcome::Committed,
            (Effect::NotMade, false) => BranchOutcome::Aborted,
            (Effect::Made, false) => BranchOutcome::Heuristic(HeuristicOutcome::Committed),
            (Effect::NotMade, true) => BranchOutcome::Heuristic(HeuristicOutcome::Aborted),
            (Effect::NotKnown, _) => BranchOutcome::Heuristic(HeuristicOutcome::Hazard),
        })
    }

    fn finding(&self, ListedEntry { name, key, state, error, age, .. }: &ListedEntry) -> BranchFinding {
        let mut finding = match (ended(*state), key) {
            (Some(presence), _) => BranchFinding::new(name.clone(), presence),
            (None, Some(key)) if *state != State::Trying && !self.memory().votes.contains_key(name) => {
                BranchFinding {
                    prepared_for: Some(*age),
                    ..BranchFinding::prepared(name.clone(), evidence(*key))
                }
            }
            (None, _) => BranchFinding::new(name.clone(), BranchPresence::Open),
        };
        finding = finding.with_note(word(*state));
        finding = key.iter().fold(finding, |finding, key| finding.with_note(format!("key {key}")));
        error.iter().fold(finding, |finding, error| finding.with_note(format!("last error: {error}")))
    }
}

fn ended(state: State) -> Option<BranchPresence> {
    state.effect().map(|effect| match effect {
        Effect::Made => BranchPresence::Committed,
        Effect::NotMade => BranchPresence::Aborted,
        Effect::NotKnown => BranchPresence::Unknown,
    })
}

fn evidence(key: Uuid) -> Evidence {
    Evidence::new(key.to_string(), "")
}

/// No entry has the nil key.
fn key(evidence: &Evidence) -> Uuid {
    evidence.execution.parse().unwrap_or_default()
}
