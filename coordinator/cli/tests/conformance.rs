//! `pactum conformance`: wrong input is refused with the reason, and an interrupt stops the participant.
//! `tests/tests/conformance.rs` checks participants.

use std::net::TcpListener;

use pactum_test_kit::postgres;
use rustix::process::{Pid, Signal, test_kill_process};

use crate::support::{document, end, find, pactum, run, send, until};

#[test]
fn the_rules_are_listed_with_their_sections() {
    assert_eq!(find(&document(&["conformance", "--list"]), "rule", "commit")["section"], "End a branch");
    run(&["conformance", "--list"]).prints("\naborted-by-hand ");
}

#[test]
fn wrong_input_is_refused_with_the_reason() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let server = postgres::own(&[("max_prepared_transactions", "0")]);
    let database = server.create_database("shop").unwrap();
    let second_host = database.replace('@', "@127.0.0.1:1,");
    let cases: [(&[&str], &str, i32, &str); 8] = [
        (&["--rule", "no-such-rule"], "true", 2, "there is no rule no-such-rule"),
        (&["--listen", &taken], "true", 1, "cannot listen on"),
        (&["--database", "postgres://127.0.0.1:1/shop"], "true", 4, "cannot be reached"),
        (&["--database", &database], "true", 2, "max_prepared_transactions is 0"),
        (&["--database", &second_host], "true", 2, "max_prepared_transactions is 0"),
        (&[], "/no/such/program", 2, "/no/such/program cannot be started"),
        (&[], "echo \"no database: $PACTUM_COORDINATOR\"; exit 3", 1, "no database: http://127.0.0.1:"),
        (&["--patience", "100ms"], "sleep 600", 1, "does not attach to the coordinator"),
    ];
    for (options, program, code, reason) in cases {
        let program: &[&str] = if program.starts_with('/') { &[program] } else { &["sh", "-c", program] };
        let output = run(&[&["conformance", "--work", "true"], options, &["--"], program].concat());
        output.exits(code).says(reason);
    }
    run(&["conformance", "--", "true"]).exits(2);
}

#[test]
fn an_interrupt_stops_the_participant_and_its_children() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("pid");
    let program = format!("sleep 600 & echo $! >{0}.new; mv {0}.new {0}; wait", file.display());
    for signal in [Signal::INT, Signal::TERM] {
        let mut command =
            pactum(&["conformance", "--work", "true", "--", "sh", "-c", &program]).spawn().unwrap();
        let child =
            until("the program", || Pid::from_raw(std::fs::read_to_string(&file).ok()?.trim().parse().ok()?));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(end(&mut command, signal).code(), Some(130));
        assert!(test_kill_process(child).is_err(), "it still runs");
    }
}

/// The command stands still at its first output, since nothing reads that. The program's start comes next.
#[cfg(target_os = "linux")]
#[test]
fn an_interrupt_is_handled_before_the_participant_starts() {
    use std::io::Write as _;
    // Futures that are awaited together are polled in a random order.
    for _ in 0..8 {
        let (mut full, mut reader) = std::os::unix::net::UnixStream::pair().unwrap();
        full.set_nonblocking(true).unwrap();
        while full.write(b".").is_ok() {}
        full.set_nonblocking(false).unwrap();
        let arguments = ["conformance", "--work", "true", "--", "sleep", "600"];
        let mut command = pactum(&arguments).stderr(std::os::fd::OwnedFd::from(full)).spawn().unwrap();
        until("a handler of SIGTERM", || {
            let status = std::fs::read_to_string(format!("/proc/{}/status", command.id())).unwrap();
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
            (u64::from_str_radix(caught.trim(), 16).ok()? >> (Signal::TERM.as_raw() - 1) & 1 == 1)
                .then_some(())
        });
        send(&command, Signal::INT);
        std::thread::spawn(move || std::io::copy(&mut reader, &mut std::io::sink()));
        assert_eq!(command.wait().unwrap().code(), Some(130));
    }
}
