//! Sends SIGTERM to a coordinator during its start, and at the moment when it becomes ready.

use std::net::TcpListener;
use std::process::Command;

use rustix::process::Signal;

use crate::support::{Folder, Run as _, Running, gateway_on, send, serve};

#[test]
fn a_coordinator_that_has_announced_itself_stops_in_order() {
    // The coordinator prints its addresses, and then writes this file. A named pipe keeps it at that step.
    let folder = Folder::new();
    Command::new("mkfifo").arg(folder.file("ready.new")).run().exits(0);
    let mut coordinator = Running::start(serve("memory:", &["--ready-file", &folder.file("ready")]));

    send(&coordinator.child, Signal::TERM);
    let _reader = Running::spawn(Command::new("cat").arg(folder.file("ready.new")));
    assert_eq!(coordinator.child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_coordinator_that_waits_for_its_log_can_be_stopped() {
    let commands: [fn(&str) -> Command; 2] =
        [|log| serve(log, &[]), |log| gateway_on(log, &[&format!("orders={log}")])];
    for command in commands {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let log = format!("postgres://me:secret@{}/log", silent.local_addr().unwrap());
        let mut coordinator = Running::spawn(&mut command(&log));

        let _login = silent.accept().unwrap();
        coordinator.stop(Signal::TERM);
    }
}
