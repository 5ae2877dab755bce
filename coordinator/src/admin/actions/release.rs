//! Release: an operator confirms that no commit of an incarnation is missing, although the log went back in time.
//!
//! After that, its undecided transactions may be aborted again, and quarantined branches learn this at their next
//! inquiry. If a commit was lost after all, the databases will differ. So the operator must check that first (B4, B5).

use pactum_core::id::{Incarnation, TransactionId};
use pactum_core::outcome::{HeuristicOutcome, LookUpResult};
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;

use super::super::Admin;
use super::gather::log_failed;
use super::plan::{Work, count};
use super::state::DoubtState;
use super::{ActionRefusal, End, Proposal};
use crate::admin::inspect::branches::LOOK_UP_MAX;
use crate::decision_log::{DecisionLogError, LogStatus, Release, SURVIVES};
use crate::error::ServiceError;

/// The most commits, branches or resources that a plan names.
const NAMED_MAX: usize = 20;

/// What a release would do: the state, the facts, the proposal.
pub(super) async fn propose(
    admin: &Admin,
    which: Release,
) -> Result<(DoubtState, Vec<String>, Proposal), ServiceError> {
    // First, since it fails unless every server answers. Without one of them, nothing may seem to be in doubt.
    let surviving = admin.log.commits_of_release(which).await.map_err(|error| log_failed(&error))?;
    let doubts = admin.log.doubts().await.map_err(|error| log_failed(&error))?;
    let status = admin.log.status().await.map_err(|error| log_failed(&error))?;
    let meant: Vec<&(Incarnation, String)>;
    let doubted: Vec<(Incarnation, String)> =
        doubts.into_iter().map(|doubted| (doubted.incarnation, doubted.address)).collect();
    let (title, is_doubted) = match which {
        Release::All => {
            meant = doubted.iter().collect();
            ("Release every incarnation from doubt".to_owned(), !doubted.is_empty() || status.absent_doubted)
        }
        Release::One(one) => {
            let of_it = admin.log.doubted_of(&[one]).await.map_err(|error| log_failed(&error))?;
            meant = doubted.iter().filter(|(incarnation, _)| *incarnation == one).collect();
            (format!("Release incarnation {one} from doubt"), of_it.contains(&one))
        }
    };
    let facts = facts(&doubted, &status);
    let state = state(doubted.iter().map(|(incarnation, _)| *incarnation), status.absent_doubted);
    if !is_doubted && surviving.is_empty() {
        return Ok((state, facts, Proposal::refused(title, ErrorCode::NothingToDo, "it is not in doubt")));
    }
    let mut held = quarantined(admin, which).await?;
    held.retain(|(id, _)| !surviving.contains(id));
    if let Some(why) = would_split(admin, &held).await? {
        return Ok((state, facts, Proposal::refused(title, ErrorCode::BranchMayBePrepared, why)));
    }
    let mut steps: Vec<String> = meant
        .iter()
        .map(|(incarnation, address)| format!("release {}", named(*incarnation, address)))
        .collect();
    match which {
        Release::All if status.absent_doubted => {
            steps.push("release owners whose rows the log lost".to_owned());
        }
        Release::One(one) if steps.is_empty() => steps.push(format!("release {one}, whose row the log lost")),
        Release::One(_) | Release::All => {}
    }
    steps.extend(surviving.iter().take(NAMED_MAX).map(|id| format!("commit {}: {SURVIVES}", id.gid)));
    if surviving.len() > NAMED_MAX {
        steps.push(format!("commit {} more of that kind: see `pactum tx list`", surviving.len() - NAMED_MAX));
    }
    steps.extend(
        held.iter().take(NAMED_MAX).map(|(id, resource)| format!("roll back {} at {resource}", id.gid)),
    );
    if held.len() > NAMED_MAX {
        steps.push(format!("roll back {} more: see `pactum quarantine list`", held.len() - NAMED_MAX));
    }
    steps.push("their transactions without a record are aborted when a participant inquires".to_owned());
    let mut risk = unseen(admin)
        + "if the log has lost a commit that one database has carried out already, the other branches of that \
                    transaction are rolled back. First compare what the participants have committed. If this log \
                    is a copy and its original still runs, do not release: that rolls back the original's branches. \
                    Run `pactum log fork` instead";
    if !surviving.is_empty() {
        risk += ". A commit that survives is carried out even if a database has rolled its branch back";
    }
    let proposal = Proposal { title, steps, risk, heuristic: None, work: Ok(Work::Release(which)) };
    Ok((state, facts, proposal))
}

/// The branches that wait for this release, with their resources.
async fn quarantined(admin: &Admin, which: Release) -> Result<Vec<(TransactionId, String)>, ServiceError> {
    let listed =
        admin.branches(v1::ListBranchesRequest { stuck: true, ..Default::default() }).await?.branches;
    let held = listed.into_iter().filter(|branch| branch.verdict() == v1::BranchVerdict::Quarantined);
    let mut held: Vec<(TransactionId, String)> =
        held.filter_map(|branch| Some((branch.finding?.id?.try_into().ok()?, branch.resource))).collect();
    held.retain(|(id, _)| which == Release::All || which == Release::One(id.incarnation));

    // Those that have a record, or had one, wait for something else.
    let ids: Vec<TransactionId> = held.iter().map(|(id, _)| *id).collect();
    let mut records = Vec::new();
    for ids in ids.chunks(LOOK_UP_MAX) {
        records.extend(admin.log.look_up_owned(ids).await.map_err(|error| log_failed(&error))?);
    }
    let is_undecided =
        |record: &LookUpResult| matches!(record, LookUpResult::NoRecord | LookUpResult::Unknown);
    Ok(held.into_iter().zip(records).filter(|(_, record)| is_undecided(record)).map(|(it, _)| it).collect())
}

/// Names a transaction of which an operator has committed one branch, while the release would roll back another.
async fn would_split(
    admin: &Admin,
    held: &[(TransactionId, String)],
) -> Result<Option<String>, ServiceError> {
    for held in held.chunks(LOOK_UP_MAX) {
        let gids: Vec<_> = held.iter().map(|(id, _)| id.gid).collect();
        let mut ended = admin.log.heuristics(&gids).await.map_err(|error| log_failed(&error))?;
        ended.retain(|record| record.outcome == HeuristicOutcome::Committed);
        for (id, resource) in held {
            if let Some(committed) = ended.iter().find(|record| record.id == *id) {
                return Ok(Some(format!(
                    "{0} was committed at {1}, and its branch at {resource} would be rolled back: first run `pactum tx \
                     overrule {0} --resource {resource} --commit`",
                    id.gid, committed.branch.resource
                )));
            }
        }
    }
    Ok(None)
}

/// Warns that an empty quarantine may only mean that the services are down.
fn unseen(admin: &Admin) -> String {
    let resources: Vec<String> = admin.registry.sessions().resources().map(ToString::to_string).collect();
    let seen = match resources.len() {
        0 => "no participant is connected, so the quarantine shows no branch".to_owned(),
        1..=NAMED_MAX => format!("the quarantine shows only the branches of {}", resources.join(", ")),
        connected => format!("the quarantine shows only the branches of the {connected} connected resources"),
    };
    format!("{seen}: for other databases, run `pactum branch list --database URL --log URL`. And ")
}

fn facts(doubted: &[(Incarnation, String)], status: &LogStatus) -> Vec<String> {
    let mut facts = vec![match status.switches {
        0 => "the log never went back in time".to_owned(),
        times => {
            let times = count(usize::try_from(times).unwrap_or(usize::MAX), "time", "times");
            format!(
                "the log went back {times}: for incarnations in doubt, a missing record does not mean abort"
            )
        }
    }];
    facts.extend(
        doubted.iter().map(|(incarnation, address)| format!("in doubt: {}", named(*incarnation, address))),
    );
    if status.absent_doubted {
        facts.push("in doubt: every owner whose row the log lost".to_owned());
    }
    facts
}

fn named(incarnation: Incarnation, address: &str) -> String {
    if address.is_empty() { incarnation.to_string() } else { format!("{incarnation} (served at {address})") }
}

fn state(doubted: impl Iterator<Item = Incarnation>, absent_doubted: bool) -> DoubtState {
    let mut doubted: Vec<String> = doubted.map(|incarnation| incarnation.to_string()).collect();
    doubted.sort_unstable();
    DoubtState { doubted, absent_doubted }
}

impl Admin {
    /// The incarnations that are in doubt now.
    pub(super) async fn doubt_state(&self) -> Result<DoubtState, ServiceError> {
        let doubts = self.log.doubts().await.map_err(|error| log_failed(&error))?;
        let status = self.log.status().await.map_err(|error| log_failed(&error))?;
        Ok(state(doubts.into_iter().map(|doubted| doubted.incarnation), status.absent_doubted))
    }

    /// Ends the doubt. Durable on return.
    pub(super) async fn release(&self, which: Release, reason: &str) -> End {
        match self.log.release(which, reason).await {
            Ok(lifted) => {
                let lifted = usize::try_from(lifted).unwrap_or(usize::MAX);
                End::Done(format!("{} lifted", count(lifted, "doubt was", "doubts were")))
            }
            Err(error @ DecisionLogError::Refused { .. }) => {
                End::Failed(ActionRefusal::new(ErrorCode::LogUnavailable, error.to_string()))
            }
            Err(error) => {
                let why = log_failed(&error).to_string();
                End::Failed(ActionRefusal::new(
                    ErrorCode::LogUnavailable,
                    format!("it is not known whether the doubts were lifted: {why}"),
                ))
            }
        }
    }
}
