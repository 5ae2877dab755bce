//! Tests what a participant reports to its coordinator for operators to see: the name of its process, that it is
//! shutting down, and that a custom resource fails its health check.

use pactum::observe::Observer;
use pactum_proto::v1;
use pactum_proto::v1::participant_message::Message as FromParticipant;
use pactum_timers::sdk::{PROBE_TRUSTED, RECHECK_INTERVAL, SESSION_CLOSE};
use tokio::time::sleep;

use crate::participant::coordinator::{Coordinator, Stream};
use crate::participant::memory::Memory;
use crate::participant::{OWNER, World, participant};

const LEAVING: Option<FromParticipant> = Some(FromParticipant::Draining(v1::Draining { draining: true }));

async fn last_message(mut stream: Stream) -> Option<FromParticipant> {
    let mut last = None;
    while let Some(message) = stream.try_recv().await {
        last = Some(message);
    }
    last
}

#[tokio::test]
async fn the_name_of_the_process_is_sent_however_many_settings_a_resource_has() {
    let (mut coordinator, bank) = (Coordinator::start().await, Memory::new("bank-a"));
    bank.script(|script| script.more_settings = 40);
    let _participant = participant(&coordinator, &bank).await;

    let settings = coordinator.accept().await.1.resources.remove(0).settings;
    assert_eq!((settings.len(), &settings["process"]), (32, &pactum_guards::process::name()));
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_is_stopped_or_dropped_says_last_that_it_leaves() {
    let world = World::simulated().await;
    assert_eq!(tokio::join!(world.participant.stop(), last_message(world.stream)).1, LEAVING);

    let world = World::simulated().await;
    drop(world.participant);
    assert_eq!(last_message(world.stream).await, LEAVING);
}

#[tokio::test(start_paused = true)]
async fn a_stop_between_hello_and_welcome_is_told_too() {
    let mut coordinator = Coordinator::simulated();
    let builder = coordinator.participant();
    let participant = builder.resource(Memory::new("bank-a")).start().await.unwrap();
    let (stream, _) = coordinator.accept().await;

    let welcoming = async {
        sleep(SESSION_CLOSE.get() / 2).await;
        stream.welcome(OWNER).await;
        last_message(stream).await
    };
    assert_eq!(tokio::join!(participant.shutdown(), welcoming).1, LEAVING);
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_has_failed_does_not_claim_to_leave() {
    let mut coordinator = Coordinator::simulated();
    let builder = coordinator.participant();
    let failing = Observer::new(|step| panic!("the observer fails at {step:?}"));
    let participant = builder.resource(Memory::new("bank-a")).observer(failing).start().await.unwrap();

    assert_eq!(last_message(coordinator.welcome(OWNER).await).await, None);
    assert!(participant.failure().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_no_longer_passes_its_check_is_reported_until_it_does() {
    let World { mut coordinator, mut stream, bank, participant: _participant } = World::simulated().await;
    bank.script(|script| script.check_fails = true);
    sleep(PROBE_TRUSTED.get()).await;
    // The first question starts the probes, and does not wait for one.
    coordinator.problems(&mut stream, "bank-a").await;
    sleep(PROBE_TRUSTED.get()).await;

    for _ in 0..2 {
        let problem = coordinator.problems(&mut stream, "bank-a").await.pop().unwrap();
        assert_eq!(problem.text, "bank-a cannot take part: the store is locked: unlock it");
        assert_eq!(problem.kind, i32::from(v1::ReportKind::Database));
        assert_eq!(problem.concern(), v1::Concern::Critical);
    }

    bank.script(|script| script.check_fails = false);
    sleep(2 * RECHECK_INTERVAL.get()).await;
    // These are the reports from before the cure.
    coordinator.problems(&mut stream, "bank-a").await;
    assert_eq!(coordinator.problems(&mut stream, "bank-a").await, []);
}
