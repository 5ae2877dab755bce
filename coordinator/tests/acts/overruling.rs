//! Law 11: an operator ends one branch against the decision, or before there is one. This is always recorded.

use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_core::id::Gid;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use pactum_proto::v1::act::Act;
use pactum_timers::coordinator::HEURISTICS_ECHO;
use uuid::Uuid;
use v1::BranchOutcome::{HeuristicAborted, HeuristicCommitted, HeuristicMixed, Unspecified};
use v1::BranchPresence as Presence;

use super::Scene;
use crate::common::acts::{self, code, digits, refusal};
use crate::common::database::Overrules;
use crate::common::{answer, owned_by, until};

/// The decision for the prepared branch of `bank-b`.
#[derive(Clone, Copy, Debug)]
enum Decided {
    Commit,
    Abort,
    Nothing,
    /// The log went back in time.
    Doubted,
    /// The log has forgotten it.
    Forgotten,
}

/// The expected result.
#[derive(Clone, Copy, Debug)]
enum Expected {
    Refused(ErrorCode),
    /// The transaction is aborted.
    Resolved,
    /// The branch is ended by hand, with this heuristic outcome.
    ByHand(v1::BranchOutcome),
}

/// A transaction in that state, with branch 2 prepared at `bank-b`.
async fn prepared(decided: Decided) -> (Scene, v1::TransactionId) {
    match decided {
        Decided::Commit => Scene::with_committing().await,
        Decided::Abort => {
            let mut scene = Scene::new().await;
            let id = scene.aborted().await;
            (scene, id)
        }
        Decided::Nothing => {
            let (scene, id, commit) = Scene::with_undecided().await;
            drop(commit);
            scene.b.put(&id, 2, Presence::Prepared);
            (scene, id)
        }
        Decided::Doubted | Decided::Forgotten => {
            let log = MemoryLog::new();
            let owner = log.start_incarnation("127.0.0.1:7600").await.unwrap();
            let id = owned_by(owner);
            if matches!(decided, Decided::Doubted) {
                log.go_back(0);
            } else {
                log.end_incarnation(owner).await.unwrap();
                let gid = Gid::from_uuid(Uuid::now_v7());
                assert_eq!(log.raise_floor(gid).await.unwrap(), gid);
            }
            let scene = Scene::on(log).await;
            scene.b.put(&id, 2, Presence::Prepared);
            (scene, id)
        }
    }
}

#[tokio::test]
async fn g2_what_may_be_ended_by_hand_follows_from_what_the_log_says() {
    use Decided::{Abort, Commit, Doubted, Forgotten, Nothing};
    use ErrorCode::{AgreesWithDecision, CommitAheadOfDecision};
    use Expected::{ByHand, Refused, Resolved};
    let table = [
        (Commit, true, Refused(AgreesWithDecision)),
        // The other branch has committed.
        (Commit, false, ByHand(HeuristicMixed)),
        (Abort, true, ByHand(HeuristicCommitted)),
        (Abort, false, Refused(AgreesWithDecision)),
        (Nothing, true, Refused(CommitAheadOfDecision)),
        (Nothing, false, Resolved),
        (Doubted, true, ByHand(HeuristicCommitted)),
        (Doubted, false, ByHand(HeuristicAborted)),
        (Forgotten, true, ByHand(HeuristicCommitted)),
        (Forgotten, false, ByHand(HeuristicAborted)),
    ];
    for (decided, commit, expected) in table {
        let row = format!("{decided:?}, commit {commit}");
        let (mut scene, id) = prepared(decided).await;
        let act = acts::overrule(&id.gid, "bank-b", commit);
        // Nothing is done without the log, whatever the decision is.
        scene.node.log.faults().refuse_connections(true);
        let status = scene.node.plan(act.clone()).await.unwrap_err();
        assert_eq!(code(&status), ErrorCode::LogUnavailable, "{row}");
        assert!(status.message().contains("pactum branch finish"), "{row}: {status:?}");
        scene.node.log.faults().refuse_connections(false);

        let plan = scene.node.plan(act).await.unwrap();
        match expected {
            Refused(expected) => {
                assert_eq!(refusal(&plan), Some(expected), "{row}");
                assert_eq!(code(&scene.node.perform(&plan, "please").await.unwrap_err()), expected, "{row}");
                assert_eq!(scene.b.presence(&id, 2), Some(Presence::Prepared), "{row}");
                assert_eq!(scene.b.overruled(), 0, "{row}");
            }
            Resolved => {
                assert_eq!((refusal(&plan), plan.heuristic()), (None, Unspecified), "{row}");
                assert!(plan.title.contains("the whole transaction is aborted"), "{row}: {}", plan.title);
                scene.node.perform(&plan, "please").await.unwrap();
                scene.b.stands(&id, 2, Presence::Aborted).await;
                assert_eq!(scene.b.overruled(), 0, "{row}: as decided, and not by hand");
                assert_eq!(scene.kept(&id).await, [], "{row}");
            }
            ByHand(heuristic) => {
                assert_eq!((refusal(&plan), plan.heuristic()), (None, heuristic), "{row}");
                assert!(!plan.risk.is_empty(), "{row}");
                scene.node.perform(&plan, "please").await.unwrap();
                let (presence, outcome) = if commit {
                    (Presence::Committed, HeuristicOutcome::Committed)
                } else {
                    (Presence::Aborted, HeuristicOutcome::Aborted)
                };
                assert_eq!(scene.b.presence(&id, 2), Some(presence), "{row}");
                assert_eq!(scene.kept(&id).await, [outcome], "{row}");
                assert_eq!(scene.b.overruled(), 1, "{row}");
            }
        }
        // The audit records it in any case.
        let last = scene.node.audit().await.pop().unwrap();
        let name = if commit { "overrule-commit" } else { "overrule-rollback" };
        let target = format!("{} bank-b 0000000000000002", digits(&id.gid));
        assert_eq!((last.act.as_str(), last.target, last.reason.as_str()), (name, target, "please"), "{row}");
        assert_eq!(last.kind == "refused", matches!(expected, Refused(_)), "{row}");
        scene.end().await;
    }
}

#[tokio::test]
async fn what_a_person_ended_is_kept_beside_the_decision_until_it_is_forgotten() {
    let (scene, id) = Scene::with_committing().await;
    scene.node.act(acts::overrule(&id.gid, "bank-b", false), "its disk is lost").await.unwrap();
    // The participant reports this when the decision reaches it. Then the transaction has ended.
    scene.ended(&id, v1::TransactionState::Committed).await;
    assert_eq!(scene.node.inspect(&id).await.heuristic(), HeuristicMixed);
    let forget = scene.node.plan(acts::forget(&id.gid)).await.unwrap();
    assert_eq!((refusal(&forget), forget.heuristic()), (None, HeuristicMixed));
    scene.node.perform(&forget, "the books were mended").await.unwrap();
    assert_eq!(scene.kept(&id).await, []);
    scene.end().await;
}

#[tokio::test]
async fn a_branch_must_be_prepared_by_its_participants_own_answer() {
    let (scene, id) = Scene::with_committing().await;
    // Otherwise the next delivery would report the branch's end.
    scene.b.habits(|habits| habits.hears = false);
    let refused = async |scene: &Scene| scene.node.refusal_of(acts::overrule(&id.gid, "bank-b", false)).await;
    for presence in [Presence::Open, Presence::Committed, Presence::Aborted, Presence::Unknown] {
        scene.b.put(&id, 2, presence);
        assert_eq!(refused(&scene).await, Some(ErrorCode::BranchNotPrepared), "{presence:?}");
    }
    scene.b.put(&id, 2, Presence::Prepared);
    scene.b.habits(|habits| habits.answers = false);
    assert_eq!(refused(&scene).await, Some(ErrorCode::ParticipantSilent));
    scene.b.habits(|habits| habits.answers = true);
    assert_eq!(
        scene.node.refusal_of(acts::overrule(&id.gid, "bank-c", false)).await,
        Some(ErrorCode::ParticipantSilent),
        "nobody speaks for it"
    );
    let other = super::Database::attach(&scene.node, "bank-c").await;
    assert_eq!(
        scene.node.refusal_of(acts::overrule(&id.gid, "bank-c", false)).await,
        Some(ErrorCode::BranchNotPrepared),
        "it holds none"
    );
    drop(other);
    // The prepared execution is not the decided one, so it is not subject to the decision.
    scene.b.put_execution(&id, 2, "2");
    assert_eq!(refused(&scene).await, Some(ErrorCode::BranchNotPrepared));
    scene.b.put(&id, 2, Presence::Prepared);
    scene.end().await;
}

#[tokio::test]
async fn of_several_branches_at_one_resource_one_must_be_named() {
    let mut scene = Scene::new().await;
    scene.b.habits(|habits| habits.finishes = false);
    let id = scene.node.draw().await;
    let (one, other) = (scene.b.enlist(&id, 2).await, scene.b.enlist(&id, 3).await);
    let commit = scene.node.commit(&id, &[&one, &other], v1::Wait::Decision);
    answer(commit).await;
    let status = scene.node.plan(acts::overrule(&id.gid, "bank-b", false)).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    let named =
        v1::OverruleAct { gid: digits(&id.gid), resource: "bank-b".to_owned(), branch: 3, commit: false };
    scene.node.act(Act::Overrule(named), "this one").await.unwrap();
    assert_eq!(scene.b.presence(&id, 2), Some(Presence::Prepared));
    assert_eq!(scene.b.presence(&id, 3), Some(Presence::Aborted));
    scene.end().await;
}

#[tokio::test]
async fn a_participants_no_is_a_refusal_and_its_silence_is_unknown() {
    let (scene, id) = Scene::with_committing().await;
    let act = || acts::overrule(&id.gid, "bank-b", false);
    scene.b.habits(|habits| habits.overrules = Overrules::No);
    let status = scene.node.act(act(), "please").await.unwrap_err();
    assert_eq!(code(&status), ErrorCode::BranchNotPrepared);
    assert!(status.message().contains("it is locked away"), "{status:?}");
    scene.b.habits(|habits| habits.overrules = Overrules::Not);
    let status = scene.node.act(act(), "please").await.unwrap_err();
    assert_eq!(code(&status), ErrorCode::OutcomeUnknown);
    assert_eq!(scene.kept(&id).await, []);
    let kinds: Vec<String> = scene.node.trail().await.into_iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds, ["begun", "refused", "begun", "failed"]);
    // The branch was ended, but the answer was lost. The evidence shows this when the decision is delivered.
    scene.b.habits(|habits| habits.overrules = Overrules::Silently);
    let status = scene.node.act(act(), "please").await.unwrap_err();
    assert_eq!(code(&status), ErrorCode::OutcomeUnknown);
    scene.ended(&id, v1::TransactionState::Committed).await;
    until("what was discovered", async || scene.kept(&id).await == [HeuristicOutcome::Aborted]).await;
    scene.end().await;
}

/// G3: a branch committed by hand before a decision to commit leaves no heuristic outcome.
#[tokio::test]
async fn g3_a_heuristic_outcome_that_agrees_with_the_decision_is_cleared() {
    let (scene, id) = prepared(Decided::Doubted).await;
    scene.node.act(acts::overrule(&id.gid, "bank-b", false), "it was never committed").await.unwrap();
    assert_eq!(scene.kept(&id).await, [HeuristicOutcome::Aborted]);
    // After the release, it is resolved to abort.
    let release = Act::Release(v1::ReleaseAct { incarnation: id.incarnation.clone() });
    scene.node.act(release, "the copy is whole").await.unwrap();
    assert_eq!(scene.kept(&id).await, [HeuristicOutcome::Aborted], "nothing is decided yet");
    scene.node.act(acts::resolve(&id.gid), "nobody else will").await.unwrap();
    until("its end", async || scene.kept(&id).await.is_empty()).await;
    scene.end().await;
}

/// Only the stored heuristic outcome names the transaction. No log record and no database knows it.
#[tokio::test]
async fn what_is_only_kept_is_found_by_a_part_of_its_gid() {
    let scene = Scene::new().await;
    let id = scene.node.draw().await;
    scene.keep(&id, 1, HeuristicOutcome::Committed).await;
    let part = digits(&id.gid)[24..].to_owned();
    let plan = scene.node.plan(Act::Forget(v1::ForgetAct { gid: part })).await.unwrap();
    assert_eq!(plan.act.unwrap().act, Some(acts::forget(&id.gid)));
    scene.end().await;
}

#[tokio::test]
async fn a_slow_coordinator_does_not_bring_a_forgotten_outcome_back() {
    let mut scene = Scene::new().await;
    let other = scene.another().await;
    let forgotten = scene.committing().await;
    scene.node.act(acts::overrule(&forgotten.gid, "bank-b", false), "by hand").await.unwrap();
    scene.ended(&forgotten, v1::TransactionState::Committed).await;
    scene.node.act(acts::forget(&forgotten.gid), "corrected").await.unwrap();

    // Outcomes are stored in order. Another one of the same transaction is news.
    other.b.report(&forgotten, 2, HeuristicAborted).await;
    other.b.report(&forgotten, 3, v1::BranchOutcome::HeuristicHazard).await;
    until("the news", async || scene.kept(&forgotten).await.contains(&HeuristicOutcome::Hazard)).await;
    assert_eq!(scene.kept(&forgotten).await, [HeuristicOutcome::Hazard]);

    // Later the same outcome is news too, as after a restore.
    HEURISTICS_ECHO.set(std::time::Duration::ZERO);
    other.b.report(&forgotten, 2, HeuristicAborted).await;
    until("its return", async || scene.kept(&forgotten).await.contains(&HeuristicOutcome::Aborted)).await;
    other.end().await;
    scene.end().await;
}
