//! Opens what versions 0.4.0 and 0.5.0 left in a store and its log. `tests/compat/README.md` describes the samples, which the
//! Python SDK reads too.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use pactum::resource::Evidence;
use pactum::testing::branch_context;
use pactum::{Pactum, Resource as _, StoreResource, TransactionId};

use super::is_finished;
use super::memory::{Fault, Memory};
use crate::common::HAZARD;
use crate::postgres_resource::bank::until;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat/0.4.0/store");
const LABEL: &str = "pactum_store_01a2d36ffad7702f8f55e2075e322175";
const INCARNATION: &str = "01a2d36f-f2ec-703d-a701-e54733b5adc4";

/// The transaction whose branch is still prepared.
const LAMP: &str = "01a2d36f-fd2f-748e-afea-e22a1649ab6a";

/// The transaction whose branch is gone. It finishes only if the evidence in the log names the store's label.
const DESK: &str = "01a2d36f-fd2f-7afc-bf37-920458991701";

/// Copies the log to a new folder, because opening a log writes to it.
fn copy_log() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("store-{}", uuid::Uuid::now_v7()));
    fs::create_dir_all(&folder).unwrap();
    for name in ["log.db", "log.db.generation"] {
        fs::copy(Path::new(SAMPLE).join(name), folder.join(name)).unwrap();
    }
    folder
}

#[tokio::test]
async fn a_store_keeps_its_label_and_finishes_its_commits() {
    let disk = Arc::default();
    let memory = Memory::open(&disk, Fault::None);
    for id in fs::read_to_string(Path::new(SAMPLE).join("ids.txt")).unwrap().lines() {
        let changes = if id == LABEL { Vec::new() } else { vec![("lamp".to_owned(), 2)] };
        memory.disk().saved.insert(id.to_owned(), changes);
    }

    let unattached = StoreResource::new("shelf", Memory::open(&disk, Fault::None)).unwrap();
    let prepared = unattached.recover(&"0e3529e33cff".parse().unwrap()).await.unwrap();
    assert_eq!(prepared.iter().map(|branch| branch.name.id.gid.to_string()).collect::<Vec<_>>(), [LAMP]);

    let folder = copy_log();
    let pactum =
        Pactum::embedded_strict(format!("sqlite:{}", folder.join("log.db").display())).await.unwrap();
    let shelf = pactum.store("shelf", memory).await.unwrap();
    assert_eq!(shelf.check().await.unwrap().identity, LABEL);

    until("the commit", async || shelf.store().read("lamp") == [2]).await;
    for gid in [LAMP, DESK] {
        let id = TransactionId { incarnation: INCARNATION.parse().unwrap(), gid: gid.parse().unwrap() };
        until(gid, async || is_finished(&pactum, id).await).await;
    }
    assert_eq!(shelf.store().disk().saved.keys().collect::<Vec<_>>(), [LABEL, "pactum_store_shelf_owner"]);

    pactum.shutdown().await;
    fs::remove_dir_all(folder).unwrap();
}

#[tokio::test]
async fn a_store_of_0_5_0_keeps_its_name_and_an_operators_rollback() {
    let (ids, disk) = (include_str!("../../../tests/compat/0.5.0/store-ids.txt"), Arc::default());
    let open = |name| StoreResource::new(name, Memory::open(&disk, Fault::None)).unwrap();
    let shelf = open("shelf");
    shelf.store().disk().saved.extend(ids.lines().map(|id| (id.to_owned(), Vec::new())));

    let refused = open("archive").check().await.unwrap_err().to_string();
    assert!(refused.contains("the same place as the store shelf"), "{refused}");
    let vote = Evidence::new("store", "pactum_store_01a2e5c7a2dc72a09d604d546bb03ada");
    assert_eq!(shelf.check().await.unwrap().identity, *vote.anchor);

    let mut branch = branch_context(&"0e3529e33cff".parse().unwrap(), Duration::ZERO);
    (branch.name.id.gid, branch.name.branch) = (LAMP.parse().unwrap(), "b23e83373e1ffb2a".parse().unwrap());
    assert_eq!(shelf.commit(&branch, &vote, None).await, HAZARD);
}
