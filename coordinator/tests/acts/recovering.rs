//! Acts whose coordinator dies in the middle: another one records the result.

use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1;
use v1::BranchPresence as Presence;

use super::Scene;
use crate::common::database::Overrules;
use crate::common::until;
use crate::common::{acts, owner_of};

/// Starts to overrule `bank-b`'s branch, and kills the coordinator while it waits for the answer. Returns the other
/// coordinator, before that has noticed.
async fn died_over(scene: Scene, id: &v1::TransactionId, overrules: Overrules) -> Scene {
    let another = scene.another().await;
    scene.b.habits(|habits| habits.overrules = overrules);
    let plan = scene.node.plan(acts::overrule(&id.gid, "bank-b", false)).await.unwrap();
    let performing = scene.node.start_act(&plan, "please", "olga");
    let before = scene.b.overruled();
    until("the order", async || scene.b.overruled() > before || scene.b.overruled() == 1).await;
    let owner = owner_of(&scene.node.draw().await);
    let Scene { node, a, b } = scene;
    node.coordinator.kill();
    assert!(performing.await.unwrap().is_err());
    another.b.habits(|habits| habits.answers = false);
    another.node.log.end_incarnation(owner).await.unwrap();
    drop((a, b));
    another
}

#[tokio::test]
async fn what_was_ended_by_hand_is_found_and_kept_by_another_coordinator() {
    // A quarantined transaction is not driven, so nothing else would report its end.
    let (scene, _, id) = Scene::doubted().await;
    let another = died_over(scene, &id, Overrules::Silently).await;
    assert_eq!(another.kept(&id).await, []);
    // Nothing is recorded while its database does not answer.
    let looks = async || another.node.log.unended_audits().await.unwrap().len();
    until("its coordinator's end", async || looks().await == 1).await;
    another.b.habits(|habits| habits.answers = true);
    until("its end", async || looks().await == 0).await;
    let audit = another.node.audit().await;
    let [begun, found] = audit.as_slice() else { panic!("two entries, not {audit:?}") };
    assert_eq!((found.kind.as_str(), found.begun, found.who.as_str()), ("found", begun.number, "olga"));
    assert_eq!((&found.act, &found.target, &found.before), (&begun.act, &begun.target, &begun.before));
    assert_ne!(found.incarnation, begun.incarnation, "the one that found it");
    assert_eq!(found.result, "the branch is aborted, as requested");
    assert!(found.after.contains(r#""heuristic":"aborted""#), "{}", found.after);
    assert_eq!(another.kept(&id).await, [HeuristicOutcome::Aborted]);
    another.end().await;
}

#[tokio::test]
async fn an_order_that_did_not_arrive_is_found_as_such_and_is_not_repeated() {
    let (scene, id) = Scene::with_committing().await;
    scene.b.habits(|habits| habits.hears = false);
    let another = died_over(scene, &id, Overrules::Not).await;
    another.b.habits(|habits| habits.answers = true);
    until("its end", async || another.node.trail().await.len() == 2).await;
    let found = another.node.audit().await.pop().unwrap();
    assert_eq!(found.result, "the branch is prepared: the request did not reach it");
    assert_eq!((another.b.overruled(), another.b.presence(&id, 2)), (1, Some(Presence::Prepared)));
    assert_eq!(another.kept(&id).await, []);
    another.end().await;
}

#[tokio::test]
async fn two_coordinators_that_live_write_one_end() {
    let (scene, id) = Scene::with_committing().await;
    scene.b.habits(|habits| habits.hears = false);
    let third = scene.another().await;
    let another = died_over(scene, &id, Overrules::Silently).await;
    another.b.habits(|habits| habits.answers = true);
    until("its end", async || another.node.trail().await.len() >= 2).await;
    // A further act, whose entries come after all that the two might still write.
    another.b.habits(|habits| habits.overrules = Overrules::Yes);
    for _ in 0..3 {
        another.node.act(acts::retry(&id.gid), "go on").await.unwrap();
        third.node.act(acts::retry(&id.gid), "go on").await.unwrap();
    }
    let ends = another.node.audit().await.into_iter().filter(|entry| entry.kind == "found").count();
    assert_eq!(ends, 1);
    another.end().await;
    third.end().await;
}
