//! Runs the example with two services, and checks its output.

use std::process::{Command, Output, Stdio};

use pactum_process::{Child, Signal};

#[test]
fn the_example_shows_what_it_says() {
    let output = Command::new(env!("CARGO_BIN_EXE_transfer")).output().unwrap();
    let (out, err) = texts(&output);
    assert!(output.status.success(), "{}:\n{out}\n{err}", output.status);
    for line in [
        "order-1, 2 lamps for ada: accepted\n",
        "kill -9 of the ledger; still prepared: inventory, invoices\n",
        "order-2, 2 lamps for ada: accepted\n",
        "kill -9 of the inventory; still prepared: inventory",
        "kill -9 of the coordinator; still prepared: inventory, ledger, invoices\n  order-4, 2 lamps for ada: accepted\n",
        "order-6, 50 lamps for ada: refused: fewer than 50 are on hand\n",
        "order-7, 3 lamps for blaise: refused: blaise has less than 12000 cents\n",
        "order-8, 2 lamps for blaise: accepted\n",
        "Each accepted order has ",
    ] {
        assert!(out.contains(line), "{line:?} is missing in:\n{out}\n{err}");
    }
    assert!(!err.contains("ERROR"), "{err}");
}

#[tokio::test]
async fn an_interrupt_leaves_no_process_and_no_file() {
    let place = tempfile::tempdir().unwrap();
    let (errors, writer) = std::io::pipe().unwrap();
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_transfer"));
    let mut example = Child::start(command.env("TMPDIR", place.path()).stderr(writer)).unwrap();
    drop(command);
    while !example.hear().await.unwrap().unwrap().contains("kill -9") {}

    example.signal(Signal::INT).unwrap();
    // The coordinator and the services have inherited the pipe, so it ends only with the last of them.
    let errors = std::io::read_to_string(errors).unwrap();
    assert!(errors.contains("interrupted"), "{errors}");
    // PostgreSQL's directory is removed after its server has ended.
    assert_eq!(place.path().read_dir().unwrap().count(), 0);
}

#[test]
fn a_service_without_its_settings_says_which() {
    for role in ["coordinator", "inventory", "ledger"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_transfer"));
        let output = command.arg(role).env_remove("DATABASE_URL").stdin(Stdio::null()).output().unwrap();
        assert!(!output.status.success());
        assert!(texts(&output).1.contains("DATABASE_URL must be set"), "{}", texts(&output).1);
    }
}

fn texts(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}
