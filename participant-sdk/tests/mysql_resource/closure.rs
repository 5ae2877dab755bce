//! Branches that the closure of a transaction drops.

use pactum::Pactum;
use pactum::resource::BeginOptions;
use pactum_postgres_server::MysqlKind;

use crate::boxed::AtomicBoxed as _;
use crate::mysql_resource::bank::{Bank, pool, write};

/// `fetch_one` returns at the first row. The rest of the answer comes later, and may be an error.
#[tokio::test]
async fn the_last_statement_need_not_be_read_to_its_end() {
    let pactum = Pactum::embedded_strict("memory:").await.unwrap();
    for (number, kind) in MysqlKind::under_test().into_iter().enumerate() {
        let bank = Bank::open(kind).await;
        bank.run(
            "CREATE PROCEDURE late(entry BIGINT) BEGIN \
                 SELECT REPEAT('x', 200000); DO SLEEP(0.1); INSERT INTO ledger (entry) VALUES (entry); END",
        )
        .await;
        let resource = pactum.mysql(&format!("bank-{number}"), pool(&bank.url, 1)).await.unwrap();
        for (entry, last, commits) in [
            (1, "CALL late(100)", true),
            (2, "CALL late(100)", false),
            (3, "SELECT REPEAT('x', 200000) FROM ledger", true),
        ] {
            let done = pactum.begin().atomic_boxed(async |tx| {
                let mut work = resource.begin(&tx).await?;
                write(&mut work, entry).await;
                sqlx::query(last).fetch_one(&mut *work).await?;
                Ok(())
            });
            match done.await {
                Ok(()) => assert!(commits, "{kind}: {entry}"),
                Err(error) => assert!(!commits && error.to_string().contains("Duplicate"), "{kind}: {error}"),
            }
            assert_eq!(bank.sees(entry).await, commits, "{kind}: {entry}");
        }
        assert!(bank.sees(100).await, "{kind}");
    }
    pactum.shutdown().await;
}

/// The server cannot make a running transaction read-only.
#[tokio::test]
async fn a_read_only_part_that_writes_is_never_committed() {
    let pactum = Pactum::embedded_strict("memory:").await.unwrap();
    for (number, kind) in MysqlKind::under_test().into_iter().enumerate() {
        let bank = Bank::open(kind).await;
        bank.run("CREATE FUNCTION sly() RETURNS INT DETERMINISTIC BEGIN INSERT INTO ledger VALUES (0, 0); RETURN 1; END")
            .await;
        let resource = pactum.mysql(&format!("bank-{number}"), pool(&bank.url, 1)).await.unwrap();
        let parts = [
            // It writes a temporary table of the server.
            ("SELECT amount FROM ledger GROUP BY amount UNION SELECT 2", "drop", true),
            ("INSERT INTO ledger VALUES (0, 0)", "leave", true),
            ("INSERT INTO ledger VALUES (0, 0)", "drop", false),
            ("UPDATE ledger SET amount = 0", "enlist", false),
            ("DELETE FROM ledger", "go on", false),
            ("SELECT sly()", "drop", false),
        ];
        // The default level, so that it continues the first.
        let options = BeginOptions::new().read_only().repeatable_read();
        for (entry, (sql, then, commits)) in (1..).zip(parts) {
            let done = pactum.begin().atomic_boxed(async |tx| {
                write(&mut *resource.begin(&tx).await?, entry).await;
                let mut reader = resource.begin_with(&tx, options).await?;
                sqlx::query(sql).execute(&mut *reader).await?;
                match then {
                    "leave" => reader.leave().await,
                    "enlist" => reader.enlist().await?,
                    _ => drop(reader),
                }
                if commits || then == "go on" {
                    write(&mut *resource.begin(&tx).await?, -entry).await;
                }
                Ok(())
            });
            match done.await {
                Ok(()) => assert!(commits, "{kind}: {sql}"),
                Err(error) => {
                    assert!(!commits && format!("{error:?}").contains("read-only"), "{kind}: {error}");
                }
            }
            assert_eq!((bank.sees(entry).await, bank.sees(0).await), (commits, false), "{kind}: {sql}");
        }
    }
    pactum.shutdown().await;
}

#[tokio::test]
async fn a_setting_of_the_pool_works_or_is_refused_at_the_start() {
    for (kind, bank) in Bank::of_each_kind().await {
        let settings = [
            ("SET autocommit = 0", true),
            ("SET sql_mode = 'ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES', sql_safe_updates = 1", true),
            ("SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE", true),
            ("SET completion_type = 'CHAIN'", false),
            ("SET SESSION TRANSACTION READ ONLY", false),
        ];
        for (first, (setting, works)) in (0..).step_by(3).zip(settings) {
            let (pactum, _) = pactum::testing::start_strict().await.unwrap();
            let pool =
                sqlx::mysql::MySqlPoolOptions::new().max_connections(1).after_connect(move |session, _| {
                    Box::pin(async move { sqlx::Executor::execute(session, setting).await.map(drop) })
                });
            let attached = pactum.mysql("bank", pool.connect_lazy(&bank.url).unwrap()).await;
            assert_eq!(attached.is_ok(), works, "{kind}: {setting}: {attached:?}");
            let Ok(resource) = attached else { continue };
            for (entry, commits) in (first..).zip([true, false, true]) {
                let done = pactum.atomic(async |tx| {
                    write(&mut *resource.begin(&tx).await?, entry).await;
                    anyhow::ensure!(commits);
                    Ok(())
                });
                assert_eq!(done.await.is_ok(), commits, "{kind}: {setting}");
                assert_eq!(bank.sees(entry).await, commits, "{kind}: {setting}");
            }
        }
    }
}
