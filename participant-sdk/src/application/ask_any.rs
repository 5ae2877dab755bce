//! Makes a call that any coordinator can answer.

use std::time::Duration;

use pactum_core::id::TransactionId;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use super::Shared;
use crate::error::Unreachable;
use crate::transport::here::Connection;

/// Asks the owner of `id`, and then the other coordinators. Each has the time `limit`.
pub(super) async fn ask_any<T, F>(
    shared: &Shared,
    id: &TransactionId,
    limit: Duration,
    purpose: &str,
    call: impl Fn(Connection) -> F,
) -> Result<T, Unreachable>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let connected = shared.pipelines().iter().filter(|pipeline| pipeline.is_up()).count();
    let mut problems = Vec::new();
    for silent in 0..connected {
        let Some(pipeline) = shared.choose(id, silent) else { break };
        let Some(connection) = pipeline.connection() else { continue };
        let problem = match timeout(limit, call(connection)).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                format!("its version is too old for {purpose}: upgrade it")
            }
            Ok(Err(status)) => status.message().to_owned(),
            Err(_elapsed) => String::from("it did not answer in time"),
        };
        problems.push(format!("{}: {problem}", pipeline.address()));
    }
    Err(if problems.is_empty() { shared.unreachable() } else { Unreachable { problems } })
}

pub(super) fn malformed(error: impl std::fmt::Display) -> Unreachable {
    Unreachable { problems: vec![format!("an answer is malformed: {error}")] }
}
