//! Transactions with a single branch, and the markers that hold their outcome.

use std::time::Duration;

use pactum::Resource as _;
use pactum::resource::{BeginOptions, BranchPresence, BranchQuestion, RegisterAnswer};

use crate::mysql_resource::bank::{Bank, COMMITTED, HAZARD, write};
use crate::postgres_resource::bank::until;

/// [H5] Whoever asks while the branch is about to commit waits for it, or is told that it is not known yet.
#[tokio::test]
async fn racing_askers_and_committers_agree() {
    for (kind, bank) in Bank::of_each_kind().await {
        for entry in 0..20 {
            let branch = bank.worked(entry).await;
            let other = bank.restarted();
            let (committed, asked) =
                futures::join!(bank.resource.commit_one_phase(&branch, None), other.settle(&branch));
            let last = bank.restarted().settle(&branch).await;
            let is_committed = last == RegisterAnswer::Committed;
            assert!(is_committed || matches!(last, RegisterAnswer::Aborted(_)), "{kind}: {last:?}");
            for answer in [committed, asked] {
                let agrees = match answer {
                    RegisterAnswer::Committed => is_committed,
                    RegisterAnswer::Aborted(_) => !is_committed,
                    RegisterAnswer::Unknown => true,
                    RegisterAnswer::Forgotten => false,
                };
                assert!(agrees, "{kind}: {answer:?}, then {last:?}");
            }
            assert_eq!(bank.sees(entry).await, is_committed, "{kind}");
        }
    }
}

#[tokio::test]
async fn a_read_only_branch_has_a_register_too() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, work) = bank.work_with(BeginOptions::new().read_only()).await;
        work.enlist().await.unwrap();
        assert_eq!(bank.resource.commit_one_phase(&branch, None).await, RegisterAnswer::Committed, "{kind}");
        assert_eq!(bank.restarted().settle(&branch).await, RegisterAnswer::Committed, "{kind}");
    }
}

/// [E7]
#[tokio::test]
async fn under_the_floor_nothing_is_written_and_the_answer_is_forgotten() {
    for (kind, bank) in Bank::of_each_kind().await {
        let known = bank.worked(1).await;
        assert_eq!(bank.resource.commit_one_phase(&known, None).await, RegisterAnswer::Committed);
        let late = bank.worked(2).await;
        assert_eq!(bank.resource.forget_markers(late.name.id.gid).await, Ok(1), "{kind}");
        assert_eq!(bank.resource.commit_one_phase(&late, None).await, RegisterAnswer::Forgotten, "{kind}");
        assert_eq!(bank.resource.settle(&known).await, RegisterAnswer::Forgotten, "{kind}");
        assert!(bank.sees(1).await && !bank.sees(2).await, "{kind}");
    }
}

#[tokio::test]
async fn a_running_participant_deletes_only_old_markers() {
    pactum_timers::sdk::FORGET_EVERY.set(Duration::from_millis(20));
    for (kind, bank) in Bank::of_each_kind().await {
        let young = bank.worked(1).await;
        assert_eq!(bank.resource.commit_one_phase(&young, None).await, RegisterAnswer::Committed);
        bank.run("INSERT INTO pactum_marker VALUES (x'01', x'01', x'01', 1, 1, 1, '2004-11-03')").await;
        let pactum = pactum::testing::start_strict().await.unwrap().0;
        pactum.attach(bank.restarted()).await.unwrap();
        until("the old marker's end", async || bank.markers().await == 1).await;
        assert_eq!(bank.resource.settle(&young).await, RegisterAnswer::Committed, "{kind}");
    }
}

/// A branch that is still prepared keeps its marker, and does not keep the others.
#[tokio::test]
async fn old_markers_are_deleted_though_a_branch_is_in_doubt() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (doubtful, evidence) = bank.prepared(1000).await;
        for entry in 0..5 {
            let branch = bank.worked(entry).await;
            assert_eq!(bank.resource.commit_one_phase(&branch, None).await, RegisterAnswer::Committed);
        }
        // A transaction's age is counted in whole milliseconds.
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(bank.resource.forget_markers_older_than(Duration::ZERO).await, Ok(5), "{kind}");
        let outcome = bank.resource.commit(&doubtful, &evidence, Some(&evidence)).await;
        assert_eq!(outcome, COMMITTED, "{kind}");
        assert_eq!(bank.resource.forget_markers_older_than(Duration::ZERO).await, Ok(1), "{kind}");
        // Without its marker, a commit is not taken for an abort.
        let question = BranchQuestion::new(doubtful.name.clone(), Some(evidence.clone()));
        let shown = bank.resource.examine(&[question]).await.unwrap();
        assert_eq!(shown[0].presence, BranchPresence::Unknown, "{kind}: {shown:?}");
        assert_eq!(bank.restarted().commit(&doubtful, &evidence, None).await, HAZARD, "{kind}");
        let (_, mut work) = bank.work().await;
        write(&mut work, 7).await;
        work.leave().await;
    }
}
