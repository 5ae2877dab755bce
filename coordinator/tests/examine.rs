//! Operators' questions to participants. The databases' reports are shown beside what is known here. Missing answers,
//! and answers that were not asked for, change nothing.

use std::time::Duration;

use crate::common::{
    Node, Participant, answer, config, evidence, no, one_shot, operation, soon, until, vote,
};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_proto::v1;
use tonic::Code;
use v1::BranchPresence as Presence;
use v1::coordinator_message::Message as Down;
use v1::participant_message::Message as Up;

fn finding(id: &v1::TransactionId, branch: u64, presence: Presence) -> v1::BranchFinding {
    let id = Some(id.clone());
    v1::BranchFinding { id, branch, presence: presence.into(), ..v1::BranchFinding::default() }
}

async fn tell(participant: &Participant, question: &v1::Examine, findings: Vec<v1::BranchFinding>) {
    let examined = v1::Examined {
        call_id: question.call_id,
        resource: question.resource.clone(),
        findings,
        ..v1::Examined::default()
    };
    participant.send(Up::Examined(examined)).await;
}

fn report<'a>(shown: &'a v1::Transaction, resource: &str) -> &'a v1::BranchReport {
    let is_it = |status: &&v1::BranchStatus| status.branch.as_ref().unwrap().resource == resource;
    shown.branches.iter().find(is_it).unwrap().report.as_ref().unwrap()
}

fn presence(shown: &v1::Transaction, resource: &str) -> Presence {
    let report = report(shown, resource);
    assert!(report.answered, "{report:?}");
    report.finding.as_ref().unwrap().presence()
}

#[tokio::test]
async fn a_transaction_is_shown_with_what_each_database_says_of_its_branch() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    a.vote_commit().await;
    b.prepare().await;
    until("one vote", async || {
        let shown = node.inspect(&id).await;
        assert!(shown.branches.iter().all(|branch| branch.report.is_none()), "nobody was asked");
        shown.branches.iter().any(|branch| branch.vote == "commit")
    })
    .await;

    let shown = node.examine(&id);
    // Both are asked before either has answered.
    let (of_a, of_b) = (a.question().await, b.question().await);
    assert_eq!(of_a.branches.len(), 1);
    assert_eq!(of_a.branches[0].id.as_ref(), Some(&id));
    assert_eq!(of_a.branches[0].branch.as_ref(), Some(&in_a));
    assert_eq!(of_a.branches[0].evidence, Some(evidence("1")));
    assert_eq!(of_b.branches[0].evidence, None, "it has not voted");
    let blocked = v1::BlockedSession { pid: 42, user: "clerk".to_owned(), ..v1::BlockedSession::default() };
    let prepared = v1::BranchFinding {
        evidence: Some(evidence("1")),
        locks: 3,
        blocked: vec![blocked],
        ..finding(&id, 1, Presence::Prepared)
    };
    // Findings that were not asked for are not shown.
    tell(&a, &of_a, vec![finding(&id, 2, Presence::Committed), prepared.clone()]).await;
    tell(&b, &of_b, vec![finding(&id, 2, Presence::Open)]).await;
    let shown = soon("the transaction", shown).await.unwrap();
    assert_eq!(report(&shown, "bank-a").finding.as_ref(), Some(&prepared));
    assert_eq!(presence(&shown, "bank-b"), Presence::Open);
    let said = "votes of bank-b (its local work is still open)";
    assert!(shown.waits_for.starts_with(said), "{}", shown.waits_for);
    assert!(shown.time_left.is_some() && shown.driven_by.is_empty());

    b.send(vote(&id, &in_b, v1::vote::Vote::Commit(evidence("2")))).await;
    a.ack_commit(&id, &in_a).await;
    b.ack_commit(&id, &in_b).await;
    answer(commit).await;

    // The record has the branches, and the evidence to ask their databases with.
    let shown = node.examine(&id);
    let (of_a, of_b) = (a.question().await, b.question().await);
    assert_eq!(of_b.branches[0].evidence, Some(evidence("2")));
    tell(&a, &of_a, vec![finding(&id, 1, Presence::Committed)]).await;
    tell(&b, &of_b, vec![finding(&id, 2, Presence::Aborted)]).await;
    let shown = soon("the transaction", shown).await.unwrap();
    assert_eq!(presence(&shown, "bank-a"), Presence::Committed);
    assert_eq!(presence(&shown, "bank-b"), Presence::Aborted);
    node.end().await;
}

#[tokio::test]
async fn who_does_not_answer_is_shown_so_and_never_as_gone() {
    let config = Config {
        examine_timeout: Duration::from_millis(200),
        // An absent participant aborts nothing in this test, and an abort waits for it only briefly.
        participant_grace: Duration::from_mins(10),
        finished_bound: Duration::from_millis(300),
        ..config()
    };
    let node = Node::with_config(config).await;
    let mut silent = node.participant("silent").await;
    let mut refusing = node.participant("refusing").await;
    let mut away = node.participant("away").await;
    let (id, [in_silent]) = node.begin([&mut silent]).await;
    let in_refusing = refusing.enlist(&id, 2).await;
    away.enlist(&id, 3).await;
    away.leave(&node).await;

    let shown = node.examine(&id);
    silent.question().await;
    let asked = refusing.question().await;
    let problem = "no connection to the database".to_owned();
    let (call_id, resource) = (asked.call_id, asked.resource.clone());
    refusing.send(Up::Examined(v1::Examined { call_id, resource, problem, ..v1::Examined::default() })).await;
    let shown = soon("the transaction", shown).await.unwrap();
    let no_answer = report(&shown, "silent");
    assert!(!no_answer.answered && no_answer.finding.is_none(), "{no_answer:?}");
    assert!(no_answer.problem.contains("did not answer in time"), "{no_answer:?}");
    let refused = report(&shown, "refusing");
    assert!(refused.answered && refused.finding.is_none(), "{refused:?}");
    assert!(refused.problem.contains("no connection to the database"), "{refused:?}");
    let not_there = report(&shown, "away");
    assert!(!not_there.answered && not_there.finding.is_none(), "{not_there:?}");
    assert!(not_there.problem.contains("no participant"), "{not_there:?}");

    node.aborts(&id, [(&mut silent, &in_silent), (&mut refusing, &in_refusing)]).await;
    node.end().await;
}

#[tokio::test]
async fn an_answer_of_another_participant_than_was_asked_is_dropped() {
    let node = Node::start().await;
    let (mut own, mut other) = (node.participant("bank-a").await, node.participant("bank-a").await);
    let (id, next) = (node.draw().await, node.draw().await);
    let in_own = own.enlist(&id, 1).await;
    let shown = node.examine(&id);
    let asked = own.question().await;
    tell(&other, &asked, vec![finding(&id, 1, Presence::Committed)]).await;
    // The answer to the next message shows that the previous one was handled, and that the stream still works.
    let in_other = other.enlist(&next, 1).await;
    tell(&own, &v1::Examine { call_id: asked.call_id + 1_000, ..asked.clone() }, vec![]).await;
    tell(&own, &asked, vec![finding(&id, 1, Presence::Open)]).await;
    let shown = soon("the transaction", shown).await.unwrap();
    assert_eq!(presence(&shown, "bank-a"), Presence::Open);
    node.aborts(&id, [(&mut own, &in_own)]).await;
    node.aborts(&next, [(&mut other, &in_other)]).await;
    node.end().await;
}

/// Only this message is refused, with an error that names the field.
async fn is_malformed(node: &Node, message: Up, field: &str) {
    let mut participant = node.participant("bank-a").await;
    participant.send(message).await;
    match participant.next().await {
        Down::Refused(refused) => {
            let error = refused.error.unwrap();
            assert_eq!(error.reason, "INVALID_ARGUMENT", "{error:?}");
            assert!(error.message.starts_with(field), "{error:?}");
        }
        other => panic!("a refusal was expected, not {other:?}"),
    }
}

#[tokio::test]
async fn an_answer_for_a_resource_of_another_stream_or_beyond_a_limit_is_refused() {
    let node = Node::start().await;
    let id = node.draw().await;
    let examined = |resource: &str, findings: Vec<v1::BranchFinding>| {
        let resource = resource.to_owned();
        Up::Examined(v1::Examined { call_id: 1, resource, findings, ..v1::Examined::default() })
    };
    is_malformed(&node, examined("bank-b", vec![]), "resource").await;
    let many = vec![finding(&id, 1, Presence::Prepared); 257];
    is_malformed(&node, examined("bank-a", many), "examined.findings").await;
    let noted = v1::BranchFinding { note: "x".repeat(513), ..finding(&id, 1, Presence::Prepared) };
    is_malformed(&node, examined("bank-a", vec![noted]), "examined.findings.note").await;
    let unsaid = finding(&id, 1, Presence::Unspecified);
    is_malformed(&node, examined("bank-a", vec![unsaid]), "examined.findings.presence").await;
    let overruled = v1::OverruleAnswer { call_id: 1, ..v1::OverruleAnswer::default() };
    is_malformed(&node, Up::OverruleAnswer(overruled), "overrule_answer.presence").await;
    node.end().await;
}

#[tokio::test]
async fn a_question_ends_at_once_with_the_stream_of_whom_it_went_to() {
    let config = Config {
        examine_timeout: Duration::from_mins(10),
        participant_grace: Duration::from_mins(10),
        finished_bound: Duration::from_millis(300),
        ..config()
    };
    let node = Node::with_config(config).await;
    let (mut own, mut other) = node.banks().await;
    let id = node.draw().await;
    own.enlist(&id, 1).await;
    let in_other = other.enlist(&id, 2).await;
    let shown = node.examine(&id);
    own.question().await;
    let asked = other.question().await;
    tell(&other, &asked, vec![finding(&id, 2, Presence::Open)]).await;
    drop(own);
    let shown = soon("the transaction", shown).await.unwrap();
    assert!(!report(&shown, "bank-a").answered);
    assert_eq!(presence(&shown, "bank-b"), Presence::Open);
    node.aborts(&id, [(&mut other, &in_other)]).await;
    node.end().await;
}

#[tokio::test]
async fn one_that_drains_is_shown_so_and_gets_nothing_new_while_another_one_is_there() {
    let node = Node::start().await;
    let (mut one, mut two) = (node.participant("bank-a").await, node.participant("bank-a").await);
    let drains = async |participant: &Participant, draining: bool| {
        participant.send(Up::Draining(v1::Draining { draining })).await;
        let instance = participant.instance.as_bytes().to_vec();
        until("its word", async || {
            let list = node.participants().await;
            list.iter().find(|shown| shown.instance == instance).unwrap().draining == draining
        })
        .await;
    };
    let submit = |id: &v1::TransactionId| node.submit(one_shot(id, vec![operation(1, "bank-a")]));
    let serve = async |participant: &mut Participant| {
        let id = node.draw().await;
        let submitted = submit(&id);
        let prepare = participant.vote_commit().await;
        let branch = prepare.branch.unwrap();
        assert_eq!(branch.instance, participant.instance.as_bytes());
        participant.ack_commit(&id, &branch).await;
        answer(submitted).await;
    };
    drains(&one, true).await;
    for _ in 0..3 {
        serve(&mut two).await;
    }
    drains(&two, true).await;
    drains(&one, false).await;
    for _ in 0..3 {
        serve(&mut one).await;
    }
    // If both are draining, one is still asked, and refuses by itself.
    drains(&one, true).await;
    let id = node.draw().await;
    let submitted = submit(&id);
    let (asked, prepare) = tokio::select! {
        prepare = one.prepare() => (&one, prepare),
        prepare = two.prepare() => (&two, prepare),
    };
    asked.vote(&prepare, no("it drains")).await;
    assert_eq!(answer(submitted).await.state(), v1::OutcomeState::Aborted);
    node.end().await;
}

/// Attaches with these settings.
async fn attach_with(node: &Node, settings: Vec<(String, String)>) -> Result<Participant, tonic::Status> {
    let with_settings = |hello: &mut v1::Hello| hello.resources[0].settings = settings.into_iter().collect();
    Participant::attach_saying(node, uuid::Uuid::now_v7(), &[("bank-a", false)], with_settings).await
}

#[tokio::test]
async fn settings_of_a_registration_are_shown_and_too_many_are_refused() {
    let node = Node::start().await;
    let setting = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let given = vec![setting("server_version", "17.2"), setting("max_prepared_transactions", "64")];
    let stream = attach_with(&node, given.clone()).await.unwrap();
    until("its registration", async || node.participants().await.len() == 1).await;
    let shown = node.participants().await.remove(0);
    assert_eq!(shown.settings, given.into_iter().collect());
    assert!(!shown.draining);
    let many = (0..33).map(|number| setting(&number.to_string(), "")).collect();
    let long_key = vec![setting(&"k".repeat(65), "")];
    let long_value = vec![setting("k", &"v".repeat(257))];
    for bad in [many, long_key, long_value] {
        let status = attach_with(&node, bad).await.map(drop).unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
        assert!(status.message().starts_with("hello.resources.settings"), "{status:?}");
    }
    drop(stream);
    node.end().await;
}

/// For a transaction that another coordinator drives, its address is shown. If it is undecided, its deadline is unknown
/// here.
#[tokio::test]
async fn a_transaction_of_another_living_coordinator_says_who_drives_it() {
    let (first, second) = Node::pair(config()).await;
    let owner = first.coordinator.public_addr().to_string();
    until("knowledge of the other one", async || second.info().await.coordinators.len() == 2).await;
    let mut a = first.participant("bank-a").await;
    let (id, [branch]) = first.begin([&mut a]).await;
    until("its prepare record", async || {
        let page = pactum_coordinator::decision_log::ListPage { limit: 1, ..Default::default() };
        !first.log.list(&page).await.unwrap().is_empty()
    })
    .await;
    let shown = second.inspect(&id).await;
    assert_eq!((shown.state(), &shown.driven_by), (v1::TransactionState::Undecided, &owner));
    assert_eq!(shown.waits_for, format!("its coordinator at {owner}, which is working on it"));
    assert!(shown.time_left.is_none());
    first.aborts(&id, [(&mut a, &branch)]).await;
    second.end().await;
    first.end().await;
}
