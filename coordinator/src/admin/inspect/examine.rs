//! Shows transactions, with what the participants' databases report about their branches.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use pactum_core::id::{Branch, BranchId, Incarnation, ResourceName, TransactionId};
use pactum_proto::v1;

use super::find::Found;
use super::show::{self, Surroundings};
use super::why::Waits;
use crate::admin::Admin;
use crate::decision_log::causes::chain;
use crate::examiner::Silent;
use crate::wire;

impl Admin {
    /// The transactions for display, in the same order.
    pub(in crate::admin) async fn shown(&self, found: &[Found]) -> Vec<v1::Transaction> {
        let around = self.surroundings(found).await;
        let mut shown: Vec<_> = found.iter().map(|found| show::transaction(found, &around)).collect();
        self.add_progress_elsewhere(found, &mut shown).await;
        shown
    }

    /// One transaction for display.
    pub(in crate::admin) async fn shown_one(&self, found: &Found) -> v1::Transaction {
        self.shown(std::slice::from_ref(found)).await.pop().unwrap_or_default()
    }

    /// One transaction for display, with the reports of its databases. All resources are asked at once. A branch
    /// without an answer is marked as such.
    pub(in crate::admin) async fn examined(&self, found: &Found) -> v1::Transaction {
        let around = self.surroundings(std::slice::from_ref(found)).await;
        let mut shown = show::transaction(found, &around);
        self.examine(found, &mut shown.branches).await;
        shown.waits_for = Waits::of(found, &shown.branches, &around).to_string();
        self.add_progress_elsewhere(std::slice::from_ref(found), std::slice::from_mut(&mut shown)).await;
        shown
    }

    /// Looks up what else is needed to show these transactions.
    async fn surroundings(&self, found: &[Found]) -> Surroundings {
        let own = self.lifecycle.own();
        let members = self.lifecycle.members();
        let lives = |owner: &Incarnation| members.iter().any(|member| member.incarnation == *owner);
        let owners: BTreeSet<Incarnation> = found
            .iter()
            .filter(|found| found.open.is_none() && show::state(found) == v1::TransactionState::Undecided)
            .map(|found| found.id().incarnation)
            .filter(|owner| Some(*owner) != own && !lives(owner))
            .collect();
        let owners: Vec<Incarnation> = owners.into_iter().collect();
        let doubted = match owners.as_slice() {
            [] => Some(BTreeSet::new()),
            owners => match self.log.doubted_of(owners).await {
                Ok(doubted) => Some(doubted),
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "the log did not say which owners are in doubt");
                    None
                }
            },
        };
        let is_held = |found: &&Found| match &found.open {
            Some(open) => open.held.is_some(),
            None => show::state(found) == v1::TransactionState::Undecided,
        };
        let held: Vec<TransactionId> = found.iter().filter(is_held).map(Found::id).collect();
        let surviving = self.surviving(&held).await;
        let (log_problem, registry) = (self.lifecycle.log_problem(), self.registry.clone());
        Surroundings { own, members, doubted, surviving, log_problem, registry }
    }

    /// Those of these transactions whose commit is known to survive on a minority of the log's servers.
    pub(in crate::admin) async fn surviving(&self, ids: &[TransactionId]) -> BTreeSet<TransactionId> {
        self.log.surviving_commits(ids).await.unwrap_or_else(|error| {
            tracing::warn!(error = %chain(&error), "the log did not say which commits survive");
            BTreeSet::new()
        })
    }

    /// Asks the participants of every branch, and adds their reports.
    pub(in crate::admin) async fn examine(&self, found: &Found, branches: &mut [v1::BranchStatus]) {
        let id = found.id();
        let mut questions: BTreeMap<ResourceName, Vec<v1::BranchQuestion>> = BTreeMap::new();
        for shown in branches.iter() {
            // We have just made these names ourselves, so they are valid.
            if let Some(Ok(branch)) = shown.branch.clone().map(Branch::try_from) {
                let evidence = shown.evidence.clone().and_then(|evidence| evidence.try_into().ok());
                let resource = branch.resource.clone();
                questions.entry(resource).or_default().push(wire::question(id, branch, evidence));
            }
        }
        let asked = questions
            .into_iter()
            .map(|(resource, questions)| async move { self.examiner.each(&resource, questions).await });
        let mut answers: BTreeMap<BranchId, Result<v1::BranchFinding, Silent>> = join_all(asked)
            .await
            .into_iter()
            .flatten()
            .map(|((_, branch), answer)| (branch, answer))
            .collect();
        for shown in branches {
            let number = shown.branch.as_ref().map(|branch| BranchId::new(branch.id));
            let answer = number.and_then(|number| answers.remove(&number));
            let mut report = report(answer.unwrap_or(Err(Silent::NoAnswer)));
            if let Some(number) = number {
                self.examiner.last_seen.add_to(&mut report, id.gid, number);
            }
            shown.report = Some(report);
        }
    }
}

/// An answer for display. A participant that could not find out has answered, too. No answer never means "gone".
fn report(answer: Result<v1::BranchFinding, Silent>) -> v1::BranchReport {
    match answer {
        Ok(finding) => v1::BranchReport { answered: true, problem: String::new(), finding: Some(finding) },
        Err(why) => v1::BranchReport {
            answered: matches!(why, Silent::Refused(_)),
            problem: why.to_string(),
            finding: None,
        },
    }
}
