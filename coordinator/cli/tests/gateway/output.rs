//! Services whose stdout and stderr cannot be written, and commands in which a task dies.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use pactum_terminal::panics::until_panic;
use pactum_test_kit::Psql as _;
use rustix::process::Signal;

use super::{ORDER, Shop, url};
use crate::support::{Run as _, Running, SOON, end, pactum, until};

/// A stream that takes no more bytes, and its reader.
fn full_stream() -> (UnixStream, UnixStream) {
    let (mut full, reader) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"\n").is_ok() {}
    (full, reader)
}

fn starts_commits_and_stops(output: OwnedFd) {
    let shop = Shop::open();
    let directory = tempfile::tempdir().unwrap();
    let ready_file = directory.path().join("ready");
    let mut command = shop.command();
    command.arg("-vv").arg("--ready-file").arg(&ready_file);
    command.stdout(output.try_clone().unwrap()).stderr(output);
    let mut gateway = Running::with_ready_file(&mut command, &ready_file);
    shop.through(&gateway, "orders", &ORDER).exits(0);
    let live = gateway.monitor("/health/live");
    assert_eq!((live.status, &*live.body), (200, "live\n"));
    gateway.stop(Signal::TERM);
    assert_eq!(shop.0.sql("orders", "SELECT count(*) FROM orders"), "1");
}

#[test]
fn a_gateway_works_after_its_reader_has_ended() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    starts_commits_and_stops(writer.into());
}

#[test]
fn a_gateway_works_while_its_reader_does_not_read() {
    let (full, _reader) = full_stream();
    full.set_nonblocking(false).unwrap();
    starts_commits_and_stops(full.into());
}

#[cfg(target_os = "linux")]
#[test]
fn a_gateway_works_on_a_full_disk() {
    starts_commits_and_stops(std::fs::File::options().write(true).open("/dev/full").unwrap().into());
}

#[test]
fn dropped_lines_are_reported_when_the_log_works_again() {
    // Each write fails until the reader begins, as on a disk that is full for a moment.
    let (full, reader) = full_stream();
    let mut command = pactum(&["dev", "--random-ports", "--ephemeral", "-o", "json", "-vvv"]);
    command.stderr(Stdio::from(OwnedFd::from(full)));
    let coordinator = Running::start(command);
    coordinator.ask(&["tx", "list"]).exits(0);
    reader.set_read_timeout(Some(SOON)).unwrap();
    let reading = std::thread::spawn(|| {
        BufReader::new(reader).lines().any(|line| line.unwrap().contains("were dropped"))
    });
    until("the warning", || {
        // At this level each call is logged.
        coordinator.ask(&["tx", "list"]).exits(0);
        reading.is_finished()
    });
    assert!(reading.join().unwrap());
}

/// The command has no switch for a panic, so this tests the function that runs it. A panic hook needs a process of its own.
#[tokio::test]
async fn a_task_that_nobody_awaits_ends_the_command_if_it_panics() {
    const IS_CHILD: &str = "PACTUM_TEST_PANICS";
    if std::env::var_os(IS_CHILD).is_none() {
        let name = "a_task_that_nobody_awaits_ends_the_command_if_it_panics";
        let child = Command::new(std::env::current_exe().unwrap()).arg(name).env(IS_CHILD, "1").run();
        child.prints("ok. 1 passed");
        return;
    }
    let command = async {
        tokio::spawn(async { panic!("a defect") });
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = tokio::time::sleep(SOON) => panic!("the command goes on"),
        ended = until_panic(command) => assert!(ended.unwrap_err().contains("a defect")),
    }
}

#[test]
fn health_checks_leave_no_line() {
    let shop = Shop::open();
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut gateway = Running::start(shop.command().stderr(log.reopen().unwrap()));

    drop(std::net::TcpStream::connect(("127.0.0.1", gateway.port())).unwrap());
    for database in ["postgres", "orders"] {
        let mut ask = Command::new(shop.0.bin().join("pg_isready"));
        ask.args(["-t", "0", "-d", &url(gateway.port(), database)]).run().exits(0);
    }

    end(&mut gateway.child, Signal::TERM);
    let log = std::fs::read_to_string(log).unwrap();
    assert!(!log.contains("a connection"), "{log}");
}
