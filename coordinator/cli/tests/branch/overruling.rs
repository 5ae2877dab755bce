//! `branch finish --overrule`, against a decision or without one.

use pactum_coordinator::decision_log::AuditKind;
use pactum_core::outcome::{Decision, HeuristicOutcome};

use super::gid;
use super::scene::Scene;
use crate::support::{assert_exit, pactum, stderr, stdout};

#[test]
fn the_variable_confirms_neither_overruling_nor_a_commit_out_of_order() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    scene.decide_commit(&name);
    let gid = gid(&name);
    let with_variable = |more: &[&str]| {
        let args = [&["finish", &gid, "--reason", "test"], more].concat();
        pactum(&scene.args(&args)).env("PACTUM_YES", "true").output().unwrap()
    };

    for risky in [&["--overrule", "rollback"][..], &["--out-of-order"]] {
        let refused = with_variable(risky);
        assert_exit(&refused, 2);
        assert!(stderr(&refused).contains("PACTUM-0040"), "{}", stderr(&refused));
        assert!(scene.is_prepared(&name));
    }

    assert_exit(&with_variable(&[]), 0);
    assert_eq!(scene.balance(1), 90);
}

/// Law 11.
#[test]
fn overruling_asks_the_log_first_and_is_kept_next_to_the_decision() {
    let scene = Scene::new();
    let names: Vec<_> = (1..=6)
        .map(|account| {
            let name = scene.name();
            scene.prepare(&name, account);
            name
        })
        .collect();
    let [against_abort, against_commit, agrees_commit, agrees_abort, ahead, undecided] = &names[..] else {
        unreachable!()
    };
    for name in [against_commit, agrees_commit] {
        scene.decide_commit(name);
    }
    for name in [against_abort, agrees_abort] {
        scene.decide_abort(name);
    }
    scene.owner_ends();
    let overrule = |how: &str, name| scene.finish(&["--overrule", how, &gid(name)]);

    let output = overrule("commit", against_abort);
    assert_exit(&output, 0);
    assert!(stdout(&output).contains("a heuristic outcome: committed"), "{}", stdout(&output));
    assert_eq!(scene.balance(1), 90);
    let kept = scene.heuristics(against_abort);
    assert_eq!(kept[0].outcome, HeuristicOutcome::Committed);
    assert_eq!(kept[0].branch.id, against_abort.branch);

    assert_exit(&overrule("rollback", against_commit), 0);
    assert_eq!(scene.balance(2), 100);
    let kept = scene.heuristics(against_commit);
    assert_eq!(kept[0].outcome, HeuristicOutcome::Aborted);
    assert_eq!(kept[0].branch, Scene::branch(against_commit), "the same branch as in the decision");

    // If the end agrees with the decision, there is no heuristic outcome.
    assert_exit(&overrule("commit", agrees_commit), 0);
    assert_exit(&overrule("rollback", agrees_abort), 0);
    assert!(scene.heuristics(agrees_commit).is_empty() && scene.heuristics(agrees_abort).is_empty());

    // While the log answers, an undecided branch cannot be committed. A rollback aborts the transaction in the log.
    let refused = overrule("commit", ahead);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("PACTUM-0025"), "{}", stderr(&refused));
    assert!(scene.is_prepared(ahead) && scene.decision(ahead).is_none());
    assert_exit(&overrule("rollback", undecided), 0);
    assert_eq!(scene.decision(undecided).unwrap().decision, Decision::Abort);
    assert!(scene.heuristics(undecided).is_empty());

    let acts: Vec<String> = scene
        .audit()
        .iter()
        .filter(|entry| entry.draft.kind == AuditKind::Done)
        .map(|entry| entry.draft.act.clone())
        .collect();
    assert_eq!(acts, ["overrule-commit", "overrule-rollback", "finish", "finish", "finish"]);

    // Only one branch can be overruled at a time.
    let second = scene.name_of(ahead.id.gid, 9);
    scene.prepare(&second, 9);
    assert_exit(&overrule("rollback", ahead), 2);
    assert!(scene.is_prepared(ahead) && scene.is_prepared(&second));
    assert_exit(&scene.finish(&["--all", "--overrule", "rollback"]), 2);
}
