//! Work in a branch, from begin to the vote.

use std::time::Duration;

use futures::FutureExt as _;
use pactum::resource::{BeginOptions, Prepared};
use pactum::{AbortKind, Cluster, MysqlResource, Resource as _};
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::Sql as _;
use sqlx::{Connection as _, MySqlConnection};

use crate::mysql_resource::bank::{Bank, COMMITTED, MARIADB, no, pool, until, write, yes};

/// A failed statement has no effect, and does not end the branch. What the service handles is its own affair.
#[tokio::test]
async fn the_rest_of_a_branch_commits_after_a_failed_statement_that_was_handled() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        for failing in ["INSERT INTO ledger (entry) VALUES (1)", "SELECT * FROM no_such_table"] {
            work.try_run(failing).await.unwrap_err();
        }
        write(&mut work, 2).await;
        work.enlist().await.unwrap();
        let evidence = yes(bank.resource.prepare(&branch, None).await);
        assert_eq!(bank.resource.commit(&branch, &evidence, Some(&evidence)).await, COMMITTED);
        assert!(bank.sees(1).await && bank.sees(2).await, "{kind}");
    }
}

/// [M11]
#[tokio::test]
async fn a_shared_lock_outlasts_the_prepare_or_its_branch_votes_no() {
    for (kind, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
        let (branch, mut work) = bank.work().await;
        sqlx::query("SELECT entry FROM ledger WHERE entry = 1 LOCK IN SHARE MODE")
            .execute(&mut *work)
            .await
            .unwrap();
        work.enlist().await.unwrap();

        let vote = bank.resource.prepare(&branch, None).await;
        if kind == MysqlKind::MariaDb {
            assert!(vote.unwrap_err().to_string().contains("use FOR UPDATE"));
        } else {
            let mut rival = MySqlConnection::connect(&bank.url).await.unwrap();
            rival.try_run("SELECT entry FROM ledger WHERE entry = 1 FOR UPDATE NOWAIT").await.unwrap_err();
            bank.resource.abort(&branch, Some(&yes(vote))).await.unwrap();
        }
    }
}

/// [C6] The marker would be committed alone, and falsely prove a commit.
#[tokio::test]
async fn a_branch_that_its_user_ended_votes_no_and_has_no_marker() {
    for (kind, bank) in Bank::of_each_kind().await {
        for (entry, end) in [(1, "ROLLBACK"), (2, "COMMIT")] {
            let (branch, mut work) = bank.work().await;
            write(&mut work, entry).await;
            let xid = bank.xid(&branch).await;
            let phase = if end == "COMMIT" { " ONE PHASE" } else { "" };
            let sql = format!("XA END {xid}; XA {end} {xid}{phase}");
            work.run(&sql).await;
            work.enlist().await.unwrap();
            let reason = no(bank.resource.prepare(&branch, None).await);
            assert_eq!(reason.kind, AbortKind::LocalFailure, "{kind}: {reason}");
            assert!(reason.message.contains("ended by its user"), "{kind}: {reason}");
            assert_eq!(bank.markers().await, 0, "{kind}");
            // The session's next transactions are not read-only.
            bank.worked(entry + 10).await;
        }
    }
}

/// The server refuses them, without an implicit commit.
#[tokio::test]
async fn a_branch_cannot_contain_a_commit_or_a_change_of_tables() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        for refused in ["COMMIT", "ROLLBACK", "BEGIN", "CREATE TABLE t (a INT)", "LOCK TABLES ledger WRITE"] {
            let error = work.try_run(refused).await.unwrap_err();
            assert!(error.to_string().contains("XAER_RMFAIL"), "{kind}: {refused}: {error}");
        }
        assert!(!bank.sees(1).await);
        work.enlist().await.unwrap();
        yes(bank.resource.prepare(&branch, None).await);
    }
}

/// A deadlock is the one failure that ends a branch.
#[tokio::test]
async fn a_branch_that_lost_a_deadlock_votes_no() {
    for (kind, bank) in Bank::of_each_kind().await {
        bank.run("INSERT INTO ledger (entry) VALUES (1), (2)").await;
        let branches = [bank.branch(), bank.branch()];
        let [mut one, mut other] = [bank.begin(&branches[0]).await, bank.begin(&branches[1]).await];
        let update = async |work: &mut MySqlConnection, entry: i64| {
            let update = sqlx::query("UPDATE ledger SET amount = amount + 1 WHERE entry = ?").bind(entry);
            update.execute(work).await.map(drop)
        };
        update(&mut one, 1).await.unwrap();
        update(&mut other, 2).await.unwrap();
        let (first, second) = futures::join!(update(&mut one, 2), update(&mut other, 1));
        assert!(first.is_err() != second.is_err(), "{kind}: {first:?}, {second:?}");
        let (loser, branch, winner, won) = if first.is_err() {
            (one, &branches[0], other, &branches[1])
        } else {
            (other, &branches[1], one, &branches[0])
        };
        loser.enlist().await.unwrap();
        winner.enlist().await.unwrap();
        let reason = no(bank.resource.prepare(branch, None).await);
        assert!(matches!(reason.kind, AbortKind::LocalFailure | AbortKind::LockTimeout), "{kind}: {reason}");
        yes(bank.resource.prepare(won, None).await);
    }
}

/// [H12]
#[tokio::test]
async fn a_lock_that_is_not_had_in_time_is_told_as_such() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (held, _) = bank.prepared(1).await;
        let (_, mut work) = bank.work_with(BeginOptions::new().lock_timeout(Duration::from_secs(1))).await;
        let error =
            sqlx::query("INSERT INTO ledger (entry) VALUES (1)").execute(&mut *work).await.unwrap_err();
        let reason = pactum::resource::NoVote::from(error).reason().clone();
        assert_eq!(reason.kind, AbortKind::LockTimeout, "{kind}: {reason}");
        assert!(reason.message.contains("(error 1205)"), "{kind}: {reason}");
        drop(work);
        bank.resource.abort(&held, None).await.unwrap();
    }
}

/// [C9, M4] A prepared branch without changes would be forgotten by MariaDB at a crash.
#[tokio::test]
async fn a_read_only_branch_ends_at_its_vote_and_can_write_nothing() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, mut work) = bank.work_with(BeginOptions::new().read_only()).await;
        assert_eq!(work.value::<String>("SELECT CAST(COUNT(*) AS CHAR) FROM ledger").await, "0");
        sqlx::query("INSERT INTO ledger (entry) VALUES (1)").execute(&mut *work).await.unwrap_err();
        work.enlist().await.unwrap();
        assert_eq!(bank.resource.prepare(&branch, None).await, Ok(Prepared::ReadOnly), "{kind}");
        assert_eq!(bank.resource.recover(&bank.cluster).await.unwrap(), []);
        bank.worked(1).await;
    }
}

/// MySQL cannot prepare a branch that used a temporary table, and MariaDB can.
#[tokio::test]
async fn a_temporary_table_is_refused_where_it_cannot_be_prepared() {
    for (kind, bank) in Bank::of_each_kind().await {
        // One connection, so that the branch finds the table.
        let resource = MysqlResource::new("bank", pool(&bank.url, 1)).unwrap();
        let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
        let created = work.try_run("CREATE TEMPORARY TABLE sums (a INT) ENGINE = InnoDB").await;
        write(&mut work, 1).await;
        work.enlist().await.unwrap();
        let vote = resource.prepare(&branch, None).await;
        match (kind, created) {
            (MysqlKind::MariaDb, _) => drop(yes(vote)),
            (MysqlKind::MySql, Err(_refused)) => drop(yes(vote)),
            (MysqlKind::MySql, Ok(())) => assert!(no(vote).message.contains("temporary"), "{kind}"),
        }
    }
}

/// The sessions go back to the pool, where others use them.
#[tokio::test]
async fn nothing_of_a_branch_reaches_the_next_user_of_its_connection() {
    const STATE: &str = "SELECT CONCAT_WS('|', @@SESSION.sql_mode, @@SESSION.wait_timeout, \
         @@SESSION.innodb_lock_wait_timeout, @@SESSION.lock_wait_timeout, IS_FREE_LOCK('mine'))";
    for (kind, bank) in Bank::of_each_kind().await {
        let pool = pool(&bank.url, 1);
        let resource = MysqlResource::new("bank", pool.clone()).unwrap();
        let before = pool.value::<String>(STATE).await;
        for end in ["commit", "one phase", "abort", "leave", "hang up", "drop"] {
            let (branch, mut work) = bank.work_on(&resource, BeginOptions::new()).await;
            let entry = rand::random::<u32>().into();
            write(&mut work, entry).await;
            work.run("SET SESSION sql_mode = ''; DO GET_LOCK('mine', 0)").await;
            match end {
                "leave" => work.leave().await,
                "hang up" => work.leave().now_or_never().unwrap_or_default(),
                "drop" => drop(work),
                _ => work.enlist().await.unwrap(),
            }
            match end {
                "commit" => {
                    let evidence = yes(resource.prepare(&branch, None).await);
                    resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
                }
                "one phase" => drop(resource.commit_one_phase(&branch, None).await),
                "abort" => drop(resource.abort(&branch, None).await.unwrap()),
                _ => {}
            }
            let mut next = pool.acquire().await.unwrap();
            // A session that was closed keeps its lock until the server has noticed that.
            let holder = "SELECT CONCAT(IS_USED_LOCK('mine') <=> CONNECTION_ID())";
            assert_eq!(next.value::<String>(holder).await, "0", "{kind}: after {end}");
            next.run("DO GET_LOCK('mine', 60); DO RELEASE_LOCK('mine')").await;
            assert_eq!(next.value::<String>(STATE).await, before, "{kind}: after {end}");
            // It is outside of any branch.
            write(&mut next, entry + 1).await;
            assert!(bank.sees(entry + 1).await, "{kind}: after {end}");
            assert_eq!(bank.sees(entry).await, matches!(end, "commit" | "one phase"), "{kind}: after {end}");
        }
    }
}

/// A cancelled future does not stop its statement.
#[tokio::test]
async fn a_branch_dropped_in_the_middle_of_a_statement_leaves_nothing() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        let mut holder = bank.outside.begin().await.unwrap();
        write(&mut holder, 2).await;
        let blocked = "INSERT INTO ledger (entry) SELECT 2";
        tokio::select! {
            ended = sqlx::query(blocked).execute(&mut *work) => panic!("{kind}: {ended:?}"),
            () = bank.executes(blocked) => {}
        }
        drop(work);
        holder.rollback().await.unwrap();
        let vote = bank.resource.prepare(&branch, None).await;
        assert!(vote.is_err(), "{kind}: {vote:?}");
        // The entry is free once the branch has been rolled back.
        bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
        assert!(!bank.sees(2).await, "{kind}");
    }
}

#[tokio::test]
async fn a_nested_transaction_is_a_savepoint() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (branch, mut work) = bank.work().await;
        write(&mut work, 1).await;
        let mut nested = work.begin().await.unwrap();
        write(&mut nested, 2).await;
        nested.rollback().await.unwrap();
        let mut nested = work.begin().await.unwrap();
        write(&mut nested, 3).await;
        nested.commit().await.unwrap();
        work.enlist().await.unwrap();
        let evidence = yes(bank.resource.prepare(&branch, None).await);
        bank.resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
        let seen = [bank.sees(1).await, bank.sees(2).await, bank.sees(3).await];
        assert_eq!(seen, [true, false, true], "{kind}");
    }
}

#[tokio::test]
async fn a_branch_has_the_isolation_asked_for() {
    for (_, bank) in Bank::of_each_kind().await {
        for (options, level) in [
            (BeginOptions::new().read_committed(), "READ COMMITTED"),
            (BeginOptions::new().repeatable_read(), "REPEATABLE READ"),
            (BeginOptions::new().serializable(), "SERIALIZABLE"),
        ] {
            let (_, mut work) = bank.work_with(options).await;
            write(&mut work, 1).await;
            // The list is renewed only now and then.
            let levels =
                "SELECT trx_isolation_level FROM information_schema.innodb_trx WHERE trx_rows_modified = 1";
            until("the transaction is listed", async || {
                let rows: Vec<String> = bank.outside.column(levels).await;
                tokio::time::sleep(Duration::from_millis(150)).await;
                rows.iter().any(|found| found == level)
            })
            .await;
            work.leave().await;
        }
    }
}

/// A name has two parts of at most 64 bytes.
#[tokio::test]
async fn the_longest_cluster_name_fits() {
    for (kind, mut bank) in Bank::of_each_kind().await {
        bank.cluster = Cluster::new(&"c".repeat(24)).unwrap();
        let (branch, evidence) = bank.prepared(1).await;
        let listed = bank.restarted().recover(&bank.cluster).await.unwrap();
        assert_eq!((listed.len(), &listed[0].name), (1, &branch.name), "{kind}");
        assert!(listed[0].evidence.same_execution(&evidence));
        bank.resource.abort(&branch, None).await.unwrap();
    }
}

/// [D1] FLUSH TABLES WITH READ LOCK, as a backup takes it, stops a PREPARE.
#[tokio::test]
async fn a_prepare_that_a_backup_holds_up_votes_no_and_leaves_nothing() {
    let (_server, bank) = Bank::on_own_server(MARIADB, &[]).await;
    let (branch, mut work) = bank.work_with(BeginOptions::new().lock_timeout(Duration::from_secs(1))).await;
    write(&mut work, 1).await;
    work.enlist().await.unwrap();
    let mut backup = bank.outside.acquire().await.unwrap();
    backup.run("FLUSH TABLES WITH READ LOCK").await;
    let reason = no(bank.resource.prepare(&branch, None).await);
    assert_eq!(reason.kind, AbortKind::LockTimeout, "{reason}");
    backup.run("UNLOCK TABLES").await;
    assert_eq!(bank.resource.recover(&bank.cluster).await.unwrap(), []);
    bank.run("INSERT INTO ledger (entry) VALUES (1)").await;
}

#[tokio::test]
async fn the_services_time_limits_hold_if_they_are_shorter() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (set, ask) = match kind {
            MysqlKind::MariaDb => {
                ("SET max_statement_time = 4.5", "SELECT CONCAT(ROUND(@@max_statement_time * 1000))")
            }
            MysqlKind::MySql => ("SET max_execution_time = 4500", "SELECT CONCAT(@@max_execution_time)"),
        };
        let locks =
            "SELECT CONCAT_WS(' ', @@innodb_lock_wait_timeout, @@lock_wait_timeout < 60, @@wait_timeout)";
        let own = BeginOptions::new().lock_timeout(Duration::from_secs(7));
        for (options, expected) in [(BeginOptions::new(), "3 1 40"), (own, "7 1 40")] {
            let pool = pool(&bank.url, 1);
            let set = format!("{set}, innodb_lock_wait_timeout = 3, wait_timeout = 40");
            pool.run(&set).await;
            let resource = MysqlResource::new("bank", pool).unwrap();
            let (_, mut work) = bank.work_on(&resource, options).await;
            assert_eq!(work.value::<String>(ask).await, "4500", "{kind}");
            assert_eq!(work.value::<String>(locks).await, expected, "{kind}");
        }
    }
}
