//! Stopping a participant, and the steps that an observer sees.

use std::sync::{Arc, Mutex};

use pactum::BranchId;
use pactum::observe::Observer;
use pactum::participant::{EnlistError, ParticipantBuilder};

use crate::participant::coordinator::{Coordinator, commit, prepare};
use crate::participant::memory::{Held, Memory};
use crate::participant::{OWNER, World, context};

#[tokio::test(start_paused = true)]
async fn shutting_down_lets_begun_work_commit_and_refuses_new_work() {
    let mut world = World::simulated().await;
    let answered = world.enlisted().await;
    let in_progress = context(OWNER);
    let World { participant, mut stream, bank, coordinator: _coordinator } = world;
    let stopping = tokio::spawn(participant.shutdown());
    assert!(stream.draining().await);
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;

    let (enlister, name, number) = (bank.enlister(), bank.resource_name(), BranchId::new(1));
    assert_eq!(enlister.enlist(&context(OWNER), name, number).await, Err(EnlistError::Stopping));
    let (added, seen) = tokio::join!(bank.work(&in_progress, number), stream.accept_enlist());
    added.unwrap();

    for ((id, branch), execution) in [(answered, "x1"), ((seen.id.unwrap(), seen.branch.unwrap()), "x2")] {
        stream.ask(prepare(&id, &branch)).vote().await;
        stream.ask(commit(&id, &branch, execution)).finished().await;
        assert_eq!(bank.held(BranchId::new(branch.id)), Some(Held::Committed(execution.into())));
    }
    stopping.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutting_down_ends_what_is_open_and_leaves_what_is_prepared() {
    let mut world = World::simulated().await;
    let (_, prepared) = world.prepared().await;
    let (_, open) = world.enlisted().await;
    let enlister = world.bank.enlister();
    world.participant.shutdown().await;
    assert_eq!(world.bank.held(BranchId::new(open.id)), Some(Held::Aborted));
    assert_eq!(world.bank.held(BranchId::new(prepared.id)), Some(Held::Prepared("x1".into())));
    while world.stream.try_recv().await.is_some() {}
    let late = enlister.enlist(&context(OWNER), world.bank.resource_name(), BranchId::new(1)).await;
    assert_eq!(late, Err(EnlistError::Stopping));
}

#[tokio::test(start_paused = true)]
async fn shutting_down_waits_for_running_hooks_and_sends_what_they_came_to() {
    let mut world = World::simulated().await;
    let (id, branch) = world.enlisted().await;
    world.bank.gate(false);
    world.stream.send([prepare(&id, &branch)]).await;
    world.bank.until(|calls| calls == ["prepare"]).await;
    let bank = world.bank.clone();
    let opening = async move {
        tokio::time::sleep(std::time::Duration::from_secs(11)).await;
        bank.gate(true);
    };
    tokio::join!(world.participant.shutdown(), opening);
    assert!(world.stream.draining().await);
    world.stream.vote().await;
}

#[tokio::test]
async fn a_dropped_participant_lets_go_of_its_streams() {
    let mut world = World::start().await;
    drop(world.participant);
    while world.stream.try_recv().await.is_some() {}
}

#[tokio::test]
async fn every_step_that_a_crash_could_split_is_told_in_order() {
    let steps: Arc<Mutex<Vec<&str>>> = Arc::default();
    let seen = Arc::clone(&steps);
    let observer = Observer::new(move |step| {
        if step.gid().is_some() {
            seen.lock().unwrap().push(step.name());
        }
    });
    let with_observer = |builder: ParticipantBuilder| builder.observer(observer);
    let mut world = World::over(Coordinator::start().await, Memory::new("bank-a"), with_observer).await;
    let (id, branch) = world.prepared().await;
    world.stream.ask(commit(&id, &branch, "x1")).finished().await;
    world.participant.shutdown().await;
    let expected = [
        "work-done",
        "prepare-received",
        "prepared",
        "vote-sent",
        "decision-received",
        "branch-ended",
        "ack-sent",
    ];
    assert_eq!(*steps.lock().unwrap(), expected);
}
