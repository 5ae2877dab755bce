//! The messages for TLS problems: a wrong scheme, an expired certificate, and certificates made with the commands in
//! PostgreSQL's manual.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{Coordinator, assert_exit, run, serve, stderr, stdout};
use pactum_postgres_server::PostgresServer;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

/// Writes a CA certificate, and a server certificate that expires in this year, with its key. Returns their paths.
pub(crate) fn certificates(directory: &Path, year: i32) -> [String; 3] {
    let mut authority = CertificateParams::new([]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(rcgen::DnType::CommonName, directory.display().to_string());
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let mut server = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    server.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = server.signed_by(&key, &authority).unwrap();
    [("ca.pem", authority.pem()), ("server.pem", certificate.pem()), ("server.key", key.serialize_pem())].map(
        |(name, text)| {
            let path = directory.join(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        },
    )
}

/// Gives a server of PostgreSQL this certificate and key.
pub(crate) fn serve_tls(server: &PostgresServer, certificate: &Path, key: &Path) {
    for (setting, file) in [("ssl_cert_file", certificate), ("ssl_key_file", key)] {
        let inside = server.log_path().with_file_name(file.file_name().unwrap());
        std::fs::copy(file, &inside).unwrap();
        // If the tests run as root, the server runs as another user.
        let owner = std::fs::metadata(inside.parent().unwrap()).unwrap();
        std::os::unix::fs::chown(&inside, Some(std::os::unix::fs::MetadataExt::uid(&owner)), None).unwrap();
        std::fs::set_permissions(&inside, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        server.set(setting, &inside.display().to_string()).unwrap();
    }
    server.set("ssl", "on").unwrap();
}

#[test]
fn a_command_that_speaks_tls_where_the_port_does_not_is_told_so_and_the_reverse() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = &certificates(directory.path(), 2100);
    let plain = Coordinator::start(serve("memory:", &[]));
    let with_tls = Coordinator::start(serve("memory:", &["--tls-cert", certificate, "--tls-key", key]));
    for port in [|one: &Coordinator| one.admin.clone(), |one: &Coordinator| one.public.clone()] {
        let address = port(&plain).replace("http://", "https://");
        let refused = run(&["status", "--server", &address, "--tls-ca", ca]);
        assert_exit(&refused, 4);
        assert!(stderr(&refused).contains("this port does not speak TLS"), "{}", stderr(&refused));
        let address = port(&with_tls).replace("https://", "http://");
        let refused = run(&["status", "--server", &address]);
        assert_exit(&refused, 4);
        assert!(stderr(&refused).contains("this port speaks TLS"), "{}", stderr(&refused));
    }
    // An act was not sent either, so its outcome is not unknown.
    let address = with_tls.admin.replace("https://", "http://");
    assert_exit(&run(&["participant", "drain", "bank", "--reason", "x", "--yes", "--server", &address]), 4);
    // Without a scheme, the other options decide between http and https.
    let bare = with_tls.admin.trim_start_matches("https://");
    assert_exit(&run(&["status", "--server", bare, "--tls-ca", ca]), 0);
    assert_exit(&run(&["status", "--server", plain.admin.trim_start_matches("http://")]), 0);
}

#[test]
fn an_expired_certificate_is_told_at_the_start_by_the_metrics_and_by_doctor() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = &certificates(directory.path(), 2021);
    let mut command = serve("memory:", &["--tls-cert", certificate, "--tls-key", key]);
    let mut coordinator = Coordinator::start({
        command.stderr(Stdio::piped());
        command
    });
    let mut told = BufReader::new(coordinator.child.stderr.take().unwrap()).lines().map_while(Result::ok);
    let warning = told.find(|line| line.contains("has expired")).unwrap();
    assert!(warning.contains("WARN") && warning.contains("tls.certificate"), "{warning}");
    // A client reports it as well.
    let doctor = run(&["doctor", "--server", &coordinator.admin, "--tls-ca", ca]);
    assert_exit(&doctor, 1);
    assert!(stdout(&doctor).contains("certificate has expired"), "{}", stdout(&doctor));
    let own = run(&[
        "doctor",
        "--server",
        &coordinator.admin,
        "--tls-ca",
        ca,
        "--tls-cert",
        certificate,
        "--tls-key",
        key,
    ]);
    assert!(stdout(&own).contains("has expired: it was valid until 2021-01-01"), "{}", stdout(&own));
}

#[test]
fn doctor_warns_before_the_coordinators_certificate_expires() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = &certificates(directory.path(), 2100);
    let coordinator = Coordinator::start(serve("memory:", &["--tls-cert", certificate, "--tls-key", key]));
    let doctor = run(&["doctor", "--server", &coordinator.admin, "--tls-ca", ca, "-o", "json"]);
    let told: serde_json::Value = serde_json::from_str(&stdout(&doctor)).unwrap();
    let findings = told["findings"].as_array().unwrap();
    let own = findings.iter().find(|one| one["what"] == "the coordinator's").unwrap();
    assert_eq!(
        (own["level"].as_str(), own["found"].as_str().unwrap().contains("2100-01-01")),
        (Some("ok"), true),
        "{own}"
    );
}

/// The commands are from PostgreSQL's manual, section "Creating Certificates".
#[test]
fn a_log_with_a_certificate_of_postgresqls_own_recipe_is_told_what_is_wrong_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let openssl = |line: &str| {
        let output = Command::new("sh").args(["-c", line]).current_dir(directory.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    };
    openssl(
        "openssl req -new -x509 -days 365 -nodes -text -out self.crt -keyout self.key -subj /CN=localhost",
    );
    openssl("openssl req -new -nodes -text -out server.csr -keyout old.key -subj /CN=localhost");
    openssl(
        "openssl x509 -req -in server.csr -text -days 365 -CA self.crt -CAkey self.key -CAcreateserial -out old.crt",
    );
    let server = PostgresServer::start().unwrap();
    let ca = directory.path().join("self.crt").display().to_string();
    for (name, problem) in [("self", "CA:TRUE"), ("old", "X.509 version 1")] {
        let file = |ending: &str| directory.path().join(format!("{name}.{ending}"));
        serve_tls(&server, &file("crt"), &file("key"));
        let url = format!(
            "{}?sslmode=verify-full&sslrootcert={ca}",
            server.superuser_url().replace("127.0.0.1", "localhost")
        );
        let refused = crate::support::until("the server speaks TLS", || {
            let refused = run(&["log", "status", "--log", &url]);
            let is_new = stderr(&refused).contains("certificate");
            is_new.then_some(refused)
        });
        assert!(
            stderr(&refused).contains(problem) && stderr(&refused).contains("docs/operations.md"),
            "{}",
            stderr(&refused)
        );
    }
}
