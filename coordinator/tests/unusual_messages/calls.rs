//! Every call of an application: malformed, and for unknown transactions.

use std::collections::BTreeMap;

use pactum_coordinator::Config;
use pactum_proto::batches::Entries;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_answer::Answer;
use pactum_proto::v1::pipeline_call::Call;
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::Streaming;
use uuid::Uuid;

use super::kinds;
use crate::common::{Node, config, operation, soon};

/// A pipeline that sends encoded calls, valid or not.
pub(super) struct Pipeline {
    up: mpsc::Sender<Entries>,
    down: Streaming<v1::PipelineResponse>,
    waiting: Vec<v1::PipelineAnswer>,
}

impl Pipeline {
    pub(super) async fn open(node: &Node) -> Self {
        let (up, down) = node.open_stream("/pactum.v1.TransactionsService/Pipeline").await.unwrap();
        Self { up, down, waiting: Vec::new() }
    }

    pub(super) async fn send(&self, calls: impl IntoIterator<Item = Vec<u8>>) {
        self.up.send(Entries { entries: calls.into_iter().map(Into::into).collect() }).await.unwrap();
    }

    pub(super) async fn next(&mut self) -> v1::PipelineAnswer {
        loop {
            if let Some(answer) = self.waiting.pop() {
                return answer;
            }
            let batch = soon("an answer", self.down.message()).await.unwrap().expect("the stream lives");
            self.waiting = batch.answers;
        }
    }

    pub(super) async fn end(&mut self) -> tonic::Status {
        loop {
            match soon("the end of the stream", self.down.message()).await {
                Ok(batch) => assert_eq!(batch.expect("the stream ends with an error").answers, []),
                Err(status) => return status,
            }
        }
    }

    async fn ask(&mut self, call: Call) -> Answer {
        let call = v1::PipelineCall { call_id: 5, call: Some(call) };
        self.send([call.encode_to_vec()]).await;
        let answer = self.next().await;
        assert_eq!(answer.call_id, 5);
        answer.answer.unwrap()
    }
}

/// What the caller is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hears {
    Error(&'static str),
    Outcome(v1::OutcomeState),
}

use Hears::{Error, Outcome};

const MALFORMED: Hears = Error("INVALID_ARGUMENT");

/// The test cases of each call. `id` is an unused gid.
fn rows(id: &v1::TransactionId) -> BTreeMap<&'static str, Vec<(&'static str, Call, Hears)>> {
    use v1::OutcomeState::{Aborted, Committed, NoRecord};
    let fresh = || Some(v1::TransactionId { gid: Uuid::now_v7().as_bytes().to_vec(), ..id.clone() });
    let with = |gid: Uuid| Some(v1::TransactionId { gid: gid.as_bytes().to_vec(), ..id.clone() });
    let (random, last) =
        (|| with(Uuid::from_u128(0x0199_1111_2222_4333_8444_5555_6666_7777)), || with(Uuid::max()));
    let year_2100 = || with(Uuid::from_u128(0x03bb_2cc3_d800_7000_8000_0000_0000_0000));
    let short = || Some(v1::TransactionId { gid: vec![1; 15], ..id.clone() });
    let negative = || Some(prost_types::Duration { seconds: -1, nanos: 0 });
    let brief = || Some(prost_types::Duration { seconds: 0, nanos: 50_000_000 });
    let submit = |id| v1::SubmitRequest {
        id,
        operations: vec![operation(1, "nowhere")],
        timeout: brief(),
        ..Default::default()
    };
    let commit = |id| v1::CommitRequest { id, ..Default::default() };
    let abort = |id| Call::Abort(v1::AbortRequest { id, ..Default::default() });
    let get = |id, branches| Call::GetTransaction(v1::GetTransactionRequest { id, branches });
    let unnamed = v1::Branch { resource: "Bank A".to_owned(), ..Default::default() };
    let mut cases = BTreeMap::from([
        (
            "commit",
            vec![
                ("never begun and empty", Call::Commit(commit(fresh())), Outcome(Committed)),
                (
                    "an unknown wait",
                    Call::Commit(v1::CommitRequest { wait: 99, ..commit(fresh()) }),
                    MALFORMED,
                ),
                (
                    "negative",
                    Call::Commit(v1::CommitRequest { timeout: negative(), ..commit(fresh()) }),
                    MALFORMED,
                ),
            ],
        ),
        (
            "submit",
            vec![
                ("for a resource that is not there", Call::Submit(submit(fresh())), Outcome(Aborted)),
                (
                    "of nothing",
                    Call::Submit(v1::SubmitRequest { id: fresh(), ..Default::default() }),
                    MALFORMED,
                ),
                (
                    "negative",
                    Call::Submit(v1::SubmitRequest { timeout: negative(), ..submit(fresh()) }),
                    MALFORMED,
                ),
            ],
        ),
        (
            "abort",
            vec![
                ("never begun", abort(fresh()), Outcome(Aborted)),
                ("short", abort(short()), MALFORMED),
                ("all ones", abort(last()), MALFORMED),
            ],
        ),
        (
            "get_transaction",
            vec![
                ("never heard of", get(fresh(), Vec::new()), Outcome(NoRecord)),
                // Stored records stay readable, whatever their gid.
                ("from the far future", get(last(), Vec::new()), Outcome(NoRecord)),
                ("a branch without a name", get(fresh(), vec![unnamed]), MALFORMED),
            ],
        ),
    ]);
    for (what, bad) in
        [("short", short()), ("of version 4", random()), ("all ones", last()), ("of 2100", year_2100())]
    {
        cases.get_mut("commit").unwrap().push((what, Call::Commit(commit(bad.clone())), MALFORMED));
        cases.get_mut("submit").unwrap().push((what, Call::Submit(submit(bad)), MALFORMED));
    }
    cases
}

#[tokio::test]
async fn each_call_is_judged_by_itself_and_the_pipeline_lives() {
    let node = Node::start().await;
    let mut pipeline = Pipeline::open(&node).await;
    let id = node.draw().await;
    let covered: Vec<String> = rows(&id).into_keys().map(str::to_owned).collect();
    assert_eq!(covered, kinds("PipelineCall"), "each kind needs its row");
    for (kind, cases) in rows(&id) {
        for (what, call, hears) in cases {
            let heard = match pipeline.ask(call).await {
                Answer::Outcome(outcome) => Outcome(outcome.state()),
                Answer::Error(error) => Error(String::leak(error.reason)),
            };
            assert_eq!(heard, hears, "{kind}, {what}");
        }
    }
    drop(pipeline);
    node.end().await;
}

/// The next Begin gets a gid above all that were asked for before.
#[tokio::test]
async fn a_gid_from_the_far_future_starts_nothing_and_transactions_begin_as_before() {
    let node = Node::start().await;
    let mut application = node.application();
    let mut bank = node.participant("bank-a").await;
    let incarnation = node.draw().await.incarnation;
    let last = v1::TransactionId { incarnation, gid: vec![0xff; 16] };
    let (_, error) = bank.try_enlist(&last, 1).await;
    assert_eq!(error.unwrap().reason, "INVALID_ARGUMENT");
    let refused =
        application.commit(v1::CommitRequest { id: Some(last), ..Default::default() }).await.unwrap_err();
    assert!(refused.message().contains("version 7"), "{refused}");
    application.begin(v1::BeginRequest::default()).await.unwrap();
}

/// After a refused Submit, a caller aborts or asks for the outcome. The coordinator remembers both. When it drops the
/// oldest, the start floor rises, which must not affect others.
#[tokio::test]
async fn gids_from_the_far_future_that_are_aborted_or_asked_about_leave_the_others_alone() {
    let config = Config { remembered_max: 2, ..config() };
    let node = Node::with_config(config).await;
    let mut application = node.application();
    let incarnation = node.draw().await.incarnation;
    let branch = v1::Branch { id: 1, resource: "bank-a".to_owned(), instance: vec![1; 16], marker: false };
    // More than each shard remembers.
    for last in 0xf0..=0xff {
        let mut gid = vec![0xff; 16];
        gid[15] = last;
        let id = Some(v1::TransactionId { incarnation: incarnation.clone(), gid });
        let refused = application.abort(v1::AbortRequest { id: id.clone(), ..Default::default() }).await;
        assert!(refused.unwrap_err().message().contains("version 7"));
        let asks = v1::GetTransactionRequest { id, branches: vec![branch.clone()] };
        assert!(application.get_transaction(asks).await.unwrap_err().message().contains("version 7"));
    }
    for _ in 0..4 {
        let outcome = node.commit(&node.draw().await, &[], v1::Wait::Decision).await.unwrap().unwrap();
        assert_eq!(outcome.state(), v1::OutcomeState::Committed);
    }
    node.end().await;
}
