//! The messages for TLS problems: a wrong scheme, an expired certificate, and certificates made with the commands in
//! PostgreSQL's manual.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::postgres;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use crate::support::{Run as _, Running, find, pactum, run, serve, until};

/// Writes a CA certificate, and a server certificate that expires in this year, with its key. Returns their paths.
pub(crate) fn certificates(directory: &Path, year: i32) -> [String; 3] {
    let mut authority = CertificateParams::new([]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(rcgen::DnType::CommonName, directory.display().to_string());
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let mut server = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    // Before version 15, libpq finds an IP address only in the common name.
    server.distinguished_name.push(rcgen::DnType::CommonName, "127.0.0.1");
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
    let plain = Running::coordinator("memory:");
    let with_tls = Running::start(serve("memory:", &["--tls-cert", certificate, "--tls-key", key]));
    for port in ["admin", "public"] {
        let address = plain.address(port).replace("http://", "https://");
        run(&["status", "--server", &address, "--tls-ca", ca]).exits(4).says("this port does not speak TLS");
        let address = with_tls.address(port).replace("https://", "http://");
        run(&["status", "--server", &address]).exits(4).says("this port speaks TLS");
    }
    // An act was not sent either, so its outcome is not unknown.
    let address = with_tls.admin().replace("https://", "http://");
    run(&["participant", "drain", "bank", "--reason", "x", "--yes", "--server", &address]).exits(4);
    // Without a scheme, the other options decide between http and https.
    let bare = with_tls.admin().trim_start_matches("https://");
    run(&["status", "--server", bare, "--tls-ca", ca]).exits(0);
    run(&["status", "--server", plain.admin().trim_start_matches("http://")]).exits(0);
}

#[test]
fn an_expired_certificate_is_told_at_the_start_by_the_metrics_and_by_doctor() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = &certificates(directory.path(), 2021);
    let mut command = serve("memory:", &["--tls-cert", certificate, "--tls-key", key]);
    let mut coordinator = Running::start(command.stderr(Stdio::piped()));
    let mut told = BufReader::new(coordinator.child.stderr.take().unwrap()).lines().map_while(Result::ok);
    let warning = told.find(|line| line.contains("has expired")).unwrap();
    assert!(warning.contains("WARN") && warning.contains("tls.certificate"), "{warning}");
    // A client reports it as well.
    let doctor = ["doctor", "--server", coordinator.admin(), "--tls-ca", ca];
    run(&doctor).exits(1).prints("certificate has expired");
    let own = pactum(&doctor).args(["--tls-cert", certificate, "--tls-key", key]).run();
    own.prints("has expired: it was valid until 2021-01-01");
}

#[test]
fn doctor_warns_before_the_coordinators_certificate_expires() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = &certificates(directory.path(), 2100);
    let coordinator = Running::start(serve("memory:", &["--tls-cert", certificate, "--tls-key", key]));
    let doctor = run(&["doctor", "--server", coordinator.admin(), "--tls-ca", ca, "-o", "json"]);
    let told = doctor.json();
    let own = find(&told["findings"], "what", "the coordinator's");
    assert!(own["level"] == "ok" && own["found"].as_str().unwrap().contains("2100-01-01"), "{own}");
}

/// The commands are from PostgreSQL's manual, section "Creating Certificates".
#[test]
fn a_log_with_a_certificate_of_postgresqls_own_recipe_is_told_what_is_wrong_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let openssl = |line| Command::new("sh").args(["-c", line]).current_dir(&directory).run().exits(0);
    openssl(
        "openssl req -new -x509 -days 365 -nodes -text -out self.crt -keyout self.key -subj /CN=localhost",
    );
    openssl("openssl req -new -nodes -text -out server.csr -keyout old.key -subj /CN=localhost");
    openssl(
        "openssl x509 -req -in server.csr -text -days 365 -CA self.crt -CAkey self.key -CAcreateserial -out old.crt",
    );
    let server = postgres::own(&[]);
    let ca = directory.path().join("self.crt").display().to_string();
    for (name, problem) in [("self", "CA:TRUE"), ("old", "X.509 version 1")] {
        let file = |ending: &str| directory.path().join(format!("{name}.{ending}"));
        serve_tls(&server, &file("crt"), &file("key"));
        let url = format!(
            "{}?sslmode=verify-full&sslrootcert={ca}",
            server.superuser_url().replace("127.0.0.1", "localhost")
        );
        let refused = until("the server speaks TLS", || {
            Some(run(&["log", "status", "--log", &url]))
                .filter(|refused| refused.stderr.contains("certificate"))
        });
        refused.says(problem).says("docs/operations/operations.md");
    }
}
