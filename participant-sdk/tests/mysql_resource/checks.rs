//! What a participant checks before it promises anything.

use pactum::{MysqlResource, Resource as _};
use pactum_core::coordinator::Operation;
use pactum_core::vote::AbortCause;
use pactum_postgres_server::MysqlKind;
use pactum_test_kit::{Sql as _, assert_fails};
use tracing::instrument::WithSubscriber as _;

use crate::logged::log;
use crate::mysql_resource::bank::{Bank, pool, resource, server};

/// [M3, M5, M7] Those that can be changed on a running server. `checks.rs` in the source has tests for all.
#[tokio::test]
async fn a_setting_under_which_a_promise_could_be_lost_is_refused_with_its_cure() {
    for kind in MysqlKind::under_test() {
        let (server, bank) =
            Bank::on_own_server(kind, &[("log_bin", "binlog"), ("binlog_format", "ROW")]).await;
        // After a crash, MariaDB could show a commit in one phase as prepared again.
        let registration = bank.resource.check().await.unwrap();
        assert_eq!(registration.marker, kind == MysqlKind::MySql, "{kind}");
        let read_only = match kind {
            MysqlKind::MariaDb => "tx_read_only",
            MysqlKind::MySql => "transaction_read_only",
        };
        let mut settings = vec![
            ("innodb_flush_log_at_trx_commit", "2", "1"),
            ("sync_binlog", "0", "1"),
            ("autocommit", "0", "1"),
            ("completion_type", "1", "0"),
            (read_only, "1", "0"),
            ("read_only", "1", "0"),
            ("binlog_format", "MIXED", "ROW"),
        ];
        if kind == MysqlKind::MySql {
            settings.push(("xa_detach_on_prepare", "0", "1"));
        }
        for (name, wrong, right) in settings {
            bank.run(&format!("SET GLOBAL {name} = {wrong}")).await;
            let refused = resource(&bank.url).check().await.unwrap_err().to_string();
            assert!(refused.contains("bank") || refused.contains("primary"), "{kind}: {refused}");
            assert!(refused.contains(name.trim_start_matches("tx_")), "{kind}: {name}: {refused}");
            let unfit = bank.resource.why_unfit().await.unwrap().unwrap();
            assert!(unfit.contains(name.trim_start_matches("tx_")), "{kind}: {name}: {unfit}");
            bank.run(&format!("SET GLOBAL {name} = {right}")).await;
        }
        bank.resource.check().await.unwrap();
        assert_eq!(bank.resource.why_unfit().await, Ok(None), "{kind}");
        assert_eq!(bank.resource.database_host(), Some(format!("127.0.0.1:{}", server.port())));
    }
}

#[tokio::test]
async fn only_an_error_of_the_servers_state_gives_a_vote_an_sqlstate() {
    for (kind, bank) in Bank::of_each_kind().await {
        let failing = bank.restarted().operation("fail", |session, number| {
            let signal = format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {}", number.escape_ascii());
            Box::pin(async move {
                Ok(sqlx::raw_sql(sqlx::AssertSqlSafe(signal)).execute(session).await.map(drop)?)
            })
        });

        let full = AbortCause::Statement { sqlstate: "53100", constraint: None };
        for (number, cause) in [("1021", Some(full)), ("1062", None)] {
            let operation = Operation { name: "fail".into(), payload: number.as_bytes().into() };
            let reason = failing.prepare(&bank.branch(), Some(&operation)).await.unwrap_err();
            assert_eq!(reason.cause(), cause, "{kind}: {reason}");
        }
    }
}

/// [M7]
#[tokio::test]
async fn a_filter_of_the_binary_log_is_refused() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) = Bank::on_own_server(
            kind,
            &[("log_bin", "binlog"), ("binlog_format", "ROW"), ("binlog_do_db", "shop")],
        )
        .await;
        let refused = bank.resource.check().await.unwrap_err().to_string();
        assert!(refused.contains("binlog-do-db"), "{kind}: {refused}");

        // A user with only the necessary rights cannot see it, and is told so.
        let (user, url) = bank.user("ALL").await;
        let right = if kind == MysqlKind::MySql { "XA_RECOVER_ADMIN" } else { "PROCESS" };
        bank.run(&format!("GRANT {right} ON *.* TO {user}")).await;
        let (log, read) = log(tracing::Level::WARN);
        let registration = resource(&url).check().with_subscriber(log).await.unwrap();
        let not_checked = &registration.settings["not_checked"];
        assert!(not_checked.contains("binary log"), "{kind}: {not_checked}");
        assert!(not_checked.contains("replica"), "{kind}: {not_checked}");
        assert!(read().contains(not_checked), "{kind}: {}", read());
        bank.run(not_checked.split_once("run ").unwrap().1).await;
        let refused = resource(&url).check().await.unwrap_err().to_string();
        assert!(refused.contains("binlog-do-db"), "{kind}: {refused}");
    }
}

#[tokio::test]
async fn a_missing_right_is_named_with_its_grant() {
    for (kind, bank) in Bank::of_each_kind().await {
        let (_, url) = bank.user("ALL").await;
        let refused = resource(&url).check().await.unwrap_err().to_string();
        let grant = refused.split_once("run ").expect("the message names a cure").1.to_owned();
        if kind == MysqlKind::MySql {
            assert_fails(resource(&url).recover(&bank.cluster).await, "XA_RECOVER_ADMIN");
        }
        assert!(grant.starts_with("GRANT "), "{kind}: {refused}");
        bank.run(&grant).await;
        resource(&url).check().await.unwrap_or_else(|error| panic!("{kind}: {error}"));
    }
}

#[tokio::test]
async fn the_probe_needs_only_the_rights_of_a_branch() {
    for kind in MysqlKind::under_test() {
        let (_server, bank) = Bank::on_own_server(kind, &[]).await;
        bank.resource.check().await.unwrap();
        for (rights, is_fit) in [("SELECT, INSERT, UPDATE", true), ("SELECT, UPDATE, DELETE", false)] {
            let (user, url) = bank.user(rights).await;
            let right = if kind == MysqlKind::MySql { "XA_RECOVER_ADMIN, PROCESS" } else { "PROCESS" };
            bank.run(&format!("GRANT {right} ON *.* TO {user}")).await;
            // The second probe would find the lock of a first one that has not ended.
            for resource in [resource(&url), resource(&url)].iter().cycle().take(3) {
                let unfit = resource.why_unfit().await;
                assert_eq!(unfit == Ok(None), is_fit, "{kind}, {rights}: {unfit:?}");
            }
        }
    }
}

/// The first start creates the marker tables.
#[tokio::test]
async fn a_new_database_needs_no_preparation_and_has_an_identity_of_its_own() {
    for (kind, bank) in Bank::of_each_kind().await {
        let before = bank.resource.check().await.unwrap();
        assert!(before.marker && before.settings.contains_key("version"), "{before:?}");
        bank.run("DROP TABLE pactum_marker, pactum_marker_floor").await;
        let (first, second) = (bank.restarted(), bank.restarted());
        let (first, second) = futures::join!(first.check(), second.check());
        let identity = first.unwrap().identity;
        assert_eq!(identity, second.unwrap().identity, "{kind}");
        assert_ne!(identity, before.identity, "{kind}");
        bank.worked(1).await;
    }
}

#[tokio::test]
async fn a_pool_without_a_database_is_told_what_to_name() {
    for kind in MysqlKind::under_test() {
        let url = server(kind).url("");
        let refused = resource(&url).check().await.unwrap_err().to_string();
        assert!(refused.contains("name it in their URL"), "{kind}: {refused}");
    }
}

/// Changes of such tables are visible at once and survive a rollback.
#[tokio::test]
async fn tables_that_cannot_be_rolled_back_are_warned_of() {
    for (kind, bank) in Bank::of_each_kind().await {
        bank.run("CREATE TABLE visits (id INT) ENGINE = MyISAM").await;
        let (log, read) = log(tracing::Level::INFO);
        bank.resource.check().with_subscriber(log).await.unwrap();
        let told = read();
        assert!(told.contains("visits") && told.contains("ENGINE = InnoDB"), "{kind}: {told}");
    }
}

#[tokio::test]
async fn the_printed_statements_install_as_well() {
    for (_, bank) in Bank::of_each_kind().await {
        bank.run("DROP TABLE pactum_marker, pactum_marker_floor").await;
        pool(&bank.url, 1).run(MysqlResource::install_sql()).await;
        pool(&bank.url, 1).run(MysqlResource::install_sql()).await;
        bank.worked(1).await;
    }
}
