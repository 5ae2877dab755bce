//! The later write to a file wins, with a real coordinator.

use pactum::resource::BranchContext;
use pactum::{BranchId, CommitOrder, Pactum, Participant, Resource as _};
use pactum_coordinator::{Config, Coordinator, Listeners, open_log};
use pactum_examples::full_resource::{FileResource, Publication};

const VERSIONS: [&str; 4] = ["notes", "draft", "proof", "final"];

#[tokio::test]
async fn the_later_write_wins_in_one_branch_and_in_several() {
    let place = tempfile::tempdir().unwrap();
    let any_port = ([127, 0, 0, 1], 0).into();
    let config = Config { listen: any_port, admin_listen: any_port, ..Config::default() };
    let log = open_log(&format!("sqlite:{}", place.path().join("decisions.db").display())).await.unwrap();
    let coordinator = Coordinator::start(Listeners::bind(&config).await.unwrap(), log, config).unwrap();
    coordinator.ready().await;
    let pactum = Pactum::connect_strict(coordinator.public_url()).await.unwrap();
    let files = FileResource::open("files", &place.path().join("files"), 64).unwrap();
    let participant = Participant::builder_strict([coordinator.public_url()])
        .resource(files.clone())
        .start()
        .await
        .unwrap();
    participant.attached().await;
    let enlister = participant.enlister();

    for order in [CommitOrder::Unlimited, CommitOrder::Bounded, CommitOrder::None] {
        let [begun, apart] = ["begun", "enlisted"].map(|way| format!("{way}.{}", order.name()));
        let tx = pactum.begin().commit_order(order).await.unwrap();
        for (version, number) in VERSIONS.into_iter().zip([3, 1, 4, 2]) {
            files.publish(tx.context(), &begun, version.as_bytes()).await.unwrap();

            // A resource may also take a branch for each write.
            let id = BranchId::new(number);
            let name = enlister.prepared_name(tx.id(), id).unwrap();
            let branch = BranchContext { name, deadline: tx.context().deadline() };
            files.hold(&branch, Publication::new(&apart, version.as_bytes()).unwrap());
            enlister.enlist(tx.context(), files.name(), id).await.unwrap();
        }
        assert_eq!(tx.context().enlisted().len(), 1 + VERSIONS.len());
        tx.commit().await.unwrap();
        // On a slow disk, the answer comes before the last commit.
        while files.promises().unwrap() > 0 {
            tokio::task::yield_now().await;
        }
        for name in [begun, apart] {
            assert_eq!(files.published(&name).unwrap().unwrap(), b"final", "{name}");
        }
    }
}
