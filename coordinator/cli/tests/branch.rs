//! `pactum branch list` and `finish` on real databases and a real log, without a coordinator.

mod listing;
mod log_away;
mod mysql;
mod overruling;
mod same_answer;
mod scene;
mod surviving;

use std::process::Stdio;

use pactum_coordinator::decision_log::AuditKind;
use pactum_core::outcome::{Decision, HeuristicOutcome};
use pactum_test_kit::Psql as _;
use scene::Scene;

use crate::support::{Ran, Running, SOON, pactum, password, run, serve, until};

fn gid(name: &pactum_core::id::PreparedName) -> String {
    name.id.gid.to_string()
}

#[test]
fn a_branch_is_ended_as_the_log_says_and_the_audit_tells_it() {
    let scene = Scene::new();
    let (committed, aborted) = (scene.prepared(1), scene.prepared(2));
    scene.decide_commit(&committed);
    scene.decide_abort(&aborted);
    scene.owner_ends();
    assert_eq!(scene.says(&committed), ("commit".into(), "commit".into()));
    assert_eq!(scene.says(&aborted), ("abort".into(), "roll-back".into()));

    let json = scene.finish(&["-o", "json", "--who", "ada", &gid(&committed)]).exits(0).json();
    assert_eq!(json["branches"][0]["did"], "committed");
    assert_eq!(json["branches"][0]["closed"], false);
    assert!(json["branches"][0]["heuristic"].is_null());
    assert_eq!(json["branches"][0]["audit_number"], 2);
    assert!(!scene.is_prepared(&committed) && scene.is_prepared(&aborted));
    assert_eq!(scene.balance(1), 90);

    // With the end of its gid, and output as text.
    let tail = gid(&aborted)[28..].to_owned();
    scene.finish(&[&tail]).exits(0).prints("rolled-back (audit 4)");
    assert!(!scene.is_prepared(&aborted));
    assert_eq!(scene.balance(2), 100);

    assert_eq!(scene.audited(), ["begun finish", "done finish", "begun finish", "done finish"]);
    let first = &scene.audit()[0].draft;
    assert_eq!((first.who.as_str(), first.reason.as_str()), ("ada", "no coordinator left"));
    assert_eq!(first.target, format!("{} {}", gid(&committed), committed.branch));
    assert!(first.before.contains(&committed.to_string()) && first.incarnation.is_none());
    assert_eq!(scene.audit()[1].draft.begun, Some(1));
    assert!(scene.heuristics(&committed).is_empty() && scene.heuristics(&aborted).is_empty());
    assert_eq!(scene.list(), Vec::<serde_json::Value>::new());

    // A repeated command succeeds if the branch has ended as decided.
    for name in [&committed, &aborted] {
        scene.finish(&[&gid(name)]).exits(0).says("nothing is left to do");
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
    let line = scene.finish(&["-o", "jsonl", &one.to_string()]).exits(0).json();
    assert_eq!((line["did"].as_str(), line["closed"].as_bool()), (Some("rolled-back"), Some(true)));
    let decision = scene.decision(&one).unwrap();
    assert_eq!(decision.decision, Decision::Abort);
    assert!(decision.reason.unwrap().message.contains("no coordinator left"));
    assert!(!scene.is_prepared(&one) && scene.is_prepared(&two), "only the given branch is ended");
    // The transaction of the other branch is now aborted.
    assert_eq!(scene.says(&two), ("abort".into(), "roll-back".into()));
    scene.finish(&["--all"]).exits(0);
    assert_eq!(scene.list(), Vec::<serde_json::Value>::new());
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
    scene.sql(&format!("COMMIT PREPARED '{done}'"));
    scene.sql(&format!("ROLLBACK PREPARED '{lost}'"));
    scene.prepare(&done, 1);
    scene.prepare(&lost, 2);
    scene.owner_ends();
    assert_eq!(scene.says(&done), ("commit-of-another-execution".into(), "roll-back".into()));
    assert_eq!(scene.says(&lost), ("commit-of-another-execution".into(), "leave".into()));

    scene.finish(&[&gid(&done)]).exits(0);
    assert_eq!(scene.balance(1), 90, "the work is committed once, not twice");
    scene.finish(&[&gid(&lost)]).exits(6).says("PACTUM-0044").says("which was rolled back");
    assert!(scene.is_prepared(&lost));
    // No branch can be finished. With `--all` that is no failure.
    scene.finish(&["--all"]).exits(0).says("stays prepared");
    assert!(scene.is_prepared(&lost));
    // An operator who has compared the data may commit it.
    scene.finish(&["--overrule", "commit", &gid(&lost)]).exits(0);
    assert_eq!(scene.heuristics(&lost)[0].outcome, HeuristicOutcome::Hazard);
    assert_eq!(scene.balance(2), 90);
}

#[test]
fn a_marker_row_proves_that_the_decided_execution_committed_although_its_server_was_replaced() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    let elsewhere = pactum_core::vote::Evidence::new("1000", "1/00000001/0/1");
    scene.decide_commit_of(&name, elsewhere);
    scene.owner_ends();
    assert_eq!(scene.says(&name).1, "leave");
    scene.mark_committed(&name);
    assert_eq!(scene.says(&name), ("commit-of-another-execution".into(), "roll-back".into()));
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.balance(1), 100);
}

/// B4, B5: if the log went back in time or has deleted old records, a missing record proves nothing.
#[test]
fn what_is_in_quarantine_is_left_and_ended_by_overruling_only() {
    let scene = Scene::new();
    let (doubted, other) = (scene.prepared(1), scene.prepared(2));
    scene.wait(scene.log.doubt_all("restored")).unwrap();
    assert_eq!(scene.says(&doubted), ("in-doubt".into(), "leave".into()));
    scene.finish(&[&gid(&doubted)]).exits(6).says("IN_QUARANTINE (PACTUM-0045)");
    assert!(scene.is_prepared(&doubted) && scene.decision(&doubted).is_none());

    let json = scene.finish(&["--overrule", "rollback", "-o", "json", &gid(&doubted)]).exits(0).json();
    assert_eq!(json["branches"][0]["heuristic"], "aborted");
    assert_eq!(scene.heuristics(&doubted)[0].outcome, HeuristicOutcome::Aborted);
    assert!(scene.decision(&doubted).is_none(), "no decision is written");
    assert_eq!(scene.audited(), ["begun overrule-rollback", "done overrule-rollback"]);

    scene.wait(scene.log.raise_floor(other.id.gid)).unwrap();
    assert_eq!(scene.says(&other), ("forgotten".into(), "leave".into()));
    scene.finish(&[&gid(&other)]).exits(6).says("PACTUM-0045");
    assert!(scene.is_prepared(&other));
}

#[test]
fn a_dry_run_and_a_list_change_nothing() {
    let scene = Scene::new();
    let (committed, undecided) = (scene.prepared(1), scene.prepared(2));
    scene.decide_commit(&committed);
    scene.owner_ends();
    let json = scene.pactum(&["finish", "--all", "--dry-run", "--reason", "r", "-o", "json"]).exits(0).json();
    assert_eq!(json["dry_run"], true);
    let does = |place: usize| json["branches"][place]["finish"]["does"].as_str().unwrap().to_owned();
    assert_eq!((does(0), does(1)), ("commit".into(), "close-then-roll-back".into()));
    let output =
        scene.pactum(&["finish", "--dry-run", "--reason", "r", "--overrule", "rollback", &gid(&committed)]);
    output.exits(0).says("a heuristic outcome (aborted)");
    scene.pactum(&["list"]).exits(0).prints("commit is decided for this execution");
    let lines = scene.pactum(&["list", "-o", "jsonl"]);
    assert_eq!(lines.stdout.lines().count(), 2);

    assert!(scene.is_prepared(&committed) && scene.is_prepared(&undecided));
    assert!(scene.decision(&undecided).is_none());
    assert_eq!(scene.audit(), []);
    // Without a terminal it cannot ask, so it does nothing without --yes.
    scene.pactum(&["finish", "--all", "--reason", "r"]).exits(2).says("PACTUM-0040");
}

#[test]
fn two_that_finish_at_once_both_find_it_ended_as_decided() {
    let scene = Scene::new();
    let names = [1, 2, 3, 4, 5, 6, 7, 8].map(|account| scene.prepared(account));
    for name in names.iter().skip(1).step_by(2) {
        scene.decide_commit(name);
    }
    scene.owner_ends();
    let start = || {
        let args = scene.args(&["finish", "--all", "--yes", "--reason", "both", "-o", "json"]);
        pactum(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let (one, two) = (start(), start());
    for child in [one, two] {
        Ran::wait_for(child).exits(0);
    }
    for (name, account) in names.iter().zip(1..) {
        assert!(!scene.is_prepared(name));
        assert_eq!(scene.balance(account), if account % 2 == 0 { 90 } else { 100 });
        assert_eq!(scene.heuristics(name), []);
    }
    let begun = scene.audit().iter().filter(|entry| entry.draft.kind == AuditKind::Begun).count();
    assert_eq!(scene.audit().len(), begun * 2, "each act has an entry for its end: {:?}", scene.audited());
}

#[test]
fn killed_in_the_middle_it_is_repeated() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    scene.owner_ends();
    // Killed while it waits to close the transaction, because another session has locked the log's table.
    let hold = "BEGIN; LOCK TABLE pactum.decisions IN EXCLUSIVE MODE; SELECT pg_sleep(120)";
    let ended = std::thread::scope(|threads| {
        let holder = threads.spawn(|| scene.server.psql("log", hold));
        let waiting =
            |what: &str| format!("SELECT count(*) FROM pg_stat_activity WHERE datname = 'log' AND {what}");
        let count = |sql: &str| scene.server.sql("log", sql) != "0";
        until("the lock is held", || count(&waiting("wait_event = 'PgSleep'")));
        let gid = gid(&name);
        let args = scene.args(&["finish", "--yes", "--reason", "killed", "--timeout", "60s", &gid]);
        let command = Running::spawn(pactum(&args).stdout(Stdio::null()).stderr(Stdio::null()));
        until("it waits to close", || {
            count(&waiting("wait_event_type = 'Lock' AND query LIKE '%INSERT INTO pactum.decisions%'"))
        });
        drop(command);
        let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        scene.server.sql("log", terminate);
        holder.join().unwrap()
    });
    assert!(ended.is_err(), "the session with the lock was terminated");
    assert!(scene.is_prepared(&name), "the branch is ended last");
    assert_eq!(scene.audited(), ["begun finish"], "there is no entry for the end");
    scene.finish(&[&gid(&name)]).exits(0);
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Abort);
    assert!(!scene.is_prepared(&name));

    // Killed while COMMIT PREPARED waits for a standby that does not exist.
    let scene = Scene::apart();
    let name = scene.prepared(1);
    scene.decide_commit(&name);
    scene.owner_ends();
    scene.server.set("synchronous_standby_names", "nobody").unwrap();
    let gid = gid(&name);
    let args = scene.args(&["finish", "--yes", "--reason", "killed", "--timeout", "60s", &gid]);
    let command = Running::spawn(pactum(&args).stdout(Stdio::null()).stderr(Stdio::null()));
    until("it waits for the standby", || {
        let sql = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT PREPARED%'";
        scene.sql(sql) == "1"
    });
    drop(command);
    // The next command must not report the branch as ended.
    scene.finish(&["--timeout", "1s", &gid]).exits(9).says("another session is ending it");
    scene.server.set("synchronous_standby_names", "").unwrap();
    until("it has ended", || !scene.is_prepared(&name));
    scene.finish(&[&gid]).exits(0).says("it has committed, as the log says");
    assert_eq!(scene.balance(1), 90);
}

#[test]
fn what_a_living_coordinator_is_at_work_on_is_left_to_it() {
    let mut scene = Scene::new();
    scene.owner_ends();
    let coordinator = Running::start(serve(&scene.log_url, &["--set=heartbeat=100ms"]));
    let status = coordinator.document(&["status"]);
    scene.owner = status["incarnation"].as_str().unwrap().parse().unwrap();
    scene.heartbeat_wait = SOON;
    let name = scene.prepared(1);
    assert_eq!(scene.says(&name), ("nothing-owner-alive".into(), "leave".into()));
    scene.finish(&[&gid(&name)]).exits(6).says("is still running");
    scene.finish(&["--all"]).exits(0);
    assert!(scene.is_prepared(&name) && scene.decision(&name).is_none());
    scene.finish(&["--close-owned", &gid(&name)]).exits(0);
    assert!(!scene.is_prepared(&name));
    assert_eq!(scene.decision(&name).unwrap().decision, Decision::Abort);
    drop(coordinator);
}

#[test]
fn a_coordinator_that_was_killed_is_not_taken_for_alive() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    // It is not marked as ended, but its heartbeat stands still.
    let list = scene.list();
    assert_eq!(list[0]["log"]["says"], "nothing");
    assert!(list[0]["log"]["sentence"].as_str().unwrap().contains("stands still"), "{}", list[0]);
    scene.finish(&["--all"]).exits(0);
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
    scene.finish(&[&gid(&name)]).exits(6).says("in one phase");
    assert!(scene.decision(&name).is_none() && scene.is_prepared(&name));
    scene.finish(&["--overrule", "rollback", &gid(&name)]).exits(0);
    assert!(scene.decision(&name).is_none() && !scene.is_prepared(&name));
}

#[test]
fn what_is_not_meant_is_refused_and_no_password_is_shown() {
    let scene = Scene::new();
    let name = scene.prepared(1);
    // A branch of another cluster, and a name that is not in Pactum's format.
    let stranger = pactum_core::id::PreparedName { cluster: "other".parse().unwrap(), ..scene.name() };
    scene.prepare(&stranger, 2);
    scene.sql("BEGIN; UPDATE account SET balance = 1 WHERE id = 3; PREPARE TRANSACTION 'pactum:x'");
    scene.owner_ends();
    assert_eq!(scene.list().len(), 1, "only branches of the log's cluster");
    scene.pactum(&["list", "--cluster", "other", "-o", "json"]).prints("other-cluster");
    let refused = scene.finish(&["--cluster", "other", &gid(&stranger)]);
    refused.exits(3).says("has no decision about this branch");
    assert!(scene.is_prepared(&stranger));

    let password = password(&scene.bank_url);
    let unknown = "0199c3d0-0000-7000-8000-000000000001";
    for (args, exit, said) in [
        (&["finish", "--reason", "r", "--yes", unknown][..], 3, "no prepared branch"),
        (&["finish", "--reason", "r", "--yes", "xyz"], 2, "is not a gid"),
        (&["finish", "--reason", " ", "--yes", "--all"], 2, "--reason"),
        (&["finish", "--reason", "r", "--yes"], 2, "required"),
        (&["finish", "--reason", "r", "--yes", "--all", "--log-unreachable"], 2, "--overrule"),
    ] {
        scene.pactum(args).exits(exit).says(said).omits(password);
    }
    scene.pactum(&["list", "-o", "json"]).omits(password).prints("postgres@127.0.0.1");
    let without_log = run(&["branch", "list", "--database", &scene.bank_url]);
    without_log.exits(0).prints("other:").prints("no log was given");

    let same = scene.name_of(name.id.gid, 2);
    scene.prepare(&same, 4);
    // A branch of another transaction, whose gid begins with the same digits.
    let alike = uuid::Uuid::from_u128(name.id.gid.as_uuid().as_u128() ^ 1);
    let cousin = scene.name_of(pactum_core::id::Gid::from_uuid(alike), 1);
    scene.prepare(&cousin, 5);
    let start = &gid(&name)[..20];
    scene.finish(&[start]).exits(6).says("PACTUM-0017");
    let nowhere = "postgres://nobody:canary@127.0.0.1:1/bank";
    run(&["branch", "list", "--database", nowhere]).exits(4).omits("canary");
    run(&["branch", "list", "--database", "sqlite:x"]).exits(2);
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
    scene.finish(&[&outer]).fails().says("it commits after the branch in");
    assert!(scene.is_prepared(&names[0]));
    scene.finish(&[&middle, "--out-of-order"]).exits(0);
    let printed = scene.finish(&["--all"]).stdout;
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
