//! What operators see of client certificates, and of files that a coordinator cannot read again.

use std::process::{Command, Output};

use crate::support::{Coordinator, assert_exit, serve, stderr, stdout, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

const LISTED: &str = "[[identity]]\nname = \"olga\"\nrole = \"operator\"\ncertificate = \"olga.prod.svc\"\n\
                      [[identity]]\nname = \"vera\"\nrole = \"viewer\"\ncertificate = \"vera\"\n";

/// A coordinator with mutual TLS and the identities of [`LISTED`].
struct Scene {
    directory: tempfile::TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
    coordinator: Option<Coordinator>,
}

impl Scene {
    fn start() -> Self {
        let mut authority = CertificateParams::new([]).unwrap();
        authority.distinguished_name.push(DnType::CommonName, "everyone");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let mut this = Self { directory: tempfile::tempdir().unwrap(), authority, coordinator: None };
        let [certificate, key] = &this.issue("server", &["127.0.0.1"], 2100);
        let client_ca = format!("tls.client_ca={}", this.write("ca.pem", &this.authority.pem()));
        this.write("trusted.pem", &this.authority.pem());
        let identities = format!("identities={}", this.write("identities.toml", LISTED));
        let options =
            ["--tls-cert", certificate, "--tls-key", key, "--set", &client_ca, "--set", &identities];
        this.coordinator = Some(Coordinator::start(serve("memory:", &options)));
        this
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Writes a certificate that expires in this year, and its key.
    fn issue(&self, file: &str, names: &[&str], year: i32) -> [String; 2] {
        let mut params =
            CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.authority).unwrap();
        [
            self.write(&format!("{file}.pem"), &certificate.pem()),
            self.write(&format!("{file}.key"), &key.serialize_pem()),
        ]
    }

    fn ask(&self, [certificate, key]: &[String; 2], args: &[&str]) -> Output {
        let tls = ["--tls-ca", &self.path("trusted.pem"), "--tls-cert", certificate, "--tls-key", key];
        self.coordinator.as_ref().unwrap().ask(&[args, &tls].concat())
    }
}

#[test]
fn a_client_certificate_is_accepted_if_it_names_one_identity_and_otherwise_the_cause_is_told() {
    let scene = Scene::start();
    let several = scene.issue("client", &["olga", "olga.prod", "olga.prod.svc", "*.olga.prod.svc"], 2100);
    assert_exit(&scene.ask(&several, &["status"]), 0);
    for (names, year, cause) in [
        (&["olga.prod.svc", "vera"][..], 2100, "names of more than one identity: olga and vera"),
        (&["otto", "otto.prod"], 2100, "no identity has the client certificate's name, otto or otto.prod"),
        (&["vera"], 2021, "has expired: it was valid until 2021-01-01"),
    ] {
        let client = scene.issue("client", names, year);
        let refused = scene.ask(&client, &["status"]);
        assert_exit(&refused, 7);
        assert!(
            stderr(&refused).contains(cause) && !stderr(&refused).contains("again"),
            "{}",
            stderr(&refused)
        );
        for command in ["check", "doctor"] {
            let told = stdout(&scene.ask(&client, &[command]));
            assert!(told.contains(cause), "{told}");
        }
    }
    // A browser is sent to the login page.
    let [certificate, key] = scene.issue("client", &["olga.prod.svc", "vera"], 2100);
    let page = Command::new("curl")
        .args(["-sL", "--noproxy", "*", "-H", "Accept: text/html", "--cacert", &scene.path("trusted.pem")])
        .args(["--cert", &certificate, "--key", &key, &scene.coordinator.as_ref().unwrap().admin])
        .output()
        .unwrap();
    assert!(stdout(&page).contains("more than one identity"), "{}", stdout(&page));
}

#[test]
fn a_changed_file_that_cannot_be_used_is_reported_until_it_is_corrected() {
    let scene = Scene::start();
    let vera = scene.issue("vera", &["vera"], 2100);
    for (file, valid, cause) in [
        ("identities.toml", LISTED, "identities.toml is not a list of identities: line 1"),
        ("ca.pem", &scene.authority.pem(), "ca.pem cannot be used: there is no certificate in it"),
    ] {
        scene.write(file, "[[identity");
        let check = until("the report", || {
            Some(scene.ask(&vera, &["check"])).filter(|check| stdout(check).contains(cause))
        });
        assert_exit(&check, 2);
        let doctor = scene.ask(&vera, &["doctor"]);
        assert_exit(&doctor, 1);
        assert!(stdout(&doctor).contains(cause), "{}", stdout(&doctor));
        scene.write(file, valid);
        until("the end of the report", || scene.ask(&vera, &["check"]).status.success().then_some(()));
    }
}
