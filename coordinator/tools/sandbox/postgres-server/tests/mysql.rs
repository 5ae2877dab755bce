//! Throw-away MariaDB and MySQL servers, on the real binaries of this machine.

use std::time::Duration;

use pactum_postgres_server::{MysqlKind, MysqlServer, ServerError};
use sqlx::{Connection, Executor, MySqlConnection};

async fn connect(server: &MysqlServer) -> MySqlConnection {
    MySqlConnection::connect(&server.url("bank_a")).await.unwrap()
}

async fn number(connection: &mut MySqlConnection, query: &'static str) -> i64 {
    sqlx::query_scalar(query).fetch_one(connection).await.unwrap()
}

#[tokio::test]
async fn commits_and_prepared_transactions_survive_a_kill_and_a_stop() {
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        let mut connection = connect(&server).await;
        // These two are what a power cut asks for, which a kill does not show.
        let durable = "select @@innodb_flush_log_at_trx_commit = 1 and @@sync_binlog = 1";
        assert_eq!(number(&mut connection, durable).await, 1, "{kind}");
        connection.execute("create database more").await.unwrap();
        connection.execute("create table more.t (n int primary key)").await.unwrap();
        connection.execute("insert into more.t values (1)").await.unwrap();
        for statement in ["xa start 'p'", "insert into more.t values (2)", "xa end 'p'", "xa prepare 'p'"] {
            connection.execute(statement).await.unwrap();
        }
        let (port, first) = (server.port(), server.pid().unwrap());
        server.kill().unwrap();
        assert_eq!(server.pid(), None);
        assert!(connection.ping().await.is_err(), "a killed {kind} answers nobody");
        server.restart().unwrap();
        assert_eq!(server.port(), port);
        assert_ne!(server.pid().unwrap(), first);
        let mut connection = connect(&server).await;
        assert_eq!(number(&mut connection, "select count(*) from more.t").await, 1, "{kind}");
        connection.execute("xa commit 'p'").await.unwrap();
        connection.close().await.unwrap();
        server.stop().unwrap();
        server.stop().unwrap();
        server.restart().unwrap();
        assert_eq!(number(&mut connect(&server).await, "select count(*) from more.t").await, 2, "{kind}");
    }
}

#[tokio::test]
async fn a_password_is_needed() {
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        for account in ["pactum", "pactum:guess", "root", "nobody"] {
            let url = format!("mysql://{account}@127.0.0.1:{}/bank_a", server.port());
            let error = MySqlConnection::connect(&url).await.unwrap_err().to_string();
            // For an unknown account MySQL pretends any way to log in, also one that the client does not have here.
            let is_known = account.starts_with("pactum");
            assert!(!is_known || error.contains("Access denied"), "{kind}, {account}: {error}");
        }
    }
}

#[tokio::test]
async fn a_changed_setting_counts_from_the_next_start() {
    const MAX: &str = "select cast(@@max_connections as signed)";
    let server = MysqlServer::start_with(MysqlKind::MariaDb, &[("max_connections", "50")]).unwrap();
    assert_eq!(number(&mut connect(&server).await, MAX).await, 50);
    server.set("max_connections", "60").unwrap();
    assert_eq!(number(&mut connect(&server).await, MAX).await, 50);
    server.restart().unwrap();
    assert_eq!(number(&mut connect(&server).await, MAX).await, 60);
    assert!(matches!(server.set("port", "1"), Err(ServerError::Invalid { .. })));
    for kind in MysqlKind::under_test() {
        let error = MysqlServer::start_with(kind, &[("no_such_setting", "1")]).unwrap_err();
        assert!(error.to_string().contains("no_such_setting"), "{kind}: {error}");
    }
}

#[tokio::test]
async fn a_paused_server_answers_nobody_until_it_goes_on() {
    let server = MysqlServer::start(MysqlKind::MariaDb).unwrap();
    let mut connection = connect(&server).await;
    server.pause().unwrap();
    {
        let mut answer = std::pin::pin!(number(&mut connection, "select 1"));
        assert!(tokio::time::timeout(Duration::from_millis(100), &mut answer).await.is_err());
        server.resume().unwrap();
        assert_eq!(answer.await, 1);
    }
    server.pause().unwrap();
    server.stop().unwrap();
    assert!(matches!(server.pause(), Err(ServerError::NotRunning)));
}
