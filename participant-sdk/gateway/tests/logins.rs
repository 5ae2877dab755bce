//! A client has the rights of its own login, and no more.

use std::time::Duration;

use pactum_gateway::Database;
use pactum_test_kit::wait::until;
use pactum_test_kit::{Psql as _, Sql as _};
use pactum_timers::gateway::LOOK_EVERY;
use sqlx::{Connection as _, PgConnection};

use crate::client::{Client, query, start_message};
use crate::stand::{Stand, as_given, server, start_server, write_file};

#[tokio::test]
async fn the_database_checks_the_password_and_only_configured_ones_are_reached() {
    let stand = Stand::start().await;
    let connect =
        async |login| PgConnection::connect(&format!("postgres://{login}@127.0.0.1:{}/b", stand.port)).await;
    let mut session = connect("scram:secret").await.unwrap();
    let who: String = session.value("SELECT current_user || ' ' || current_database()").await;
    assert_eq!(who, format!("scram {}", stand.shop.stock.name));
    assert!(connect("scram:wrong").await.unwrap_err().to_string().contains("password authentication failed"));
    for database in ["postgres", &stand.shop.orders.name] {
        assert!(Client::log_in(stand.port, "app", database).await.err().unwrap().starts_with("F 3D000"));
    }
}

#[tokio::test]
async fn a_login_that_the_database_only_trusts_is_refused_and_runs_nothing() {
    let stand = Stand::start().await;
    let mut client = Client::open(stand.port).await;
    assert_eq!(
        client.exchange(&[start_message("trusted", "a"), query("INSERT INTO items VALUES (1)")]).await,
        ["F 28000"]
    );
    assert!(client.report.contains("--unsafe-trust"));
    assert_eq!(stand.items().await[0], [0; 0]);
    let trusting = Stand::with_options(|options| options.unsafe_trust = true).await;
    assert_eq!(
        Client::log_in(trusting.port, "trusted", "a").await.unwrap().run("SELECT current_user").await,
        "trusted"
    );
}

#[tokio::test]
async fn another_login_needs_a_common_role_or_a_superuser_that_ends_its_branches() {
    let stand = Stand::start().await;
    let mut client = Client::log_in(stand.port, "other", "a").await.unwrap();
    client.run("BEGIN").await;
    assert_eq!(client.ask("SELECT pactum.begin()").await, ["E 42501", "Z E"]);
    assert!(client.report.contains("--branch-owner"));
    stand.send(0, "CREATE ROLE branches ROLE app, other").await;
    let with_role = |name: &str, url: &str| as_given(name, url).branch_owner("branches");
    let as_superuser = |name: &str, url: &str| as_given(name, &server().url(url.rsplit('/').next().unwrap()));
    for database in [&with_role as &dyn Fn(&str, &str) -> Database, &as_superuser] {
        let stand = Stand::with(server(), database).await;
        let mut client = Client::log_in(stand.port, "other", "b").await.unwrap();
        client.commit_item(1).await;
        assert_eq!(client.run("SELECT current_user").await, "other");
        assert_eq!(stand.items().await, [vec![], vec![1]]);
    }
}

#[tokio::test]
async fn while_its_own_login_fails_a_gateway_is_not_ready_and_no_branch_begins() {
    LOOK_EVERY.set(Duration::from_millis(200));
    server().sql("postgres", "CREATE ROLE fickle LOGIN SUPERUSER PASSWORD 'secret'");
    let as_fickle = |name: &str, url: &str| as_given(name, &url.replace("//app:", "//fickle:"));
    let stand = Stand::with(server(), as_fickle).await;
    stand.send(0, "ALTER ROLE fickle PASSWORD 'new'").await;
    stand.send(0, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'fickle'").await;
    let is_named = |reason: &String| reason.contains("own login cannot use a");
    until("not ready", async || stand.gateway.not_ready().iter().any(is_named)).await;
    let mut client = stand.client("a").await;
    client.run("BEGIN").await;
    assert_eq!(client.ask("SELECT pactum.begin()").await, ["E 57P03", "Z E"]);
    assert!(client.report.contains("own login"), "{}", client.report);
    client.run("ROLLBACK").await;

    stand.send(0, "ALTER ROLE fickle PASSWORD 'secret'").await;
    until("ready", async || stand.gateway.not_ready().is_empty()).await;
    client.commit_item(1).await;
    assert_eq!(stand.items().await, [vec![1], vec![]]);
}

#[tokio::test]
async fn tls_to_the_database_is_verified_and_its_channel_binding_is_not_offered() {
    let server = start_server();
    let [own, foreign] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed([String::from("localhost")]).unwrap());
    write_file(&server, "server.crt", &own.cert.pem());
    write_file(&server, "server.key", &own.signing_key.serialize_pem());
    server.set("ssl", "on").unwrap();
    let root = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&root, own.cert.pem()).unwrap();
    let verified = |url: &str| format!("{url}?sslmode=verify-full&sslrootcert={}", root.path().display());
    let stand = Stand::with(&server, |name, url| {
        // The gateway's own connections read the file each time, and those of clients at the start.
        std::fs::write(&root, if name == "a" { own.cert.pem() } else { foreign.cert.pem() }).unwrap();
        let database = as_given(name, &verified(url));
        std::fs::write(&root, own.cert.pem()).unwrap();
        database
    })
    .await;
    let refusal = Client::log_in(stand.port, "app", "b").await.err().unwrap();
    assert!(refusal.starts_with("F 08001") && refusal.contains("certificate"), "{refusal}");
    let mut psql = tokio::process::Command::new(server.bin().join("psql"));
    psql.arg(format!("postgres://scram:secret@127.0.0.1:{}/a", stand.port));
    let output = psql
        .args(["-XAtc", "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"])
        .output()
        .await
        .unwrap();
    assert_eq!(output.stdout, b"t\n", "{output:?}");
    let mut a = stand.client("a").await;
    a.begin().await;
    assert_eq!(a.run("SELECT repeat('x', 3000000)").await.len(), 3_000_000);
    a.insert(1).await;
    a.run("COMMIT").await;
    assert_eq!(stand.items().await[0], [1]);
}
