//! `pactum conformance`: both SDKs keep all rules, and each rule notices a participant that breaks it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Parser;
use futures::{StreamExt as _, stream};
use pactum_conformance::{Conformance, Report, check, names};
use pactum_process::free_port;
use pactum_terminal::Output;
use pactum_terminal::output::{Color, Format};
use pactum_test_kit::{assert_fails, postgres};
use pactum_tests::bank::Books;
use pactum_tests::python;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// How many participants are checked at the same time. Most of them wait.
const AT_ONCE: usize = 12;

/// For participants that keep the rules. Only a fault waits so long.
const LONG: &str = "120s";

/// For those that break one. If nothing comes, the command waits so long.
const PATIENCE: &str = "20s";

/// The command line.
#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    options: Conformance,
}

/// Checks a participant with these arguments.
async fn conformance<T: AsRef<str>>(arguments: &[T]) -> Result<Report, String> {
    let quiet =
        Output { format: Format::Table, quiet: true, no_input: true, time: None, color: Color::Never };
    let arguments = ["conformance"].into_iter().chain(arguments.iter().map(AsRef::as_ref));
    let Cli { options } = Cli::try_parse_from(arguments).unwrap();
    let report = check(options, &quiet).await.map_err(|failure| failure.to_string())?;
    Ok(report.expect("it is not interrupted"))
}

/// The command that does work at this path of a service.
fn work(port: u16, path: &str) -> String {
    format!(r#"curl -si -X POST -H "pactum-context: $PACTUM_CONTEXT" 127.0.0.1:{port}/{path}"#)
}

/// The arguments for a service with the paths `buy`, `fail`, `end` and `abandon`.
fn arguments(database: &str, port: u16) -> Vec<String> {
    let (buy, fail, end) = (work(port, "buy"), work(port, "fail"), work(port, "end"));
    let abandon = work(port, "abandon");
    let pairs = [
        ("--database", database),
        ("--work", &buy),
        ("--failing-work", &fail),
        ("--ending-work", &end),
        ("--abandoned-work", &abandon),
    ];
    pairs.into_iter().flat_map(|(name, value)| [name.to_owned(), value.to_owned()]).collect()
}

/// The Python that has the SDK.
async fn python() -> PathBuf {
    let programs = tokio::task::spawn_blocking(python::installed);
    programs.await.unwrap().join("python")
}

/// A database with the table of the services in Python.
async fn shop() -> String {
    let url = postgres::database(postgres::shared(), "shop");
    let pool = sqlx::PgPool::connect(&url).await.unwrap();
    sqlx::raw_sql("create table orders (item text)").execute(&pool).await.unwrap();
    pool.close().await;
    url
}

fn keeps_all(report: &Report) {
    assert_eq!((report.held, report.broken, report.not_checked), (names().count(), 0, 0), "{report}");
}

/// Also checks that the example of the manual works.
#[tokio::test]
async fn both_sdks_keep_all_rules() {
    tokio::join!(the_rust_sdk_keeps_all_rules(), the_python_sdk_keeps_all_rules());
}

async fn the_rust_sdk_keeps_all_rules() {
    let (port, database) = (free_port(), postgres::database(postgres::shared(), "bank"));
    Books::create(&database).await;
    let mut arguments = arguments(&database, port);
    let (role, listen) = (env!("CARGO_BIN_EXE_pactum-tests-role"), format!("127.0.0.1:{port}"));
    arguments.extend(["--patience", LONG, "--", role, "http-bank", "--name", "bank"].map(str::to_owned));
    arguments.extend(["--database", &database, "--listen", &listen].map(str::to_owned));
    keeps_all(&conformance(&arguments).await.unwrap());
}

/// The program and the command of docs/reference/protocol.md, as a user would copy them.
fn example() -> (String, String) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/protocol.md");
    let page = std::fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once("\n## Check a participant\n").unwrap();
    let block = |language: &str| {
        let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
        block.split_once("```").unwrap().0.to_owned()
    };
    (block("python"), block("console"))
}

/// The words of a command, as a shell splits them.
fn words(command: &str) -> Vec<String> {
    let script = format!("pactum() {{ printf '%s\\0' \"$@\"; }}\n{}", command.trim_start_matches("$ "));
    let output = python::run(Command::new("sh").args(["-c", &script]));
    output.split_terminator('\0').map(str::to_owned).collect()
}

/// More paths for the service of the manual.
const MORE_WORK: &str = r#"
@app.post("/fail")
def fail():
    with shop.begin() as connection:
        try:
            connection.execute("SELECT 1 / 0")
        except Exception:
            pass
    return "done"


@app.post("/end")
def end():
    with shop.begin() as connection:
        connection.execute("COMMIT; BEGIN")
    return "done"


@app.post("/abandon")
def abandon():
    try:
        with shop.begin() as connection:
            connection.execute("INSERT INTO orders VALUES ('lamp')")
            raise LookupError
    except LookupError:
        return "done"


app.run("#;

async fn the_python_sdk_keeps_all_rules() {
    let (port, database) = (free_port(), shop().await);
    let python = python().await;
    let directory = tempfile::tempdir().unwrap();
    let (program, command) = example();
    let adapted = |text: &str| {
        // The database last: its password and its port may contain these digits.
        let text = text.replace("8000", &port.to_string()).replace("localhost:", "127.0.0.1:");
        text.replace("postgresql://me:secret@localhost/shop", &database)
    };
    let service = directory.path().join("service.py");
    std::fs::write(&service, adapted(&program).replace("\napp.run(", MORE_WORK)).unwrap();
    let words = words(&adapted(&command));
    let (options, started) = words.split_at(words.iter().position(|word| word == "--").unwrap());
    assert_eq!(options[0], "conformance");
    assert_eq!(started, ["--", "python", "service.py"]);
    let mut arguments = options[1..].to_vec();
    arguments.extend([
        "--failing-work".into(),
        work(port, "fail"),
        "--ending-work".into(),
        work(port, "end"),
        "--abandoned-work".into(),
        work(port, "abandon"),
    ]);
    arguments.extend(["--patience".into(), LONG.into(), "--".into()]);
    arguments.extend([python, service].map(|path| path.to_str().unwrap().to_owned()));
    keeps_all(&conformance(&arguments).await.unwrap());
}

/// The process that starts the participants of `tests/conformance`. It ends when it is dropped, since its input closes.
struct Forks {
    /// It takes the arguments of `broken.py`.
    command: [String; 4],
    _process: tokio::process::Child,
    _directory: TempDir,
}

impl Forks {
    async fn start() -> Self {
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/conformance/forks.py");
        let python = python().await;
        // The path of a socket must be short.
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let socket = directory.path().join("socket");
        let mut process = tokio::process::Command::new(&python)
            .args(["-B", program])
            .arg(&socket)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        lines.next_line().await.unwrap().expect("it listens");
        let command = [python.to_str().unwrap(), "-S", program, socket.to_str().unwrap()].map(str::to_owned);
        Self { command, _process: process, _directory: directory }
    }
}

/// Checks the participant of `tests/conformance` that breaks this rule. The options replace others, or are added.
async fn breaking(forks: &Forks, rule: &str, options: &[(&str, &str)]) -> Result<Report, String> {
    let (port, database) = (free_port(), shop().await);
    let mut arguments = arguments(&database, port);
    for (name, value) in options {
        if let Some(place) = arguments.iter().position(|word| word == name) {
            (*value).clone_into(&mut arguments[place + 1]);
        } else {
            arguments.extend([name, value].map(|word| (*word).to_owned()));
        }
    }
    arguments.push("--".into());
    arguments.extend_from_slice(&forks.command);
    arguments.extend([rule.to_owned(), database, port.to_string()]);
    conformance(&arguments).await
}

#[tokio::test]
async fn each_rule_notices_a_participant_that_breaks_it() {
    let forks = Forks::start().await;
    // The last rules take the longest.
    let rules: Vec<&str> = names().collect();
    let checks = stream::iter(rules.into_iter().rev()).map(async |rule| {
        // A rule without such a participant fails, because the program does not start.
        let report = breaking(&forks, rule, &[("--patience", PATIENCE), ("--rule", rule)]).await;
        let broken = report.as_ref().map(Report::broken_rules);
        (broken != Ok(vec![rule]))
            .then(|| format!("{rule}:\n{}", report.map_or_else(|error| error, |it| it.to_string())))
    });
    let wrong: Vec<Option<String>> = checks.buffer_unordered(AT_ONCE).collect().await;
    let wrong: Vec<String> = wrong.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[tokio::test]
async fn a_wrong_database_and_work_without_a_branch_are_refused() {
    let forks = Forks::start().await;
    let not_found = "echo 'HTTP/1.1 404 Not Found'";
    for (option, value, reason) in [
        ("--database", shop().await.as_str(), "is not the database in which the work is done"),
        ("--work", not_found, "the command of --work enlisted no branch"),
    ] {
        assert_fails(breaking(&forks, "none", &[(option, value)]).await, reason);
    }
}
