//! Attaching to a coordinator, and attaching again.

use pactum::Participant;
use pactum::participant::{SessionState, StartError};
use pactum_core::id::Cluster;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as ToParticipant;
use pactum_proto::v1::participant_message::Message as FromParticipant;
use pactum_test_kit::assert_fails;

use crate::participant::coordinator::Coordinator;
use crate::participant::memory::Memory;
use crate::participant::{OWNER, World, participant};

#[tokio::test]
async fn a_participant_says_first_who_it_is() {
    let bank = Memory::new("bank-a");
    let mut coordinator = Coordinator::start().await;
    let participant = participant(&coordinator, &bank).await;
    assert_eq!(participant.cluster(), None);
    let (stream, hello) = coordinator.accept().await;
    assert_eq!(hello.instance, participant.instance().as_uuid().as_bytes());
    let bank = v1::Registration {
        resource: "bank-a".into(),
        identity: "memory of bank-a".into(),
        settings: [
            ("server_version".into(), "1".into()),
            ("commits".into(), "oldest-first".into()),
            ("process".into(), pactum_guards::process::name()),
        ]
        .into(),
        ..v1::Registration::default()
    };
    assert_eq!(hello.resources, [bank]);
    stream.welcome(OWNER).await;
    participant.attached().await;
    assert_eq!(participant.cluster(), Some(Cluster::new("c1").unwrap()));
    assert_eq!(participant.sessions()[0].address, coordinator.address);
}

#[tokio::test]
async fn a_lost_stream_is_opened_again_by_the_same_instance() {
    let mut world = World::start().await;
    for _ in 0..3 {
        drop(world.stream);
        let (stream, hello) = world.coordinator.accept().await;
        assert_eq!(hello.instance, world.participant.instance().as_uuid().as_bytes());
        stream.welcome(OWNER).await;
        world.stream = stream;
    }
}

/// Each kind of message, with no fields set. A new kind must be added here to compile.
fn empty_messages() -> Vec<ToParticipant> {
    use ToParticipant as To;
    let all = vec![
        To::Welcome(v1::Welcome::default()),
        To::EnlistAnswer(v1::EnlistAnswer::default()),
        To::Prepare(v1::Prepare::default()),
        To::Commit(v1::Commit::default()),
        To::Abort(v1::Abort::default()),
        To::Settle(v1::Settle::default()),
        To::InquiryAnswer(v1::InquiryAnswer::default()),
        To::Examine(v1::Examine::default()),
        To::Overrule(v1::Overrule::default()),
        To::Refused(v1::Refused::default()),
        To::SetDraining(v1::SetDraining::default()),
    ];
    for message in &all {
        match message {
            To::Welcome(_)
            | To::EnlistAnswer(_)
            | To::Prepare(_)
            | To::Commit(_)
            | To::Abort(_)
            | To::Settle(_)
            | To::InquiryAnswer(_)
            | To::Examine(_)
            | To::Overrule(_)
            | To::Refused(_)
            | To::SetDraining(_) => {}
        }
    }
    all
}

/// `pactum/v1/types.proto` has this rule.
#[tokio::test]
async fn a_message_that_cannot_be_taken_is_passed_over_and_the_stream_lives() {
    let mut world = World::start().await;
    world.stream.send_unknown().await;
    world.stream.send(empty_messages()).await;
    // The last message is valid even without fields, and is answered.
    while !matches!(world.stream.recv().await, FromParticipant::Draining(_)) {}
    world.prepared().await;
}

#[tokio::test]
async fn a_coordinator_of_another_cluster_is_not_served() {
    let mut world = World::start().await;
    drop(world.stream);
    let (mut stream, _) = world.coordinator.accept().await;
    stream.welcome_to("c2", OWNER).await;
    while stream.try_recv().await.is_some() {}
    let _next = world.coordinator.accept().await;
    let SessionState::Detached { problem } = &world.participant.sessions()[0].state else {
        panic!("it is attached to")
    };
    assert!(problem.contains("cluster c2"), "{problem}");
}

#[tokio::test]
async fn a_resource_that_fails_its_check_is_left_out_until_it_passes() {
    let (bank, shop) = (Memory::new("bank-a"), Memory::new("shop"));
    let mut coordinator = Coordinator::start().await;
    let _participant = coordinator.participant().resource(bank).resource(shop.clone()).start().await.unwrap();
    let (stream, hello) = coordinator.accept().await;
    assert_eq!(hello.resources.len(), 2);
    stream.welcome(OWNER).await;
    shop.script(|script| script.check_fails = true);
    drop(stream);
    let (stream, hello) = coordinator.accept().await;
    assert_eq!(hello.resources.iter().map(|found| &*found.resource).collect::<Vec<_>>(), ["bank-a"]);
    stream.welcome(OWNER).await;
    shop.script(|script| script.check_fails = false);
    let (stream, hello) = coordinator.accept().await;
    assert_eq!(hello.resources.len(), 2);
    stream.welcome(OWNER).await;
}

#[tokio::test]
async fn a_start_that_cannot_work_is_refused_with_the_reason() {
    let bank = || Memory::new("bank-a");
    let address = "http://127.0.0.1:1";
    let none: [&str; 0] = [];
    let no_address = Participant::builder_strict(none).resource(bank()).start().await;
    assert!(matches!(no_address, Err(StartError::Addresses { .. })), "{no_address:?}");
    let bad_address = Participant::builder_strict(["nowhere"]).resource(bank()).start().await;
    assert!(matches!(bad_address, Err(StartError::Address(_))), "{bad_address:?}");
    let no_resource = Participant::builder_strict([address]).start().await;
    assert!(matches!(no_resource, Err(StartError::Resources)), "{no_resource:?}");
    let twice = Participant::builder_strict([address]).resource(bank()).resource(bank()).start().await;
    assert!(matches!(twice, Err(StartError::ResourceTwice { .. })), "{twice:?}");
    let locked = bank();
    locked.script(|script| script.check_fails = true);
    assert_fails(Participant::builder_strict([address]).resource(locked).start().await, "unlock it");
}
