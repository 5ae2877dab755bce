//! What operators see, and what they may do.

use crate::common::{Node, Participant, answer, config, hex, soon, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::decision_log::{DecisionLog as _, Release};
use pactum_core::commit_order::CommitOrder;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use tonic::Code;
use v1::TransactionState;
use v1::coordinator_message::Message as Down;

#[tokio::test]
async fn a_transaction_is_shown_by_a_part_of_its_gid_with_what_it_waits_for() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b]) = node.begin([&mut a, &mut b]).await;
    let gid = hex(&id.gid);
    let shown = node.find(&gid[20..]).await.unwrap();
    assert_eq!((shown.id.as_ref(), shown.state()), (Some(&id), TransactionState::Active));
    let commit = node.commit(&id, &[&in_a, &in_b], v1::Wait::Finished);
    a.vote_commit().await;
    until("one vote", async || {
        let shown = node.inspect(&id).await;
        shown.waits_for.starts_with("votes of bank-b") && shown.state() == TransactionState::Preparing
    })
    .await;
    b.vote_commit().await;
    a.ack_commit(&id, &in_a).await;
    b.ack_commit(&id, &in_b).await;
    answer(commit).await;
    until("the record", async || node.inspect(&id).await.state() == TransactionState::Committed).await;
    let shown = node.inspect(&id).await;
    assert!(shown.decided_at.is_some() && shown.waits_for.is_empty(), "{shown:?}");
    assert_eq!(node.find("0123abcd").await.unwrap_err().code(), Code::NotFound);
    assert_eq!(node.find("012").await.unwrap_err().code(), Code::InvalidArgument);
    node.end().await;
}

#[tokio::test]
async fn operators_see_a_branch_that_waits_for_its_turn_and_one_that_has_not_waited() {
    let (node, mut a, mut b) = Node::with_banks().await;
    for (order, overtaken) in [("unlimited", 0), ("bounded", 1)] {
        let (id, [outer, inner]) = node.begin([&mut a, &mut b]).await;
        let labels = [("pactum.order".to_owned(), order.to_owned())].into();
        let details = v1::Details { labels, ..v1::Details::default() };
        let commit = node.commit_with(&id, &[&outer, &inner], v1::Wait::Decision, details);
        tokio::join!(answer(commit), a.vote_commit(), b.vote_commit());
        if overtaken == 0 {
            let shown = node.inspect(&id).await;
            assert!(shown.waits_for.contains("bank-a (commits after bank-b"), "{}", shown.waits_for);
            b.ack_commit(&id, &inner).await;
            a.ack_commit(&id, &outer).await;
        } else {
            tokio::time::advance(CommitOrder::WAIT).await;
            a.ack_commit(&id, &outer).await;
            b.ack_commit(&id, &inner).await;
        }
        let counted = format!("pactum_commits_out_of_order_total {overtaken}\n");
        until("the count", async || node.coordinator.metrics().contains(&counted)).await;
    }
    node.end().await;
}

#[tokio::test]
async fn a_part_that_fits_several_is_refused() {
    let (node, mut a) = Node::with_bank().await;
    let (first, second) = (node.draw().await, node.draw().await);
    let mut opened = Vec::new();
    for id in [&first, &second] {
        opened.push((id, a.enlist(id, 1).await));
    }
    let error = node.find(&hex(&first.gid)[..6]).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    for (id, branch) in opened {
        node.aborts(id, [(&mut a, &branch)]).await;
    }
    node.end().await;
}

#[tokio::test]
async fn a_listing_pages_through_open_and_finished_transactions_newest_first() {
    let (node, mut a) = Node::with_bank().await;
    let mut ids = Vec::new();
    for number in 0..7 {
        let (id, [branch]) = node.begin([&mut a]).await;
        if number < 4 {
            node.commits(&id, [(&mut a, &branch)]).await;
        }
        ids.push(id);
    }
    let list = async |finished: bool| {
        let (mut listed, mut token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListTransactionsRequest {
                page_size: 2,
                page_token: token,
                finished,
                ..v1::ListTransactionsRequest::default()
            };
            let page = node.admin.clone().list_transactions(request).await.unwrap().into_inner();
            assert!(page.transactions.len() <= 2);
            listed.extend(page.transactions.into_iter().map(|shown| shown.id.unwrap()));
            token = page.next_page_token;
            if token.is_empty() {
                return listed;
            }
        }
    };
    ids.reverse();
    assert_eq!(list(true).await, ids);
    until("lazy end records", async || list(false).await == ids[..3]).await;
    for id in &ids[..3] {
        let branch = a.branch(1);
        node.aborts(id, [(&mut a, &branch)]).await;
    }
    node.end().await;
}

#[tokio::test]
async fn g1_resolve_aborts_an_undecided_transaction_and_never_a_committed_one() {
    // These participants do not answer the questions of a plan.
    let examine_timeout = std::time::Duration::from_millis(50);
    let node = Node::with_config(Config { examine_timeout, ..config() }).await;
    let (mut a, mut b) = node.banks().await;
    let resolve = async |gid: &[u8]| node.act(crate::common::acts::resolve(gid), "stuck").await;
    let (id, [in_a, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    a.vote_commit().await;
    let done = resolve(&id.gid).await.unwrap();
    let shown = done.transaction.unwrap();
    assert!(matches!(shown.state(), TransactionState::Aborting | TransactionState::Aborted), "{shown:?}");
    a.ack_abort(&id, &in_a).await;
    b.ack_abort(&id, &in_b).await;
    let outcome = answer(commit).await;
    let reason = outcome.reason.unwrap();
    assert_eq!((reason.kind(), reason.message.as_str()), (v1::AbortKind::Resolved, "stuck"));

    let (id, _) = node.transaction([&mut a]).await;
    let plan = node.plan(crate::common::acts::resolve(&id.gid)).await.unwrap();
    assert_eq!(crate::common::acts::refusal(&plan), Some(ErrorCode::AlreadyCommitted));
    // The end may be recorded in between, which changes the state.
    let refused = node.perform(&plan, "stuck").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    node.end().await;
}

#[tokio::test]
async fn a_watch_follows_a_transaction_to_its_end() {
    let (node, mut a) = Node::with_bank().await;
    let (id, [in_a]) = node.begin([&mut a]).await;
    let request = v1::WatchTransactionRequest { gid: hex(&id.gid) };
    let mut states = node.admin.clone().watch_transaction(request).await.unwrap().into_inner();
    let first = soon("a state", states.message()).await.unwrap().unwrap().transaction.unwrap();
    assert_eq!(first.state(), TransactionState::Active);
    node.commits(&id, [(&mut a, &in_a)]).await;
    let mut last = first;
    while let Some(state) = soon("a state", states.message()).await.unwrap() {
        last = state.transaction.unwrap();
    }
    assert_eq!(last.state(), TransactionState::Committed);
    node.end().await;
}

#[tokio::test]
async fn participants_are_listed_with_their_registration() {
    let node = Node::start().await;
    let instance = uuid::Uuid::now_v7();
    let resources = [("bank-a", false), ("bank-b", true)];
    let _both = Participant::attach(&node, instance, &resources).await.unwrap();
    let list = node.participants().await;
    let shown: Vec<_> = list.iter().map(|shown| (shown.resource.as_str(), shown.marker)).collect();
    assert_eq!(shown, resources);
    assert!(list.iter().all(|shown| shown.instance == instance.as_bytes()));
    assert!(list[0].peer.starts_with("127.0.0.1:"), "{:?}", list[0]);
    let info = node.info().await;
    assert_eq!((info.participants_attached, info.log.as_str(), info.log_available), (1, "memory", true));
    node.end().await;
}

/// B5: an operator learns that the transaction waits for a release, and how to do that.
#[tokio::test]
async fn b5_a_transaction_of_a_doubted_owner_says_that_it_waits_for_a_release() {
    let log = MemoryLog::new();
    let owner = log.start_incarnation("127.0.0.1:7600").await.unwrap();
    log.go_back(0);
    let node = Node::with(config(), log.clone()).await;
    let mut a = node.participant("bank-a").await;
    let id = v1::TransactionId { incarnation: owner.as_uuid().as_bytes().to_vec(), ..node.draw().await };
    a.inquire(&id, &a.branch(1)).await;
    let Down::InquiryAnswer(answer) = a.next().await else { panic!("an inquiry is answered") };
    assert!(matches!(answer.answer, Some(v1::inquiry_answer::Answer::Quarantine(_))), "{answer:?}");
    let shown = node.inspect(&id).await;
    assert!(shown.waits_for.starts_with("an operator: the log went back in time"), "{}", shown.waits_for);
    assert!(shown.waits_for.contains("pactum quarantine release"), "{}", shown.waits_for);
    log.release(Release::All, "the copy is whole").await.unwrap();
    let Down::Abort(abort) = a.next().await else { panic!("once released it is aborted") };
    a.finished(&id, abort.branch.as_ref().unwrap(), v1::BranchOutcome::Aborted).await;
    node.end().await;
}
