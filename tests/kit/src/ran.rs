//! The result of a command that has ended, and the checks that tests make of it.

#![allow(clippy::return_self_not_must_use, reason = "a check has done its work when it returns")]

use std::fmt;
use std::process::{Child, Command, ExitStatus, Output};

use serde_json::Value;

/// Adds the method `run` to `Command`. The method waits until the command has ended, and captures its output.
pub trait Run {
    /// Runs the command until it ends.
    fn run(&mut self) -> Ran;
}

impl Run for Command {
    #[track_caller]
    fn run(&mut self) -> Ran {
        let output = self.output().unwrap_or_else(|error| panic!("{self:?}: {error}"));
        Ran::new(format!("{self:?}"), output)
    }
}

/// The exit status and output of a command that has ended. A failed check panics with the command line and all output.
///
/// Each check returns `self`, so that checks can be chained: `run(&["tx", "shwo"]).exits(2).says("show")`.
pub struct Ran {
    line: String,
    /// How it has ended.
    pub status: ExitStatus,
    /// Its results.
    pub stdout: String,
    /// Its errors and notes.
    pub stderr: String,
}

impl Ran {
    /// `line` names the command in messages.
    pub fn new(line: String, output: Output) -> Self {
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Self { line, status: output.status, stdout, stderr }
    }

    /// Waits until a child process has ended, and captures its output.
    pub fn wait_for(child: Child) -> Self {
        Self::new(format!("process {}", child.id()), child.wait_with_output().unwrap())
    }

    /// Checks the exit code.
    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        assert_eq!(self.status.code(), Some(code), "{self:?}");
        self
    }

    /// Checks that the command has not succeeded, whatever its exit code is.
    #[track_caller]
    pub fn fails(self) -> Self {
        assert!(!self.status.success(), "the command should have failed: {self:?}");
        self
    }

    /// Checks that stdout, where the command prints its results, contains `words`.
    #[track_caller]
    pub fn prints(self, words: &str) -> Self {
        assert!(self.stdout.contains(words), "stdout lacks {words:?}: {self:?}");
        self
    }

    /// Checks that stderr, where the command prints errors and notes, contains `words`.
    #[track_caller]
    pub fn says(self, words: &str) -> Self {
        assert!(self.stderr.contains(words), "stderr lacks {words:?}: {self:?}");
        self
    }

    /// Checks that neither stdout nor stderr contains these words.
    #[track_caller]
    pub fn omits(self, words: &str) -> Self {
        assert!(!self.text().contains(words), "the output has {words:?}: {self:?}");
        self
    }

    /// Returns the text of stdout, followed by the text of stderr.
    pub fn text(&self) -> String {
        self.stdout.clone() + &self.stderr
    }

    /// Parses stdout as one JSON document.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Parses each line of stdout as a JSON document.
    pub fn json_lines(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl fmt::Debug for Ran {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}\nstdout:\n{}\nstderr:\n{}", self.line, self.status, self.stdout, self.stderr)
    }
}

/// The first object of a JSON array whose field has this value.
#[track_caller]
pub fn find<'a>(array: &'a Value, field: &str, value: &str) -> &'a Value {
    let found = array.as_array().unwrap().iter().find(|object| object[field] == value);
    found.unwrap_or_else(|| panic!("no {field} is {value}: {array:#}"))
}

/// The values of one field in all objects of a JSON array.
#[track_caller]
pub fn column<'a>(array: &'a Value, field: &str) -> Vec<&'a Value> {
    array.as_array().unwrap().iter().map(|object| &object[field]).collect()
}

/// Returns the ids of a process's children. It reads `/proc`, so it works only on Linux.
pub fn children(parent: &Child) -> Vec<u32> {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let pid: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let its_parent: u32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        (its_parent == parent.id()).then_some(pid)
    });
    processes.collect()
}
