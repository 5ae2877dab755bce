//! Makes a call that any coordinator can answer.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pactum_timers::sdk::ASK_ANOTHER;
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use super::here::Connection;
use crate::error::Unreachable;

/// Connected coordinators in the order in which they are asked, each with its name for messages.
pub(crate) type Candidates = Vec<(String, Connection)>;

/// Makes the call at one coordinator after another, and returns the first answer. The next coordinator is asked as soon
/// as one fails or is slow, while earlier calls keep running. Each call times out after `limit`.
pub(crate) async fn ask_any<T, F>(
    candidates: Candidates,
    limit: Duration,
    call: impl Fn(Connection) -> F,
) -> Result<T, Unreachable>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut candidates = candidates.into_iter();
    let (mut calls, mut problems) = (FuturesUnordered::new(), Vec::new());
    loop {
        if let Some((name, connection)) = candidates.next() {
            let answer = timeout(limit, call(connection));
            calls.push(async move { (name, answer.await) });
        }

        // Wait for any call to end. If none ends soon and a coordinator is left, ask that one too.
        let ended = tokio::select! {
            biased;
            ended = calls.next() => ended,
            () = sleep(ASK_ANOTHER.get()), if candidates.len() > 0 => continue,
        };

        let Some((name, answer)) = ended else { return Err(Unreachable { problems }) };
        let problem = match answer {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_elapsed) => String::from("it did not answer in time"),
        };
        problems.push(format!("{name}: {problem}"));
    }
}

pub(crate) fn malformed(error: impl std::fmt::Display) -> Unreachable {
    Unreachable { problems: vec![format!("an answer is malformed: {error}")] }
}
