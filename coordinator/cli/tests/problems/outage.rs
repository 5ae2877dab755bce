//! Resolves the three cases of `pactum demo outage` by command, with nothing but the steps that Pactum names.

use std::process::{Command, Stdio};

use rustix::process::Signal;

use super::{problems_when, until_no_problem};
use crate::support::{
    Running, ask_at, document_at, end, find, pactum, path_with, programs, without_settings,
};

/// A running demo. It gets an interrupt at the end, so that it removes its servers.
pub(crate) struct Outage(pub(crate) Running);

impl Outage {
    pub(crate) fn start() -> Self {
        Self(Running::start(pactum(&["demo", "outage", "-o", "jsonl"]).stdin(Stdio::piped())))
    }

    /// Runs a line in a shell with the variables that the demo prints, and returns its output. It must succeed.
    fn run(&self, line: &str) -> String {
        let (report, mut shell) = (&self.0.addresses, Command::new("sh"));
        without_settings(&mut shell);
        shell.env("PATH", path_with(&[programs()])).env("PACTUM_YES", "true");
        shell.env("PACTUM_SERVER", self.0.address("server")).env("LOG", self.0.address("log"));
        for (bank, url) in report["databases"].as_object().unwrap() {
            shell.env(pactum_proto::advice::variable(bank), url.as_str().unwrap());
        }
        let output = shell.args(["-c", line]).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn gid(&self, name: &str) -> &str {
        find(&self.0.addresses["transactions"], "name", name)["gid"].as_str().unwrap()
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        end(&mut self.0.child, Signal::INT);
    }
}

#[test]
fn each_problem_ends_with_the_step_that_it_names() {
    let demo = Outage::start();
    let admin = demo.0.address("server");
    let problems = serde_json::Value::from(problems_when(admin, |problems| problems.len() == 3));
    ask_at(admin, &["check"]).exits(2);

    for (id, name) in
        [("participant_absent:bank-b", "branch finish"), ("participant_absent:bank-c", "tx resolve")]
    {
        let next = find(&problems, "id", id)["next"].as_str().unwrap();
        let command = next.split('`').nth(1).unwrap();
        assert!(command.contains(name), "{next}");
        demo.run(command);
        problems_when(admin, |problems| problems.iter().all(|problem| problem["id"] != id));
    }
    let balances = r#"for url in "$DB_BANK_A" "$DB_BANK_B"; do psql "$url" -Atc "SELECT balance FROM accounts WHERE id = 1"; done"#;
    let [a, b] = demo.run(balances).lines().map(|it| it.parse().unwrap()).collect::<Vec<i64>>()[..] else {
        panic!()
    };
    assert_eq!(b - a, 200);

    let shown = document_at(admin, &["tx", "show", demo.gid("refund")]);
    let [query, forget] = &shown["next"].as_array().unwrap()[..] else { panic!("{shown}") };
    let rows = demo.run(query["command"].as_str().unwrap());
    assert!(
        rows.contains("accounts") && rows.contains("<id>3</id>") && !rows.contains("<id>1</id>"),
        "{rows}"
    );
    demo.run(forget["command"].as_str().unwrap());

    until_no_problem(admin);
    ask_at(admin, &["check"]).exits(0);
}

#[test]
fn a_branch_that_has_committed_without_an_acknowledgement_is_finished_too() {
    let demo = Outage::start();
    let admin = demo.0.address("server");
    let finish = format!(r#"pactum branch finish {} --log "$LOG" --reason test"#, demo.gid("invoice"));
    let refused = demo.run(&format!(r#"! {finish} --database "$DB_BANK_A" 2>&1"#));
    assert!(refused.contains("a branch in bank-b too") && !refused.contains("in bank-a too"), "{refused}");

    demo.run(r#"psql "$DB_BANK_B" -Atc "SELECT format('COMMIT PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database()" | psql "$DB_BANK_B""#);

    // The coordinator then commits bank-a by itself.
    demo.run(&format!(r#"{finish} --database "$DB_BANK_B""#));
    problems_when(admin, |problems| problems.iter().any(|problem| problem["part"] == "bank-c"));
    demo.run("pactum problem resolve bank-c --reason test --yes");
    problems_when(admin, |problems| matches!(problems, [only] if only["kind"] == "heuristic"));
    crate::support::until("no prepared branch", || {
        demo.run(r#"psql "$LOG" -Atc "TABLE pg_prepared_xacts""#).is_empty()
    });
}
