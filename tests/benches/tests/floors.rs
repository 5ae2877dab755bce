//! `pactum-benches floors`: which figures it judges, and that its report and its exit code agree. Speed is not checked.

use pactum_test_kit::ran::column;

use crate::run;

#[test]
fn transactions_that_force_nothing_are_measured_and_judged() {
    let options = ["--only", "unforced", "--rounds", "1", "--measure", "100ms", "-o", "json"];
    let output = run(&[&["floors"], &options[..]].concat());
    let report = output.json();
    assert_eq!(report["bench"], "floors");
    assert!(report.get("failed").is_none(), "{report:#}");
    let floors = report["floors"].as_array().unwrap();
    assert_eq!(
        column(&report["floors"], "name"),
        [
            "commit: forced log writes each, aborted",
            "commit: forced log writes each, read-only",
            "commit: forced log writes each, one branch with its marker table",
        ]
    );
    for floor in floors {
        assert_eq!((&floor["must_be"], floor["floor"].as_f64()), (&"below".into(), Some(0.01)), "{floor}");
        let value = floor["value"].as_f64().unwrap();
        // Sixteen transactions run at a time, so at most sixteen share a forced write. A debug build is slow, so a
        // single unrelated forced write can exceed the floor of 0.01. Therefore this limit is higher.
        assert!(value < 1.0 / 32.0, "something forces: {floor}");
        assert_eq!(floor["held"], value < 0.01, "{floor}");
        assert_eq!((&floor["goal"], &floor["goal_met"]), (&floor["floor"], &floor["held"]), "{floor}");
    }
    let held = floors.iter().all(|floor| floor["held"] == true);
    assert_eq!([&report["held"], &report["goals_met"]], [held, held], "{report:#}");
    output.exits(i32::from(!held));

    let runs = report["reports"]["unforced"]["runs"].as_array().unwrap();
    assert_eq!(
        column(&report["reports"]["unforced"]["runs"], "kind"),
        ["aborted", "read-only", "one-branch"]
    );
    for row in runs {
        assert_eq!(row["errors"], 0, "{row}");
        assert!(row["tx_per_second"].as_f64().unwrap() > 0.0, "{row}");
    }
}

#[test]
#[ignore = "tests/full benches"]
fn people_read_what_is_missed_and_a_script_sees_it_by_the_exit_code() {
    let output = run(&["floors", "--only", "unforced", "--rounds", "1", "--measure", "100ms"]);
    let rows = output.stdout.lines().filter(|line| line.starts_with("commit: "));
    let missed = rows.filter(|line| line.ends_with(" missed")).count();
    let (floors, goals) = (format!("3 floors, {missed} missed"), format!("goals: {missed} of 3 missed"));
    let output = output.exits(i32::from(missed > 0));
    output.prints("WHAT").prints(&floors).prints("GUARD").prints("GOAL").prints(&goals);
}

#[test]
fn wrong_input_is_refused_before_anything_is_started() {
    let cases: [(&[&str], &str); 3] = [
        (&["--only", "everything"], "log-delay, unforced"),
        (&["--measure", "1ms"], "between 100ms and 1m"),
        (&["--rounds", "0"], "1..=99"),
    ];
    for (args, said) in cases {
        run(&[&["floors"], args].concat()).exits(2).says(said);
    }
}
