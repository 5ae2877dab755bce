//! `branch finish --overrule`, against a decision or without one.

use pactum_coordinator::decision_log::AuditKind;
use pactum_core::outcome::{Decision, HeuristicOutcome};

use super::gid;
use super::scene::Scene;
use crate::support::{Run as _, pactum};

#[test]
fn the_variable_confirms_neither_overruling_nor_a_commit_out_of_order() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    scene.decide_commit(&name);
    let gid = gid(&name);
    let with_variable = |more: &[&str]| {
        let args = [&["finish", &gid, "--reason", "test"], more].concat();
        pactum(&scene.args(&args)).env("PACTUM_YES", "true").run()
    };

    for risky in [&["--overrule", "rollback"][..], &["--out-of-order"]] {
        with_variable(risky).exits(2).says("PACTUM-0040");
        assert!(scene.is_prepared(&name));
    }

    with_variable(&[]).exits(0);
    assert_eq!(scene.balance(1), 90);
}

/// Law 11.
#[test]
fn overruling_asks_the_log_first_and_is_kept_next_to_the_decision() {
    let scene = Scene::new();
    let names = [1, 2, 3, 4, 5, 6].map(|account| scene.prepared(account));
    let [against_abort, against_commit, agrees_commit, agrees_abort, ahead, undecided] = &names;
    for name in [against_commit, agrees_commit] {
        scene.decide_commit(name);
    }
    for name in [against_abort, agrees_abort] {
        scene.decide_abort(name);
    }
    scene.owner_ends();
    let overrule = |how: &str, name| scene.finish(&["--overrule", how, &gid(name)]);

    overrule("commit", against_abort).exits(0).prints("a heuristic outcome: committed");
    assert_eq!(scene.balance(1), 90);
    let kept = scene.heuristics(against_abort);
    assert_eq!(kept[0].outcome, HeuristicOutcome::Committed);
    assert_eq!(kept[0].branch.id, against_abort.branch);

    overrule("rollback", against_commit).exits(0);
    assert_eq!(scene.balance(2), 100);
    let kept = scene.heuristics(against_commit);
    assert_eq!(kept[0].outcome, HeuristicOutcome::Aborted);
    assert_eq!(kept[0].branch, Scene::branch(against_commit), "the same branch as in the decision");

    // If the end agrees with the decision, there is no heuristic outcome.
    overrule("commit", agrees_commit).exits(0);
    overrule("rollback", agrees_abort).exits(0);
    assert!(scene.heuristics(agrees_commit).is_empty() && scene.heuristics(agrees_abort).is_empty());

    // While the log answers, an undecided branch cannot be committed. A rollback aborts the transaction in the log.
    overrule("commit", ahead).exits(6).says("PACTUM-0025");
    assert!(scene.is_prepared(ahead) && scene.decision(ahead).is_none());
    overrule("rollback", undecided).exits(0);
    assert_eq!(scene.decision(undecided).unwrap().decision, Decision::Abort);
    assert_eq!(scene.heuristics(undecided), []);

    let done = scene.audit().into_iter().filter(|entry| entry.draft.kind == AuditKind::Done);
    let acts: Vec<String> = done.map(|entry| entry.draft.act).collect();
    assert_eq!(acts, ["overrule-commit", "overrule-rollback", "finish", "finish", "finish"]);

    // Only one branch can be overruled at a time.
    let second = scene.name_of(ahead.id.gid, 9);
    scene.prepare(&second, 9);
    overrule("rollback", ahead).exits(2);
    assert!(scene.is_prepared(ahead) && scene.is_prepared(&second));
    scene.finish(&["--all", "--overrule", "rollback"]).exits(2);
}
