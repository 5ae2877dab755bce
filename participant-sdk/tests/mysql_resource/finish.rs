//! How prepared branches end, and what is believed of those that are gone.

use pactum::resource::BeginOptions;
use pactum::{MysqlResource, Resource as _};
use pactum_core::outcome::BranchOutcome;
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::proxy::Direction;
use pactum_test_kit::{Cut, Proxy, Sql as _, assert_fails};

use crate::mysql_resource::bank::{
    ABORTED, Bank, COMMITTED, LOST, MARIADB, pool, resource, server, until, write, yes,
};

/// Resets a session, as poolers do before the next client.
const COM_RESET_CONNECTION: &[u8] = &[1, 0, 0, 0, 0x1f];

/// A bank on MariaDB, and a resource whose connections lead to that bank through a proxy.
async fn behind_proxy() -> (Bank, Proxy, MysqlResource) {
    // The answers to the orders of these tests end with an OK packet without the flag for more results.
    let ends_answer =
        |answer: &[u8]| matches!(answer, [.., 7, 0, 0, _, 0, _, _, status, _, _, _] if status & 8 == 0);
    let proxy = Proxy::start(server(MARIADB).port()).await.with_answer_end(ends_answer);
    let bank = Bank::open(MARIADB).await;
    let resource = resource(&format!("{}?ssl-mode=DISABLED", proxy.url(&bank.url)));
    (bank, proxy, resource)
}

/// [M2] Shortly after the owner of a branch has disconnected, MariaDB can answer OK to `XA COMMIT` from another session
/// and commit nothing. This happened more often when the owner had many prepared statements.
#[tokio::test]
async fn a_branch_whose_process_has_just_ended_is_committed_in_truth() {
    for (kind, bank) in Bank::of_each_kind().await {
        for entry in 0..20 {
            let process = MysqlResource::new("bank", pool(&bank.url, 1)).unwrap();
            let (branch, mut work) = bank.work_on(&process, BeginOptions::new()).await;
            for number in 0..100 {
                let sql = sqlx::AssertSqlSafe(format!("SELECT {number}"));
                sqlx::query(sql).execute(&mut *work).await.unwrap();
            }
            write(&mut work, entry).await;
            work.enlist().await.unwrap();
            let evidence = yes(process.prepare(&branch, None).await);
            drop(process);
            let next = bank.restarted();
            let committed = async || next.commit(&branch, &evidence, None).await.ok();
            let outcome = until("the branch can be committed", committed).await;
            assert_eq!(Ok(outcome), COMMITTED, "{kind}: {entry}");
            assert!(bank.sees(entry).await, "{kind}: {entry}");
        }
    }
}

/// [M2] MariaDB answers OK every time, and commits nothing, if the owner's session was reset.
#[tokio::test]
async fn a_branch_whose_session_was_reset_is_not_taken_for_committed() {
    let (bank, proxy, process) = behind_proxy().await;
    let (branch, evidence) = bank.prepared_on(&process, 1).await;
    proxy.inject(COM_RESET_CONNECTION);
    let other = bank.restarted();
    // The session is still connected.
    assert_fails(other.commit(&branch, &evidence, None).await, "still belongs to the session");
    assert!(!bank.sees(1).await);
    // The owner gives its session up, and then the branch can be ended.
    let committed = async || process.commit(&branch, &evidence, Some(&evidence)).await.ok();
    assert_eq!(Ok(until("the branch can be committed", committed).await), COMMITTED);
    assert!(bank.sees(1).await);
}

/// [C4, D3, D8, M6] `XA COMMIT` of a missing branch answers the same, however it ended.
/// MariaDB renews its list of transactions only while nobody reads it.
#[tokio::test]
async fn a_branch_is_ended_while_others_watch_it() {
    let (_server, bank) = Bank::on_own_server(MARIADB, &[]).await;
    let (branch, evidence) = bank.abandoned(1).await;
    let watch = async || {
        let watcher = bank.restarted();
        loop {
            watcher.prepared_branches().await.unwrap();
        }
    };
    let process = bank.restarted();
    tokio::select! {
        ended = until("the commit", async || process.commit(&branch, &evidence, None).await.ok()) => {
            assert_eq!(Ok(ended), COMMITTED);
        }
        _ = async { tokio::join!(watch(), watch()) } => unreachable!(),
    }
    assert!(bank.sees(1).await);
}

#[tokio::test]
async fn a_branch_that_was_ended_by_hand_is_told_by_its_marker() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) = Bank::on_own_server(kind, &[]).await;
        for (entry, end, outcome) in [(1, "COMMIT", COMMITTED), (2, "ROLLBACK", LOST)] {
            let (branch, evidence) = bank.abandoned(entry).await;
            bank.by_hand(end, &branch).await;
            let found = bank.resource.commit(&branch, &evidence, Some(&evidence)).await;
            assert_eq!(found, outcome, "{kind}: {end}");
            assert_eq!(bank.restarted().commit(&branch, &evidence, None).await, outcome, "{kind}: {end}");
        }
    }
}

/// [D2]
#[tokio::test]
async fn a_commit_or_abort_whose_answer_was_lost_is_told_by_the_marker() {
    let (bank, proxy, process) = behind_proxy().await;
    for (entry, lost) in [(1, "XA COMMIT"), (2, "XA ROLLBACK")] {
        let (branch, evidence) = bank.prepared_on(&process, entry).await;
        proxy.arm(Cut::Answer, lost);
        let ended = async || {
            let prepared = Some(&evidence);
            match entry {
                1 => process.commit(&branch, &evidence, prepared).await.ok(),
                _ => process.abort(&branch, prepared).await.ok(),
            }
        };
        let outcome = until("the branch ends", ended).await;
        assert!(proxy.has_lost_an_answer());
        let expected = if entry == 1 { BranchOutcome::Committed } else { BranchOutcome::Aborted };
        assert_eq!(outcome, expected);
        assert_eq!(bank.sees(entry).await, entry == 1);
    }
}

/// [D1]
#[tokio::test]
async fn a_prepare_whose_answer_was_lost_votes_no_and_is_rolled_back() {
    let (bank, proxy, process) = behind_proxy().await;
    let branch = bank.worked_on(&process, 1).await;
    proxy.arm(Cut::Answer, "XA PREPARE");
    let vote = process.prepare(&branch, None).await;
    assert!(proxy.has_lost_an_answer() && vote.is_err(), "{vote:?}");
    assert_eq!(bank.restarted().recover(&bank.cluster).await.unwrap(), []);
    // Its locks are gone.
    bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
}

/// [C2, D9, M1] With its locks.
#[tokio::test]
async fn a_prepared_branch_survives_the_death_of_its_server() {
    for kind in MysqlKind::under_test() {
        let (server, bank) = Bank::on_own_server(kind, &[]).await;
        let (committed, evidence) = bank.prepared(1).await;
        let (aborted, _) = bank.prepared(2).await;
        server.kill().unwrap();
        server.restart().unwrap();
        let next = bank.restarted();
        let listed = next.recover(&bank.cluster).await.unwrap();
        assert_eq!(listed.len(), 2, "{kind}: {listed:?}");
        let mut session = bank.outside.acquire().await.unwrap();
        let locked = "SET SESSION innodb_lock_wait_timeout = 1; UPDATE ledger SET amount = 2 WHERE entry = 1";
        let error = session.try_run(locked).await.unwrap_err();
        assert!(error.to_string().contains("Lock wait timeout"), "{kind}: {error}");
        assert_eq!(next.commit(&committed, &evidence, None).await, COMMITTED, "{kind}");
        assert_eq!(next.abort(&aborted, None).await, ABORTED, "{kind}");
        assert_eq!((bank.sees(1).await, bank.sees(2).await), (true, false), "{kind}");
    }
}

/// [D4] Somebody is committing it by hand and waits for the end of a backup. The branch is neither listed nor ended.
#[tokio::test]
async fn a_branch_that_another_session_is_ending_has_no_outcome_yet() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) = Bank::on_own_server(kind, &[]).await;
        let (branch, evidence) = bank.abandoned(1).await;
        let mut backup = bank.outside.acquire().await.unwrap();
        backup.run("FLUSH TABLES WITH READ LOCK").await;
        let by_hand = bank.by_hand("COMMIT", &branch);
        let ending = async {
            let next = bank.restarted();
            bank.executes("XA COMMIT").await;
            let answer = next.commit(&branch, &evidence, None).await;
            assert!(answer.is_err(), "{kind}: {answer:?}");
            backup.run("UNLOCK TABLES").await;
            let committed = async || next.commit(&branch, &evidence, None).await.ok();
            assert_eq!(Ok(until("the branch is committed", committed).await), COMMITTED, "{kind}");
        };
        futures::join!(by_hand, ending);
        assert!(bank.sees(1).await, "{kind}");
    }
}

/// [M2] No test can make MariaDB give its false OK, so a proxy replaces the order with a statement that does nothing.
#[tokio::test]
async fn an_ok_that_has_ended_nothing_raises_the_alarm() {
    let replace_order = |direction, chunk: &mut Vec<u8>| {
        let is_order = |text: &[u8]| text.starts_with(b"XA COMMIT") || text.starts_with(b"XA ROLLBACK");
        if direction == Direction::Up
            && let Some(start) = (0..chunk.len()).find(|&start| is_order(&chunk[start..]))
        {
            let order = chunk[start..].split_mut(|&byte| byte == b';').next().unwrap();
            order.fill(b' ');
            order[..4].copy_from_slice(b"DO 0");
        }
    };
    let proxy = Proxy::inspecting(server(MARIADB).port(), move || replace_order).await;
    let bank = Bank::open(MARIADB).await;
    let deceived = resource(&format!("{}?ssl-mode=DISABLED", proxy.url(&bank.url)));
    for (entry, commits, outcome) in [(1, true, COMMITTED), (2, false, ABORTED)] {
        let (branch, evidence) = bank.abandoned(entry).await;
        let end = async |process: &MysqlResource| {
            if commits {
                process.commit(&branch, &evidence, None).await
            } else {
                process.abort(&branch, None).await
            }
        };
        let sent = async || {
            let refused = end(&deceived).await.unwrap_err().to_string();
            (!refused.contains("still belongs")).then_some(refused)
        };
        let refused = until("the order is sent", sent).await;
        assert!(refused.contains("MariaDB answered OK and did not end"), "{refused}");
        assert!(!bank.sees(entry).await);

        let next = bank.restarted();
        assert_eq!(Ok(until("the branch ends", async || end(&next).await.ok()).await), outcome);
        assert_eq!(bank.sees(entry).await, commits);
    }
}

/// A locked marker after an OK calls for a restart of MariaDB. An order that waits for a backup has the same error number.
#[tokio::test]
async fn an_order_that_waits_for_a_backup_raises_no_alarm() {
    let (_server, bank) = Bank::on_own_server(MysqlKind::MariaDb, &[]).await;
    let (branch, evidence) = bank.abandoned(1).await;
    let mut backup = bank.outside.acquire().await.unwrap();
    backup.run("FLUSH TABLES WITH READ LOCK").await;
    let next = bank.restarted();
    let sent = async || {
        let refused = next.commit(&branch, &evidence, None).await.unwrap_err().to_string();
        (!refused.contains("still belongs")).then_some(refused)
    };
    let refused = until("the order is sent", sent).await;
    assert!(refused.contains("Lock wait timeout"), "{refused}");

    backup.run("UNLOCK TABLES").await;
    assert_eq!(next.commit(&branch, &evidence, None).await, COMMITTED);
}

/// [D3, H6] Two databases under one name, or an address that leads to the old primary.
#[tokio::test]
async fn an_order_at_another_database_than_the_branchs_is_never_acknowledged() {
    for kind in MysqlKind::under_test() {
        let (bank, other) = (Bank::open(kind).await, Bank::open(kind).await);
        let (branch, evidence) = bank.prepared(1).await;
        let refused = other.resource.commit(&branch, &evidence, None).await.unwrap_err().to_string();
        assert!(refused.contains("another database"), "{kind}: {refused}");
        // Only a person can know that it has replaced the other.
        let named = refused.split('"').nth(1).expect("the message names the setting's value");
        let replacing = other.restarted().replaces(named);
        assert_eq!(replacing.commit(&branch, &evidence, None).await, LOST, "{kind}");
        assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED, "{kind}");
    }
}

/// `XA RECOVER` lists the branches of all databases and programs.
#[tokio::test]
async fn the_branches_of_other_databases_and_programs_are_not_listed() {
    for kind in MysqlKind::under_test() {
        let (bank, other) = (Bank::open(kind).await, Bank::open(kind).await);
        let (branch, _) = other.prepared(1).await;
        bank.run("XA START 'pactum', 'pactum:test:1', 1; INSERT INTO ledger (entry) VALUES (5)").await;
        assert!(bank.resource.recover(&bank.cluster).await.unwrap().is_empty(), "{kind}");
        other.resource.abort(&branch, None).await.unwrap();
    }
}

/// [C11] The call that prepared it may have voted no afterwards.
#[tokio::test]
async fn a_branch_that_is_found_prepared_votes_no_and_follows_the_decision() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, evidence) = bank.prepared(1).await;
        for process in [&bank.resource, &bank.restarted()] {
            process.prepare(&branch, None).await.unwrap_err();
        }
        assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED, "{kind}");
        assert!(bank.sees(1).await, "{kind}");
    }
}
