//! Tracing: one trace from the application through this coordinator to its participants, and a link to it from the
//! coordinator that recovers the transaction.

use std::sync::{Arc, Mutex};

use crate::common::{Node, Pending, answer, config, no, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::trace::{Span, Tracer};
use pactum_core::spelling::DESCRIPTION_LABEL;
use pactum_proto::v1;

/// An application's span.
const APPLICATION: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const TRACE: [u8; 16] = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes();
const SPAN: [u8; 8] = 0xb7ad_6b71_6920_3331_u64.to_be_bytes();

/// Stores every span.
#[derive(Clone, Default)]
struct Kept(Arc<Mutex<Vec<Span>>>);

impl Kept {
    /// Settings of a coordinator that passes its spans here, and repeats no messages.
    fn config(&self) -> Config {
        let kept = Arc::clone(&self.0);
        let tracer = Tracer::new(move |span| kept.lock().unwrap().push(span));
        Config {
            tracer,
            retry_first: crate::common::DEADLINE,
            retry_cap: crate::common::DEADLINE,
            ..config()
        }
    }

    async fn named(&self, name: &str, count: usize) -> Vec<Span> {
        let named = || -> Vec<Span> {
            self.0.lock().unwrap().iter().filter(|span| span.name == name).cloned().collect()
        };
        until(name, async || named().len() >= count).await;
        assert_eq!(named().len(), count, "{:?}", named());
        named()
    }
}

fn attribute<'a>(span: &'a Span, key: &str) -> &'a str {
    &span.attributes.iter().find(|(name, _)| *name == key).unwrap().1
}

/// Commits these branches as part of a trace.
fn commit(node: &Node, id: &v1::TransactionId, branches: &[&v1::Branch], traceparent: &str) -> Pending {
    let details = v1::Details { traceparent: traceparent.to_owned(), ..v1::Details::default() };
    node.commit_with(id, branches, v1::Wait::Decision, details)
}

#[tokio::test]
async fn a_transaction_is_one_trace_from_its_application_to_its_participants() {
    let kept = Kept::default();
    let node = Node::with_config(kept.config()).await;
    let (mut a, mut b) = node.banks().await;
    let (id, [in_a, in_b]) = node.begin([&mut a, &mut b]).await;
    let committed = commit(&node, &id, &[&in_a, &in_b], APPLICATION);
    let asked = [a.vote_commit().await, b.vote_commit().await];
    answer(committed).await;
    b.ack_commit(&id, &in_b).await;
    a.ack_commit(&id, &in_a).await;

    let transaction = &kept.named("pactum transaction", 1).await[0];
    assert_eq!((transaction.id.trace, transaction.parent), (TRACE, Some(SPAN)));
    assert!(transaction.parent_is_remote && transaction.links.is_empty() && transaction.error.is_none());
    assert_eq!(attribute(transaction, "pactum.outcome"), "committed");
    let gid = uuid::Uuid::from_slice(&id.gid).unwrap().to_string();
    assert_eq!(attribute(transaction, "pactum.gid"), gid);
    for (name, count) in [("prepare", 2), ("decide", 1), ("commit", 2)] {
        for span in kept.named(name, count).await {
            assert_eq!((span.id.trace, span.parent), (TRACE, Some(transaction.id.span)), "{span:?}");
            assert!(transaction.start <= span.start && span.start <= span.end && span.end <= transaction.end);
        }
    }
    // A participant's spans are children of its own Prepare.
    for (prepare, resource) in asked.iter().zip(["bank-a", "bank-b"]) {
        let spans = kept.named("prepare", 2).await;
        let span = spans.iter().find(|span| attribute(span, "pactum.resource") == resource).unwrap();
        let (trace, own) = (u128::from_be_bytes(span.id.trace), u64::from_be_bytes(span.id.span));
        assert_eq!(prepare.traceparent, format!("00-{trace:032x}-{own:016x}-01"));
    }
    node.end().await;
}

#[tokio::test]
async fn a_no_vote_is_an_error_of_its_branch_and_not_of_the_transaction() {
    let kept = Kept::default();
    let node = Node::with_config(kept.config()).await;
    let mut a = node.participant("bank-a").await;
    let (id, [in_a]) = node.begin([&mut a]).await;
    let aborted = commit(&node, &id, &[&in_a], APPLICATION);
    a.answer_prepare(no("no money")).await;
    answer(aborted).await;
    assert_eq!(kept.named("prepare", 1).await[0].error.as_deref(), Some("it has voted no"));
    assert_eq!(kept.named("pactum transaction", 1).await[0].error, None);
    node.end().await;
}

/// The spans of a transaction whose only branch was aborted without a Prepare.
async fn assert_aborted_without_prepare(kept: &Kept, reason: &str) {
    let transaction = &kept.named("pactum transaction", 1).await[0];
    assert_eq!((transaction.id.trace, transaction.parent), (TRACE, Some(SPAN)));
    assert_eq!(attribute(transaction, "pactum.outcome"), "aborted");
    assert!(attribute(transaction, "pactum.reason").contains(reason), "{transaction:?}");

    assert_eq!(kept.named("abort", 1).await[0].parent, Some(transaction.id.span));
    kept.named("prepare", 0).await;
}

#[tokio::test]
async fn an_abort_before_any_prepare_has_spans_after_a_begin_or_a_description() {
    for is_begun in [true, false] {
        let kept = Kept::default();
        let node = Node::with_config(kept.config()).await;
        let (mut a, mut application) = (node.participant("bank-a").await, node.application());
        let mut details = v1::Details { traceparent: APPLICATION.to_owned(), ..v1::Details::default() };
        let id = if is_begun {
            let begin = v1::BeginRequest { details: Some(details.clone()), ..v1::BeginRequest::default() };
            application.begin(begin).await.unwrap().into_inner().id.unwrap()
        } else {
            node.draw().await
        };
        let in_a = a.enlist(&id, 1).await;
        if !is_begun {
            details.labels.insert(DESCRIPTION_LABEL.to_owned(), String::new());
            let (id, details) = (Some(id.clone()), Some(details));
            application.submit(v1::SubmitRequest { id, details, ..Default::default() }).await.unwrap();
        }

        let abort =
            v1::AbortRequest { id: Some(id.clone()), branches: vec![], message: "sold out".to_owned() };
        let (aborted, ()) = tokio::join!(application.abort(abort), a.ack_abort(&id, &in_a));
        aborted.unwrap();
        assert_aborted_without_prepare(&kept, "sold out").await;
        node.end().await;
    }
}

#[tokio::test]
async fn a_commit_that_aborts_at_once_has_spans() {
    let kept = Kept::default();
    let node = Node::with_config(kept.config()).await;
    let mut a = node.participant("bank-a").await;
    let (id, [in_a]) = node.begin([&mut a]).await;

    let without_its_branch = commit(&node, &id, &[], APPLICATION);
    a.ack_abort(&id, &in_a).await;
    let outcome = answer(without_its_branch).await;
    assert_aborted_without_prepare(&kept, &outcome.reason.unwrap().message).await;
    node.end().await;
}

#[tokio::test]
async fn what_is_not_sampled_is_not_traced() {
    let kept = Kept::default();
    let node = Node::with_config(kept.config()).await;
    let mut a = node.participant("bank-a").await;
    let unsampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
    for traceparent in [unsampled, ""] {
        let (id, [in_a]) = node.begin([&mut a]).await;
        let committed = commit(&node, &id, &[&in_a], traceparent);
        assert_eq!(a.vote_commit().await.traceparent, traceparent, "handed on as it came");
        answer(committed).await;
        a.ack_commit(&id, &in_a).await;
    }
    node.until_idle().await;
    assert!(kept.0.lock().unwrap().is_empty());
    node.end().await;
}

#[tokio::test]
async fn recovery_is_a_trace_of_its_own_linked_to_the_original_one() {
    let log = MemoryLog::new();
    let before = Node::with(Kept::default().config(), log.clone()).await;
    let mut a = before.participant("bank-a").await;
    let (id, [in_a]) = before.begin([&mut a]).await;
    let committed = commit(&before, &id, &[&in_a], APPLICATION);
    a.vote_commit().await;
    answer(committed).await;
    before.coordinator.kill();

    let kept = Kept::default();
    let after = Node::with(kept.config(), log).await;
    let mut a = after.participant("bank-a").await;
    a.ack_commit(&id, &in_a).await;
    let recovered = &kept.named("pactum recover", 1).await[0];
    assert_ne!(recovered.id.trace, TRACE);
    assert_eq!(recovered.parent, None);
    let [link] = recovered.links.as_slice() else { panic!("{:?}", recovered.links) };
    assert_eq!((link.trace, link.span), (TRACE, SPAN));
    let finished = &kept.named("commit", 1).await[0];
    assert_eq!((finished.id.trace, finished.parent), (recovered.id.trace, Some(recovered.id.span)));
    after.end().await;
}
