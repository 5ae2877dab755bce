//! Votes, decisions and repetitions.

use pactum::BranchId;
use pactum_proto::v1;
use pactum_proto::v1::BranchOutcome as Outcome;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message as FromParticipant;
use pactum_proto::v1::register_answer::Register;
use pactum_proto::v1::vote::Vote;

use crate::participant::coordinator::{
    Coordinator, abort, commit, one_phase, prepare, prepare_operation, settle,
};
use crate::participant::memory::{AtPrepare, Held, Memory};
use crate::participant::{OWNER, World, id, name, participant, until_attached};

fn yes(execution: &str) -> Vote {
    Vote::Commit(v1::Evidence { execution: execution.into(), anchor: String::new() })
}

#[tokio::test]
async fn enlisted_work_votes_with_evidence_and_commits() {
    let mut world = World::start().await;
    let (id, branch) = world.enlisted().await;
    assert_eq!(world.stream.ask(prepare(&id, &branch)).vote().await, yes("x1"));
    assert_eq!(world.bank.held(BranchId::new(branch.id)), Some(Held::Prepared("x1".into())));
    assert_eq!(world.stream.ask(commit(&id, &branch, "x1")).finished().await, Outcome::Committed);
    assert_eq!(world.bank.held(BranchId::new(branch.id)), Some(Held::Committed("x1".into())));
    assert_eq!(world.participant.violations(), 0);
}

/// C7, E2, E6: a hook runs once, and a repeated message gets the same answer.
#[tokio::test]
async fn repeated_messages_have_the_same_answer_and_run_no_hook() {
    let mut world = World::start().await;
    let (id, branch) = world.prepared().await;
    assert_eq!(world.stream.ask(prepare(&id, &branch)).vote().await, yes("x1"));
    assert_eq!(world.stream.ask(commit(&id, &branch, "x1")).finished().await, Outcome::Committed);
    assert_eq!(world.stream.ask(commit(&id, &branch, "x1")).finished().await, Outcome::Committed);
    assert_eq!(world.bank.calls(), ["prepare", "commit"]);
}

/// The stream ends while the prepare hook runs. The coordinator asks again on the next one.
#[tokio::test]
async fn a_vote_is_replayed_on_the_stream_that_asks_again() {
    let mut world = World::start().await;
    let (id, branch) = world.enlisted().await;
    world.bank.gate(false);
    world.stream.send([prepare(&id, &branch)]).await;
    world.bank.until(|calls| calls == ["prepare"]).await;
    drop(world.stream);
    let mut stream = world.coordinator.welcome(OWNER).await;
    world.bank.gate(true);
    stream.send([prepare(&id, &branch)]).await;
    let FromParticipant::Vote(vote) = stream.recv_among_inquiries().await else { panic!("no vote") };
    assert_eq!(vote.vote, Some(yes("x1")));
    assert_eq!(world.bank.calls(), ["prepare"]);
}

#[tokio::test]
async fn a_refusal_is_a_vote_of_no_with_its_reason() {
    let mut world = World::start().await;
    world.bank.script(|script| script.prepare = AtPrepare::Refuses);
    let (id, branch) = world.enlisted().await;
    let reason = world.stream.ask(prepare(&id, &branch)).vote_no().await;
    assert_eq!((reason.kind(), &*reason.message), (v1::AbortKind::VotedNo, "not enough money"));
}

#[tokio::test]
async fn a_panic_in_the_prepare_hook_is_a_vote_of_no_and_ends_the_work() {
    let mut world = World::start().await;
    world.bank.script(|script| script.prepare = AtPrepare::Panics);
    let (id, branch) = world.enlisted().await;
    let reason = world.stream.ask(prepare(&id, &branch)).vote_no().await;
    assert!(reason.message.contains("the user's hook has a defect"), "{}", reason.message);
    assert_eq!(world.bank.calls(), ["prepare", "abort"]);
    assert_eq!(world.bank.held(BranchId::new(branch.id)), Some(Held::Aborted));
}

/// C8: a commit hook that fails or panics is run again, and never means abort.
#[tokio::test]
async fn a_failing_commit_hook_is_repeated_until_it_succeeds() {
    let mut world = World::start().await;
    let (id, branch) = world.prepared().await;
    world.bank.script(|script| script.commit_failures = 1);
    assert_eq!(world.stream.ask(commit(&id, &branch, "x1")).failed().await, "the store is busy");
    world.bank.script(|script| script.commit_panics = 1);
    world.stream.send([commit(&id, &branch, "x1")]).await;
    // The participant may already have run it again, and met the panic then.
    let mut outcome = None;
    while outcome.is_none() {
        match world.stream.recv_among_inquiries().await {
            FromParticipant::Failed(failed) => {
                assert!(failed.message.contains("the user's hook has a defect"), "{}", failed.message);
                world.stream.send([commit(&id, &branch, "x1")]).await;
            }
            FromParticipant::Finished(finished) => outcome = Some(finished.outcome()),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(outcome, Some(Outcome::Committed));
    assert_eq!(world.bank.held(BranchId::new(branch.id)), Some(Held::Committed("x1".into())));
    assert!(!world.bank.calls().contains(&"abort".into()));
}

/// E3, E4: Abort for an unknown branch is remembered, so that a late Prepare does not run its operation.
#[tokio::test]
async fn a_late_prepare_after_abort_votes_no() {
    let mut world = World::start().await;
    let (id, branch) = (id(OWNER).into(), world.branch("bank-a", 4));
    assert_eq!(world.stream.ask(abort(&id, &branch)).finished().await, Outcome::Aborted);
    world.stream.ask(prepare_operation(&id, &branch, "debit")).vote_no().await;
    assert_eq!(world.bank.calls(), ["abort"]);
}

/// H3: only the named instance may run phase 1.
#[tokio::test]
async fn an_operation_for_another_instance_is_not_executed() {
    let mut world = World::start().await;
    let id: v1::TransactionId = id(OWNER).into();
    let branch = v1::Branch { id: 4, resource: "bank-a".into(), instance: vec![9; 16], marker: false };
    world.stream.ask(prepare_operation(&id, &branch, "debit")).vote_no().await;
    // Phase 2 may go to any instance (C5).
    let other = v1::Branch { id: 5, ..branch };
    assert_eq!(world.stream.ask(abort(&id, &other)).finished().await, Outcome::Aborted);
    assert_eq!(world.bank.calls(), ["abort"]);
}

#[tokio::test]
async fn a_one_shot_operation_is_executed_and_commits() {
    let mut world = World::start().await;
    let (id, branch) = (id(OWNER).into(), world.branch("bank-a", 4));
    assert_eq!(world.stream.ask(prepare_operation(&id, &branch, "debit")).vote().await, yes("x1"));
    assert_eq!(world.stream.ask(commit(&id, &branch, "x1")).finished().await, Outcome::Committed);
}

/// C2, C3, C10: after a restart the participant asks about prepared branches, and obeys the answer.
#[tokio::test]
async fn what_a_restart_finds_prepared_is_asked_about_and_ended() {
    let bank = Memory::new("bank-a");
    let (committed, aborted) = (name(OWNER, 1), name(OWNER, 2));
    bank.put_prepared(committed.clone(), "x8");
    bank.put_prepared(aborted.clone(), "x9");
    let mut world = World::with(bank).await;
    for _ in 0..2 {
        let inquiry = world.stream.inquiry().await;
        let branch = inquiry.branch.clone().unwrap();
        assert!(branch.instance.is_empty(), "nobody here enlisted it");
        let evidence = inquiry.evidence.clone().unwrap();
        let commits = branch.id == 1;
        assert_eq!(evidence.execution, if commits { "x8" } else { "x9" });
        let answer = if commits { Answer::Commit(evidence) } else { Answer::Abort(true) };
        world.stream.answer(inquiry, answer).await;
    }
    world.bank.until(|calls| calls.len() == 2).await;
    world.bank.until(|calls| calls.contains(&"commit".into()) && calls.contains(&"abort".into())).await;
    assert_eq!(world.bank.held(aborted.branch), Some(Held::Aborted));
    // The hook reports its call before its effect. The shutdown waits for it.
    world.participant.shutdown().await;
    assert_eq!(world.bank.held(committed.branch), Some(Held::Committed("x8".into())));
}

/// The owner is asked if it is attached, and otherwise any coordinator.
#[tokio::test]
async fn an_inquiry_goes_to_the_owner_or_else_to_anybody() {
    let bank = Memory::new("bank-a");
    let (mut one, mut two) = (Coordinator::start().await, Coordinator::start().await);
    let participant = pactum::Participant::builder_strict([one.address.clone(), two.address.clone()])
        .resource(bank.clone())
        .scan_interval(std::time::Duration::from_millis(50))
        .start()
        .await
        .unwrap();
    let mut first = one.welcome(1).await;
    let mut second = two.welcome(2).await;
    until_attached(&participant).await;
    bank.put_prepared(name(1, 1), "x1");
    assert_eq!(first.inquiry().await.branch.unwrap().id, 1);
    // The owner may hang (A5, E9), so the other coordinator is asked about its branch as well.
    assert_eq!(second.inquiry().await.branch.unwrap().id, 1);
    bank.put_prepared(name(2, 2), "x2");
    while second.inquiry().await.branch.unwrap().id != 2 {}
    bank.put_prepared(name(3, 3), "x3");
    // The participant asks about other branches again meanwhile.
    loop {
        let asked = tokio::select! { asked = first.inquiry() => asked, asked = second.inquiry() => asked };
        if asked.branch.unwrap().id == 3 {
            break;
        }
    }
}

/// H5: the register gives the same answer each time. After an abort it never changes to committed.
#[tokio::test]
async fn one_branch_commits_through_its_register_or_is_closed() {
    let bank = Memory::new("bank-a");
    bank.script(|script| script.marker = true);
    let mut world = World::with(bank).await;
    let (id, branch) = world.enlisted().await;
    assert!(branch.marker);
    assert_eq!(world.stream.ask(one_phase(&id, &branch)).register().await, Register::Committed(true));
    assert_eq!(world.stream.ask(settle(&id, &branch)).register().await, Register::Committed(true));
    assert_eq!(world.bank.calls(), ["one-phase"]);

    let (id, branch) = world.enlisted().await;
    assert!(matches!(world.stream.ask(settle(&id, &branch)).register().await, Register::Aborted(_)));
    assert!(matches!(world.stream.ask(one_phase(&id, &branch)).register().await, Register::Aborted(_)));
    assert_eq!(world.bank.held(BranchId::new(branch.id)), Some(Held::Aborted));
    let (coordinator, bank) = (&mut world.coordinator, &world.bank);
    // Another process with the same resource remembers neither branch, and reads the register.
    let other = participant(coordinator, bank).await;
    let mut stream = coordinator.welcome(OWNER).await;
    assert!(matches!(stream.ask(settle(&id, &branch)).register().await, Register::Aborted(_)));
    other.shutdown().await;
}

#[tokio::test]
async fn thousands_of_branches_travel_in_bounded_batches() {
    const BRANCHES: u64 = 5000;
    let mut world = World::start().await;
    let id: v1::TransactionId = id(OWNER).into();
    let branch = |number| world.branch("bank-a", number);
    let numbers: Vec<u64> = (0..BRANCHES).collect();
    for some in numbers.chunks(1000) {
        world.stream.send(some.iter().map(|number| prepare_operation(&id, &branch(*number), "debit"))).await;
    }
    for _ in 0..BRANCHES {
        let message = world.stream.recv().await;
        assert!(!matches!(message, FromParticipant::Failed(_)), "{message:?}");
    }
    assert!(world.stream.largest > 1, "votes that wait are sent together");
    assert!(world.stream.largest <= 1024);
}
