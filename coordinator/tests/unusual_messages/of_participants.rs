//! Every kind of participant's message: malformed, too early, too late, repeated.

use std::collections::BTreeMap;

use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use uuid::Uuid;

use super::{commits, kinds};
use crate::common::{Node, Participant, evidence, yes};

/// What the sender is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hears {
    /// A refusal with this reason.
    Refused(&'static str),
    /// An error as the answer to Enlist.
    EnlistError(&'static str),
    /// Confirmation that the branch is enlisted.
    Enlisted,
    /// The order to abort the branch.
    Abort,
    /// The answer to its inquiry.
    InquiryAnswer,
    /// Nothing: the message is ignored.
    Nothing,
}

use Hears::{Abort, EnlistError, Enlisted, InquiryAnswer, Nothing, Refused};

const MALFORMED: Hears = Refused("INVALID_ARGUMENT");
const BAD_ENLIST: Hears = EnlistError("INVALID_ARGUMENT");
const UNEXPECTED: Hears = Refused("UNEXPECTED_MESSAGE");

/// The ids that a test case uses.
struct Names {
    /// Active, with `branch` enlisted and not yet prepared.
    active: v1::TransactionId,
    branch: v1::Branch,
    /// Unknown to the coordinator.
    unknown: v1::TransactionId,
}

type Case = (&'static str, Up, Hears);

#[expect(clippy::too_many_lines, reason = "it is a table")]
fn rows(names: &Names) -> BTreeMap<&'static str, Vec<Case>> {
    let Names { active, branch, unknown } = names;
    let (id, at) = (|| Some(active.clone()), || Some(branch.clone()));
    let short = || Some(v1::TransactionId { gid: vec![1; 15], ..active.clone() });
    let foreign = || Some(v1::Branch { instance: vec![9; 16], ..branch.clone() });
    let other_resource = || Some(v1::Branch { resource: "bank-x".to_owned(), ..branch.clone() });
    let enlist = || v1::Enlist { call_id: 77, id: id(), branch: at(), time_left: None };
    let negative = || Some(prost_types::Duration { seconds: -1, nanos: 0 });
    let yes = || Some(yes());
    let vote = || v1::Vote { id: id(), branch: at(), vote: yes() };
    let unheard = v1::AbortReason { kind: 99, ..v1::AbortReason::default() };
    let finished = || v1::Finished { id: id(), branch: at(), outcome: v1::BranchOutcome::Aborted.into() };
    let failed = || v1::Failed { id: id(), branch: at(), message: "disk full".to_owned() };
    let unsure = Some(v1::register_answer::Register::Unknown(true));
    let register = || v1::RegisterAnswer { id: id(), branch: at(), register: unsure.clone() };
    let inquiry = || v1::Inquiry { id: id(), branch: at(), evidence: Some(evidence("1")) };
    let examined = || v1::Examined { call_id: 99, resource: branch.resource.clone(), ..Default::default() };
    let unheard_of = v1::BranchFinding { id: id(), presence: 77, ..Default::default() };
    let other = || Some(unknown.clone());
    let session = |text: String| Some(v1::lock_wait::Holder::Session(text));
    let waits = || v1::LockWait { gid: unknown.gid.clone(), branch: 1, holder: session("psql".to_owned()) };
    let lock_waits = |wait| v1::LockWaits { resource: branch.resource.clone(), waits: vec![wait] };
    BTreeMap::from([
        ("hello", vec![("repeated", Up::Hello(v1::Hello::default()), MALFORMED)]),
        (
            "enlist",
            vec![
                ("repeated", Up::Enlist(enlist()), Enlisted),
                ("no id", Up::Enlist(v1::Enlist { id: None, ..enlist() }), BAD_ENLIST),
                ("negative time", Up::Enlist(v1::Enlist { time_left: negative(), ..enlist() }), BAD_ENLIST),
                ("of another instance", Up::Enlist(v1::Enlist { branch: foreign(), ..enlist() }), BAD_ENLIST),
            ],
        ),
        (
            "vote",
            vec![
                ("too early", Up::Vote(vote()), UNEXPECTED),
                ("an id of 15 bytes", Up::Vote(v1::Vote { id: short(), ..vote() }), MALFORMED),
                ("of another instance", Up::Vote(v1::Vote { branch: foreign(), ..vote() }), MALFORMED),
                ("too late", Up::Vote(v1::Vote { id: other(), ..vote() }), Abort),
            ],
        ),
        (
            "finished",
            vec![
                ("too early", Up::Finished(finished()), UNEXPECTED),
                ("an unknown outcome", Up::Finished(v1::Finished { outcome: 99, ..finished() }), MALFORMED),
                ("no outcome", Up::Finished(v1::Finished { outcome: 0, ..finished() }), MALFORMED),
                ("too late", Up::Finished(v1::Finished { id: other(), ..finished() }), Nothing),
            ],
        ),
        (
            "failed",
            vec![
                ("too early", Up::Failed(failed()), Nothing),
                ("no branch", Up::Failed(v1::Failed { branch: None, ..failed() }), MALFORMED),
                (
                    "of another resource",
                    Up::Failed(v1::Failed { branch: other_resource(), ..failed() }),
                    MALFORMED,
                ),
                ("too late", Up::Failed(v1::Failed { id: other(), ..failed() }), Nothing),
            ],
        ),
        (
            "register_answer",
            vec![
                ("too early", Up::RegisterAnswer(register()), UNEXPECTED),
                (
                    "nothing",
                    Up::RegisterAnswer(v1::RegisterAnswer { register: None, ..register() }),
                    MALFORMED,
                ),
                (
                    "an unknown kind of abort",
                    Up::RegisterAnswer(v1::RegisterAnswer {
                        register: Some(v1::register_answer::Register::Aborted(unheard)),
                        ..register()
                    }),
                    MALFORMED,
                ),
                ("too late", Up::RegisterAnswer(v1::RegisterAnswer { id: other(), ..register() }), Nothing),
            ],
        ),
        (
            "inquiry",
            vec![
                ("too early", Up::Inquiry(inquiry()), InquiryAnswer),
                ("no evidence", Up::Inquiry(v1::Inquiry { evidence: None, ..inquiry() }), MALFORMED),
                (
                    "of another resource",
                    Up::Inquiry(v1::Inquiry { branch: other_resource(), ..inquiry() }),
                    MALFORMED,
                ),
            ],
        ),
        (
            "examined",
            vec![
                ("not asked", Up::Examined(examined()), Nothing),
                (
                    "an unknown presence",
                    Up::Examined(v1::Examined { findings: vec![unheard_of], ..examined() }),
                    MALFORMED,
                ),
            ],
        ),
        (
            "overrule_answer",
            vec![
                (
                    "not asked",
                    Up::OverruleAnswer(v1::OverruleAnswer { call_id: 99, presence: 3, ..Default::default() }),
                    Nothing,
                ),
                (
                    "an unknown presence",
                    Up::OverruleAnswer(v1::OverruleAnswer { presence: 99, ..Default::default() }),
                    MALFORMED,
                ),
            ],
        ),
        (
            "lock_waits",
            vec![
                ("of an unknown transaction", Up::LockWaits(lock_waits(waits())), Nothing),
                ("no holder", Up::LockWaits(lock_waits(v1::LockWait { holder: None, ..waits() })), MALFORMED),
                (
                    "an id of 15 bytes",
                    Up::LockWaits(lock_waits(v1::LockWait { gid: vec![1; 15], ..waits() })),
                    MALFORMED,
                ),
                (
                    "a holder of 200 bytes",
                    Up::LockWaits(lock_waits(v1::LockWait { holder: session("x".repeat(200)), ..waits() })),
                    MALFORMED,
                ),
                (
                    "of another resource",
                    Up::LockWaits(v1::LockWaits { resource: "bank-x".to_owned(), waits: Vec::new() }),
                    MALFORMED,
                ),
            ],
        ),
        ("draining", vec![("repeated", Up::Draining(v1::Draining { draining: false }), Nothing)]),
    ])
}

async fn heard(bank: &mut Participant) -> Hears {
    let told = |error: v1::CallError| -> &'static str { String::leak(error.reason) };
    match bank.next().await {
        Down::Refused(refused) => Refused(told(refused.error.unwrap())),
        Down::EnlistAnswer(v1::EnlistAnswer { call_id: 77, error: Some(error) }) => EnlistError(told(error)),
        Down::EnlistAnswer(v1::EnlistAnswer { call_id: 77, error: None }) => Enlisted,
        Down::Abort(abort) => {
            // Otherwise it is repeated.
            bank.finished(&abort.id.unwrap(), &abort.branch.unwrap(), v1::BranchOutcome::Aborted).await;
            Abort
        }
        Down::InquiryAnswer(_) => InquiryAnswer,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn each_message_of_a_participant_is_judged_by_itself() {
    let (node, mut bank) = Node::with_bank().await;
    let names = Names { active: node.draw().await, branch: bank.branch(1), unknown: node.draw().await };
    let covered: Vec<String> = rows(&names).into_keys().map(str::to_owned).collect();
    assert_eq!(covered, kinds("ParticipantMessage"), "each kind needs its row");
    for kind in rows(&names).into_keys() {
        for number in 0..rows(&names)[kind].len() {
            // Each case has its own transaction, so that cases do not affect each other.
            let (active, unknown) = (node.draw().await, node.draw().await);
            let branch = bank.enlist(&active, 1).await;
            let names = Names { active: active.clone(), branch: branch.clone(), unknown };
            let (what, message, hears) = rows(&names).remove(kind).unwrap().swap_remove(number);
            bank.send(message).await;
            if hears != Nothing {
                assert_eq!(heard(&mut bank).await, hears, "{kind}, {what}");
            }
            let aborted = node.abort(&active);
            // A malformed vote has already aborted it.
            bank.ack_abort(&active, &branch).await;
            aborted.await.unwrap().unwrap();
        }
    }
    commits(&node, &mut bank).await;
    let other = Participant::attach(&node, Uuid::now_v7(), &[("bank-a", false)]).await;
    assert!(other.is_ok());
}
