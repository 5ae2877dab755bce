//! Runs the commands of a page of the manual in one shell.

use std::fs::{File, read};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use super::Ran;

/// The kind and the content of each block, in order.
pub(crate) fn all_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap())
}

/// The content of all blocks of this kind, in order.
pub(crate) fn blocks(page: &str, kind: &str) -> String {
    all_blocks(page).filter(|(found, _)| *found == kind).map(|(_, content)| content).collect()
}

/// The content of the first block of this kind that follows these words.
pub(crate) fn block_after<'a>(page: &'a str, words: &str, kind: &str) -> &'a str {
    let (_, rest) = page.split_once(words).unwrap();
    let (_, block) = rest.split_once(&format!("```{kind}\n")).unwrap();
    block.split_once("```").unwrap().0
}

/// Replaces the first address of each pair by the second.
pub(crate) fn with_addresses(commands: &str, replaced: &[(&str, &str)]) -> String {
    let mut commands = commands.to_owned();
    // In two steps, since an address may contain the digits of another one.
    for (place, (written, _)) in replaced.iter().enumerate() {
        assert!(commands.contains(written), "{written} is not on the page");
        commands = commands.replace(written, &format!("<{place}>"));
    }
    for (place, (_, actual)) in replaced.iter().enumerate() {
        commands = commands.replace(&format!("<{place}>"), actual);
    }
    commands
}

/// Runs a script until a command fails, and then ends what it has started.
pub(crate) fn run_script(script: &str, directory: &Path, variables: &[(&str, String)]) -> Ran {
    let (printed, errors) = (directory.join("printed"), directory.join("errors"));
    let mut shell = Command::new("sh");
    super::without_settings(&mut shell);
    // A group of its own, so that the services end with it.
    let mut shell = shell
        .args(["-ec", script])
        .current_dir(directory)
        .envs(variables.iter().cloned())
        .stdin(Stdio::null())
        .stdout(File::create(&printed).unwrap())
        .stderr(File::create(&errors).unwrap())
        .process_group(0)
        .spawn()
        .unwrap();
    let status = shell.wait().unwrap();
    // There is nobody left if the first command has failed.
    kill_process_group(Pid::from_child(&shell), Signal::KILL).ok();
    Ran::new(
        script.to_owned(),
        Output { status, stdout: read(printed).unwrap(), stderr: read(errors).unwrap() },
    )
}
