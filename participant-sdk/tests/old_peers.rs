//! Processes that are older than the commit order keep working, and a warning names them.

use std::sync::Arc;

use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::{Config, Listeners};
use pactum_proto::error::{ErrorCode, call_error};
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::participants_service_client::ParticipantsServiceClient;
use pactum_proto::v1::pipeline_call::Call;
use pactum_proto::{features, v1};
use uuid::Uuid;

use crate::logged::log;
use crate::script::{Coordinator, Greeting, LONG, Reply, branch, committed, welcome};

fn warnings(log: &str) -> Vec<&str> {
    log.lines().filter(|line| line.contains("has no commit order")).collect()
}

#[tokio::test(start_paused = true)]
async fn an_application_names_an_old_coordinator() {
    for (features, expected) in [(Vec::new(), 1), (features::known(), 0)] {
        let (subscriber, written) = log(tracing::Level::WARN);
        let _listening = tracing::subscriber::set_default(subscriber);
        let coordinator = Coordinator::simulated(|_, _| committed());
        let Greeting::Welcome(old) = welcome(Some(coordinator.incarnation), pactum::Gid::NIL) else {
            panic!()
        };
        coordinator.greet(Greeting::Welcome(v1::Welcome { features, ..old }));
        let _pactum = coordinator.application().connect().await.unwrap();
        tokio::time::sleep(LONG).await;
        let written = written();
        assert_eq!(warnings(&written).len(), expected, "{written}");
        assert!(warnings(&written).iter().all(|line| line.contains(&coordinator.address)), "{written}");
    }
}

#[tokio::test]
async fn a_coordinator_names_an_old_gateway() {
    let (subscriber, written) = log(tracing::Level::WARN);
    let _listening = tracing::subscriber::set_default(subscriber);
    let any_port = ([127, 0, 0, 1], 0).into();
    let config = Config { listen: any_port, admin_listen: any_port, ..Config::default() };
    let listeners = Listeners::bind(&config).await.unwrap();
    let coordinator =
        pactum_coordinator::Coordinator::start(listeners, Arc::new(MemoryLog::new()), config).unwrap();
    coordinator.ready().await;
    let mut client = ParticipantsServiceClient::connect(coordinator.public_url()).await.unwrap();
    for version in ["0.1.0", "0.2.0", "0.10.0"] {
        let hello = v1::Hello {
            instance: Uuid::now_v7().as_bytes().to_vec(),
            resources: vec![v1::Registration { resource: format!("bank-{version}"), ..Default::default() }],
            version: format!("pactum-rust/{version}"),
            ..Default::default()
        };
        let messages = vec![v1::ParticipantMessage { message: Some(Message::Hello(hello)) }];
        let attached = client.attach(tokio_stream::once(v1::AttachRequest { messages })).await;
        let mut answers = attached.unwrap().into_inner();
        while answers.message().await.unwrap().is_some() {}
    }
    coordinator.kill();
    let written = written();
    let [warning] = warnings(&written)[..] else { panic!("{written}") };
    assert!(warning.contains("bank-0.1.0") && warning.contains("127.0.0.1:"), "{warning}");
}

#[tokio::test]
async fn sixteen_labels_commit_whatever_words_an_old_coordinator_refuses_the_order_with() {
    let coordinator = Coordinator::start(|_, call| {
        let Call::Commit(commit) = call else { panic!("{call:?}") };
        if commit.details.as_ref().unwrap().labels.len() > 16 {
            return Reply::Error(call_error(ErrorCode::InvalidArgument, "too many", None));
        }
        committed()
    })
    .await;
    let pactum = coordinator.application().connect_timeout(LONG).connect().await.unwrap();
    let begin = (0..16).fold(pactum.begin(), |begin, number| begin.label(format!("label{number}"), number));
    let transaction = begin.await.unwrap();
    transaction.context().record_enlisted(branch(1));
    assert!(transaction.commit().await.unwrap().is_committed());
}
