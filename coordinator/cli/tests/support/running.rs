//! A relay or a gateway as a process.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use serde_json::Value;

use super::pactum;

/// A command that prints its addresses and keeps running. It is killed when dropped.
pub(crate) struct Running(pub(crate) Child, pub(crate) Value);

impl Running {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::spawn(&mut pactum(arguments))
    }

    pub(crate) fn spawn(command: &mut std::process::Command) -> Self {
        let mut child = command.args(["-o", "json"]).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next();
        let running =
            Self(child, line.and_then(|line| serde_json::from_str(&line.ok()?).ok()).unwrap_or_default());
        assert!(running.1.is_object(), "it has not started");
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}
