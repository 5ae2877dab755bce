//! Resolves the three problems that `pactum demo outage` sets up, with nothing but the console and the command that it shows.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::console::acts::confirm;
use crate::console::browser::{Browser, Kind};

/// The path of the command `pactum`, beside the test programs.
pub(super) fn pactum() -> PathBuf {
    let beside = PathBuf::from(env!("CARGO_BIN_EXE_pactum-tests-role"));
    let pactum = beside.with_file_name("pactum");
    assert!(pactum.exists(), "{} is missing: cargo build -p pactum-cli", pactum.display());
    pactum
}

/// The running demo. It ends when this is dropped.
struct Outage {
    demo: Child,
    /// What the demo printed when it was ready.
    report: Value,
}

impl Outage {
    fn start() -> Self {
        let mut demo = Command::new(pactum())
            .args(["demo", "outage", "-o", "jsonl"])
            // Kept open, because the demo reads commands from it.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(demo.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let report = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"));
        Self { demo, report }
    }

    fn gid(&self, name: &str) -> String {
        let transactions = self.report["transactions"].as_array().unwrap();
        let found = transactions.iter().find(|transaction| transaction["name"] == name).unwrap();
        found["gid"].as_str().unwrap().to_owned()
    }

    /// Runs a command of the console, with the variables that the demo prints.
    fn run(&self, line: &str) {
        let mut shell = Command::new("sh");
        shell.env("LOG", self.report["log"].as_str().unwrap()).env("PACTUM_YES", "true");
        for (bank, url) in self.report["databases"].as_object().unwrap() {
            shell.env(pactum_proto::advice::variable(bank), url.as_str().unwrap());
        }
        let line = line.replacen("pactum", "\"$0\"", 1);
        let output = shell.args(["-c", &line]).arg(pactum()).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn server(&self) -> &str {
        self.report["server"].as_str().unwrap()
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        // An error means that it has ended already.
        if kill_process(Pid::from_child(&self.demo), Signal::INT).is_ok() {
            drop(self.demo.wait());
        }
    }
}

pub(super) async fn the_demo_outage_can_be_resolved_with_the_console_alone(browser: &mut Browser) {
    let outage = tokio::task::spawn_blocking(Outage::start).await.unwrap();
    let [invoice, payroll, refund] = ["invoice", "payroll", "refund"].map(|name| outage.gid(name));
    browser.enter(outage.server(), Kind::DESK).await;

    // The first page has each trouble as an incident, with its transaction.
    browser.go("/").await;
    for (incident, name) in [
        ("participant_absent%3Abank-b", "invoice"),
        ("participant_absent%3Abank-c", "payroll"),
        ("heuristic%3Abank-d", "refund"),
    ] {
        let text = browser.text_of(&format!("[id='{incident}']")).await;
        assert!(text.contains(name) && text.contains("Next step"), "{text}");
    }
    browser.says("3 problems").await;
    browser.screenshot("demo").await;
    super::offers::assert_all_links_work(browser).await;

    // Committed, but its participant is gone. It cannot be aborted any more.
    browser.page_says("/transactions?show=in-doubt", "invoice").await;
    browser.page_says(&format!("/transactions/{invoice}"), "Waiting for").await;
    let text = browser.text().await;
    assert!(text.contains("bank-b (not attached"), "{text}");
    assert!(text.contains("Start a process of bank-b"), "{text}");
    assert!(!text.contains("Resolve"), "an act that does not apply is not offered: {text}");
    browser.page_says(&format!("/act?do=resolve&gid={invoice}"), "It would be refused").await;
    assert!(browser.text().await.contains("PACTUM-0007"));
    browser.page_says(&format!("/transactions/{invoice}"), "pactum branch finish").await;
    outage.run(&browser.text_of("[aria-labelledby='acts'] code").await);

    // Undecided, because a participant is gone. It can be aborted.
    browser.page_says("/transactions", "payroll").await;
    browser.page_says(&format!("/transactions/{payroll}"), "Waiting for").await;
    let text = browser.text().await;
    assert!(text.contains("votes of bank-c"), "{text}");
    browser.click_shows("Resolve", "What would be done").await;
    confirm(browser, "bank-c is down until noon").await;
    browser.says("Done").await;
    browser.page_says(&format!("/act?do=resolve&gid={payroll}"), "It would be refused").await;

    // One branch was ended by hand against the decision. The record is dismissed after the data has been set right.
    browser.page_says("/heuristics", "bank-d").await;
    browser.page_says(&format!("/transactions/{refund}"), "mixed").await;
    browser.click_shows("Forget", "What would be done").await;
    browser.go("/").await;
    browser.click_shows("Forget all", "What would be done").await;
    confirm(browser, "booked again as 4711").await;
    browser.says("Done").await;
    browser.page_says("/", "There is no problem").await;

    // The audit is complete, in the console and when it is exported.
    browser.page_says("/audit/verify", "The audit is intact").await;
    let export = "const get = new XMLHttpRequest(); get.open('GET', '/audit/export', false); get.send(); \
                  return get.responseText;";
    let export = browser.run(export).await.as_str().unwrap().to_owned();
    for text in ["bank-c is down until noon", "booked again as 4711", "\"resolve\"", "\"forget-all\""] {
        assert!(export.contains(text), "{text} is missing in {export}");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("audit.jsonl");
    std::fs::write(&file, export).unwrap();
    let verified = Command::new(pactum()).args(["audit", "verify", "--file"]).arg(&file).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    browser.leave().await;
}
