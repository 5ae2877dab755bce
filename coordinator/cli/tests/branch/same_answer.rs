//! A participant's inquiry, `quarantine list`, `tx show`, the console and `branch list` agree about a prepared branch.

use std::sync::Arc;

use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_core::id::PreparedName;
use pactum_proto::v1;
use uuid::Uuid;
use v1::coordinator_message::Message as Down;
use v1::inquiry_answer::Answer;
use v1::participant_message::Message as Up;

use super::scene::Scene;
use crate::common::database::Database;
use crate::common::{Node, Participant, config};
use crate::support::{ask_at, document_at, find, get};

/// The expected answers in one situation.
struct Expected {
    situation: &'static str,
    /// `branch list`, without a coordinator: what the log says, and what `branch finish` would do.
    branch: (&'static str, &'static str),
    /// `quarantine list --all`, and the console's list.
    verdict: &'static str,
    /// The state in `tx show`; `None` if there is no such transaction.
    state: Option<&'static str>,
    inquiry: &'static str,
}

const TABLE: [Expected; 6] = [
    Expected {
        situation: "older than the log remembers",
        branch: ("forgotten", "leave"),
        verdict: "quarantined",
        state: None,
        inquiry: "quarantine",
    },
    Expected {
        situation: "no record, and the log went back in time",
        branch: ("in-doubt", "leave"),
        verdict: "quarantined",
        state: None,
        inquiry: "quarantine",
    },
    Expected {
        situation: "commit decided",
        branch: ("commit", "commit"),
        verdict: "commit",
        state: Some("committing"),
        inquiry: "commit",
    },
    Expected {
        situation: "commit decided for another execution",
        branch: ("commit-of-another-execution", "roll-back"),
        verdict: "abort",
        state: Some("committing"),
        // It waits until its participant has reported the end of the decided execution.
        inquiry: "wait",
    },
    Expected {
        situation: "abort decided",
        branch: ("abort", "roll-back"),
        verdict: "abort",
        state: Some("aborted"),
        inquiry: "abort",
    },
    Expected {
        situation: "nothing decided, and its coordinator has ended",
        branch: ("nothing", "close-then-roll-back"),
        verdict: "orphan",
        state: None,
        inquiry: "abort",
    },
];

/// Prepares one branch for each row of the table, in its order.
fn prepare() -> (Scene, Vec<PreparedName>) {
    let mut scene = Scene::new();
    let (forgotten, doubted) = (scene.name(), scene.name());
    scene.wait(scene.log.doubt_all("restored")).unwrap();
    scene.owner_ends();
    scene.owner = scene.wait(scene.log.start_incarnation("127.0.0.1:7600")).unwrap();
    let names = vec![forgotten, doubted, scene.name(), scene.name(), scene.name(), scene.name()];
    for (name, account) in names.iter().zip(1..) {
        scene.prepare(name, account);
    }
    scene.wait(scene.log.raise_floor(names[0].id.gid)).unwrap();
    scene.decide_commit(&names[2]);
    scene.decide_commit(&names[3]);
    scene.sql(&format!("COMMIT PREPARED '{}'", names[3]));
    scene.prepare(&names[3], 4);
    scene.decide_abort(&names[4]);
    scene.owner_ends();
    (scene, names)
}

/// Sends the inquiry of a participant that has found this branch prepared.
pub(super) async fn inquire(
    participant: &mut Participant,
    id: &v1::TransactionId,
    evidence: v1::Evidence,
) -> &'static str {
    let branch = Some(participant.branch(1));
    let inquiry = v1::Inquiry { id: Some(id.clone()), branch, evidence: Some(evidence) };
    participant.send(Up::Inquiry(inquiry)).await;
    loop {
        if let Down::InquiryAnswer(answer) = participant.next().await
            && answer.id.as_ref() == Some(id)
        {
            return match answer.answer.unwrap() {
                Answer::Commit(_) => "commit",
                Answer::Abort(_) => "abort",
                Answer::Wait(_) => "wait",
                Answer::Quarantine(_) => "quarantine",
            };
        }
    }
}

#[test]
fn all_that_tell_of_a_prepared_branch_say_the_same() {
    let (scene, names) = prepare();
    for (name, expected) in names.iter().zip(&TABLE) {
        let (says, does) = scene.says(name);
        assert_eq!((says.as_str(), does.as_str()), expected.branch, "{}", expected.situation);
    }
    let evidence: Vec<v1::Evidence> = names.iter().map(|name| scene.evidence(name).into()).collect();
    scene.wait(async {
        let node = Node::over(config(), Arc::clone(&scene.log), MemoryLog::new()).await;
        let bank = Database::attach(&node, "bank-a").await;
        bank.habits(|habits| habits.hears = false);
        let ids: Vec<v1::TransactionId> = names.iter().map(|name| name.id.into()).collect();
        for (id, evidence) in ids.iter().zip(&evidence) {
            bank.put_execution(id, 1, &evidence.execution);
        }
        let admin = node.coordinator.admin_url();
        let listed = document_at(&admin, &["quarantine", "list", "--all"]);
        let page = get(&admin, "/branches").body;
        for (name, expected) in names.iter().zip(&TABLE) {
            let gid = name.id.gid.to_string();
            let branch = find(&listed["branches"], "gid", &gid);
            assert_eq!(branch["verdict"], expected.verdict, "{}: {branch}", expected.situation);
            let row = page.split("<tr>").find(|row| row.contains(&gid)).unwrap();
            assert!(row.contains(&format!(">{}</span>", expected.verdict)), "{}: {row}", expected.situation);

            let shown = ask_at(&admin, &["tx", "show", "--no-examine", "-o", "json", &gid]);
            if let Some(state) = expected.state {
                assert_eq!(shown.exits(0).json()["state"], state, "{}", expected.situation);
            } else {
                shown.exits(3);
            }
        }
        drop(bank);

        let mut participant = Participant::attach(&node, Uuid::now_v7(), &[("bank-a", false)]).await.unwrap();
        for ((id, evidence), expected) in ids.iter().zip(evidence).zip(&TABLE) {
            let answer = inquire(&mut participant, id, evidence).await;
            assert_eq!(answer, expected.inquiry, "{}", expected.situation);
        }
        node.coordinator.kill();
    });
}
