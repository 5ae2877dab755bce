//! The start of the gateway, and of a client's connection.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use pactum::Pactum;
use pactum_gateway::{ClientTls, Database, Gateway, Options};
use pactum_test_kit::mysql::{self, MysqlKind};
use pactum_test_kit::proxy::contains;
use pactum_test_kit::{Sql as _, assert_fails};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use sqlx::{Connection as _, MySqlConnection};
use tokio::net::{TcpListener, TcpSocket};

use super::packets::Raw;
use super::{Session, Stand, listen_for_stock, on_each, start};

#[tokio::test]
async fn the_server_checks_the_password_and_a_login_without_one_is_refused() {
    on_each(async |stand| {
        let url = stand.url_at(stand.port);
        assert_fails(MySqlConnection::connect(&url.replace("secret", "wrong")).await, "Access denied");
        stand.direct.run(&format!("ALTER USER {} IDENTIFIED BY ''", stand.name)).await;
        assert_fails(MySqlConnection::connect(&url.replace(":secret", "")).await, "--unsafe-trust");

        // A proof for another plugin does not count, and a command that is sent ahead does not run.
        let mut raw = Raw::open(stand.port).await;
        raw.respond(&stand.name, b"no proof", "mysql_clear_password").await;
        let question = raw.next().await.unwrap();
        assert_eq!(question[0], 0xfe);
        raw.send(&[(3, b""), (0, b"\x03INSERT INTO items VALUES (1)")]).await;
        assert!(contains(&raw.next().await.unwrap(), "--unsafe-trust"));
        assert_eq!((raw.next().await, stand.items().await[1].len()), (None, 0));
    })
    .await;
}

#[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
#[tokio::test]
async fn tls_is_on_both_sides_or_on_neither_and_works_with_an_empty_password_cache() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o755)).unwrap();
    let [made, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed([String::from("localhost")]).unwrap());
    let texts =
        [("cert", made.cert.pem()), ("key", made.signing_key.serialize_pem()), ("other", other.cert.pem())];
    let [cert, key, other] = texts.map(|(name, text)| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        path.display().to_string()
    });
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], PrivateKeyDer::from(made.signing_key))
        .unwrap();
    let tls = ClientTls::new(move || config.clone());

    for kind in MysqlKind::under_test() {
        let server = mysql::own(kind, &[("ssl_cert", &cert), ("ssl_key", &key)]);
        let stand = Stand::on(&server, Options::default()).await;
        let connect = async |port, mode: &str| {
            stand.direct.run("FLUSH PRIVILEGES").await;
            let url = format!("{}?ssl-mode={mode}&ssl-ca={cert}", stand.url_at(port));
            let mut session = Session(MySqlConnection::connect(&url).await?);
            let cipher =
                sqlx::raw_sql("SHOW SESSION STATUS LIKE 'Ssl_cipher'").fetch_one(&mut session.0).await?;
            session.run("DELETE FROM items").await;
            session.commit_item(1).await;
            Ok::<_, sqlx::Error>(!sqlx::Row::get_unchecked::<&str, _>(&cipher, 1).is_empty())
        };
        let required = listen_for_stock(&stand.gateway, Some(tls.clone())).await;
        let optional = listen_for_stock(&stand.gateway, Some(tls.clone().optional())).await;
        assert!(connect(required, "verify_identity").await.unwrap());
        assert!(connect(optional, "preferred").await.unwrap());
        assert!(!connect(optional, "disabled").await.unwrap());
        assert!(connect(stand.port, "preferred").await.unwrap(), "with the gateway's own certificate");
        assert!(!connect(stand.port, "disabled").await.unwrap());
        assert_fails(connect(required, "disabled").await, "the gateway needs TLS");

        let verified =
            |authority| format!("{}?ssl-ca={authority}", stand.url.replace("127.0.0.1", "localhost"));
        let (gateway, _, plain) = start(&stand.shop, &verified(&cert), Options::default()).await;
        assert!(connect(plain, "preferred").await.unwrap());
        assert_fails(connect(plain, "disabled").await, "the gateway needs TLS");
        assert!(connect(listen_for_stock(&gateway, Some(tls.clone())).await, "required").await.unwrap());
        assert_fails(start_alone(&verified(&other)).await, "certificate");

        let (gateway, ..) =
            start(&stand.shop, &format!("{}?ssl-mode=disabled", stand.url), Options::default()).await;
        assert_fails(
            connect(listen_for_stock(&gateway, Some(tls.clone())).await, "required").await,
            "Turn TLS on",
        );
    }
}

pub(super) async fn start_alone(url: &str) -> Result<(), String> {
    let database = Database::new("stock", url).map_err(|error| error.to_string())?;
    let pactum = Pactum::embedded_strict("memory:").await.unwrap();
    Gateway::start(pactum, vec![database], Options::default())
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn the_start_names_the_cure_for_a_wrong_url_and_for_a_missing_right() {
    for (url, cure) in [
        ("mysql://me:hunter2@host", "write it like"),
        ("mysql://me:hunter2/x@host/stock", "write it like"),
        ("mysql://me:hunter2,x?y@host/stock", "write it like"),
        ("mysql://me:hunter2@a,b/stock", "several hosts"),
        ("mysql://me:hunter2@a:3306,b:3306/stock", "several hosts"),
        ("mysql://me:hunter2@host/stock?listen=70000", "must be a port"),
        ("mysql://me:hunter2@host/stock?lisen=7604", "unknown parameter"),
        ("mysql://me:hunter2@host/stock?tls=true", "ssl-mode=verify_identity"),
        ("mariadb://me:hunter2@host/stock?ssl-ca=/no/file", "/no/file"),
    ] {
        let error = start_alone(url).await.unwrap_err();
        assert!(error.contains(cure) && !error.contains("hunter2"), "{url}: {error}");
    }
    for kind in MysqlKind::under_test() {
        let server = mysql::shared(kind);
        let url = Stand::on(server, Options::default()).await.url_at(server.port());
        assert_fails(start_alone(&url).await, "run GRANT");
        assert_fails(start_alone(&url.replace("secret", "wrong")).await, "Access denied");
    }
}

/// Forwards a new port to `port`. The connections come from 127.0.0.2, which servers and the gateway take for another machine.
async fn from_elsewhere(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let socket = TcpSocket::new_v4()?;
                socket.bind(([127, 0, 0, 2], 0).into())?;
                let mut server = socket.connect(([127, 0, 0, 1], port).into()).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    own
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn logins_that_break_off_do_not_get_the_gateways_host_blocked() {
    for kind in MysqlKind::under_test() {
        // The server counts only with names of hosts. On a busy machine, it must not end the logins that wait for their turn.
        let settings =
            [("skip_name_resolve", "OFF"), ("max_connect_errors", "5"), ("connect_timeout", "600")];
        let server = mysql::own(kind, &settings);
        let (direct, elsewhere) =
            (server.port().to_string(), from_elsewhere(server.port()).await.to_string());
        let change = |url: &str| url.replace(&format!(":{direct}/"), &format!(":{elsewhere}/"));
        let stand = Stand::through(&server, Options::default(), change).await;

        let break_off = async |step: usize| {
            let mut raw = Raw::open(stand.port).await;
            match step % 3 {
                0 => {}
                1 => raw.write(b"GET / HTTP/1.1\r\n\r\n").await,
                // The server asks for another kind of proof.
                _ => raw.respond(&stand.name, b"no proof", "mysql_clear_password").await,
            }
            if !step.is_multiple_of(3) {
                raw.next().await;
            }
        };
        for steps in [[0; 20], [1; 20], [2; 20]] {
            futures::future::join_all(steps.map(&break_off)).await;
        }
        let left = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'unauthenticated user'";
        pactum_test_kit::wait::until("their end", async || stand.direct.value::<i64>(left).await == 0).await;
        stand.stock().await.commit_item(1).await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_client_from_elsewhere_gets_no_account_of_the_gateways_host() {
    on_each(async |stand| {
        let name = &stand.name;
        let url = stand.url_at(from_elsewhere(stand.port).await).replace("localhost", "127.0.0.1");
        Session(MySqlConnection::connect(&url).await.unwrap()).commit_item(1).await;

        let local = format!("{name}@'127.0.0.1'");
        stand
            .direct
            .run(&format!("CREATE USER {local} IDENTIFIED BY 'secret'; GRANT ALL ON {name}.* TO {local}"))
            .await;
        assert_fails(MySqlConnection::connect(&url).await, "not one for your address 127.0.0.2");
        stand.stock().await.commit_item(2).await;
    })
    .await;
}

#[tokio::test]
async fn a_client_that_would_compress_is_refused() {
    on_each(async |stand| {
        let mut response = super::packets::response(&stand.name, b"proof", "mysql_native_password");
        response[0] |= 0x20;
        let mut raw = Raw::open(stand.port).await;
        raw.send(&[(1, &response)]).await;
        assert!(contains(&raw.next().await.unwrap(), "no compression"));
    })
    .await;
}
