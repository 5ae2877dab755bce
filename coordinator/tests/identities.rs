//! Who may do what, once a file of identities is set: each call, each message of a participant, each transaction.

use std::fmt::Write as _;

use crate::common::{
    Node, Participant, answer, assert_status, config, evidence, file_with, finished, one_shot, operation,
    sha256, soon, until, vote, yes,
};
use pactum_access::calls::needed;
use pactum_access::identities::Identities;
use pactum_coordinator::Config;
use pactum_proto::limits::BATCH_MESSAGES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use pactum_proto::v1::relays_service_client::RelaysServiceClient;
use pactum_proto::v1::snapshots_service_client::SnapshotsServiceClient;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use prost::Message as _;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use uuid::Uuid;

/// Names and rights. Each has a token.
const WHO: [(&str, &str); 6] = [
    ("shop", "application = true"),
    ("orders", "application = true\nsnapshots = true"),
    ("bank-a", "resources = [\"bank-a\"]"),
    ("bank-b", "resources = [\"bank-b\"]"),
    ("vera", "role = \"viewer\""),
    ("olga", "role = \"operator\""),
];

fn token(name: &str) -> String {
    format!("{name}-{}", "0123456789abcdef".repeat(3))
}

fn listed(who: &[(&str, &str)]) -> String {
    who.iter().fold(String::new(), |mut all, (name, rights)| {
        let hash = sha256(&token(name));
        writeln!(all, "[[identity]]\nname = \"{name}\"\n{rights}\nsha256 = \"{hash}\"").unwrap();
        all
    })
}

/// A coordinator that knows everyone of [`WHO`].
struct Guarded {
    node: Node,
    file: tempfile::NamedTempFile,
}

impl Guarded {
    async fn start(change: impl FnOnce(&mut Config)) -> Self {
        let file = file_with(&listed(&WHO));
        let mut config = Config { identities: Some(file.path().to_owned()), ..config() };
        change(&mut config);
        Self { node: Node::with_config(config).await, file }
    }

    /// From now on this one speaks.
    fn speak_as(&self, name: &str) -> &Node {
        self.node.speak_as(Some(&token(name)));
        &self.node
    }

    /// Begins a transaction of the shop.
    async fn begun(&self) -> v1::TransactionId {
        let begun = self.speak_as("shop").application().begin(v1::BeginRequest::default()).await;
        begun.unwrap().into_inner().id.unwrap()
    }

    async fn end(self) {
        self.speak_as("olga");
        self.node.end().await;
    }
}

fn is_denied<T>(result: &Result<T, Status>) -> bool {
    matches!(result, Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated))
}

#[tokio::test]
async fn every_call_is_answered_as_the_table_says() {
    let guarded = Guarded::start(|_| {}).await;
    let identities = Identities::open(guarded.file.path()).unwrap();
    let files = prost_types::FileDescriptorSet::decode(pactum_proto::FILE_DESCRIPTOR_SET).unwrap();
    let (mut allowed, mut denied) = (0, 0);
    for service in files.file.iter().flat_map(|file| &file.service) {
        let on_admin = service.name() == "AdminService";
        for method in &service.method {
            let path = format!("/pactum.v1.{}/{}", service.name(), method.name());
            for who in [None].into_iter().chain(WHO.map(|(name, _)| Some(name))) {
                let token = who.map(token);
                guarded.node.speak_as(token.as_deref());
                let channel = if on_admin {
                    let url = guarded.node.coordinator.admin_url();
                    let channel =
                        tonic::transport::Channel::from_shared(url).unwrap().connect().await.unwrap();
                    guarded.node.over_channel(channel)
                } else {
                    guarded.node.channel.clone()
                };
                let mut client = tonic::client::Grpc::new(channel);
                client.ready().await.unwrap();
                let answer = client.server_streaming(
                    Request::new(()),
                    path.parse().unwrap(),
                    ProstCodec::<(), ()>::default(),
                );
                let answer = soon("an answer", answer).await;
                let identity =
                    token.and_then(|token| identities.by_token(&token)).map(|known| known.identity);
                let identity = identity.filter(|it| method.name() != "TakeSnapshot" || it.takes_snapshots());
                let may = identity.is_some_and(|identity| needed(&path).unwrap().is_met_by(&identity));
                assert_eq!(!is_denied(&answer), may, "{path} by {who:?}: {:?}", answer.err());
                *(if may { &mut allowed } else { &mut denied }) += 1;
            }
        }
    }
    assert!(allowed > 30 && denied > 100, "{allowed} {denied}");
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn a_participant_cannot_register_anothers_resource() {
    let guarded = Guarded::start(|_| {}).await;
    let node = guarded.speak_as("bank-b");
    for resources in [&[("bank-a", false)][..], &[("bank-b", false), ("bank-a", false)]] {
        let refused = Participant::attach(node, Uuid::now_v7(), resources).await;
        let status = refused.map(|_| ()).unwrap_err();
        assert_status(&status, Code::PermissionDenied, "bank-b may not speak for the resource bank-a");
    }
    guarded.end().await;
}

/// Each kind of message about the branch of another participant is refused, says nothing, and changes nothing.
#[tokio::test]
async fn a_participant_cannot_vote_for_end_or_learn_of_anothers_branch() {
    let guarded = Guarded::start(|_| {}).await;
    let mut owner = guarded.speak_as("bank-a").participant("bank-a").await;
    let mut other = guarded.speak_as("bank-b").participant("bank-b").await;
    let id = guarded.begun().await;
    let branch = owner.enlist(&id, 1).await;
    let commit = guarded.speak_as("shop").commit(&id, &[&branch], v1::Wait::Finished);
    let prepare = owner.prepare().await;

    let (id_of, branch_of) = (Some(id.clone()), Some(branch.clone()));
    let reason = v1::AbortReason { message: "no".into(), ..v1::AbortReason::default() };
    let forged: [Up; 7] = [
        vote(&id, &branch, v1::vote::Vote::Abort(reason.clone())),
        vote(&id, &branch, v1::vote::Vote::Commit(evidence("forged"))),
        finished(&id, &branch, v1::BranchOutcome::Committed),
        Up::Failed(v1::Failed { id: id_of.clone(), branch: branch_of.clone(), message: "forged".into() }),
        Up::RegisterAnswer(v1::RegisterAnswer {
            id: id_of.clone(),
            branch: branch_of.clone(),
            register: Some(v1::register_answer::Register::Aborted(reason)),
        }),
        Up::Inquiry(v1::Inquiry {
            id: id_of.clone(),
            branch: branch_of.clone(),
            evidence: Some(evidence("forged")),
        }),
        Up::Enlist(v1::Enlist { call_id: 9, id: id_of, branch: branch_of, time_left: None }),
    ];
    for message in forged {
        let kind = format!("{message:?}");
        other.send(message).await;
        let error = match other.next().await {
            Down::Refused(refused) => refused.error.unwrap(),
            Down::EnlistAnswer(answer) => answer.error.unwrap(),
            told => panic!("{kind}: a refusal was expected, not {told:?}"),
        };
        assert_eq!(error.reason, "INVALID_ARGUMENT", "{kind}: {error:?}");
    }
    // An answer to a question that was put to somebody else is ignored.
    let examined = v1::Examined { call_id: 1, resource: "bank-a".into(), ..v1::Examined::default() };
    other.send(Up::Examined(examined)).await;

    owner.vote(&prepare, yes()).await;
    let told = owner.ack_commit(&id, &branch).await;
    assert_eq!(told.evidence, Some(evidence("1")), "the owner's vote counts");
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
    guarded.end().await;
}

#[tokio::test]
async fn an_application_uses_only_its_own_transactions() {
    let guarded = Guarded::start(|_| {}).await;
    let id = guarded.begun().await;
    let mut other = guarded.speak_as("orders").application();
    let of = || Some(id.clone());
    let refusals = [
        other.commit(v1::CommitRequest { id: of(), ..Default::default() }).await.map(drop),
        other.abort(v1::AbortRequest { id: of(), ..Default::default() }).await.map(drop),
        other.get_transaction(v1::GetTransactionRequest { id: of(), branches: Vec::new() }).await.map(drop),
        other.submit(one_shot(&id, vec![operation(1, "bank-a")])).await.map(drop),
    ];
    for refused in refusals {
        let status = refused.unwrap_err();
        assert_status(&status, Code::PermissionDenied, "another application than orders");
    }
    let call = v1::pipeline_call::Call::Abort(v1::AbortRequest { id: of(), ..Default::default() });
    let calls = vec![v1::PipelineCall { call_id: 1, call: Some(call) }];
    let calls = tokio_stream::iter([v1::PipelineRequest { calls }]);
    let mut responses = other.pipeline(calls).await.unwrap().into_inner();
    let (mut welcome, mut answers) = (None, Vec::new());
    while let Some(response) = responses.message().await.unwrap() {
        welcome = welcome.or(response.welcome);
        answers.extend(response.answers);
    }
    let welcome = welcome.unwrap();
    assert_eq!(welcome.gid_mark.len(), 3);
    assert!(!id.gid.ends_with(&welcome.gid_mark));
    match answers.remove(0).answer.unwrap() {
        v1::pipeline_answer::Answer::Error(error) => assert_eq!(error.reason, "PERMISSION_DENIED"),
        v1::pipeline_answer::Answer::Outcome(outcome) => panic!("{outcome:?}"),
    }
    // Another's request id is not recognised.
    let begin = || v1::BeginRequest { request_id: "same".into(), ..Default::default() };
    let one = other.begin(begin()).await.unwrap().into_inner().id;
    let mut shop = guarded.speak_as("shop").application();
    assert_ne!(shop.begin(begin()).await.unwrap().into_inner().id, one);

    let outcome = guarded.speak_as("shop").outcome(&id, &[]).await;
    assert_eq!(outcome, v1::OutcomeState::Pending, "nothing was changed");
    shop.abort(v1::AbortRequest { id: of(), ..Default::default() }).await.unwrap();
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn a_snapshot_needs_a_right_of_its_own() {
    let guarded = Guarded::start(|_| {}).await;
    for (who, rights) in WHO {
        let mut reader = SnapshotsServiceClient::new(guarded.speak_as(who).channel.clone());
        let called = reader.take_snapshot(tokio_stream::empty()).await.map(drop);
        assert!(
            if rights.contains("snapshots") { called.is_ok() } else { is_denied(&called) },
            "{who}: {called:?}"
        );
    }
    guarded.node.coordinator.kill();
}

/// One outbox has the messages of all applications that call its service.
#[tokio::test]
async fn a_relay_learns_whether_any_applications_transaction_has_finished() {
    let guarded = Guarded::start(|_| {}).await;
    let (open, ended) = (guarded.begun().await, guarded.begun().await);
    let abort = v1::AbortRequest { id: Some(ended.clone()), ..Default::default() };
    guarded.speak_as("shop").application().abort(abort).await.unwrap();
    let ask = async |who, ids| {
        let mut relay = RelaysServiceClient::new(guarded.speak_as(who).channel.clone());
        relay.get_unfinished(v1::GetUnfinishedRequest { ids }).await.map(|answer| answer.into_inner().ids)
    };
    assert!(is_denied(&ask("bank-a", vec![open.clone()]).await));
    let mut ids = vec![ended; BATCH_MESSAGES_MAX - 1];
    ids.push(open.clone());
    assert_eq!(ask("orders", ids.clone()).await.unwrap(), std::slice::from_ref(&open));
    ids.push(open);
    assert_eq!(ask("orders", ids).await.unwrap_err().code(), Code::InvalidArgument);
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn streams_end_when_their_identity_is_removed_and_others_stay() {
    let guarded = Guarded::start(|_| {}).await;
    let mut removed = guarded.speak_as("bank-a").participant("bank-a").await;
    let mut stays = guarded.speak_as("bank-b").participant("bank-b").await;
    std::fs::write(guarded.file.path(), listed(&WHO[3..])).unwrap();
    let status = removed.end_of_stream().await;
    assert_status(&status, Code::Unauthenticated, "bank-a was removed or changed");
    let again = Participant::attach(guarded.speak_as("bank-a"), Uuid::now_v7(), &[("bank-a", false)]).await;
    assert!(is_denied(&again.map(|_| ())));

    let forged = v1::Finished { branch: Some(removed.branch(1)), ..v1::Finished::default() };
    stays.send(Up::Finished(forged)).await;
    assert!(matches!(stays.next().await, Down::Refused(_)), "the other stream is still read");
    guarded.end().await;
}

/// Reads a stream until its error.
async fn end_of<T>(mut stream: tonic::Streaming<T>) -> Status {
    loop {
        match soon("the end of the stream", stream.message()).await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without a reason"),
            Err(status) => return status,
        }
    }
}

#[tokio::test]
async fn watches_and_waiting_pipelines_end_when_their_identity_is_removed() {
    let guarded = Guarded::start(|_| {}).await;
    let mut bank = guarded.speak_as("bank-a").participant("bank-a").await;
    let id = guarded.begun().await;
    let branches = vec![bank.enlist(&id, 1).await];
    // It sends no more calls, and waits for the answer to a commit whose participant does not vote.
    let timeout = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
    let commit = v1::CommitRequest { id: Some(id.clone()), branches, timeout, ..Default::default() };
    let calls = vec![v1::PipelineCall { call_id: 1, call: Some(v1::pipeline_call::Call::Commit(commit)) }];
    let calls = tokio_stream::iter([v1::PipelineRequest { calls }]);
    let pipeline = guarded.speak_as("shop").application().pipeline(calls).await.unwrap().into_inner();
    bank.prepare().await;
    let mut admin = guarded.speak_as("vera").admin.clone();
    let gid = Uuid::from_slice(&id.gid).unwrap().to_string();
    let one = admin.watch_transaction(v1::WatchTransactionRequest { gid }).await.unwrap().into_inner();
    let list = admin.watch_transactions(v1::WatchTransactionsRequest::default()).await.unwrap().into_inner();
    guarded.speak_as("olga");
    let mut stays =
        admin.watch_transactions(v1::WatchTransactionsRequest::default()).await.unwrap().into_inner();

    std::fs::write(guarded.file.path(), listed(&[WHO[1], WHO[2], WHO[5]])).unwrap();
    for (status, name) in
        [(end_of(one).await, "vera"), (end_of(list).await, "vera"), (end_of(pipeline).await, "shop")]
    {
        assert_status(&status, Code::Unauthenticated, &format!("{name} was removed or changed"));
    }
    guarded.speak_as("orders").application().begin(v1::BeginRequest::default()).await.unwrap();
    while soon("the longer list", stays.message()).await.unwrap().unwrap().transactions.len() < 2 {}
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn one_identity_at_its_limits_leaves_room_for_others() {
    let guarded = Guarded::start(|config| {
        config.identity_transactions_max = 2;
        config.identity_streams_max = 1;
    })
    .await;
    // Each of the two shards has room for one.
    let begin = async |node: &Node| node.application().begin(v1::BeginRequest::default()).await;
    let mut refused = None;
    for _ in 0..3 {
        refused = refused.or(begin(guarded.speak_as("shop")).await.err());
    }
    let refused = refused.unwrap();
    assert_status(&refused, Code::ResourceExhausted, "this identity has too many open transactions");
    begin(guarded.speak_as("orders")).await.unwrap();

    let _first = guarded.speak_as("bank-a").participant("bank-a").await;
    let second = Participant::attach(&guarded.node, Uuid::now_v7(), &[("bank-a", false)]).await;
    assert_eq!(second.map(|_| ()).unwrap_err().code(), Code::ResourceExhausted);
    guarded.speak_as("bank-b").participant("bank-b").await;
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn a_metric_says_that_the_changed_file_is_not_in_force() {
    let guarded = Guarded::start(|_| {}).await;
    for (text, value) in [("[[identity", 1), (&listed(&WHO), 0)] {
        std::fs::write(guarded.file.path(), text).unwrap();
        let sample = format!("pactum_reload_failed{{file=\"identities\"}} {value}");
        until("the metric", async || guarded.node.coordinator.metrics().contains(&sample)).await;
    }
    guarded.end().await;
}

#[tokio::test]
async fn nobody_takes_the_place_of_another_participant() {
    let guarded = Guarded::start(|_| {}).await;
    let mut owner = guarded.speak_as("bank-a").participant("bank-a").await;
    let thief = Participant::attach(guarded.speak_as("bank-b"), owner.instance, &[("bank-b", false)]).await;
    let status = soon("the end of the stream", thief.unwrap().receive()).await.unwrap_err();
    assert!(status.message().contains("bank-b may not speak for the resource bank-a"), "{status:?}");
    let id = guarded.begun().await;
    owner.enlist(&id, 1).await;
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn a_stranger_does_not_keep_a_connection() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let guarded = Guarded::start(|config| config.handshake_timeout = std::time::Duration::from_secs(2)).await;
    // Whoever has made a call keeps the connection.
    let mut known = guarded.speak_as("bank-a").participant("bank-a").await;
    let mut stranger = tokio::net::TcpStream::connect(guarded.node.coordinator.public_addr()).await.unwrap();
    // The beginning of an HTTP/2 connection, with empty settings.
    stranger.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut told = Vec::new();
    // Closing can also be seen as a reset.
    drop(soon("the end of the connection", stranger.read_to_end(&mut told)).await);
    assert!(!told.is_empty(), "the coordinator had answered");
    let id = guarded.begun().await;
    known.enlist(&id, 1).await;
    guarded.node.coordinator.kill();
}

#[tokio::test]
async fn a_service_at_the_admin_address_is_told_so_also_without_a_token() {
    let guarded = Guarded::start(|_| {}).await;
    let mut client = TransactionsServiceClient::connect(guarded.node.coordinator.admin_url()).await.unwrap();
    let refusal = client.begin(v1::BeginRequest::default()).await.unwrap_err();
    assert_status(&refusal, Code::Unimplemented, "admin address, for operators");
    guarded.end().await;
}
