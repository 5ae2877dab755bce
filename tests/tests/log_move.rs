//! A log that is moved from a SQLite file to PostgreSQL. The command's tests have the interruptions.

use std::path::Path;

use pactum_coordinator::decision_log::postgres::PostgresLogOptions;
use pactum_coordinator::decision_log::relocation::{Moved, move_to_postgres};
use pactum_coordinator::decision_log::{
    AuditKind, AuditPage, DecisionLog, FinishUpdate, HeuristicRecord, ListPage, StoredState, UndecidedRecord,
    audit,
};
use pactum_coordinator::open_log;
use pactum_core::id::Incarnation;
use pactum_core::outcome::{Details, HeuristicOutcome, ProposalResult};
use pactum_log_contract::{abort, beginning, branch, commit, end, gid};
use pactum_tests::bank::Entry;
use pactum_tests::cluster::new_log;
use pactum_tests::history::fresh_key;
use pactum_tests::process::{At, ask_service, service};

use crate::embedded::{Databases, crash};

async fn moved(file: &Path, to: &str) -> Moved {
    move_to_postgres(file, PostgresLogOptions::from_url(to).unwrap(), "ada").await.unwrap()
}

fn url(file: &Path) -> String {
    format!("sqlite:{}", file.display())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn branches_that_are_prepared_during_a_move_end_without_an_operator() {
    let cases = [("decision-durable", true), ("vote-received", false)].map(async |(step, commits)| {
        let (databases, folder) = (Databases::create().await, tempfile::tempdir().unwrap());
        let file = folder.path().join("log.db");
        let key = crash(&url(&file), &databases, "1", At::Kill(step, 1)).await;
        assert!(databases.prepared().await > 0, "{step}");

        assert!(!moved(&file, databases.log()).await.in_doubt);
        let again = service(databases.log(), databases.urls(), None).await;
        assert_eq!(databases.settled(&key).await, commits, "{step}");
        let next = fresh_key();
        ask_service(&again, &Entry::new(&next, "1", 1)).await.unwrap();
        assert!(databases.settled(&next).await);
    });
    futures::future::join_all(cases).await;
}

/// More than fit into one page of the move.
const COMMITS: u64 = 3000;

/// Leaves rows of every kind. Returns the owner of the transactions, which has ended.
async fn fill(log: &dyn DecisionLog) -> Incarnation {
    let own = log.start_incarnation("here").await.unwrap();
    let mut proposals: Vec<_> = (1..=COMMITS).map(|number| commit(own, gid(number), number)).collect();
    proposals.push(abort(own, gid(COMMITS + 1)));
    let results = log.open_writer().await.unwrap().write(own, &proposals).await;
    assert!(results.iter().all(|result| *result == ProposalResult::Won));
    let id = proposals[5].record.id;
    let update =
        FinishUpdate { mark: Some((own, COMMITS - 2)), add_stragglers: vec![id], ..FinishUpdate::default() };
    log.record_finished(&update).await.unwrap();
    assert_eq!(log.raise_floor(gid(3)).await.unwrap(), gid(3));
    let by_hand = |number| HeuristicRecord { id, branch: branch(number), outcome: HeuristicOutcome::Aborted };
    log.record_heuristics(&[by_hand(1), by_hand(2)]).await.unwrap();
    let id = abort(own, gid(COMMITS + 2)).record.id;
    let age = std::time::Duration::from_secs(1);
    let undecided = UndecidedRecord { id, branches: vec![branch(1)], details: Details::default(), age };
    log.record_undecided(&[undecided], &[]).await.unwrap();
    let begun = log.append_audit(&beginning(Some(own), "\"Zoë's\" \\u0000 \n\u{1} 🦀")).await.unwrap();
    log.append_audit(&end(&begun, AuditKind::Done)).await.unwrap();
    log.append_audit(&beginning(Some(own), "without an end")).await.unwrap();
    log.end_incarnation(own).await.unwrap();
    own
}

/// All that a log tells, but for ages and the audit.
async fn content(log: &dyn DecisionLog, own: Incarnation) -> Vec<String> {
    let status = log.status().await.unwrap();
    let mut all = vec![
        format!(
            "{:?}",
            (status.cluster, status.floor, status.switches, status.absent_doubted, status.incarnations)
        ),
        format!("{:?}", log.unrecovered_incarnations().await.unwrap()),
        format!("{:?}", log.list_heuristics(None, 10).await.unwrap()),
        format!("{:?}", log.unended_audits().await.unwrap()),
    ];
    let mut after = None;
    while let Some(next) = log.unfinished_commits(own, after, 1).await.unwrap().pop() {
        after = Some(next.number);
        all.push(format!("{next:?}"));
    }
    all.extend(status.events.iter().map(|event| format!("{:?}", (event.at, event.kind, &event.detail))));
    let listed = log.list(&ListPage { limit: 10_000, ..ListPage::default() }).await.unwrap();
    all.extend(listed.iter().map(|stored| match &stored.state {
        StoredState::Decided { .. } => format!("{stored:?}"),
        StoredState::Undecided { record, .. } => format!("{:?}", (record.id, &record.branches)),
    }));
    all
}

#[tokio::test]
async fn a_moved_log_tells_what_its_file_told() {
    let folder = tempfile::tempdir().unwrap();
    let (file, to) = (folder.path().join("log.db"), new_log());
    let old = open_log(&url(&file)).await.unwrap();
    let own = fill(&*old).await;
    let doubted = old.start_incarnation("there").await.unwrap();
    old.doubt_all("restored").await.unwrap();
    let (before, chain) = (content(&*old, own).await, old.audit(AuditPage::After(0), 10).await.unwrap());
    assert!(before.len() > 2900, "{}", before.len());
    drop(old);

    assert!(moved(&file, &to).await.in_doubt);
    let new = open_log(&to).await.unwrap();
    let after = content(&*new, own).await;
    assert_eq!(after.len(), before.len());
    for (after, before) in after.iter().zip(&before) {
        assert_eq!(after, before);
    }
    let longer = new.audit(AuditPage::After(0), 10).await.unwrap();
    assert_eq!((&longer[..3], longer.len(), &*longer[4].draft.who), (&chain[..], 5, "ada"));
    audit::verify(longer.iter(), None).unwrap();
    let closing = [abort(doubted, gid(COMMITS + 3)), abort(own, gid(2))];
    let results = new.open_writer().await.unwrap().write(own, &closing).await;
    assert_eq!(results, [ProposalResult::Doubted, ProposalResult::Forgotten]);
}

/// The original may have decided more than its copy knows.
#[tokio::test]
async fn a_copy_of_the_file_arrives_in_doubt() {
    let (folder, to) = (tempfile::tempdir().unwrap(), new_log());
    let [original, copy] = ["original", "copy"].map(|name| folder.path().join(name));
    std::fs::create_dir(&original).unwrap();
    let databases = Databases::create().await;
    service(&url(&original.join("log.db")), databases.urls(), None).await.kill().await;
    std::fs::rename(&original, &copy).unwrap();
    assert!(moved(&copy.join("log.db"), &to).await.in_doubt);
    assert_eq!(open_log(&to).await.unwrap().doubts().await.unwrap().len(), 1);
}
