//! The child's side of the connection to its parent.

use std::io::{self, BufRead as _, Write as _};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

/// Receives the parent's orders from standard input.
#[derive(Debug)]
pub struct Parent(mpsc::UnboundedReceiver<String>);

impl Parent {
    /// Starts to read standard input. When it is closed, this process must stop. If it has not stopped after
    /// `stop_within`, it exits with code 1.
    pub fn listen(stop_within: Duration) -> Self {
        let (lines, orders) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            for line in io::stdin().lock().lines().map_while(Result::ok) {
                // Continues after the receiver is dropped, to notice the end of standard input.
                drop(lines.send(line));
            }
            drop(lines);
            std::thread::sleep(stop_within);
            std::process::exit(1);
        });
        Self(orders)
    }

    /// The next order. Returns `None` if the parent has ended or wants this process to stop.
    ///
    /// # Errors
    /// The line is not such an order. The error does not repeat it, since it may contain a password.
    pub async fn order<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let not_understood =
            |_maybe_secret| io::Error::other("the order from the parent process cannot be read");
        self.0.recv().await.map(|line| serde_json::from_str(&line).map_err(not_understood)).transpose()
    }

    /// Waits until the parent has ended or wants this process to stop.
    pub async fn gone(&mut self) {
        while self.0.recv().await.is_some() {}
    }
}

/// Sends a report to the parent as one line of JSON. Does nothing if the parent has ended.
pub fn report(report: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(report) {
        let mut stdout = io::stdout().lock();
        drop(writeln!(stdout, "{line}").and_then(|()| stdout.flush()));
    }
}
