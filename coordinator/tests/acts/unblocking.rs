//! D20: an outer branch waits for an inner one until an operator unblocks it.

use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use pactum_timers::coordinator::UNBLOCK_CONFIRMED;
use v1::BranchPresence as Presence;

use super::Scene;
use crate::common::acts::{self, code, refusal};
use crate::common::database::Database;
use crate::common::{Node, until};

/// A commit that names no order, as those of the first releases. `bank-a` waits for `bank-b`, which cannot finish.
async fn blocked(scene: &mut Scene, around: Option<&mut Database>) -> v1::TransactionId {
    scene.b.habits(|habits| habits.finishes = false);
    let id = scene.node.draw().await;
    let mut branches = Vec::new();
    if let Some(around) = around {
        branches.push(around.enlist(&id, 3).await);
    }
    branches.extend([scene.a.enlist(&id, 1).await, scene.b.enlist(&id, 2).await]);
    let count = branches.len();
    let request = v1::CommitRequest { id: Some(id.clone()), branches, ..v1::CommitRequest::default() };
    let outcome = scene.node.application().commit(request).await.unwrap().into_inner().outcome.unwrap();
    assert_eq!((outcome.state(), outcome.unfinished.len()), (v1::OutcomeState::Committed, count));
    id
}

async fn offered(node: &Node, id: &v1::TransactionId) -> Option<u64> {
    let shown = node.examine(id).await.unwrap();
    shown.steps.iter().find(|step| step.step == "blocked").map(|step| step.branch)
}

async fn problems(node: &Node) -> Vec<v1::Problem> {
    node.overview(v1::GetOverviewRequest { look_anew: true, try_commit: false }).await.problems
}

#[tokio::test]
async fn any_coordinator_unblocks_an_outer_branch_and_reports_it_d20() {
    for is_owner in [true, false] {
        let mut scene = Scene::new().await;
        let other = scene.another().await;
        let id = blocked(&mut scene, None).await;
        let node = if is_owner { &scene.node } else { &other.node };
        until("the offer", async || offered(node, &id).await == Some(1)).await;
        assert_eq!(
            node.refusal_of(acts::overrule(&id.gid, "bank-b", true)).await,
            Some(ErrorCode::AgreesWithDecision)
        );
        let plan = node.plan(acts::overrule(&id.gid, "bank-a", true)).await.unwrap();
        assert!(plan.risk.contains("bank-b") && plan.risk.contains("lose an update"), "{plan:?}");
        assert_eq!(scene.a.presence(&id, 1), Some(Presence::Prepared));

        let done = node.perform(&plan, "orders must go on").await.unwrap();
        assert_eq!(done.transaction.unwrap().heuristic(), v1::BranchOutcome::Unspecified);
        assert_eq!(scene.a.presence(&id, 1), Some(Presence::Committed));
        assert_eq!(scene.b.presence(&id, 2), Some(Presence::Prepared));
        assert_eq!(scene.a.overruled(), 0, "not every participant has that hook");
        assert!(node.audit().await[0].plan.contains(&plan.risk));
        assert_eq!((&*plan.name, &*node.audit().await[0].act), ("unblock", "unblock"));
        assert!(plan.command.starts_with("pactum tx unblock "), "{}", plan.command);
        assert_eq!(offered(&scene.node, &id).await, None);

        scene.b.habits(|habits| habits.finishes = true);
        node.until_idle().await;
        assert!(node.coordinator.metrics().contains("pactum_commits_out_of_order_total 1\n"));
        let pages = |one: &v1::Problem| one.kind == "rows_suspect" && one.cause.contains("out of order");
        assert!(problems(node).await.iter().any(pages));
        other.end().await;
        scene.end().await;
    }
}

#[tokio::test]
async fn a_branch_that_cannot_commit_is_not_called_unblocked_and_the_next_one_is_offered() {
    UNBLOCK_CONFIRMED.set(std::time::Duration::from_millis(500));
    let mut scene = Scene::new().await;
    let mut outermost = Database::attach(&scene.node, "bank-c").await;
    let id = blocked(&mut scene, Some(&mut outermost)).await;
    scene.a.habits(|habits| habits.finishes = false);
    until("the offer", async || offered(&scene.node, &id).await == Some(1)).await;
    let failed = scene.node.act(acts::overrule(&id.gid, "bank-a", true), "why not").await.unwrap_err();
    assert_eq!(code(&failed), ErrorCode::OutcomeUnknown);

    until("the next offer", async || offered(&scene.node, &id).await == Some(3)).await;
    scene.node.act(acts::overrule(&id.gid, "bank-c", true), "again").await.unwrap();
    assert_eq!(outermost.presence(&id, 3), Some(Presence::Committed));
    scene.end().await;
}

#[tokio::test]
async fn a_blocked_branch_whose_participant_is_silent_is_refused_with_the_other_way_out() {
    let mut scene = Scene::new().await;
    let id = blocked(&mut scene, None).await;
    scene.a.habits(|habits| habits.answers = false);
    assert_eq!(offered(&scene.node, &id).await, Some(1), "or `--all` would pass it over, and succeed");
    let plan = scene.node.plan(acts::overrule(&id.gid, "bank-a", true)).await.unwrap();
    assert_eq!(refusal(&plan), Some(ErrorCode::ParticipantSilent));
    assert!(plan.refusal.unwrap().message.contains("--out-of-order"));
    scene.end().await;
}
