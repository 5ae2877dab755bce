//! A stream of calls as the SDK opens it, but without the SDK's extra work: no call is repeated, and each is sent at
//! once.

use pactum_bench::harness::wire::SubmitWork;
use pactum_bench::load::submit::{Requests, channel_as};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_answer::Answer;
use pactum_proto::v1::pipeline_call::Call;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_terminal::{Context as _, Failure};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

/// The protocol's limit for calls in a message.
const BATCH_MAX: usize = 1024;

const REFUSED: &str = "cannot open a stream";

/// An application's stream.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// Unbounded, because the time that calls wait here must count in their latency. The queue cannot exceed the rate
    /// times the length of a run.
    requests: mpsc::UnboundedSender<v1::PipelineRequest>,
    answers: Streaming<v1::PipelineResponse>,
    submits: Requests,
    next_call: u64,
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answered {
    /// Committed.
    Committed,
    /// Refused because of overload, with a time to wait. Nothing happened.
    Shed,
    /// Any other answer, as text.
    Otherwise(String),
}

impl Pipeline {
    /// Connects, and waits until transactions can begin.
    pub(crate) async fn open(work: &SubmitWork) -> Result<Self, Failure> {
        let channel = channel_as(work.identity.as_ref(), &work.coordinator).await?;
        let (requests, outgoing) = mpsc::unbounded_channel();
        let mut client = TransactionsServiceClient::new(channel);
        let answers = client.pipeline(UnboundedReceiverStream::new(outgoing)).await.context(REFUSED)?;
        let mut answers = answers.into_inner();
        let incarnation = loop {
            let response = answers.message().await.context(REFUSED)?;
            let response = response.ok_or_else(|| Failure::failed("the stream was closed"))?;
            match response.welcome {
                Some(welcome) if !welcome.incarnation.is_empty() => break welcome.incarnation,
                _ => {}
            }
        };
        Ok(Self { requests, answers, submits: Requests::new(work, incarnation), next_call: 0 })
    }

    /// Submits this many new transactions. Returns the number of the first call; the others follow it.
    pub(crate) fn submit(&mut self, count: usize) -> Result<u64, Failure> {
        let (first, end) = (self.next_call, self.next_call + count as u64);
        self.next_call = end;
        for start in (first..end).step_by(BATCH_MAX) {
            let call =
                |call_id| v1::PipelineCall { call_id, call: Some(Call::Submit(self.submits.submit())) };
            let calls = (start..end).take(BATCH_MAX).map(call).collect();
            self.requests.send(v1::PipelineRequest { calls }).context("the coordinator closed the stream")?;
        }
        Ok(first)
    }

    /// Waits for answers. Cancel-safe.
    pub(crate) async fn answers(&mut self) -> Result<Vec<(u64, Answered)>, Failure> {
        let response = self.answers.message().await;
        let response = response.context("the coordinator closed the stream")?;
        let response = response.ok_or_else(|| Failure::failed("the coordinator closed the stream"))?;
        Ok(response.answers.into_iter().map(|answer| (answer.call_id, read(answer.answer))).collect())
    }
}

fn read(answer: Option<Answer>) -> Answered {
    match answer {
        Some(Answer::Outcome(outcome)) if outcome.state() == v1::OutcomeState::Committed => {
            Answered::Committed
        }
        Some(Answer::Outcome(outcome)) => {
            let reason = outcome.reason.as_ref().map_or("", |reason| reason.message.as_str());
            Answered::Otherwise(format!("{:?} {reason}", outcome.state()))
        }
        Some(Answer::Error(error)) => {
            let is_exhausted = error.code == tonic::Code::ResourceExhausted as i32;
            if is_exhausted && error.retry_after.is_some() {
                Answered::Shed
            } else {
                Answered::Otherwise(format!("{} ({})", error.message, error.pactum_code))
            }
        }
        None => Answered::Otherwise("the answer is empty".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_that_says_when_to_come_again_counts_as_shed() {
        let error = |code: tonic::Code, retry_after: Option<prost_types::Duration>| {
            read(Some(Answer::Error(v1::CallError {
                code: code as i32,
                retry_after,
                ..v1::CallError::default()
            })))
        };
        let soon = Some(prost_types::Duration { seconds: 0, nanos: 1 });
        assert_eq!(error(tonic::Code::ResourceExhausted, soon), Answered::Shed);
        for (code, retry_after) in [(tonic::Code::ResourceExhausted, None), (tonic::Code::Unavailable, soon)]
        {
            assert!(matches!(error(code, retry_after), Answered::Otherwise(_)), "{code:?}");
        }
        let outcome = |state: v1::OutcomeState| {
            read(Some(Answer::Outcome(v1::Outcome { state: state.into(), ..v1::Outcome::default() })))
        };
        assert_eq!(outcome(v1::OutcomeState::Committed), Answered::Committed);
        assert!(matches!(outcome(v1::OutcomeState::Aborted), Answered::Otherwise(_)));
        assert!(matches!(read(None), Answered::Otherwise(_)));
    }
}
