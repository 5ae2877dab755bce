//! Lists the prepared branches in all databases, with what is known of each. This finds orphans and quarantined
//! branches.
//!
//! It asks the participants first, then our shards, then the log. In this order, a transaction that changes meanwhile
//! is found in at least one of them: once it is no longer open, its record is in the log, if it has one.

mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use pactum_core::coordinator::{Phase, TransactionView};
use pactum_core::id::{BranchId, Gid, Incarnation, ResourceName, TransactionId};
use pactum_core::outcome::LookUpResult;
use pactum_core::vote::Evidence;
use pactum_proto::v1;

use crate::admin::Admin;
use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLogError, heartbeats};
use crate::error::ServiceError;
use crate::examiner::Silent;
use crate::shard::{Inspect, Selection};
use crate::wire::{Examined, FINDINGS_MAX};
use verdict::{BranchFacts, Owner, Prepared};

/// What the participants of a resource reported as prepared in its database.
pub(in crate::admin) type Answer = (ResourceName, Result<Examined, Silent>);

/// Gids in one query to the log.
pub(in crate::admin) const LOOK_UP_MAX: usize = 256;

impl Admin {
    /// Asks participants for their prepared branches, and adds what is known of each.
    pub(in crate::admin) async fn branches(
        &self,
        request: v1::ListBranchesRequest,
    ) -> Result<v1::ListBranchesResponse, ServiceError> {
        let limit = match request.limit {
            0 => FINDINGS_MAX,
            1..=FINDINGS_MAX => request.limit,
            _ => return Err(ServiceError::malformed("limit", "at most 256 are allowed")),
        };
        let resources: Vec<ResourceName> = if request.resource.is_empty() {
            self.registry.sessions().resources().cloned().collect()
        } else {
            let name = ResourceName::new(&request.resource);
            vec![name.map_err(|error| ServiceError::malformed("resource", error.to_string()))?]
        };
        let answers = self.ask_prepared(resources, limit).await;
        let problem = |(resource, answer): &Answer| {
            let problem = match answer {
                Ok(found) if found.more => {
                    format!("it has more; only the oldest {limit} are listed")
                }
                Ok(_) => return None,
                Err(silent) => silent.to_string(),
            };
            Some(v1::ResourceProblem { resource: resource.as_str().to_owned(), problem })
        };
        let problems = answers.iter().filter_map(problem).collect();
        let mut branches = self.with_verdicts(answers).await?;
        if request.stuck {
            branches.retain(|shown| verdict::is_stuck(shown.verdict()));
        }
        Ok(v1::ListBranchesResponse { branches, problems })
    }

    /// Asks the participants of all these resources at once.
    pub(in crate::admin) async fn ask_prepared(
        &self,
        resources: Vec<ResourceName>,
        limit: u32,
    ) -> Vec<Answer> {
        let asked = resources.into_iter().map(|resource| async move {
            let answers = self.examiner.prepared(&resource, limit).await;
            answers.into_iter().map(move |answer| (resource.clone(), answer))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The branches of these answers, with what is known of their transactions.
    pub(in crate::admin) async fn with_verdicts(
        &self,
        answers: Vec<Answer>,
    ) -> Result<Vec<v1::PreparedBranch>, ServiceError> {
        let mut prepared = Vec::new();
        for (resource, answer) in answers {
            let findings = answer.into_iter().flat_map(|found| found.findings);
            prepared.extend(findings.filter_map(|found| Prepared::new(&resource, found)));
        }
        let mut facts = self.facts(&prepared).await?;
        for _ in 1..ATTEMPTS {
            if facts.silence.is_none() && !facts.owners.values().any(|it| matches!(it, Owner::Unknown { .. }))
            {
                break;
            }
            facts = self.facts(&prepared).await?;
        }
        Ok(prepared.into_iter().map(|prepared| facts.show(prepared)).collect())
    }

    /// All that is known of these branches' transactions.
    async fn facts(&self, prepared: &[Prepared]) -> Result<KnownTransactions, ServiceError> {
        let gids: BTreeSet<Gid> = prepared.iter().map(|prepared| prepared.id.gid).collect();
        let mut known = KnownTransactions { own: self.lifecycle.own(), ..KnownTransactions::default() };
        if gids.is_empty() {
            return Ok(known);
        }
        // The abort of an ended coordinator's transaction may still be refused, so the log says what is known of it.
        let own = known.own;
        let is_being_closed = |view: &TransactionView| {
            view.phase == Phase::Deciding
                && view.held.is_none()
                && own.is_some_and(|own| own != view.id.incarnation)
        };
        let selection = Selection::These(gids.iter().copied().collect());
        for views in self.shards.inspect(|reply| Inspect::Transactions(selection.clone(), reply)).await? {
            known
                .open
                .extend(views.into_iter().filter(|view| !is_being_closed(view)).map(|view| (view.id, view)));
        }
        let others = prepared.iter().filter(|prepared| !known.open.contains_key(&prepared.id));
        let others: BTreeSet<TransactionId> = others.map(|prepared| prepared.id).collect();
        let gids: Vec<Gid> = others.iter().map(|id| id.gid).collect::<BTreeSet<_>>().into_iter().collect();
        for gids in gids.chunks(LOOK_UP_MAX) {
            match self.log.look_up(gids).await {
                Ok(results) => known.records.extend(gids.iter().copied().zip(results)),
                Err(error) => known.silence = Some(chain(&error)),
            }
        }
        let without_record =
            |id: &&TransactionId| matches!(known.records.get(&id.gid), Some(LookUpResult::NoRecord));
        let owners: BTreeSet<Incarnation> =
            others.iter().filter(without_record).map(|id| id.incarnation).collect();
        let held = known.open.values().filter(|open| open.held.is_some()).map(|open| open.id);
        let undecided: Vec<TransactionId> =
            others.iter().filter(without_record).copied().chain(held).collect();
        known.surviving = self.surviving(&undecided).await;
        match self.doubt_lost_heartbeats(undecided).await {
            Ok(lacking) => known.lacking = lacking,
            Err(error) => known.silence = Some(chain(&error)),
        }
        known.owners = self.owners(owners).await;
        Ok(known)
    }

    /// Returns those whose heartbeat the log has lost, and puts it in doubt then. Recovery does that too, but only once their owner's
    /// lease has run out. It also makes up for a failure here.
    async fn doubt_lost_heartbeats(
        &self,
        mut ids: Vec<TransactionId>,
    ) -> Result<BTreeSet<TransactionId>, DecisionLogError> {
        ids.retain(|id| Some(id.incarnation) != self.lifecycle.own());
        let lacking = heartbeats::lacking(&*self.log, ids).await?;
        if !lacking.is_empty() {
            self.log.doubt_lost_heartbeats(&Vec::from_iter(lacking.clone())).await.ok();
        }
        Ok(lacking)
    }

    /// The state of these owners. Our own list of living coordinators can be as old as a heartbeat, so an owner that is
    /// not on it is looked up in the log.
    async fn owners(&self, owners: BTreeSet<Incarnation>) -> BTreeMap<Incarnation, Owner> {
        let mut standing = BTreeMap::new();
        for member in self.lifecycle.members() {
            standing.insert(member.incarnation, Owner::Alive { address: member.address.as_ref().to_owned() });
        }
        let unseen: Vec<Incarnation> =
            owners.into_iter().filter(|owner| !standing.contains_key(owner)).collect();
        if unseen.is_empty() {
            return standing;
        }
        let asked = async { Ok((self.log.doubted_of(&unseen).await?, self.log.status().await?)) };
        match asked.await {
            Ok((doubted, status)) => {
                for owner in unseen {
                    let seen = status.incarnations.iter().find(|seen| seen.incarnation == owner && seen.live);
                    let stands = match seen {
                        Some(seen) => Owner::Alive { address: seen.address.clone() },
                        None => Owner::Ended { doubted: doubted.contains(&owner) },
                    };
                    standing.insert(owner, stands);
                }
            }
            Err::<_, DecisionLogError>(error) => {
                let why = chain(&error);
                standing.extend(unseen.into_iter().map(|owner| (owner, Owner::Unknown { why: why.clone() })));
            }
        }
        standing
    }
}

/// The branches of these answers, if nothing else is known of them.
pub(in crate::admin) fn without_verdicts(answers: &[Answer]) -> Vec<v1::PreparedBranch> {
    let found = answers.iter().filter_map(|(resource, answer)| Some((resource, answer.as_ref().ok()?)));
    let branches = found.flat_map(|(resource, found)| {
        found.findings.iter().map(|finding| v1::PreparedBranch {
            resource: resource.as_str().to_owned(),
            finding: Some(finding.clone()),
            verdict: v1::BranchVerdict::Unknown.into(),
            explanation: "the log did not answer, so nothing else is known: ask again".to_owned(),
        })
    });
    branches.collect()
}

/// How often the log is asked. Whoever finds an earlier copy of it closes its connections, and so fails the questions that would
/// show the copy.
const ATTEMPTS: usize = 3;

/// What is known of transactions.
#[derive(Debug, Default)]
struct KnownTransactions {
    own: Option<Incarnation>,
    open: BTreeMap<TransactionId, TransactionView>,
    records: BTreeMap<Gid, LookUpResult>,
    owners: BTreeMap<Incarnation, Owner>,
    surviving: BTreeSet<TransactionId>,
    /// Those whose heartbeat the log has lost.
    lacking: BTreeSet<TransactionId>,
    /// Why the log did not answer.
    silence: Option<String>,
}

impl KnownTransactions {
    /// One branch, with what is known of it.
    fn show(&self, prepared: Prepared) -> v1::PreparedBranch {
        let owner = prepared.id.incarnation;
        let unasked = || Owner::Unknown { why: "it was not asked".to_owned() };
        let facts = match (self.open.get(&prepared.id), self.records.get(&prepared.id.gid)) {
            _ if self.surviving.contains(&prepared.id) => BranchFacts::Survives,
            (Some(open), _) => BranchFacts::Open(open),
            (None, None | Some(LookUpResult::Unknown)) => BranchFacts::Silent(self.silence.as_deref()),
            (None, Some(LookUpResult::Forgotten)) => BranchFacts::Forgotten,
            (None, Some(LookUpResult::Stands(record))) => {
                let owner =
                    if self.own == Some(owner) { Some(Owner::Us) } else { self.owners.get(&owner).cloned() };
                BranchFacts::Decided(record, owner)
            }
            (None, Some(LookUpResult::NoRecord)) if self.own == Some(owner) => {
                BranchFacts::NoRecord(Owner::Us)
            }
            (None, Some(LookUpResult::NoRecord)) if self.lacking.contains(&prepared.id) => {
                BranchFacts::NoRecord(Owner::Ended { doubted: true })
            }
            (None, Some(LookUpResult::NoRecord)) => {
                BranchFacts::NoRecord(self.owners.get(&owner).cloned().unwrap_or_else(unasked))
            }
        };
        let (verdict, explanation) = facts.judge(&prepared);
        v1::PreparedBranch {
            resource: prepared.resource.as_str().to_owned(),
            finding: Some(prepared.finding),
            verdict: verdict.into(),
            explanation,
        }
    }
}

impl Prepared {
    /// Reads a finding. Findings were validated on arrival, so none is left out.
    fn new(resource: &ResourceName, finding: v1::BranchFinding) -> Option<Self> {
        let id = TransactionId::try_from(finding.id.clone()?).ok()?;
        let evidence = finding.evidence.clone().and_then(|evidence| Evidence::try_from(evidence).ok());
        let branch = BranchId::new(finding.branch);
        Some(Self { resource: resource.clone(), id, branch, evidence, finding })
    }
}
