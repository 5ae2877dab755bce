//! What operators see of client certificates, and of files that a coordinator cannot read again.

use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

use crate::support::{Folder, Ran, Run as _, Running, serve, until};

const LISTED: &str = "[[identity]]\nname = \"olga\"\nrole = \"operator\"\ncertificate = \"olga.prod.svc\"\n\
                      [[identity]]\nname = \"vera\"\nrole = \"viewer\"\ncertificate = \"vera\"\n";

/// A coordinator with mutual TLS and the identities of [`LISTED`].
struct Scene {
    directory: Folder,
    authority: CertifiedIssuer<'static, KeyPair>,
    coordinator: Option<Running>,
}

impl Scene {
    fn start() -> Self {
        let mut authority = CertificateParams::new([]).unwrap();
        authority.distinguished_name.push(DnType::CommonName, "everyone");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let mut this = Self { directory: Folder::new(), authority, coordinator: None };
        let [certificate, key] = &this.issue("server", &["127.0.0.1"], 2100);
        let client_ca = format!("tls.client_ca={}", this.directory.write("ca.pem", this.authority.pem()));
        this.directory.write("trusted.pem", this.authority.pem());
        let identities = format!("identities={}", this.directory.write("identities.toml", LISTED));
        let options =
            ["--tls-cert", certificate, "--tls-key", key, "--set", &client_ca, "--set", &identities];
        this.coordinator = Some(Running::start(serve("memory:", &options)));
        this
    }

    /// Writes a certificate that expires in this year, and its key.
    fn issue(&self, file: &str, names: &[&str], year: i32) -> [String; 2] {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.authority).unwrap();
        let files = [("pem", certificate.pem()), ("key", key.serialize_pem())];
        files.map(|(ending, text)| self.directory.write(&format!("{file}.{ending}"), text))
    }

    fn ask(&self, [certificate, key]: &[String; 2], args: &[&str]) -> Ran {
        let tls =
            ["--tls-ca", &self.directory.file("trusted.pem"), "--tls-cert", certificate, "--tls-key", key];
        self.coordinator.as_ref().unwrap().ask(&[args, &tls].concat())
    }
}

#[test]
fn a_client_certificate_is_accepted_if_it_names_one_identity_and_otherwise_the_cause_is_told() {
    let scene = Scene::start();
    let several = scene.issue("client", &["olga", "olga.prod", "olga.prod.svc", "*.olga.prod.svc"], 2100);
    scene.ask(&several, &["status"]).exits(0);
    for (names, year, cause) in [
        (&["olga.prod.svc", "vera"][..], 2100, "names of more than one identity: olga and vera"),
        (&["otto", "otto.prod"], 2100, "no identity has the client certificate's name, otto or otto.prod"),
        (&["vera"], 2021, "has expired: it was valid until 2021-01-01"),
    ] {
        let client = scene.issue("client", names, year);
        scene.ask(&client, &["status"]).exits(7).says(cause).omits("again");
        for command in ["check", "doctor"] {
            scene.ask(&client, &[command]).prints(cause);
        }
    }
    // A browser is sent to the login page.
    let [certificate, key] = scene.issue("client", &["olga.prod.svc", "vera"], 2100);
    let mut curl = Command::new("curl");
    curl.args(["-sL", "--noproxy", "*", "-H", "Accept: text/html", "--cert", &certificate, "--key", &key]);
    curl.args([
        "--cacert",
        &scene.directory.file("trusted.pem"),
        scene.coordinator.as_ref().unwrap().admin(),
    ]);
    curl.run().prints("more than one identity");
}

#[test]
fn a_changed_file_that_cannot_be_used_is_reported_until_it_is_corrected() {
    let scene = Scene::start();
    let vera = scene.issue("vera", &["vera"], 2100);
    for (file, valid, cause) in [
        ("identities.toml", LISTED, "identities.toml is not a list of identities: line 1"),
        ("ca.pem", &scene.authority.pem(), "ca.pem cannot be used: there is no certificate in it"),
    ] {
        scene.directory.write(file, "[[identity");
        let check = until("the report", || {
            Some(scene.ask(&vera, &["check"])).filter(|check| check.stdout.contains(cause))
        });
        check.exits(1);
        scene.ask(&vera, &["doctor", "--strict"]).exits(1).prints(cause);
        scene.directory.write(file, valid);
        until("the end of the report", || scene.ask(&vera, &["check"]).status.success());
    }
}
