//! `pactum branch list` and `finish` on real databases and a real log, without a coordinator.

mod listing;
mod log_away;
mod mysql;
mod overruling;
mod same_answer;
mod scene;
mod surviving;

use std::process::Stdio;

use crate::support::{Coordinator, LONG, assert_exit, pactum, run, serve, stderr, stdout, until, wait};
use pactum_coordinator::decision_log::AuditKind;
use pactum_core::outcome::{Decision, HeuristicOutcome};
use scene::Scene;

fn gid(name: &pactum_core::id::PreparedName) -> String {
    name.id.gid.to_string()
}

#[test]
fn a_branch_is_ended_as_the_log_says_and_the_audit_tells_it() {
    let scene = Scene::new();
    let (committed, aborted) = (scene.name(), scene.name());
    scene.prepare(&committed, 1);
    scene.prepare(&aborted, 2);
    scene.decide_commit(&committed);
    scene.decide_abort(&aborted);
    scene.owner_ends();
    assert_eq!(scene.says(&committed), ("commit".into(), "commit".into()));
    assert_eq!(scene.says(&aborted), ("abort".into(), "roll-back".into()));

    let output = scene.finish(&["-o", "json", "--who", "ada", &gid(&committed)]);
    assert_exit(&output, 0);
    let json: serde_json::Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(json["branches"][0]["did"], "committed");
    assert_eq!(json["branches"][0]["closed"], false);
    assert!(json["branches"][0]["heuristic"].is_null());
    assert_eq!(json["branches"][0]["audit_number"], 2);
    assert!(!scene.is_prepared(&committed) && scene.is_prepared(&aborted));
    assert_eq!(scene.balance(1), 90);

    // With the end of its gid, and output as text.
    let tail = gid(&aborted)[28..].to_owned();
    let output = scene.finish(&[&tail]);
    assert_exit(&output, 0);
    assert!(stdout(&output).contains("rolled-back (audit 4)"), "{}", stdout(&output));
    assert!(!scene.is_prepared(&aborted));
    assert_eq!(scene.balance(2), 100);

    assert_eq!(scene.audited(), ["begun finish", "done finish", "begun finish", "done finish"]);
    let first = &scene.audit()[0].draft;
    assert_eq!((first.who.as_str(), first.reason.as_str()), ("ada", "no coordinator left"));
    assert_eq!(first.target, format!("{} {}", gid(&committed), committed.branch));
    assert!(first.before.contains(&committed.to_string()) && first.incarnation.is_none());
    assert_eq!(scene.audit()[1].draft.begun, Some(1));
    assert!(scene.heuristics(&committed).is_empty() && scene.heuristics(&aborted).is_empty());
    assert!(scene.list().is_empty());

    // A repeated command succeeds if the branch has ended as decided.
    for name in [&committed, &aborted] {
        let again = scene.finish(&[&gid(name)]);
        assert_exit(&again, 0);
        assert!(stderr(&again).contains("nothing is left to do"), "{}", stderr(&again));
    }
    assert_eq!(scene.audit().len(), 4);
}

/// Law 4: only the owner may act on an undecided transaction without closing it in the log first.
#[test]
fn where_the_log_says_nothing_it_is_closed_before_the_branch_is_rolled_back() {
    let scene = Scene::new();
    let one = scene.name();
    let two = scene.name_of(one.id.gid, 2);
    scene.prepare(&one, 1);
    scene.prepare(&two, 2);
    scene.owner_ends();
    assert_eq!(scene.says(&one), ("nothing".into(), "close-then-roll-back".into()));
    let output = scene.finish(&["-o", "jsonl", &one.to_string()]);
    assert_exit(&output, 0);
    let line: serde_json::Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!((line["did"].as_str(), line["closed"].as_bool()), (Some("rolled-back"), Some(true)));
    let decision = scene.decision(&one).unwrap();
    assert_eq!(decision.decision, Decision::Abort);
    assert!(decision.reason.unwrap().message.contains("no coordinator left"));
    assert!(!scene.is_prepared(&one) && scene.is_prepared(&two), "only the given branch is ended");
    // The transaction of the other branch is now aborted.
    assert_eq!(scene.says(&two), ("abort".into(), "roll-back".into()));
    assert_exit(&scene.finish(&["--all"]), 0);
    assert!(scene.list().is_empty());
    assert_eq!((scene.balance(1), scene.balance(2)), (100, 100));
}

/// Law 1: commit applies to the execution that voted (H3).
#[test]
fn another_execution_than_the_decided_one_goes_only_if_that_has_committed() {
    let scene = Scene::new();
    let (done, lost) = (scene.name(), scene.name());
    for (name, account) in [(&done, 1), (&lost, 2)] {
        scene.prepare(name, account);
        scene.decide_commit(name);
    }
    scene.server.psql("bank", &format!("COMMIT PREPARED '{done}'")).unwrap();
    scene.server.psql("bank", &format!("ROLLBACK PREPARED '{lost}'")).unwrap();
    scene.prepare(&done, 1);
    scene.prepare(&lost, 2);
    scene.owner_ends();
    assert_eq!(scene.says(&done), ("commit-of-another-execution".into(), "roll-back".into()));
    assert_eq!(scene.says(&lost), ("commit-of-another-execution".into(), "leave".into()));

    assert_exit(&scene.finish(&[&gid(&done)]), 0);
    assert_eq!(scene.balance(1), 90, "the work is committed once, not twice");
    let refused = scene.finish(&[&gid(&lost)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("PACTUM-0044"), "{}", stderr(&refused));
    assert!(stderr(&refused).contains("which was rolled back"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&lost));
    // No branch can be finished. With `--all` that is no failure.
    let all = scene.finish(&["--all"]);
    assert_exit(&all, 0);
    assert!(stderr(&all).contains("stays prepared"), "{}", stderr(&all));
    assert!(scene.is_prepared(&lost));
    // An operator who has compared the data may commit it.
    let overruled = scene.finish(&["--overrule", "commit", &gid(&lost)]);
    assert_exit(&overruled, 0);
    assert_eq!(scene.heuristics(&lost)[0].outcome, HeuristicOutcome::Hazard);
    assert_eq!(scene.balance(2), 90);
}

#[test]
fn a_marker_row_proves_that_the_decided_execution_committed_although_its_server_was_replaced() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    let elsewhere = pactum_core::vote::Evidence::new("1000", "1/00000001/0/1");
    scene.decide_commit_of(&name, elsewhere);
    scene.owner_ends();
    assert_eq!(scene.says(&name).1, "leave");
    scene.mark_committed(&name);
    assert_eq!(scene.says(&name), ("commit-of-another-execution".into(), "roll-back".into()));
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.balance(1), 100);
}

/// B4, B5: if the log went back in time or has deleted old records, a missing record proves nothing.
#[test]
fn what_is_in_quarantine_is_left_and_ended_by_overruling_only() {
    let scene = Scene::new();
    let (doubted, other) = (scene.name(), scene.name());
    scene.prepare(&doubted, 1);
    scene.prepare(&other, 2);
    scene.wait(scene.log.doubt_all("restored")).unwrap();
    assert_eq!(scene.says(&doubted), ("in-doubt".into(), "leave".into()));
    let refused = scene.finish(&[&gid(&doubted)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("IN_QUARANTINE (PACTUM-0045)"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&doubted) && scene.decision(&doubted).is_none());

    let output = scene.finish(&["--overrule", "rollback", "-o", "json", &gid(&doubted)]);
    assert_exit(&output, 0);
    let json: serde_json::Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(json["branches"][0]["heuristic"], "aborted");
    assert_eq!(scene.heuristics(&doubted)[0].outcome, HeuristicOutcome::Aborted);
    assert!(scene.decision(&doubted).is_none(), "no decision is written");
    assert_eq!(scene.audited(), ["begun overrule-rollback", "done overrule-rollback"]);

    scene.wait(scene.log.raise_floor(other.id.gid)).unwrap();
    assert_eq!(scene.says(&other), ("forgotten".into(), "leave".into()));
    let refused = scene.finish(&[&gid(&other)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("PACTUM-0045"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&other));
}

#[test]
fn a_dry_run_and_a_list_change_nothing() {
    let scene = Scene::new();
    let (committed, undecided) = (scene.name(), scene.name());
    scene.prepare(&committed, 1);
    scene.prepare(&undecided, 2);
    scene.decide_commit(&committed);
    scene.owner_ends();
    let output = scene.pactum(&["finish", "--all", "--dry-run", "--reason", "r", "-o", "json"]);
    assert_exit(&output, 0);
    let json: serde_json::Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(json["dry_run"], true);
    let does = |place: usize| json["branches"][place]["finish"]["does"].as_str().unwrap().to_owned();
    assert_eq!((does(0), does(1)), ("commit".into(), "close-then-roll-back".into()));
    let output =
        scene.pactum(&["finish", "--dry-run", "--reason", "r", "--overrule", "rollback", &gid(&committed)]);
    assert_exit(&output, 0);
    assert!(stderr(&output).contains("a heuristic outcome (aborted)"), "{}", stderr(&output));
    let table = scene.pactum(&["list"]);
    assert_exit(&table, 0);
    assert!(stdout(&table).contains("commit is decided for this execution"), "{}", stdout(&table));
    let lines = scene.pactum(&["list", "-o", "jsonl"]);
    assert_eq!(stdout(&lines).lines().count(), 2);

    assert!(scene.is_prepared(&committed) && scene.is_prepared(&undecided));
    assert!(scene.decision(&undecided).is_none());
    assert!(scene.audit().is_empty());
    // Without a terminal it cannot ask, so it does nothing without --yes.
    let refused = scene.pactum(&["finish", "--all", "--reason", "r"]);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("PACTUM-0040"), "{}", stderr(&refused));
}

#[test]
fn two_that_finish_at_once_both_find_it_ended_as_decided() {
    let scene = Scene::new();
    let names: Vec<_> = (1..=8)
        .map(|account| {
            let name = scene.name();
            scene.prepare(&name, account);
            if account % 2 == 0 {
                scene.decide_commit(&name);
            }
            name
        })
        .collect();
    scene.owner_ends();
    let start = || {
        let args = scene.args(&["finish", "--all", "--yes", "--reason", "both", "-o", "json"]);
        pactum(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let (one, two) = (start(), start());
    for child in [one, two] {
        assert_exit(&child.wait_with_output().unwrap(), 0);
    }
    for (name, account) in names.iter().zip(1..) {
        assert!(!scene.is_prepared(name));
        assert_eq!(scene.balance(account), if account % 2 == 0 { 90 } else { 100 });
        assert!(scene.heuristics(name).is_empty());
    }
    let begun = scene.audit().iter().filter(|entry| entry.draft.kind == AuditKind::Begun).count();
    assert_eq!(scene.audit().len(), begun * 2, "each act has an entry for its end: {:?}", scene.audited());
}

#[test]
fn killed_in_the_middle_it_is_repeated() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    scene.owner_ends();
    // Killed while it waits to close the transaction, because another session has locked the log's table.
    let hold = "BEGIN; LOCK TABLE pactum.decisions IN EXCLUSIVE MODE; SELECT pg_sleep(120)";
    let ended = std::thread::scope(|threads| {
        let holder = threads.spawn(|| scene.server.psql("log", hold));
        let waiting =
            |what: &str| format!("SELECT count(*) FROM pg_stat_activity WHERE datname = 'log' AND {what}");
        let count = |sql: &str| scene.server.psql("log", sql).unwrap().trim() != "0";
        until("the lock is held", || count(&waiting("wait_event = 'PgSleep'")).then_some(()));
        let gid = gid(&name);
        let args = scene.args(&["finish", "--yes", "--reason", "killed", "--timeout", "60s", &gid]);
        let mut child = pactum(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        until("it waits to close", || {
            count(&waiting("wait_event_type = 'Lock' AND query LIKE '%INSERT INTO pactum.decisions%'"))
                .then_some(())
        });
        child.kill().unwrap();
        wait(&mut child);
        scene
            .server
            .psql(
                "log",
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
            )
            .unwrap();
        holder.join().unwrap()
    });
    assert!(ended.is_err(), "the session with the lock was terminated");
    assert!(scene.is_prepared(&name), "the branch is ended last");
    assert_eq!(scene.audited(), ["begun finish"], "there is no entry for the end");
    assert_exit(&scene.finish(&[&gid(&name)]), 0);
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Abort);
    assert!(!scene.is_prepared(&name));

    // Killed while COMMIT PREPARED waits for a standby that does not exist.
    let scene = Scene::apart();
    let name = scene.name();
    scene.prepare(&name, 1);
    scene.decide_commit(&name);
    scene.owner_ends();
    scene.server.set("synchronous_standby_names", "nobody").unwrap();
    let gid = gid(&name);
    let args = scene.args(&["finish", "--yes", "--reason", "killed", "--timeout", "60s", &gid]);
    let mut child = pactum(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("it waits for the standby", || {
        let sql = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT PREPARED%'";
        (scene.server.psql("bank", sql).unwrap().trim() == "1").then_some(())
    });
    child.kill().unwrap();
    wait(&mut child);
    // The next command must not report the branch as ended.
    let busy = scene.finish(&["--timeout", "1s", &gid]);
    assert_exit(&busy, 9);
    assert!(stderr(&busy).contains("another session is ending it"), "{}", stderr(&busy));
    scene.server.set("synchronous_standby_names", "").unwrap();
    until("it has ended", || (!scene.is_prepared(&name)).then_some(()));
    let again = scene.finish(&[&gid]);
    assert_exit(&again, 0);
    assert!(stderr(&again).contains("it has committed, as the log says"), "{}", stderr(&again));
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn what_a_living_coordinator_is_at_work_on_is_left_to_it() {
    let mut scene = Scene::new();
    scene.owner_ends();
    let coordinator = Coordinator::start(serve(&scene.log_url, &["--set=heartbeat=100ms"]));
    let status: serde_json::Value =
        serde_json::from_str(&stdout(&coordinator.ask(&["status", "-o", "json"]))).unwrap();
    scene.owner = status["incarnation"].as_str().unwrap().parse().unwrap();
    scene.heartbeat_wait = LONG;
    let name = scene.name();
    scene.prepare(&name, 1);
    assert_eq!(scene.says(&name), ("nothing-owner-alive".into(), "leave".into()));
    let refused = scene.finish(&[&gid(&name)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("is still running"), "{}", stderr(&refused));
    assert_exit(&scene.finish(&["--all"]), 0);
    assert!(scene.is_prepared(&name) && scene.decision(&name).is_none());
    assert_exit(&scene.finish(&["--close-owned", &gid(&name)]), 0);
    assert!(!scene.is_prepared(&name));
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Abort);
    drop(coordinator);
}

#[test]
fn a_coordinator_that_was_killed_is_not_taken_for_alive() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    // It is not marked as ended, but its heartbeat stands still.
    let list = scene.list();
    assert_eq!(list[0]["log"]["says"], "nothing");
    assert!(list[0]["log"]["sentence"].as_str().unwrap().contains("stands still"), "{}", list[0]);
    assert_exit(&scene.finish(&["--all"]), 0);
    assert!(!scene.is_prepared(&name));
}

/// The decision of such a transaction is the marker in the branch's database. Nothing is written to the log.
#[test]
fn a_branch_whose_marker_says_that_it_has_committed_is_not_closed_in_the_log() {
    let scene = Scene::new();
    let name = scene.name();
    scene.mark_committed(&name);
    scene.prepare(&name, 1);
    scene.owner_ends();
    let refused = scene.finish(&[&gid(&name)]);
    assert_exit(&refused, 6);
    assert!(stderr(&refused).contains("in one phase"), "{}", stderr(&refused));
    assert!(scene.decision(&name).is_none() && scene.is_prepared(&name));
    assert_exit(&scene.finish(&["--overrule", "rollback", &gid(&name)]), 0);
    assert!(scene.decision(&name).is_none() && !scene.is_prepared(&name));
}

#[test]
fn what_is_not_meant_is_refused_and_no_password_is_shown() {
    let scene = Scene::new();
    let name = scene.name();
    scene.prepare(&name, 1);
    // A branch of another cluster, and a name that is not in Pactum's format.
    let stranger = pactum_core::id::PreparedName { cluster: "other".parse().unwrap(), ..scene.name() };
    scene.prepare(&stranger, 2);
    scene
        .server
        .psql("bank", "BEGIN; UPDATE account SET balance = 1 WHERE id = 3; PREPARE TRANSACTION 'pactum:x'")
        .unwrap();
    scene.owner_ends();
    assert_eq!(scene.list().len(), 1, "only branches of the log's cluster");
    let others = scene.pactum(&["list", "--cluster", "other", "-o", "json"]);
    assert!(stdout(&others).contains("other-cluster"), "{}", stdout(&others));
    let refused = scene.finish(&["--cluster", "other", &gid(&stranger)]);
    assert_exit(&refused, 3);
    assert!(stderr(&refused).contains("has no decision about this branch"), "{}", stderr(&refused));
    assert!(scene.is_prepared(&stranger));

    let password = scene
        .bank_url
        .split_once("postgres:")
        .unwrap()
        .1
        .split_once(':')
        .unwrap()
        .1
        .split_once('@')
        .unwrap()
        .0;
    for (args, exit, said) in [
        (
            &["finish", "--reason", "r", "--yes", "0199c3d0-0000-7000-8000-000000000001"][..],
            3,
            "no prepared branch",
        ),
        (&["finish", "--reason", "r", "--yes", "xyz"], 2, "is not a gid"),
        (&["finish", "--reason", " ", "--yes", "--all"], 2, "--reason"),
        (&["finish", "--reason", "r", "--yes"], 2, "required"),
        (&["finish", "--reason", "r", "--yes", "--all", "--log-unreachable"], 2, "--overrule"),
    ] {
        let refused = scene.pactum(args);
        assert_exit(&refused, exit);
        assert!(stderr(&refused).contains(said), "{args:?}: {}", stderr(&refused));
        assert!(!stderr(&refused).contains(password));
    }
    let shown = scene.pactum(&["list", "-o", "json"]);
    assert!(!stdout(&shown).contains(password) && stdout(&shown).contains("postgres@127.0.0.1"));
    let without_log = run(&["branch", "list", "--database", &scene.bank_url]);
    assert_exit(&without_log, 0);
    assert!(stdout(&without_log).contains("other:") && stdout(&without_log).contains("no log was given"));

    let same = scene.name_of(name.id.gid, 2);
    scene.prepare(&same, 4);
    // A branch of another transaction, whose gid begins with the same digits.
    let alike = uuid::Uuid::from_u128(name.id.gid.as_uuid().as_u128() ^ 1);
    let cousin = scene.name_of(pactum_core::id::Gid::from_uuid(alike), 1);
    scene.prepare(&cousin, 5);
    let start = &gid(&name)[..20];
    let ambiguous = scene.finish(&[start]);
    assert_exit(&ambiguous, 6);
    assert!(stderr(&ambiguous).contains("PACTUM-0017"), "{}", stderr(&ambiguous));
    let nowhere = "postgres://nobody:canary@127.0.0.1:1/bank";
    let refused = run(&["branch", "list", "--database", nowhere]);
    assert_exit(&refused, 4);
    assert!(!stderr(&refused).contains("canary"), "{}", stderr(&refused));
    assert_exit(&run(&["branch", "list", "--database", "sqlite:x"]), 2);
}

#[test]
fn an_outer_branch_is_not_committed_before_an_inner_one() {
    let scene = Scene::new();
    let transaction = scene.name().id.gid;
    let names = [1, 2, 3].map(|number| {
        let name = scene.name_of(transaction, number.into());
        scene.prepare(&name, number);
        name
    });
    scene.decide_nested(&names);
    scene.owner_ends();
    let [outer, middle, inner] = names.each_ref().map(ToString::to_string);
    let refused = scene.finish(&[&outer]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("it commits after the branch in"));
    assert!(!refused.status.success() && scene.is_prepared(&names[0]));
    assert!(scene.finish(&[&middle, "--out-of-order"]).status.success());
    let printed = String::from_utf8(scene.finish(&["--all"]).stdout).unwrap();
    assert!(printed.find(&inner).unwrap() < printed.find(&outer).unwrap(), "{printed}");
}

#[test]
fn the_list_knows_that_a_branch_waits_for_one_that_it_does_not_show() {
    let scene = Scene::new();
    let transaction = scene.name().id.gid;
    let mut names = [1, 2].map(|number| scene.name_of(transaction, number));
    // So it is out of sight, like one in another database.
    names[1].cluster = "0123abcd".parse().unwrap();
    scene.prepare(&names[0], 1);
    scene.prepare(&names[1], 2);
    scene.decide_nested(&names);
    scene.owner_ends();
    assert!(scene.list()[0]["finish"].to_string().contains("it commits after the branch in"));
}
