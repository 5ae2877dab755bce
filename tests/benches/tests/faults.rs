//! The benches with failures, and `open` and `overload`. They run with real processes, but are too small
//! to measure speed. The tests check that the figures are consistent.

use std::path::Path;
use std::process::Stdio;

use pactum_test_kit::ran::{children, find};
use pactum_test_kit::wait::blocking as until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{command, document, run};

#[track_caller]
fn number(value: &Value, path: &str) -> f64 {
    value.pointer(path).and_then(Value::as_f64).unwrap_or_else(|| panic!("no number at {path}: {value:#}"))
}

#[track_caller]
fn count(value: &Value, path: &str) -> u64 {
    value.pointer(path).and_then(Value::as_u64).unwrap_or_else(|| panic!("no count at {path}: {value:#}"))
}

#[test]
#[ignore = "tests/full benches"]
fn recovery_finishes_every_commit_and_every_prepared_branch() {
    let report =
        document(&["recover", "--commits", "300", "--prepared", "40", "--connections", "2", "--rounds", "2"]);
    assert_eq!((&report["bench"], &report["rounds"]), (&"recover".into(), &2.into()));
    assert_eq!(count(&report, "/errors"), 0);
    let log = find(&report["runs"], "kind", "log");
    assert_eq!((count(log, "/transactions"), count(log, "/branches")), (300, 600));
    assert!(log.get("ratio_to_bare_loop").is_none());
    let prepared = find(&report["runs"], "kind", "prepared");
    assert_eq!((count(prepared, "/transactions"), count(prepared, "/branches")), (20, 40));
    assert_eq!(count(prepared, "/connections_per_database"), 2);
    assert!(number(prepared, "/ratio_to_bare_loop/median") > 0.0);
    for row in [log, prepared] {
        let seconds = number(row, "/seconds/median");
        assert!(seconds > 0.0 && number(row, "/recorded_seconds/median") >= seconds, "{row:#}");
        let per_second = number(row, "/branches") / seconds;
        assert!((number(row, "/branches_per_second") / per_second - 1.0).abs() < 1e-9, "{row:#}");
    }
}

#[test]
fn one_part_of_recovery_can_be_left_out() {
    let report = document(&["recover", "--log-only", "--commits", "20", "--rounds", "1"]);
    assert_eq!(report["runs"].as_array().unwrap().len(), 1);
    find(&report["runs"], "kind", "log");
}

#[test]
#[ignore = "tests/full benches"]
fn a_participant_that_is_gone_for_a_moment_costs_no_outcome() {
    let report =
        document(&["blip", "--gone", "1s", "--measure", "100ms", "--in-flight", "4", "--rounds", "1"]);
    assert!((number(&report, "/gone_ms") - 1000.0).abs() < 1e-6);
    for absence in ["pause", "restart"] {
        let row = find(&report["runs"], "absence", absence);
        assert_eq!(count(row, "/errors"), 0, "{row:#}");
        assert!(number(row, "/absent_ms/median") >= 1000.0, "{row:#}");
        assert!(number(row, "/others_per_second_before/median") > 0.0, "{row:#}");
        assert!(number(row, "/others_per_second_during/median") > 0.0, "{row:#}");
        // These transactions do not use the participant that is gone.
        assert!(row["others_aborted"].as_object().unwrap().is_empty(), "{row:#}");
    }
    // A paused participant loses no state, so no transaction aborts.
    let paused = find(&report["runs"], "absence", "pause");
    assert!(paused["touching_aborted"].as_object().unwrap().is_empty(), "{paused:#}");
    // Four transactions were always open, so some waited for the end of the pause, even if the load began them late.
    assert!(number(paused, "/touching_longest_commit_ms/median") >= 250.0, "{paused:#}");
}

#[test]
fn open_transactions_are_counted_and_recorded_as_told() {
    let report = document(&["open", "--transactions", "700"]);
    for (records, recorded) in [("without", 0), ("with", 700)] {
        let row = find(&report["runs"], "records", records);
        assert_eq!(count(row, "/recorded"), recorded);
        assert_eq!(count(row, "/transactions"), 700);
        assert!(number(row, "/resident_mib") <= number(row, "/peak_mib"), "{row:#}");
        assert!(number(row, "/bytes_per_transaction") <= number(&report, "/bytes_per_transaction"));
    }
}

#[test]
#[ignore = "tests/full benches"]
fn under_overload_what_is_accepted_is_committed_and_stands_in_the_log() {
    let args = ["--in-flight", "4,16", "--applications", "2", "--measure", "300ms", "--rounds", "1"];
    let report = document(&[&["overload"], &args[..]].concat());
    assert_eq!((count(&report, "/lost"), count(&report, "/errors")), (0, 0), "{report:#}");
    let row = &report["runs"][0];
    assert!([4, 16].contains(&count(row, "/in_flight")));
    assert_eq!(count(row, "/unanswered"), 0);
    assert_eq!(count(row, "/committed"), count(row, "/committed_in_log"));
    let (sustainable, offered) = (number(row, "/sustainable_per_second"), number(row, "/offered_per_second"));
    // Calls are due by the clock, so each of the two applications is off by one call at most.
    let calls_off = (offered - 2.0 * sustainable).abs() * 0.3;
    assert!(calls_off.round() <= 2.0, "twice the rate is offered: {row:#}");
    assert!(number(row, "/peak_memory_mib") >= number(row, "/peak_memory_mib_before"));
}

#[test]
fn people_get_a_table() {
    let output = run(&["open", "--transactions", "100", "--records", "without"]);
    output.exits(0).prints("BYTES EACH").prints(" cores of ");
}

#[test]
fn wrong_input_is_refused_before_anything_is_started() {
    let cases: [(&[&str], &str); 9] = [
        (&["recover", "--prepared", "3"], "must be even"),
        (&["recover", "--prepared", "0"], "between 2 and 200000"),
        (&["recover", "--commits", "0"], "1..=10000000"),
        (&["recover", "--log-only", "--prepared-only"], "cannot be used with"),
        (&["blip", "--gone", "1m"], "between 10ms and 10s"),
        (&["blip", "--absence", "asleep"], "pause, restart"),
        (&["open", "--transactions", "1000001"], "100..=1000000"),
        (&["overload", "--factor", "0"], "between 0.1 and 10"),
        (&["overload", "--measure", "1ms"], "between 100ms and 1m"),
    ];
    for (args, said) in cases {
        run(args).exits(2).says(said);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn an_interrupt_in_the_middle_leaves_no_process_behind() {
    let args = ["blip", "--measure", "1m", "--in-flight", "2", "--rounds", "1"];
    let mut bench = command(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    // The PostgreSQL server and its watchdog, a coordinator, three participants and two load generators.
    let started = until("everything has been started", || {
        Some(children(&bench)).filter(|children| children.len() >= 7)
    });
    kill_process(Pid::from_child(&bench), Signal::INT).unwrap();
    assert_eq!(bench.wait().unwrap().code(), Some(130));
    for pid in started {
        until("its children have ended", || !Path::new(&format!("/proc/{pid}")).exists());
    }
}

/// Two accounts, one in each bank: two transfers at a time are enough for a deadlock.
#[test]
#[ignore = "tests/full benches"]
fn under_contention_transfers_go_on_and_the_money_stays() {
    // Only a slow machine needs the longer run to see both a commit and a deadlock.
    let has_seen_both = ["3s", "20s"].into_iter().any(|time| {
        let report = document(&["contention", "--in-flight", "4", "--accounts", "1", "--measure", time]);
        assert_eq!((count(&report, "/in_flight"), count(&report, "/accounts")), (4, 1));
        let (recognised, hidden) =
            (find(&report["runs"], "kind", "recognised"), find(&report["runs"], "kind", "timeouts-only"));
        assert_eq!(count(hidden, "/deadlocks"), 0);
        for row in [recognised, hidden] {
            assert_eq!(count(row, "/errors"), 0, "{report:#}");
        }
        count(recognised, "/committed") > 0 && count(recognised, "/deadlocks") > 0
    });
    assert!(has_seen_both, "nothing committed, or no deadlock was recognised");
}
