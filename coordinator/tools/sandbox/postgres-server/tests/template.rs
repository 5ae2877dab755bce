//! Servers that are copied from a template, by several processes at once.

#![allow(clippy::print_stdout, reason = "one test is the parent of another and reads what it prints")]

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use pactum_postgres_server::{MysqlKind, MysqlServer, PostgresServer};
use sqlx::{Connection, Executor, MySqlConnection};

/// The other tests run this one in processes of its own, and read what it prints.
#[tokio::test]
async fn a_new_server_has_nothing_of_earlier_ones() {
    let server = PostgresServer::start().unwrap();
    server.create_database("first").unwrap();
    let ask = |query| server.psql("first", query).unwrap();
    println!("\nidentity {}", ask("select system_identifier from pg_control_system()"));
    // Each `initdb` gets another salt.
    println!("origin {}", ask("select md5(rolpassword) from pg_authid where rolsuper"));
    for kind in MysqlKind::under_test() {
        let server = MysqlServer::start(kind).unwrap();
        let mut connection = MySqlConnection::connect(&server.url("shop")).await.unwrap();
        connection.execute("create database first").await.unwrap();
        if kind == MysqlKind::MySql {
            let uuid = sqlx::query_scalar::<_, String>("select @@server_uuid");
            println!("identity {}", uuid.fetch_one(&mut connection).await.unwrap());
        }
    }
}

/// Runs that test in several processes at once. Returns the different lines that they print.
fn side_by_side(processes: usize, templates: Option<&Path>) -> BTreeSet<String> {
    let temporary = tempfile::tempdir().unwrap();
    fs::set_permissions(temporary.path(), Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "template::a_new_server_has_nothing_of_earlier_ones", "--nocapture"])
        .env("TMPDIR", temporary.path())
        .env_remove("TEST_SERVER_TEMPLATES")
        .envs(templates.map(|templates| ("TEST_SERVER_TEMPLATES", templates)))
        .stdout(Stdio::piped());
    let children: Vec<_> = (0..processes).map(|_| command.spawn().unwrap()).collect();
    let outputs: Vec<_> = children.into_iter().map(|child| child.wait_with_output().unwrap()).collect();
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:?}");
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0, "files were left behind");
    let text: String = outputs.iter().map(|output| String::from_utf8_lossy(&output.stdout)).collect();
    text.lines().map(str::to_owned).collect()
}

fn count(lines: &BTreeSet<String>, word: &str) -> usize {
    lines.iter().filter(|line| line.starts_with(word)).count()
}

#[test]
fn processes_share_one_template_and_each_copy_has_its_own_identity() {
    let templates = tempfile::tempdir().unwrap();
    let lines = side_by_side(3, Some(templates.path()));
    assert_eq!(count(&lines, "origin"), 1, "{lines:?}");
    // MariaDB keeps no identity in its data.
    let kinds_with_identity = 1 + usize::from(MysqlKind::under_test().contains(&MysqlKind::MySql));
    assert_eq!(count(&lines, "identity"), 3 * kinds_with_identity, "{lines:?}");
    assert_eq!(fs::read_dir(templates.path()).unwrap().count(), 1 + MysqlKind::under_test().len());
}

#[test]
fn without_a_place_for_templates_nothing_is_left_behind() {
    assert_eq!(count(&side_by_side(1, None), "origin"), 1);
}
