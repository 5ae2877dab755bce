//! What operators see.

use std::time::Duration;

use pactum::Resource as _;
use pactum::resource::{BranchPresence, BranchQuestion};
use pactum_postgres_server::MysqlKind;

use crate::mysql_resource::bank::{Bank, until};

#[tokio::test]
async fn a_prepared_branch_is_shown_with_its_locks_and_whom_it_keeps_waiting() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) = Bank::on_own_server(kind, &[]).await;
        let (branch, evidence) = bank.prepared(1).await;
        let waiting = async {
            // It waits until the branch has ended.
            bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
        };
        let looking = async {
            let asker = bank.restarted();
            let question = BranchQuestion::new(branch.name.clone(), Some(evidence.clone()));
            let shown = until("the waiting session is shown", async || {
                tokio::time::sleep(Duration::from_millis(150)).await;
                let mut shown = asker.examine(std::slice::from_ref(&question)).await.unwrap();
                shown.pop().filter(|shown| !shown.blocked.is_empty())
            })
            .await;
            assert_eq!(shown.presence, BranchPresence::Prepared, "{kind}: {shown:?}");
            assert!(shown.locks > 0 && shown.blocked[0].user == "pactum", "{kind}: {shown:?}");
            bank.resource.abort(&branch, Some(&evidence)).await.unwrap();
        };
        futures::join!(waiting, looking);
    }
}

#[tokio::test]
async fn branches_of_other_clusters_are_counted_and_named_apart() {
    for (kind, mut bank) in Bank::of_each_kind().await {
        let (first, _) = bank.prepared(1).await;
        let cluster = std::mem::replace(&mut bank.cluster, pactum::Cluster::new("other").unwrap());
        let (second, _) = bank.prepared(2).await;
        let listed = bank.resource.examine_all(&cluster, 10).await.unwrap();
        assert_eq!((listed.findings.len(), &listed.findings[0].name), (1, &first.name), "{kind}");
        assert_eq!((listed.others.len(), listed.others[0].count), (1, 1), "{kind}: {listed:?}");
        for branch in [first, second] {
            bank.resource.abort(&branch, None).await.unwrap();
        }
    }
}
