//! Operators' acts: the plan, the confirmation, and that exactly the planned act is done.

use std::io::Write;
use std::process::Stdio;

use pactum_proto::v1::act::Act;
use rustix::process::Signal;

use crate::support::scripted::Server;
use crate::support::terminal::terminal;
use crate::support::{Ran, Run as _, pactum, send, until};

/// Runs the command with a terminal as stdin, and types this text.
fn typed(server: &Server, args: &[&str], text: &str) -> Ran {
    let (mut keyboard, screen) = terminal();
    let mut command = pactum(&[args, &["--server", &server.url]].concat());
    let child = command.stdin(screen).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    keyboard.write_all(text.as_bytes()).unwrap();
    Ran::wait_for(child)
}

/// Runs the command with this text as stdin.
fn piped(server: &Server, args: &[&str], text: &str) -> Ran {
    let mut command = pactum(&[args, &["--server", &server.url]].concat());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // This fails if the command has refused and ended without reading.
    drop(child.stdin.take().unwrap().write_all(text.as_bytes()));
    Ran::wait_for(child)
}

const OVERRULE: [&str; 6] = ["tx", "overrule", "3333", "--resource", "bank-b", "--rollback"];
const WHOLE: &str = "33333333-3333-3333-3333-333333333333";

#[test]
fn on_a_terminal_an_act_shows_its_plan_and_asks_for_the_end_of_the_gid() {
    let server = Server::start();
    for (text, code) in [("333333\n", 0), ("yes\n", 1), ("\n", 1)] {
        let output = typed(&server, &["tx", "resolve", "3333", "--reason", "test"], text).exits(code);
        let said = output.stderr;
        for part in ["plan: end what was named", "- the log says nothing", "risk: the books", "type 333333"] {
            assert!(said.contains(part), "{part}: {said}");
        }
        assert_eq!(output.stdout.contains("done as planned (audit 12)"), code == 0);
        assert_eq!(said.contains("nothing was done"), code == 1, "{said}");
    }
    assert_eq!(server.seen().performed.len(), 1, "only the one that was confirmed");
}

#[test]
fn what_is_done_is_what_was_planned_with_its_hash_the_reason_and_who() {
    let server = Server::start();
    let output =
        server.ask(&[&OVERRULE[..], &["--branch", "00000000000000ab", "--reason", "test", "--yes"]].concat());
    output.exits(0);
    let seen = server.seen();
    let Some(Act::Overrule(planned)) = seen.planned[0].act.clone() else { panic!("{seen:?}") };
    assert_eq!((planned.gid.as_str(), planned.branch, planned.commit), ("3333", 0xab, false));
    let performed = &seen.performed[0];
    let Some(Act::Overrule(act)) = performed.act.clone().unwrap().act else { panic!("{performed:?}") };
    assert_eq!(act.gid, WHOLE, "the plan's act, with the whole name");
    assert_eq!((performed.plan_hash.len(), performed.reason.as_str()), (64, "test"));
    assert!(performed.who.contains('@'), "{}", performed.who);
}

#[test]
fn every_act_fails_instead_of_asking_where_nobody_can_answer() {
    let server = Server::start();
    let acts: [&[&str]; 5] = [
        &["tx", "resolve", "3333"],
        &["tx", "forget", "3333"],
        &OVERRULE,
        &["quarantine", "release", "--all"],
        &["participant", "drain", "bank-a"],
    ];
    for act in acts {
        for more in [&["-o", "table"][..], &["-o", "json"], &["--no-input"]] {
            let args = [act, &["--reason", "test"], more].concat();
            // Stdin is not a terminal here. With JSON or --no-input, the command does not ask on a terminal either.
            let mut outputs = vec![server.ask(&args)];
            if more != ["-o", "table"] {
                outputs.push(typed(&server, &args, "333333\n"));
            }
            for output in outputs {
                let output = output.exits(2).says("PACTUM-0040");
                assert_eq!(output.stdout, "");
            }
        }
    }
    assert!(server.seen().planned.is_empty(), "the server was not even asked");
}

/// An act against a decision needs `--yes`. An environment variable could have been set for another command.
#[test]
fn a_variable_says_yes_only_to_what_breaks_no_decision() {
    let server = Server::start();
    let with_variable = |args: &[&str]| {
        let args = [args, &["--reason", "test", "--server", &server.url]].concat();
        pactum(&args).env("PACTUM_YES", "true").env("CI", "true").run()
    };
    with_variable(&["tx", "resolve", "3333"]).exits(0);
    for strict in [&OVERRULE[..], &["quarantine", "release", "--all"]] {
        with_variable(strict).exits(2).says("PACTUM-0040");
    }
    assert_eq!(server.seen().performed.len(), 1);
}

#[test]
fn a_dry_run_needs_no_reason_does_nothing_and_ends_with_6_if_it_would_be_refused() {
    let server = Server::start();
    let table = server.ask(&[&OVERRULE[..], &["--dry-run"]].concat()).exits(0);
    assert!(table.stdout.starts_with("plan: end what was named"), "the plan is the data: {table:?}");
    let json = server.ask(&["tx", "resolve", "8888", "--dry-run", "-o", "json"]).exits(6);
    let plan = json.json();
    assert_eq!(plan["refusal"]["code"], "PACTUM-0007");
    assert_eq!((plan["act"].as_str(), plan["hash"].as_str().map(str::len)), (Some("resolve"), Some(64)));
    let error: serde_json::Value = serde_json::from_str(&json.stderr).unwrap();
    assert_eq!(error["reason"], "ALREADY_COMMITTED");
    assert_eq!(server.seen().performed, []);
}

#[test]
fn a_refused_plan_is_never_sent_to_be_done() {
    let server = Server::start();
    let output = server.ask(&["tx", "resolve", "8888", "--reason", "test", "--yes"]);
    output.exits(6).says("REFUSED: commit is decided (PACTUM-0007");
    assert_eq!(server.seen().performed, []);
}

/// If two operators act at the same time, the second one is refused and sees what changed.
#[test]
fn a_state_that_changed_is_refused_with_the_new_plan() {
    let server = Server::start();
    let output = server.ask(&["tx", "resolve", "9999", "--reason", "test", "--yes"]);
    let refused = output.exits(6).says("PLAN_CHANGED (PACTUM-0023)");
    refused.says("as of now:").says("- another operator was first");
    assert_eq!(server.seen().performed.len(), 1, "nothing is tried again by itself");
    let json = server.ask(&["tx", "resolve", "9999", "--reason", "test", "--yes", "-o", "json"]).exits(6);
    let error: serde_json::Value = serde_json::from_str(&json.stderr).unwrap();
    let causes = error["causes"].as_array().unwrap();
    assert!(causes.contains(&"now: another operator was first".into()), "{error}");
}

#[test]
fn several_ids_come_from_the_line_and_from_stdin_and_each_is_done() {
    let server = Server::start();
    let output = piped(&server, &["tx", "retry", "3333", "-"], "bbbb\n\ncccc\n").exits(0);
    assert_eq!(output.stdout.lines().count(), 3);
    assert_eq!(server.seen().performed.len(), 3);
    assert_eq!(server.seen().performed[0].reason, "by hand");
    piped(&server, &["tx", "resolve", "-", "--reason", "test", "--yes"], "3333\n8888\n").exits(8);
    // The ids come from stdin, so the command cannot ask there.
    piped(&server, &["tx", "resolve", "-", "--reason", "test"], "3333\n").exits(2);
    piped(&server, &["tx", "retry", "-"], "\n").exits(0).says("no id was given");
}

#[test]
fn a_participant_is_drained_by_name_or_by_a_part_of_one_instance() {
    let server = Server::start();
    let reason = ["--reason", "upgrade", "--yes"];
    server.ask(&[&["participant", "drain", "bank-a"][..], &reason].concat()).exits(0);
    let one = ["participant", "resume", "bank-a", "--instance", "beef"];
    server.ask(&[&one[..], &reason].concat()).exits(0);
    let seen = server.seen();
    let Some(Act::Drain(all)) = seen.planned[0].act.clone() else { panic!("{seen:?}") };
    assert_eq!((all.resource.as_str(), all.instance.len()), ("bank-a", 0));
    let Some(Act::Resume(one)) = seen.planned[1].act.clone() else { panic!("{seen:?}") };
    assert_eq!(one.instance, uuid::Uuid::parse_str(crate::support::samples::INSTANCE).unwrap().into_bytes());
    drop(seen);
    for (instance, resource, code) in [("0000", "bank-a", 3), ("beef", "bank-z", 3)] {
        let args = ["participant", "drain", resource, "--instance", instance];
        server.ask(&[&args[..], &reason].concat()).exits(code).says("next:");
    }
}

#[test]
fn a_release_is_of_one_incarnation_or_plainly_of_all() {
    let server = Server::start();
    let reason = ["--reason", "compared", "--yes"];
    let one = ["quarantine", "release", "--incarnation", crate::support::samples::INCARNATION];
    server.ask(&[&one[..], &reason].concat()).exits(0);
    server.ask(&[&["quarantine", "release", "--all"][..], &reason].concat()).exits(0);
    let length = |act: &pactum_proto::v1::Act| match &act.act {
        Some(Act::Release(release)) => release.incarnation.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(server.seen().planned.iter().map(length).collect::<Vec<_>>(), [16, 0]);
}

/// After an interrupt during an act, the command says that the outcome is unknown.
#[test]
fn an_interrupt_in_mid_act_says_that_it_may_have_happened() {
    let server = Server::start();
    let args = ["tx", "resolve", "7777", "--reason", "test", "--yes", "--timeout", "5m"];
    let mut command = pactum(&[&args[..], &["--server", &server.url]].concat());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the act is under way", || !server.seen().performed.is_empty());
    send(&child, Signal::INT);
    Ran::wait_for(child).exits(9).says("the change may or may not have happened");
}
