//! Runs every command of docs/operations.md and docs/security.md in order, with real processes and databases. The test
//! fails if a command's exit code differs from the one in the manual.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::{pactum, until};

/// The manual's pages.
const OPERATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations.md");
const SECURITY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/security.md");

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
    directory: tempfile::TempDir,
    variables: BTreeMap<String, String>,
    serving: Vec<Child>,
}

impl Shell {
    fn new(part: &Part, variables: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in &part.files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { directory, variables, serving: Vec::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        // The shell finds the `pactum` under test. Commands cannot ask for confirmation.
        let clean = pactum(&[]);
        let home = Path::new(clean.get_program()).parent().unwrap().to_owned();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.directory.path()).stdin(Stdio::null());
        for (name, value) in clean.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
            .env("PATH", format!("{}:{path}", home.display()))
            .env("PACTUM_YES", "true")
            .envs(&self.variables);
        command
    }

    fn run(&mut self, line: &Line) {
        if line.serves && line.command.starts_with("pactum serve") {
            self.serve(&line.command);
            return;
        }
        if line.serves {
            self.serving.push(self.command(&format!("exec {}", line.command)).spawn().unwrap());
            return;
        }
        let output = self.command(&line.command).output().unwrap();
        let (said, told) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!(
            output.status.code(),
            Some(line.exit),
            "{}\nstdout:\n{said}\nstderr:\n{told}",
            line.command
        );
    }

    /// Starts a command that keeps running, and waits until it has written ready.json.
    fn serve(&mut self, line: &str) {
        let ready = self.path("ready.json");
        drop(std::fs::remove_file(&ready));
        // It uses any free ports. With `exec`, signals to the child reach the command and not the shell.
        let mut child = self
            .command(&format!("exec {line}"))
            .env("PACTUM_LISTEN", "127.0.0.1:0")
            .env("PACTUM_ADMIN_LISTEN", "127.0.0.1:0")
            .env("PACTUM_READY_FILE", &ready)
            .spawn()
            .unwrap();
        let addresses: serde_json::Value = until("it serves", || {
            assert!(child.try_wait().unwrap().is_none(), "{line} has ended");
            serde_json::from_slice(&std::fs::read(&ready).ok()?).ok()
        });
        self.serving.push(child);
        let admin = addresses["admin"].as_str().unwrap().to_owned();
        self.variables.insert("PACTUM_SERVER".into(), admin);
        let public = addresses["public"].as_str().unwrap().to_owned();
        self.variables.insert("COORDINATOR".into(), public);
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        for child in &mut self.serving {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

fn part(page: &str, name: &str) -> Part {
    let mut parts = parts(&std::fs::read_to_string(page).unwrap());
    let part = parts.remove(name).unwrap_or_else(|| panic!("the manual has no scene {name}"));
    assert!(part.lines.len() >= 5, "the manual's scene {name} has hardly a command");
    part
}

#[test]
fn day_one_and_day_two_are_as_the_manual_says() {
    let server =
        pactum_postgres_server::PostgresServer::start_with(&[("max_prepared_transactions", "20")]).unwrap();
    let part = part(OPERATIONS, "fresh");
    let mut shell = Shell::new(&part, [("LOG", server.superuser_url())]);
    for line in &part.lines {
        shell.run(line);
    }
    assert_eq!(shell.serving.len(), 1, "the manual starts a coordinator");
}

/// The manual's certificates work for a coordinator, and for a log's server with full verification.
#[test]
fn certificates_made_as_the_manual_says_are_taken_by_both_sides() {
    let part = part(OPERATIONS, "certificates");
    let mut shell = Shell::new(&part, []);
    for line in &part.lines {
        shell.run(line);
    }
    assert!(shell.variables["PACTUM_SERVER"].starts_with("https://"), "{:?}", shell.variables);

    let server = pactum_postgres_server::PostgresServer::start().unwrap();
    let home = server.log_path().parent().unwrap();
    let owner = std::fs::metadata(home).unwrap().uid();
    for (setting, file) in [("ssl_cert_file", "server.pem"), ("ssl_key_file", "server.key")] {
        let inside = home.join(file);
        std::fs::copy(shell.path(file), &inside).unwrap();
        std::os::unix::fs::chown(&inside, Some(owner), None).unwrap();
        std::fs::set_permissions(&inside, std::fs::Permissions::from_mode(0o600)).unwrap();
        server.set(setting, inside.to_str().unwrap()).unwrap();
    }
    server.set("ssl", "on").unwrap();
    let url = format!("{}?sslmode=verify-full&sslrootcert=authority.pem", server.superuser_url());
    let line = |command: String| Line { command, exit: 0, serves: false };
    shell.run(&line(format!("pactum log migrate --log '{url}'")));
    assert_eq!(
        server
            .psql("postgres", "SELECT count(*) > 0 FROM pg_tables WHERE schemaname = 'pactum'")
            .unwrap()
            .trim(),
        "t"
    );
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs the examples: tests/run all")]
fn mutual_tls_between_three_processes_is_as_the_manual_says() {
    crate::support::build_example("publisher");
    let part = part(SECURITY, "secure");
    let mut shell = Shell::new(&part, []);
    for line in &part.lines {
        shell.run(line);
    }
    let published = std::fs::read_to_string(shell.path("menu/published/menu.txt")).unwrap();
    assert_eq!(published, "soup 5.00");
}

/// A running `pactum demo outage`.
struct Scene {
    demo: Child,
    told: serde_json::Value,
}

impl Scene {
    fn set() -> Self {
        let mut demo = pactum(&["demo", "outage", "-o", "jsonl"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(demo.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let told = serde_json::from_str(&line).unwrap_or_else(|error| {
            drop(demo.kill());
            panic!("{error}: {line:?}")
        });
        Self { demo, told }
    }

    fn gid(&self, name: &str) -> String {
        let transactions = self.told["transactions"].as_array().unwrap();
        let found = transactions.iter().find(|one| one["name"] == name).unwrap();
        found["gid"].as_str().unwrap().to_owned()
    }

    fn text(&self, pointer: &str) -> String {
        self.told.pointer(pointer).unwrap().as_str().unwrap().to_owned()
    }

    fn start(&mut self, bank: &str) {
        writeln!(self.demo.stdin.as_mut().unwrap(), "start {bank}").unwrap();
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        crate::support::send(&self.demo, rustix::process::Signal::INT);
        drop(self.demo.wait());
    }
}

#[test]
fn the_worst_day_is_as_the_manual_says() {
    let mut scene = Scene::set();
    let part = part(OPERATIONS, "outage");
    let mut shell = Shell::new(
        &part,
        [
            ("PACTUM_SERVER", scene.text("/server")),
            ("LOG", scene.text("/log")),
            ("BANK_B", scene.text("/databases/bank-b")),
            ("INVOICE", scene.gid("invoice")),
            ("PAYROLL", scene.gid("payroll")),
            ("REFUND", scene.gid("refund")),
        ],
    );
    for line in &part.lines {
        match line.command.strip_prefix("start ") {
            // The demo reads this command from its stdin.
            Some(bank) => scene.start(bank),
            None => shell.run(line),
        }
    }
    // At the end the audit is complete, and no transaction is open.
    let audit = std::fs::read_to_string(shell.path("audit.jsonl")).unwrap();
    assert!(audit.lines().count() >= 4, "{audit}");
    until("nothing is open", || {
        let list = shell.command("pactum tx list -o json").output().unwrap();
        let list: serde_json::Value = serde_json::from_slice(&list.stdout).ok()?;
        list["transactions"].as_array()?.is_empty().then_some(())
    });
}
