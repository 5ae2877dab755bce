//! `pactum bench transfer` in its smallest size: it measures, counts and reports everything. Speed is not checked.

use std::process::Command;

use serde_json::Value;

use crate::support::{Run as _, column, in_repository, run, run_with, without_settings};

fn number(row: &Value, name: &str) -> f64 {
    row[name].as_f64().unwrap_or_else(|| panic!("{name} in {row}"))
}

fn trips(row: &Value) -> f64 {
    number(row, "sql_round_trips_per_tx")
}

/// Transactions that were open when counting began or ended are counted in part.
#[track_caller]
fn assert_trips(row: &Value, expected: f64) {
    assert!((trips(row) / expected - 1.0).abs() < 0.08, "about {expected} round trips: {row}");
}

/// Each of the two branches needs one round trip for its work and the vote, and one for the commit. The decision needs at most
/// one. The upper bound is the guard of `pactum-benches floors`.
#[track_caller]
fn assert_trips_of_declared_work(row: &Value) {
    assert!(trips(row) > 3.8 && trips(row) <= 5.5, "{row}");
}

/// Runs the bench with these other options, checks what holds for all rows, and returns the report.
fn small_run(more: &[&str]) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let chart = folder.path().join("chart.svg");
    let options = ["--rounds", "1", "--measure", "100ms", "--in-flight", "4", "-o", "json"];
    // How often a note is written depends on the machine's speed, and would change the counts.
    let unwatched = [(pactum_timers::coordinator::NOTES_PERIOD, pactum_timers::NEVER)];
    let output = run_with(
        &unwatched,
        &[&["bench", "transfer", "--chart", chart.to_str().unwrap()], &options[..], more].concat(),
    );
    // Zero also means that after each measurement the total was the same and no branch was still prepared.
    let report = output.exits(0).json();

    assert!(report["bench"] == "transfer" && report["rounds"] == 1, "{report}");
    let drawn = std::fs::read_to_string(&chart).unwrap();
    let drawn = roxmltree::Document::parse(&drawn).unwrap();
    let named = drawn
        .descendants()
        .filter_map(|node| node.text())
        .any(|text| text.trim().starts_with("hand-written-safe"));
    assert!(named, "everybody stands in the chart: {drawn:?}");
    let runs = report["runs"].as_array().unwrap();
    let beside = report["beside"].as_array().unwrap();
    for row in runs.iter().chain(beside) {
        assert_eq!((&row["in_flight"], &row["errors"]), (&Value::from(4), &Value::from(0)), "{row}");
        for figure in ["tx_per_second", "p50_ms", "p99_ms", "sql_bytes_per_tx"] {
            assert!(number(row, figure) > 0.0, "{figure} in {row}");
        }
    }
    for row in runs {
        // There is one round, so the ratio is that of the rates.
        let baseline = beside.iter().find(|other| other["kind"] == row["compared_with"]).unwrap();
        let ratio = number(row, "tx_per_second") / number(baseline, "tx_per_second");
        assert!((number(row, "ratio") - ratio).abs() < 0.001, "{row} {baseline}");
    }
    report
}

#[test]
fn a_small_run_counts_round_trips_messages_and_forced_writes() {
    let report = small_run(&["--only", "transfer,hand-written-safe"]);
    let (own, safe) = (&report["runs"][0], &report["beside"][0]);
    // Each branch needs BEGIN, UPDATE, PREPARE, COMMIT PREPARED, and the pool's ping when the connection is returned.
    // The decision needs one more, and a ping.
    assert_trips(safe, 12.0);
    assert_trips_of_declared_work(own);

    // The request and its answer, and for each of two branches the prepare, the vote, the decision and the
    // acknowledgement. Each is at most one message.
    let messages = number(own, "messages_per_tx");
    assert!(messages > 0.5 && messages < 12.0, "{own}");
    assert!(number(own, "bytes_per_tx") > 200.0, "{own}");
    assert!(number(safe, "messages_per_tx") < f64::EPSILON, "by hand there is no coordinator: {safe}");

    // Each transaction forces the log at most once, and the coordinator's start does so a few times.
    assert!(number(own, "log_syncs_per_tx") > 0.0 && number(own, "log_syncs_per_tx") < 3.0, "{own}");
    assert!(number(safe, "log_syncs_per_tx") > 0.0 && number(safe, "log_syncs_per_tx") < 1.5, "{safe}");
}

#[test]
#[ignore = "tests/full benches"]
fn a_small_run_measures_everybody_and_counts_their_round_trips() {
    let report = small_run(&[]);
    let runs = report["runs"].as_array().unwrap();
    let beside = report["beside"].as_array().unwrap();
    let with_pactum = [
        "transfer",
        "one-process",
        "one-process-sqlx",
        "one-process-unordered",
        "readme",
        "readme-at-commit",
    ];
    assert_eq!(column(&report["runs"], "kind"), with_pactum);
    let by_hand = [
        "hand-written-safe",
        "hand-written-grouped",
        "hand-written-unsafe",
        "one-database",
        "hand-written-readme",
        "hand-written-in-bank",
    ];
    assert_eq!(column(&report["beside"], "kind"), by_hand);
    // The run is too small for meaningful ratios, so only check that they exist.
    for ratio in ["ratio_to_safe", "ratio_one_process_to_safe", "ratio_to_unsafe"] {
        assert!(number(&report, ratio) > 0.0, "{report}");
    }

    let baselines = column(&report["runs"], "compared_with");
    assert_eq!(baselines, [by_hand[0], by_hand[0], by_hand[0], by_hand[0], by_hand[4], by_hand[5]]);

    let [grouped, unsafe_, one] = [1, 2, 3].map(|place| &beside[place]);
    assert_trips(unsafe_, 10.0);
    assert_trips(one, 5.0);
    assert_trips(&beside[4], 12.0);
    assert_trips(&beside[5], 12.0);
    // The decisions share round trips.
    assert!(trips(grouped) > 9.5 && trips(grouped) < 12.5, "{grouped}");
    assert_trips_of_declared_work(&runs[1]);
    // The unsafe variant writes no decision, so it forces nothing.
    assert!(number(unsafe_, "log_syncs_per_tx") < 0.1, "{unsafe_}");
}

#[test]
#[ignore = "tests/full benches"]
fn hot_rows_run_with_delayed_databases_and_show_their_memory() {
    let options = ["--accounts", "1", "--in-flight", "2", "--database-delay", "5ms", "--memory", "200ms"];
    let only = ["--only", "readme,hand-written-readme", "-o", "json"];
    let report = run(&[&["bench", "transfer"], &options[..], &only].concat()).exits(0).json();
    assert_eq!(report["accounts"], 1);
    // The delay is a least time, however slow the machine is.
    assert!(number(&report["round_trip"], "measured_ms") >= 5.0, "{report}");
    let (own, by_hand) = (&report["runs"][0], &report["beside"][0]);
    assert_eq!([&own["kind"], &by_hand["kind"]], ["readme", "hand-written-readme"]);
    for row in [own, by_hand] {
        assert!(number(row, "committed") > 0.0 && number(row, "longest_ms") >= 4.0 * 5.0, "{row}");
        assert!(row["repeated_runs"].is_u64() && row["failed"].is_u64(), "{row}");
        assert_eq!(row["resident_mib"]["load"].as_array().unwrap().len(), 21, "{row}");
    }
}

#[test]
fn a_row_that_would_never_leave_a_deadlock_is_refused_on_hot_rows() {
    let output = run(&["bench", "transfer", "--accounts", "10", "--only", "hand-written-safe"]);
    output.exits(2).says("hand-written-readme");
}

/// The script writes orders and reads reports of `bench-child` by itself.
#[test]
#[ignore = "tests/full benches"]
fn the_comparison_with_peers_can_run_this_command() {
    let mut script = Command::new(in_repository("tests/peers/run"));
    script.args(["--pactum", env!("CARGO_BIN_EXE_pactum"), "--only", "pactum-readme", "--in-flight", "1"]);
    script.args(["--rounds", "1", "--measure", "0.1", "--database-delay", "1", "-o", "json"]);
    without_settings(&mut script);
    let report = script.run().exits(0).json();
    assert!(number(&report["runs"][0], "tx_per_second") > 0.0, "{report}");
    assert!(number(&report["round_trip"], "measured_ms") >= 1.0, "{report}");
}

#[test]
fn a_chart_that_cannot_be_written_is_refused_before_anything_is_measured() {
    for bench in ["commit", "transfer"] {
        let output = run(&["bench", bench, "--chart", "no/such/folder/chart.svg"]);
        output.exits(1).says("the chart cannot be written to no/such/folder/chart.svg").omits("warming up");
    }
}
