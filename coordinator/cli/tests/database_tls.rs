//! A database's URL gets no less protection than from libpq, which these tests ask through `psql`.

use std::path::Path;
use std::process::Command;

use pactum_postgres_server::PostgresServer;
use tempfile::TempDir;

use crate::certificates::{certificates, serve_tls};
use crate::support::running::Running;
use crate::support::{assert_exit, pactum, run, stderr, stdout, until};

/// Names the URL that works.
const CURE: &str = "sslmode=verify-full&sslrootcert=";

/// A server with a log. In `files`, `own/ca.pem` has signed its certificate for 127.0.0.1, and `other/ca.pem` has not.
struct Site {
    server: PostgresServer,
    files: TempDir,
}

impl Site {
    fn start(has_tls: bool) -> Self {
        let site = Self { server: PostgresServer::start().unwrap(), files: tempfile::tempdir().unwrap() };
        assert_exit(&run(&["log", "migrate", "--log", &site.server.superuser_url()]), 0);
        let [[_, certificate, key], _] = ["own", "other"].map(|name| {
            let home = site.files.path().join(name);
            std::fs::create_dir_all(home.join(".postgresql")).unwrap();
            let files = certificates(&home, 2100);
            std::fs::copy(&files[0], home.join(".postgresql/root.crt")).unwrap();
            files
        });
        if has_tls {
            serve_tls(&site.server, Path::new(&certificate), Path::new(&key));
            until("TLS", || site.libpq_connects("sslmode=require").then_some(()));
        }
        site
    }

    /// Ends the command with a URL. A case has its parameters, and then variables. Returns the error.
    fn connect(&self, mut command: Command, case: &str) -> Option<String> {
        let mut words = case.split(' ');
        command.arg(format!("{}?{}", self.server.superuser_url(), words.next().unwrap()));
        command.current_dir(&self.files).env("HOME", self.files.path());
        let output = command.envs(words.map(|word| word.split_once('=').unwrap())).output().unwrap();
        (!output.status.success()).then(|| stderr(&output))
    }

    fn libpq_connects(&self, case: &str) -> bool {
        let mut psql = Command::new(self.server.bin().join("psql"));
        psql.args(["-Xc", "SELECT"]);
        self.connect(psql, case).is_none()
    }

    /// As the log, and as a participant's database.
    fn errors(&self, case: &str) -> [Option<String>; 2] {
        [["log", "status", "--log"], ["branch", "list", "--database"]]
            .map(|line| self.connect(pactum(&line), case))
    }

    fn assert_refused(&self, case: &str, words: &str) {
        for error in self.errors(case) {
            assert!(error.as_ref().is_some_and(|error| error.contains(words)), "{case}: {error:?}");
        }
    }
}

#[test]
fn no_demand_for_tls_ends_in_plain_text() {
    let site = Site::start(false);
    for case in [
        "sslmode=require",
        "ssl=true",
        "requiressl=1",
        "channel_binding=require",
        "channelBinding=require",
        "sslMode=require",
        "ssl%6dode=require",
        "application_name=a#b&sslmode=require",
        "sslnegotiation=direct",
        "host=127.0.0.1,localhost&ssl=true",
        "ssl=true PGSSLMODE=disable",
        " PGREQUIRESSL=1",
        " PGCHANNELBINDING=require",
    ] {
        assert!(!site.libpq_connects(case), "{case}");
        site.assert_refused(case, "does not support TLS");
    }
    site.assert_refused("connect_timeout=5?sslmode=require", "& before each other");
    // libpq has these from version 16 on.
    for case in ["sslrootcert=system", " PGSSLROOTCERT=system"] {
        site.assert_refused(case, "does not support TLS");
    }
    for case in [
        "ssl=false",
        "channel_binding=prefer&gssencmode=disable",
        "sslmode=disable PGREQUIRESSL=1",
        " HOME=other",
    ] {
        assert_eq!(site.errors(case), [None, None], "{case}");
    }
}

#[test]
fn a_certificate_is_verified_whenever_libpq_would_notice_another_server() {
    let site = Site::start(true);
    for (case, is_like_libpq) in [
        ("sslmode=require&sslrootcert=own/ca.pem", true),
        ("sslmode=verify-ca&sslrootcert=own/ca.pem", true),
        ("sslmode=verify-full&sslrootcert=own/ca.pem", true),
        ("ssl=true PGSSLROOTCERT=own/ca.pem", true),
        ("sslmode=require HOME=own", true),
        ("sslrootcert=system SSL_CERT_FILE=own/ca.pem", false),
        ("sslmode=require&channel_binding=require SSL_CERT_FILE=own/ca.pem", false),
    ] {
        let foreign = case.replace("own", "other");
        assert!(!is_like_libpq || site.libpq_connects(case) && !site.libpq_connects(&foreign), "{case}");
        assert_eq!(site.errors(case), [None, None], "{case}");
        site.assert_refused(&foreign, CURE);
    }
    assert_eq!(site.errors("sslmode=require"), [None, None]);
    // Without the name, any public certificate would pass.
    site.assert_refused("host=localhost&sslmode=verify-ca&sslrootcert=own/ca.pem", "hostaddr=");
    site.assert_refused("sslmode=require&sslrootcert=missing.pem", "sslrootcert");
    for case in [
        "sslmode=verify-full&sslrootcert=own/ca.pem&sslcrl=list.pem",
        "sslmode=disable&channel_binding=require",
        "channel_binding=required",
        "ssl_min_protocol_version=TLSv1.3",
        "gssencmode=require",
        "require_auth=scram-sha-256",
        "sslaccept=strict",
        "service=orders",
        "service=orders&sslmode=require",
        " PGSSLMODE=required",
    ] {
        site.assert_refused(case, CURE);
    }
}

#[test]
fn clients_of_the_gateway_get_tls_at_the_hostaddr() {
    let site = Site::start(true);
    let (url, any) = (site.server.superuser_url(), "127.0.0.1:0");
    let database = format!("postgres={url}?host=db.invalid&hostaddr=127.0.0.1&sslmode=disable&ssl=true");
    let free = ["--listen", any, "--monitor-listen", any, "--admin-listen", any];
    let gateway = Running::start(&[&["gateway", "--log", &url, "--database", &database], &free[..]].concat());
    let through = url.replace(pactum_process::host_and_port(&url), gateway.1["clients"].as_str().unwrap());
    let mut psql = Command::new(site.server.bin().join("psql"));
    psql.args([&through, "-XAtc", "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"]);
    assert_eq!(stdout(&psql.output().unwrap()), "t\n");
}

#[test]
fn a_url_of_mysql_loses_no_demand_either() {
    let verifies =
        |query| pactum_guards::tls::mysql_verifies(&format!("mysql://me@db/shop?{query}")).unwrap();
    assert!(verifies("ssl-ca=ca.pem") && verifies("ssl-mode=VERIFY_CA"));
    assert!(!verifies("ssl-mode=required&ssl-ca=ca.pem") && !verifies("useSSL=false"));
    for query in ["tls=true", "useSSL=true", "sslMode=REQUIRED"] {
        let output = run(&["branch", "list", "--database", &format!("mysql://me@127.0.0.1:0/shop?{query}")]);
        assert!(stderr(&output).contains("ssl-mode=verify_identity"), "{}", stderr(&output));
    }
}
