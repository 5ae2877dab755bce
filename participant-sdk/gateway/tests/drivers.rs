//! What drivers do at a server, they can do at the gateway.

use std::sync::Arc;
use std::time::Duration;

use pactum::Pactum;
use pactum_gateway::{ClientTls, Database, Gateway, Listener, Options};
use pactum_test_kit::wait::{soon, until};
use pactum_test_kit::{Psql as _, Sql as _};
use pactum_timers::NEVER;
use pactum_timers::gateway::{ATTACH_WITHIN, FIRST_ANSWER_WITHIN};
use pactum_timers::sdk::CATCH_UP;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::client::{
    Client, GSS_REQUEST, SSL_REQUEST, cancel_request, extended, message, parse, prepared, query,
    start_message, sync,
};
use crate::stand::{NONE, Stand, as_given, server, start_server, write_file};

/// Sends the messages and a Sync. None may fail.
async fn succeed(client: &mut Client, messages: &[Vec<u8>]) {
    let answers = client.exchange(&[messages.concat(), sync()]).await;
    assert!(!answers.iter().any(|it| it.starts_with(['E', 'F'])), "{}", client.report);
}

#[tokio::test]
async fn a_prepared_statement_outlasts_any_number_of_other_calls() {
    let (stand, mut b) = Stand::with_client("b").await;
    succeed(&mut b, &[parse("begin", "SELECT pactum.begin(600)"), parse("commit", "COMMIT")]).await;
    // Each sort has more bytes than the gateway keeps. asyncpg leaves its statements, and PDO frees them by SQL.
    let argument = "x".repeat(12_000);
    for number in 0..100 {
        let left = parse(&format!("left_{number}"), &format!("SELECT pactum.join('{argument}')"));
        let freed = parse(&format!("freed_{number}"), &format!("SELECT pactum.catch_up('{argument}')"));
        succeed(&mut b, &[left, freed, parse(&format!("short_{number}"), "SELECT pactum.join($1)")]).await;
        b.run(&format!("DEALLOCATE freed_{number}")).await;
    }
    let insert = extended("INSERT INTO items VALUES (1)");
    succeed(&mut b, &[extended("BEGIN"), prepared("begin", None), insert, prepared("commit", None)]).await;
    assert_eq!(stand.items().await[1], [1]);

    // The name has its next meaning before the server has freed it.
    b.exchange(&[query("DEALLOCATE ALL"), parse("begin", "SELECT pactum.begin(600)")]).await;
    succeed(&mut b, &[extended("BEGIN"), prepared("begin", None)]).await;
}

#[tokio::test]
async fn a_client_may_free_all_statements_that_it_finds() {
    let stand = Stand::start().await;
    let ways: [fn(&str) -> Vec<u8>; 6] = [
        |name| query(&format!("DEALLOCATE {name}")),
        |name| query(&format!("SELECT; DEALLOCATE PREPARE \"{name}\"")),
        |name| query(&format!("DO 'BEGIN EXECUTE ''DEALLOCATE {name}''; END'")),
        |name| [extended(&format!("DEALLOCATE {name}")), sync()].concat(),
        |name| [message(b'C', format!("S{name}\0").as_bytes()), sync()].concat(),
        |_| [extended("DISCARD ALL"), sync()].concat(),
    ];
    let list = "SELECT string_agg(name, ',') FROM pg_prepared_statements";
    for database in ["a", "b"] {
        let mut client = stand.client(database).await;
        client.commit_item(ways.len()).await;
        for (id, free) in ways.iter().enumerate() {
            for name in client.run(list).await.split(',') {
                client.exchange(&[free(name)]).await;
            }
            assert_eq!(client.run(list).await, "");
            client.commit_item(id).await;
        }
    }
    assert_eq!(stand.items().await, [[0, 1, 2, 3, 4, 5, 6]; 2]);
}

#[tokio::test]
async fn the_longest_list_of_branches_is_included_and_a_longer_call_is_refused() {
    let (stand, mut a) = Stand::with_client("a").await;
    let forms = |list: &str| {
        let call = format!("SELECT pactum.include('{list}')");
        let bound = [parse("", "SELECT pactum.include($1)"), prepared("", Some(list)), sync()];
        [query(&call), [extended(&call), sync()].concat(), bound.concat()]
    };
    let id_of_a_call: u64 = 0xca11_ed00_0000_0000;
    let entry = format!("{id_of_a_call:016x}:{}:{}:0, ", "r".repeat(64), "1".repeat(32));
    let last = format!("0000000000000001:last:{}:0", "1".repeat(32));
    let longest = entry.repeat(4096) + &last;
    for (fitting, longer) in forms(&longest).into_iter().zip(forms(&longest.repeat(2))) {
        a.begin().await;
        let answers = a.exchange(&[fitting]).await;
        assert!(answers.iter().any(|receipt| receipt.contains(&last)), "{}", a.report);
        let answers = a.exchange(&[longer]).await;
        assert_eq!(answers[answers.len() - 2..], ["E 54000", "Z E"]);
        a.run("ROLLBACK").await;
    }

    // A client that leaves within such a call keeps no locks.
    a.begin().await;
    a.insert(1).await;
    a.send(&forms(&longest)[0][..100_000]).await;
    drop(a);
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn names_of_databases_and_roles_work_with_every_encoding_of_a_client() {
    let server = start_server();
    write_file(&server, "pg_hba.conf", "host all all all password");
    server.set("log_min_messages", "error").unwrap();
    for command in [
        "CREATE DATABASE küche",
        "CREATE ROLE jürgen LOGIN PASSWORD 'secret'; CREATE ROLE köche_料理 ROLE app, jürgen",
    ] {
        server.sql("postgres", command);
    }
    let stand = Stand::with(&server, |name, url| {
        let kitchen = format!("{}/k%C3%BCche", url.rsplit_once('/').unwrap().0);
        as_given(name, if name == "b" { &kitchen } else { url }).branch_owner("köche_料理")
    })
    .await;
    let direct = sqlx::PgPool::connect_lazy(&server.url("k%C3%BCche")).unwrap();
    direct.run("CREATE TABLE items (id int); GRANT ALL ON items TO PUBLIC").await;
    for database in ["a", "b"] {
        let mut client = Client::log_in(stand.port, "jürgen", database).await.unwrap();
        // Some of them cannot even show these names.
        for (id, encoding) in ["LATIN1", "WIN1251", "SJIS", "GB18030", "SQL_ASCII"].into_iter().enumerate() {
            client.run(&format!("SET client_encoding = {encoding}")).await;
            client.commit_item(id).await;
            assert_eq!(client.run("SHOW client_encoding").await, encoding);
        }
        assert_eq!(client.run("SELECT count(*) FROM items").await, "5");
    }
}

#[tokio::test]
async fn the_savepoint_of_a_driver_under_a_strict_name_gets_advice() {
    let (_stand, mut a) = Stand::with_client("a_strict").await;
    let call = "SELECT pactum.begin()";
    for call in [query(call), [extended(call), sync()].concat()] {
        a.run("BEGIN; SAVEPOINT PGJDBC_AUTOSAVE").await;
        assert_eq!(a.exchange(&[call]).await, ["E 25001", "Z E"]);
        assert!(a.report.contains("autosave=never"), "{}", a.report);
        a.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_cancel_request_ends_the_wait_of_a_call_and_no_later_one() {
    CATCH_UP.set(NEVER);
    let (stand, mut b) = Stand::with_client("b").await;
    let key = b.key.clone();
    let cancel = async || Client::cancel(stand.port, &key).await;
    cancel().await;
    assert_eq!(b.run("SELECT pactum.catch_up('')").await, "ok");

    let _unclear = stand.unclear(1).await;
    let waiting = tokio::spawn(async move { (b.ask("SELECT pactum.catch_up('a')").await, b) });
    until("the end of the call", async || {
        cancel().await;
        waiting.is_finished()
    })
    .await;
    let (answers, mut b) = waiting.await.unwrap();
    assert_eq!(answers, ["E 57014", "Z I"]);
    assert_eq!(b.run("SELECT 1").await, "1");
}

/// Adds a listener with TLS. Returns its port, and the settings of a client that trusts it.
#[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
async fn listen_with_tls(stand: &Stand) -> (u16, ClientConfig) {
    let made = rcgen::generate_simple_self_signed([String::from("localhost")]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap();
    let server = server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    stand.gateway.listen_with_tls(Listener::Tcp(listener), ClientTls::new(move || server.clone()));
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    (port, client.with_root_certificates(roots).with_no_client_auth())
}

#[tokio::test]
async fn tls_begins_directly_or_on_request_and_ends_in_order() {
    let stand = Stand::start().await;
    let (port, without_alpn) = listen_with_tls(&stand).await;
    let mut with_alpn = without_alpn.clone();
    with_alpn.alpn_protocols = vec![b"postgresql".into()];
    let exchange = async |requests: &[[u8; 8]], config: &ClientConfig, bytes: &[u8]| {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        for request in requests {
            socket.write_all(request).await.unwrap();
            assert_eq!(socket.read_u8().await.unwrap(), if *request == SSL_REQUEST { b'S' } else { b'N' });
        }
        let connector = TlsConnector::from(Arc::new(config.clone()));
        let mut socket = connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        socket.write_all(bytes).await.unwrap();
        let mut answers = Vec::new();
        socket.read_to_end(&mut answers).await.expect("an orderly end");
        String::from_utf8_lossy(&answers).into_owned()
    };
    // It asks for version 3.2 of the protocol, which older servers turn into 3.0.
    let mut start = start_message("app", "a");
    start[7] = 2;
    let session =
        [start, message(b'p', b"secret\0"), query("SELECT 'it' || ' works'"), message(b'X', &[])].concat();
    let idle = stand.client("a").await;
    for requests in [&[][..], &[SSL_REQUEST], &[GSS_REQUEST, SSL_REQUEST]] {
        assert!(exchange(requests, &with_alpn, &session).await.contains("it works"));
        assert_eq!(exchange(requests, &with_alpn, &cancel_request(&idle.key)).await, "");
    }
    assert!(exchange(&[SSL_REQUEST], &without_alpn, &session).await.contains("it works"));
    assert!(exchange(&[], &without_alpn, &[]).await.contains("ALPN"));
}

#[tokio::test]
async fn a_gateway_that_has_never_attached_stops_without_a_wait_for_that() {
    FIRST_ANSWER_WITHIN.set(NEVER);
    ATTACH_WITHIN.set(Duration::from_millis(10));
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pactum =
        Pactum::builder_strict([format!("http://{}", silent.local_addr().unwrap())]).connect_lazy().unwrap();
    let database = Database::new("a", &server().create_database("unattached").unwrap()).unwrap();
    let mut options = Options::default();
    options.drain = NEVER;
    let gateway = Gateway::start(pactum, vec![database], options).await.unwrap();
    soon("the stop", gateway.stop()).await;
}
