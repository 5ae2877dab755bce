//! Runs every command of docs/operations/operations.md and docs/operations/security.md in order, with real processes and databases. The test
//! fails if a command's exit code differs from the one in the manual.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};

use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use crate::problems::outage::Outage;
use crate::support::{
    Folder, NO_SERVER_IS_LATE, Run as _, Running, build_example, find, path_with, programs, read, until,
    without_settings,
};

/// One command of the manual.
#[derive(Debug, PartialEq, Eq)]
struct Line {
    command: String,
    /// The expected exit code: 0, or the one in the comment after the command.
    exit: i32,
    /// Whether it keeps running during the next commands.
    serves: bool,
}

/// A part of the manual that uses the same system: its files and its commands.
#[derive(Debug, Default)]
struct Part {
    files: BTreeMap<String, String>,
    lines: Vec<Line>,
}

/// Reads the parts of the manual by name. Each begins with `<!-- scene: NAME -->`.
fn parts(text: &str) -> BTreeMap<String, Part> {
    let mut parts: BTreeMap<String, Part> = BTreeMap::new();
    let (mut scene, mut block): (Option<String>, Option<(String, String)>) = (None, None);
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("<!-- scene: ").and_then(|rest| rest.strip_suffix(" -->")) {
            scene = Some(name.to_owned());
        } else if let Some(info) = line.strip_prefix("```") {
            match block.take() {
                None => block = Some((info.to_owned(), String::new())),
                Some((info, text)) => {
                    let Some(scene) = &scene else { continue };
                    let part = parts.entry(scene.clone()).or_default();
                    match info.split_once(' ') {
                        None if info == "sh" => part.lines.extend(commands(&text)),
                        Some((_, file)) => drop(part.files.insert(file.to_owned(), text)),
                        None => {}
                    }
                }
            }
        } else if let Some((_, text)) = &mut block {
            text.push_str(line);
            text.push('\n');
        }
    }
    assert!(block.is_none(), "the last block has no end");
    parts
}

fn commands(text: &str) -> impl Iterator<Item = Line> + '_ {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (command, note) = line.split_once("  #").unwrap_or((line, ""));
        let exit = note.trim().strip_prefix("exits ").map_or(0, |rest| {
            let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
            digits.parse().unwrap()
        });
        let command = command.trim();
        let serves = command.ends_with('&');
        Line { command: command.trim_end_matches('&').trim().to_owned(), exit, serves }
    })
}

#[test]
fn a_manual_is_read_by_scenes_blocks_and_notes() {
    let text = "```sh\nrm -rf /\n```\n<!-- scene: one -->\n```toml a.toml\nx = 1\n```\n```sh\n# no\npactum status\n\
                pactum tx show X  # exits 3: unknown\npactum serve &\n```\n```text\nnot run\n```\n";
    let parts = parts(text);
    assert_eq!(parts.len(), 1);
    assert_eq!(parts["one"].files["a.toml"], "x = 1\n");
    let line = |command: &str, exit, serves| Line { command: command.into(), exit, serves };
    assert_eq!(
        parts["one"].lines,
        [line("pactum status", 0, false), line("pactum tx show X", 3, false), line("pactum serve", 0, true)]
    );
}

/// Runs the commands of a part. It has variables, a directory, and the processes that keep running.
struct Shell {
    directory: Folder,
    variables: BTreeMap<String, String>,
    serving: Vec<Running>,
}

impl Shell {
    fn new(part: &Part, variables: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let directory = Folder::new();
        for (name, text) in &part.files {
            directory.write(name, text);
        }
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { directory, variables, serving: Vec::new() }
    }

    fn command(&self, line: &str) -> Command {
        // The shell finds the `pactum` under test. Commands cannot ask for confirmation.
        let mut command = Command::new("sh");
        without_settings(&mut command);
        command.args(["-c", line]).current_dir(&self.directory).stdin(Stdio::null());
        command.envs([pactum_timers::variable(&NO_SERVER_IS_LATE)]).env("NO_COLOR", "1");
        command.env("PATH", path_with(&[programs()])).env("PACTUM_YES", "true").envs(&self.variables);
        command
    }

    fn run(&mut self, line: &Line) {
        if line.serves && line.command.starts_with("pactum serve") {
            self.serve(&line.command);
        } else if line.serves {
            self.serving.push(Running::spawn(&mut self.command(&format!("exec {}", line.command))));
        } else {
            self.command(&line.command).run().exits(line.exit);
        }
    }

    fn run_all(&mut self, part: &Part) {
        part.lines.iter().for_each(|line| self.run(line));
    }

    /// Starts a command that keeps running, and waits until it has written ready.json.
    fn serve(&mut self, line: &str) {
        let ready = self.directory.path().join("ready.json");
        drop(std::fs::remove_file(&ready));
        // It uses any free ports. With `exec`, signals to the child reach the command and not the shell.
        let mut command = self.command(&format!("exec {line}"));
        command.envs(["PACTUM_LISTEN", "PACTUM_ADMIN_LISTEN"].map(|name| (name, "127.0.0.1:0")));
        let coordinator = Running::with_ready_file(command.env("PACTUM_READY_FILE", &ready), &ready);

        self.variables.insert("PACTUM_SERVER".into(), coordinator.admin().into());
        self.variables.insert("COORDINATOR".into(), coordinator.public().into());
        self.serving.push(coordinator);
    }
}

fn part(page: &str, name: &str) -> Part {
    let mut parts = parts(&read(page));
    let part = parts.remove(name).unwrap_or_else(|| panic!("the manual has no scene {name}"));
    assert!(part.lines.len() >= 5, "the manual's scene {name} has hardly a command");
    part
}

#[test]
fn day_one_and_day_two_are_as_the_manual_says() {
    let server = postgres::own(&[("max_prepared_transactions", "20")]);
    let part = part("docs/operations/operations.md", "fresh");
    let mut shell = Shell::new(&part, [("LOG", server.superuser_url())]);
    shell.run_all(&part);
    assert_eq!(shell.serving.len(), 1, "the manual starts a coordinator");
}

/// The manual's certificates work for a coordinator, and for a log's server with full verification.
#[test]
fn certificates_made_as_the_manual_says_are_taken_by_both_sides() {
    let part = part("docs/operations/operations.md", "certificates");
    let mut shell = Shell::new(&part, []);
    shell.run_all(&part);
    assert!(shell.variables["PACTUM_SERVER"].starts_with("https://"), "{:?}", shell.variables);

    let server = postgres::own(&[]);
    let [certificate, key] = ["server.pem", "server.key"].map(|file| shell.directory.path().join(file));
    crate::certificates::serve_tls(&server, &certificate, &key);
    let url = format!("{}?sslmode=verify-full&sslrootcert=authority.pem", server.superuser_url());
    shell.command(&format!("pactum log migrate --log '{url}'")).run().exits(0);
    assert!(server.count("postgres", "pg_tables WHERE schemaname = 'pactum'") > 0);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs the examples: tests/run all")]
fn mutual_tls_between_three_processes_is_as_the_manual_says() {
    build_example("publisher");
    let part = part("docs/operations/security.md", "secure");
    let mut shell = Shell::new(&part, []);
    shell.run_all(&part);
    assert_eq!(shell.directory.read("menu/published/menu.txt"), "soup 5.00");
}

#[test]
fn the_worst_day_is_as_the_manual_says() {
    let mut demo = Outage::start();
    let report = &demo.0.addresses;
    let gid = |name| &find(&report["transactions"], "name", name)["gid"];
    let variables = [
        ("PACTUM_SERVER", &report["server"]),
        ("LOG", &report["log"]),
        ("DB_BANK_A", &report["databases"]["bank-a"]),
        ("DB_BANK_B", &report["databases"]["bank-b"]),
        ("INVOICE", gid("invoice")),
        ("PAYROLL", gid("payroll")),
        ("REFUND", gid("refund")),
    ];

    let part = part("docs/operations/operations.md", "outage");
    let mut shell =
        Shell::new(&part, variables.map(|(name, value)| (name, value.as_str().unwrap().to_owned())));
    for line in &part.lines {
        match line.command.strip_prefix("start ") {
            // The demo reads this command from its stdin.
            Some(bank) => writeln!(demo.0.child.stdin.as_mut().unwrap(), "start {bank}").unwrap(),
            None => shell.run(line),
        }
    }
    // At the end the audit is complete, and no transaction is open.
    let audit = shell.directory.read("audit.jsonl");
    assert!(audit.lines().count() >= 4, "{audit}");
    until("nothing is open", || {
        let list = shell.command("pactum tx list -o json").run();
        let list: serde_json::Value = serde_json::from_str(&list.stdout).ok()?;
        list["transactions"].as_array()?.is_empty().then_some(())
    });
}
