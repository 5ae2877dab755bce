//! What `docs/rust/mysql.md` says about the servers themselves, and Pactum cannot change.

use pactum::Resource as _;
use pactum_postgres_server::MysqlKind;
use sqlx::Row as _;

use crate::mysql_resource::bank::{Bank, pool, yes};

#[tokio::test]
#[ignore = "tests/full mysql"]
async fn after_a_crash_a_prepared_branch_keeps_only_the_locks_of_rows_that_it_has_changed() {
    for kind in MysqlKind::under_test() {
        let (server, bank) = Bank::on_own_server(kind, &[]).await;
        bank.run("INSERT INTO ledger (entry) VALUES (1), (2), (3)").await;
        let (branch, mut work) = bank.work().await;
        for sql in [
            "SELECT * FROM ledger WHERE entry = 1 FOR UPDATE",
            "UPDATE ledger SET amount = amount WHERE entry = 2",
            "UPDATE ledger SET amount = amount + 1 WHERE entry = 3",
        ] {
            sqlx::query(sql).execute(&mut *work).await.unwrap();
        }
        work.enlist().await.unwrap();
        yes(bank.resource.prepare(&branch, None).await);
        let locked = async || {
            let (other, mut locked) = (pool(&bank.url, 1), Vec::new());
            for entry in 1..=3 {
                let lock = sqlx::query("SELECT * FROM ledger WHERE entry = ? FOR UPDATE NOWAIT").bind(entry);
                locked.push(lock.execute(&other).await.is_err());
            }
            locked
        };
        assert_eq!(locked().await, [true, true, true], "{kind}");
        server.kill().unwrap();
        server.restart().unwrap();
        assert_eq!(locked().await, [false, false, true], "{kind}");
    }
}

#[tokio::test]
#[ignore = "tests/full mysql"]
async fn the_binary_log_has_the_rows_of_a_branch_that_was_rolled_back() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) =
            Bank::on_own_server(kind, &[("log_bin", "binlog"), ("binlog_format", "ROW")]).await;
        let (branch, evidence) = bank.prepared(1).await;
        bank.resource.abort(&branch, Some(&evidence)).await.unwrap();
        assert!(!bank.sees(1).await);
        let mut events = String::new();
        for file in sqlx::raw_sql("SHOW BINARY LOGS").fetch_all(&bank.outside).await.unwrap() {
            let show = format!("SHOW BINLOG EVENTS IN '{}'", file.get::<&str, _>(0));
            for event in sqlx::raw_sql(sqlx::AssertSqlSafe(show)).fetch_all(&bank.outside).await.unwrap() {
                events.extend([event.get::<&str, _>(2), " ", event.get::<&str, _>(5), "\n"]);
            }
        }
        let mut rest = events.as_str();
        for event in [".ledger)", "Write_rows", "XA PREPARE", "XA ROLLBACK"] {
            rest = rest.split_once(event).unwrap_or_else(|| panic!("{kind}: no {event} in {events}")).1;
        }
    }
}
