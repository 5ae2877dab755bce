//! Collects all that is known of the transaction that an act is about.
//!
//! The shards and the log describe it, participants report what their databases hold, and last the log gives the
//! durable decision. Silence proves nothing: a log that does not answer is an error, and a participant that does not is
//! [`SeenPresence::Silent`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use pactum_core::coordinator::Phase;
use pactum_core::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::{
    BranchOutcome, Decision, DecisionRecord, Details, HeuristicOutcome, LookUpResult, combine,
};
use pactum_core::proof::History;
use pactum_core::verdict::{self, Execution, Known};
use pactum_core::vote::Evidence;
use pactum_proto::v1;

use super::super::Admin;
use crate::admin::inspect::find::{Found, given_id};
use crate::decision_log::{
    DecisionLogError, HeuristicRecord, SURVIVES, StoredState, StoredTransaction, UndecidedRecord,
};
use crate::error::ServiceError;
use crate::wire::FINDINGS_MAX;

/// What is known of a transaction when an act on it is planned.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) id: TransactionId,
    /// The transaction as shown to operators, with the reports of its databases.
    pub(super) shown: v1::Transaction,
    /// What is open here, and what is stored.
    pub(super) found: Found,
    /// The decision in the log.
    pub(super) record: Option<DecisionRecord>,
    pub(super) verdict: Verdict,
    pub(super) heuristics: Vec<HeuristicRecord>,
    /// Every known branch, by its id.
    pub(super) branches: BTreeMap<BranchId, SeenBranch>,
    pub(super) owner: Owner,
    /// Why the named resource did not report what is prepared there, if it did not.
    pub(super) silent: Option<String>,
}

/// What is decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Commit; whether every branch is known to have finished.
    Committed { finished: bool },
    /// Abort: recorded, or presumed by its owner, which is this coordinator.
    Aborted,
    /// Undecided. Closing it decides abort.
    Undecided,
    /// The decision cannot be known.
    Quarantined(Uncertainty),
}

impl Verdict {
    pub(super) fn decision(self) -> Option<Decision> {
        match self {
            Self::Committed { .. } => Some(Decision::Commit),
            Self::Aborted => Some(Decision::Abort),
            Self::Undecided | Self::Quarantined(_) => None,
        }
    }
}

/// Why the decision cannot be known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uncertainty {
    /// The log was restored or has failed over, and may have lost the commit record.
    LogWentBack,
    /// The transaction is below the log's floor.
    Forgotten,
    /// A minority of the log's servers still holds a commit record.
    CommitSurvives,
}

impl std::fmt::Display for Uncertainty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::LogWentBack => "the log went back in time, and a commit of its coordinator may be lost",
            Self::Forgotten => "the log has forgotten it",
            Self::CommitSurvives => SURVIVES,
        })
    }
}

/// The state of its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Here,
    /// Alive, at this address; empty if it has not given one.
    Elsewhere(String),
    Ended,
}

/// A branch, as its database shows it.
#[derive(Clone, Debug)]
pub(super) struct SeenBranch {
    pub(super) branch: Branch,
    /// It voted read-only, and holds no locks.
    pub(super) read_only: bool,
    pub(super) presence: SeenPresence,
    /// The full report of its database.
    pub(super) finding: Option<v1::BranchFinding>,
    /// Its database cannot tell how it has ended, and does not list it as prepared.
    pub(super) is_unlisted: bool,
}

/// What a database reports about a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SeenPresence {
    /// No answer, and why. Nothing is known.
    Silent(String),
    Open,
    /// Prepared, by this execution.
    Prepared(Evidence),
    Committed,
    Aborted,
    /// The database cannot tell.
    Unknown,
}

impl SeenPresence {
    fn of(finding: &v1::BranchFinding) -> Self {
        match finding.presence() {
            v1::BranchPresence::Open => Self::Open,
            v1::BranchPresence::Prepared => {
                let evidence = finding.evidence.clone().map(Evidence::try_from);
                match evidence {
                    Some(Ok(evidence)) => Self::Prepared(evidence),
                    // Without evidence it is unclear which execution is prepared.
                    Some(Err(_)) | None => Self::Unknown,
                }
            }
            v1::BranchPresence::Committed => Self::Committed,
            v1::BranchPresence::Aborted => Self::Aborted,
            v1::BranchPresence::Unknown | v1::BranchPresence::Unspecified => Self::Unknown,
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Silent(_) => "silent",
            Self::Open => "open",
            Self::Prepared(_) => "prepared",
            Self::Committed => "committed",
            Self::Aborted => "aborted",
            Self::Unknown => "unknown",
        }
    }
}

impl Subject {
    /// The heuristic outcome of the transaction if the given branch is ended by hand. Branches that have not ended
    /// count as ending as decided. Without a decision, the opposite of the act is assumed.
    pub(super) fn combined(
        &self,
        decision: Decision,
        by_hand: Option<(BranchId, HeuristicOutcome)>,
    ) -> Option<HeuristicOutcome> {
        let as_decided = match decision {
            Decision::Commit => BranchOutcome::Committed,
            Decision::Abort => BranchOutcome::Aborted,
        };
        let recorded = |id: BranchId| {
            let record = self.heuristics.iter().find(|record| record.branch.id == id)?;
            Some(BranchOutcome::Heuristic(record.outcome))
        };
        let counted = self.branches.values().filter(|seen| !seen.read_only);
        let outcomes: Vec<BranchOutcome> = counted
            .map(|seen| match by_hand {
                Some((id, outcome)) if id == seen.branch.id => BranchOutcome::Heuristic(outcome),
                Some(_) | None => recorded(seen.branch.id).unwrap_or_else(|| match &seen.presence {
                    SeenPresence::Committed => BranchOutcome::Committed,
                    SeenPresence::Aborted => BranchOutcome::Aborted,
                    SeenPresence::Silent(_)
                    | SeenPresence::Open
                    | SeenPresence::Prepared(_)
                    | SeenPresence::Unknown => as_decided.clone(),
                }),
            })
            .collect();
        combine(decision, &outcomes)
    }

    /// The heuristic outcome of a decided transaction.
    pub(super) fn heuristic(&self) -> Option<HeuristicOutcome> {
        self.combined(self.verdict.decision()?, None)
    }

    /// What is known of a branch. If its database did not say which execution is prepared, the decided one is assumed.
    pub(super) fn known(&self, seen: &SeenBranch) -> Known {
        match (self.verdict, &self.record) {
            (Verdict::Committed { .. }, Some(record)) => {
                let decided = record.branch(seen.branch.id).map(|decided| &decided.evidence);
                let prepared =
                    if let SeenPresence::Prepared(found) = &seen.presence { Some(found) } else { decided };
                Known::from_record(record, self.id, seen.branch.id, prepared)
            }
            // The database of its only branch holds the decision.
            (Verdict::Committed { .. }, None) => Known::Commit(Execution::Decided),
            (Verdict::Aborted, _) => Known::Abort,
            (Verdict::Undecided, _) => Known::Undecided(match self.owner {
                Owner::Here | Owner::Elsewhere(_) => verdict::Owner::Alive,
                Owner::Ended => verdict::Owner::Ended,
            }),
            (Verdict::Quarantined(Uncertainty::Forgotten), _) => Known::Forgotten,
            (Verdict::Quarantined(_), _) => Known::InDoubt,
        }
    }

    /// Its full gid.
    pub(super) fn gid(&self) -> String {
        self.id.gid.to_string()
    }

    /// Its gid and name, for people.
    pub(super) fn name(&self) -> String {
        let name = self.shown.details.as_ref().map_or("", |details| details.name.as_str());
        if name.is_empty() {
            self.gid()
        } else {
            format!("{} ({})", self.gid(), name.replace(char::is_control, " "))
        }
    }
}

/// The error when an act could not use the log.
pub(super) fn log_failed(error: &DecisionLogError) -> ServiceError {
    ServiceError::LogFailed { why: crate::decision_log::causes::chain(error) }
}

/// Limit of pages of heuristic outcomes that are searched for a part of a gid.
const HEURISTIC_PAGES_MAX: usize = 20;
const HEURISTIC_PAGE: u32 = 1000;

impl Admin {
    /// Finds the transaction by its gid or a part of it, with all that is known. A full gid may also be that of an
    /// orphan, which only a participant knows.
    pub(super) async fn subject(
        &self,
        name: &str,
        at: Option<&ResourceName>,
    ) -> Result<Subject, ServiceError> {
        let found = match self.find(name).await {
            Ok(found) => found,
            Err(ServiceError::NoTransaction { name }) => {
                if let Some(kept) = self.kept_only(&name).await? {
                    kept
                } else {
                    let orphan = self.orphan(&name, at).await;
                    orphan.ok_or(ServiceError::NoTransaction { name })?
                }
            }
            Err(error) => return Err(error),
        };
        self.gather(found, at).await
    }

    /// A transaction of which only heuristic outcomes are stored.
    async fn kept_only(&self, name: &str) -> Result<Option<Found>, ServiceError> {
        let given = given_id(name)?;
        let mut kept: BTreeMap<TransactionId, Vec<HeuristicRecord>> = BTreeMap::new();
        if let Some(gid) = given.gid() {
            let records = self.log.heuristics(&[gid]).await.map_err(|error| log_failed(&error))?;
            for record in records {
                kept.entry(record.id).or_default().push(record);
            }
        } else {
            let mut before = None;
            for _ in 0..HEURISTIC_PAGES_MAX {
                let page = self.log.list_heuristics(before, HEURISTIC_PAGE).await;
                let page = page.map_err(|error| log_failed(&error))?;
                let Some(last) = page.last() else { break };
                before = Some(last.record.id.gid);
                for stored in page {
                    if given.fits(stored.record.id.gid) {
                        kept.entry(stored.record.id).or_default().push(stored.record);
                    }
                }
            }
        }
        let mut kept = kept.into_iter();
        match (kept.next(), kept.next()) {
            (Some(_), Some(_)) => Err(ServiceError::Ambiguous { part: name.to_owned() }),
            (Some((id, heuristics)), None) => {
                let branches = heuristics.iter().map(|record| record.branch.clone()).collect();
                let stored = StoredTransaction { heuristics, ..undecided(id, branches) };
                Ok(Some(Found { open: None, stored: Some(stored) }))
            }
            (None, _) => Ok(None),
        }
    }

    /// A transaction that only participants know: those of the given resource, or all that are attached.
    async fn orphan(&self, name: &str, at: Option<&ResourceName>) -> Option<Found> {
        let gid = given_id(name).ok()?.gid()?;
        let resources: BTreeSet<ResourceName> = match at {
            Some(resource) => BTreeSet::from([resource.clone()]),
            None => self.registry.sessions().resources().cloned().collect(),
        };
        let asked = join_all(resources.iter().map(|resource| self.prepared_of(resource, gid))).await;
        let mut by_id: BTreeMap<TransactionId, Vec<Branch>> = BTreeMap::new();
        for (id, branch, _) in asked.into_iter().filter_map(Result::ok).flatten() {
            by_id.entry(id).or_default().push(branch);
        }
        // If the gid appears with two owners, no act is possible.
        let mut only = by_id.into_iter();
        let (id, branches) = only.next().filter(|_| only.next().is_none())?;
        Some(Found { open: None, stored: Some(undecided(id, branches)) })
    }

    /// The prepared branches of a transaction at a resource.
    async fn prepared_of(
        &self,
        resource: &ResourceName,
        gid: Gid,
    ) -> Result<Vec<(TransactionId, Branch, v1::BranchFinding)>, String> {
        let (mut findings, mut silent) = (Vec::new(), None);
        for answer in self.examiner.prepared(resource, FINDINGS_MAX).await {
            match answer {
                Ok(examined) => {
                    if examined.more {
                        silent = Some(format!("more than {FINDINGS_MAX} branches are prepared there"));
                    }
                    findings.extend(examined.findings);
                }
                Err(why) => silent = Some(why.to_string()),
            }
        }
        let of_it = findings.into_iter().filter_map(|finding| {
            let id = TransactionId::try_from(finding.id.clone()?).ok().filter(|id| id.gid == gid)?;
            // The database does not know which instance enlisted it. The register of a prepared branch is always the
            // log: branches that hold their own register are never prepared (H5).
            let branch = Branch {
                id: BranchId::new(finding.branch),
                resource: resource.clone(),
                instance: InstanceId::NIL,
                marker: false,
            };
            Some((id, branch, finding))
        });
        let of_it: Vec<_> = of_it.collect();
        silent.filter(|_| of_it.is_empty()).map_or(Ok(of_it), Err)
    }

    /// Asks the databases, then the log.
    async fn gather(&self, found: Found, at: Option<&ResourceName>) -> Result<Subject, ServiceError> {
        let id = found.id();
        let mut shown = self.examined(&found).await;
        let heuristics = self.log.heuristics(&[id.gid]).await.map_err(|error| log_failed(&error))?;
        let heuristics: Vec<HeuristicRecord> =
            heuristics.into_iter().filter(|record| record.id == id).collect();
        let mut others = missing(&shown, heuristics.iter().map(|record| &record.branch));
        self.examine(&found, &mut others).await;
        shown.branches.append(&mut others);
        let mut silent = None;
        if let Some(resource) = at
            && !shown.branches.iter().any(|status| at_resource(status, resource))
        {
            // A prepare record may lack branches, and an abort's record has none.
            match self.prepared_of(resource, id.gid).await {
                Ok(prepared) => {
                    for (_, branch, finding) in prepared.into_iter().filter(|(other, ..)| *other == id) {
                        shown.branches.push(v1::BranchStatus {
                            branch: Some(branch.into()),
                            attached: true,
                            report: Some(v1::BranchReport {
                                answered: true,
                                finding: Some(finding),
                                ..v1::BranchReport::default()
                            }),
                            ..v1::BranchStatus::default()
                        });
                    }
                }
                Err(why) => silent = Some(why),
            }
        }
        let mut branches: BTreeMap<_, _> =
            shown.branches.iter().filter_map(seen).map(|seen| (seen.branch.id, seen)).collect();
        for seen in
            branches.values_mut().filter(|it| it.presence == SeenPresence::Unknown && !heuristics.is_empty())
        {
            seen.is_unlisted =
                self.prepared_of(&seen.branch.resource, id.gid).await.is_ok_and(|it| it.is_empty());
        }
        let (mut record, forgotten) = self.stands(id).await?;
        if forgotten {
            record = kept_under_the_floor(&found);
        }
        let mut verdict = self.verdict(&found, id, record.as_ref(), forgotten).await?;
        // A restored log may have the prepare record of a transaction that has committed since (B20).
        if verdict == Verdict::Undecided
            && heuristics.is_empty()
            && !branches.values().any(|seen| matches!(seen.presence, SeenPresence::Prepared(_)))
        {
            let histories =
                self.log.histories(&[id.incarnation]).await.map_err(|error| log_failed(&error))?;
            if histories.get(&id.incarnation) == Some(&History::Released) {
                verdict = Verdict::Quarantined(Uncertainty::Forgotten);
            }
        }
        let owner = self.owner(id.incarnation);
        Ok(Subject { id, shown, found, record, verdict, heuristics, branches, owner, silent })
    }

    /// The durable decision of exactly this transaction, and whether the log has forgotten it.
    async fn stands(&self, id: TransactionId) -> Result<(Option<DecisionRecord>, bool), ServiceError> {
        let looked_up = self.log.look_up(&[id.gid]).await.map_err(|error| log_failed(&error))?;
        match looked_up.into_iter().next() {
            // A record of another owner under the same gid does not count.
            Some(LookUpResult::Stands(record)) => Ok((Some(*record).filter(|record| record.id == id), false)),
            Some(LookUpResult::NoRecord) => Ok((None, false)),
            Some(LookUpResult::Forgotten) => Ok((None, true)),
            Some(LookUpResult::Unknown) | None => {
                Err(ServiceError::LogFailed { why: "the record could not be read".to_owned() })
            }
        }
    }

    async fn verdict(
        &self,
        found: &Found,
        id: TransactionId,
        record: Option<&DecisionRecord>,
        forgotten: bool,
    ) -> Result<Verdict, ServiceError> {
        if let Some(record) = record {
            let finished = found.open.is_none()
                && found.stored.as_ref().is_some_and(|stored| {
                    matches!(stored.state, StoredState::Decided { finished: true, .. })
                });
            return Ok(match record.decision {
                Decision::Commit => Verdict::Committed { finished },
                Decision::Abort => Verdict::Aborted,
            });
        }
        match found.open.as_ref().map(|open| open.phase) {
            // The decision is in the register of its only branch.
            Some(Phase::Committing) => return Ok(Verdict::Committed { finished: false }),
            Some(Phase::Aborting) => return Ok(Verdict::Aborted),
            Some(Phase::Active | Phase::Preparing | Phase::Deciding) | None => {}
        }
        if forgotten {
            return Ok(Verdict::Quarantined(Uncertainty::Forgotten));
        }
        if self.log.surviving_commits(&[id]).await.map_err(|error| log_failed(&error))?.contains(&id) {
            return Ok(Verdict::Quarantined(Uncertainty::CommitSurvives));
        }
        let doubted = self.log.doubted_of(&[id.incarnation]).await.map_err(|error| log_failed(&error))?;
        Ok(if doubted.contains(&id.incarnation) {
            Verdict::Quarantined(Uncertainty::LogWentBack)
        } else {
            Verdict::Undecided
        })
    }

    fn owner(&self, incarnation: Incarnation) -> Owner {
        if self.lifecycle.own() == Some(incarnation) {
            return Owner::Here;
        }
        let members = self.lifecycle.members();
        match members.iter().find(|member| member.incarnation == incarnation) {
            Some(member) => Owner::Elsewhere(member.address.as_ref().to_owned()),
            None => Owner::Ended,
        }
    }
}

/// A record that is kept although it is below the floor: for a straggler or a heuristic outcome. It is durable, because
/// the floor was raised after it was written, and that is durable.
fn kept_under_the_floor(found: &Found) -> Option<DecisionRecord> {
    match &found.stored.as_ref()?.state {
        StoredState::Decided { record, .. } => Some(record.clone()),
        StoredState::Undecided { .. } => None,
    }
}

fn undecided(id: TransactionId, branches: Vec<Branch>) -> StoredTransaction {
    let record = UndecidedRecord { id, branches, details: Details::default(), age: Duration::ZERO };
    StoredTransaction { id, state: StoredState::Undecided { record }, heuristics: Vec::new() }
}

/// The branches that are not shown yet.
fn missing<'a>(shown: &v1::Transaction, branches: impl Iterator<Item = &'a Branch>) -> Vec<v1::BranchStatus> {
    let is_shown = |branch: &Branch| {
        let mut names = shown.branches.iter().filter_map(|status| status.branch.as_ref());
        names.any(|known| known.id == branch.id.number())
    };
    let others = branches.filter(|branch| !is_shown(branch));
    others
        .map(|branch| v1::BranchStatus { branch: Some(branch.clone().into()), ..Default::default() })
        .collect()
}

fn at_resource(status: &v1::BranchStatus, resource: &ResourceName) -> bool {
    status.branch.as_ref().is_some_and(|branch| branch.resource == resource.as_str())
}

fn seen(status: &v1::BranchStatus) -> Option<SeenBranch> {
    let branch = Branch::try_from(status.branch.clone()?).ok()?;
    let report = status.report.as_ref();
    let finding = report.and_then(|report| report.finding.clone());
    let presence = finding.as_ref().map_or_else(
        || SeenPresence::Silent(report.map_or_default(|report| report.problem.clone())),
        SeenPresence::of,
    );
    Some(SeenBranch { is_unlisted: false, branch, read_only: status.vote == "read-only", presence, finding })
}
