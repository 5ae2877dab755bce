//! A database's URL gets no less protection than from libpq, which these tests ask through `psql`.

use std::path::Path;
use std::process::Command;

use crate::certificates::{certificates, serve_tls};
use crate::support::{Run as _, Running, Site, gateway_on, pactum, psql, run, until};

/// Names the URL that works.
const CURE: &str = "sslmode=verify-full&sslrootcert=";

/// Starts a server with a log. `own/ca.pem` has signed its certificate for 127.0.0.1, and `other/ca.pem` has not.
fn start(has_tls: bool) -> Site {
    let site = Site::start(&[]);
    run(&["log", "migrate", "--log", &site.server.superuser_url()]).exits(0);
    let [[_, certificate, key], _] = ["own", "other"].map(|name| {
        let home = site.home.path().join(name);
        std::fs::create_dir_all(home.join(".postgresql")).unwrap();
        let files = certificates(&home, 2100);
        std::fs::copy(&files[0], home.join(".postgresql/root.crt")).unwrap();
        files
    });

    if has_tls {
        serve_tls(&site.server, Path::new(&certificate), Path::new(&key));
        until("TLS", || libpq_connects(&site, "sslmode=require"));
    }
    site
}

/// Ends the command with a URL. A case has its parameters, and then variables. Returns the error.
fn connect(site: &Site, command: &mut Command, case: &str) -> Option<String> {
    let mut words = case.split(' ');
    command.arg(format!("{}?{}", site.server.superuser_url(), words.next().unwrap()));
    let output = command.envs(words.map(|word| word.split_once('=').unwrap())).run();
    (!output.status.success()).then_some(output.stderr)
}

fn libpq_connects(site: &Site, case: &str) -> bool {
    connect(site, site.program("psql").args(["-Xc", "SELECT"]), case).is_none()
}

/// The errors of the URL as the log, and as a participant's database.
fn errors(site: &Site, case: &str) -> [Option<String>; 2] {
    let lines = [["log", "status", "--log"], ["branch", "list", "--database"]];
    lines.map(|line| connect(site, &mut site.at_home(pactum(&line)), case))
}

fn assert_refused(site: &Site, case: &str, words: &str) {
    for error in errors(site, case) {
        assert!(error.as_ref().is_some_and(|error| error.contains(words)), "{case}: {error:?}");
    }
}

#[test]
fn no_demand_for_tls_ends_in_plain_text() {
    let site = start(false);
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
        assert!(!libpq_connects(&site, case), "{case}");
        assert_refused(&site, case, "does not support TLS");
    }
    assert_refused(&site, "connect_timeout=5?sslmode=require", "& before each other");
    // libpq has these from version 16 on.
    for case in ["sslrootcert=system", " PGSSLROOTCERT=system"] {
        assert_refused(&site, case, "does not support TLS");
    }
    for case in [
        "ssl=false",
        "channel_binding=prefer&gssencmode=disable",
        "sslmode=disable PGREQUIRESSL=1",
        " HOME=other",
    ] {
        assert_eq!(errors(&site, case), [None, None], "{case}");
    }
}

#[test]
fn a_certificate_is_verified_whenever_libpq_would_notice_another_server() {
    let site = start(true);
    // Before version 15, libpq takes the home directory from the user's account, whatever `HOME` says.
    let reads_home =
        site.sql("postgres", "SELECT current_setting('server_version_num')::int >= 150000") == "t";
    for (case, is_like_libpq) in [
        ("sslmode=require&sslrootcert=own/ca.pem", true),
        ("sslmode=verify-ca&sslrootcert=own/ca.pem", true),
        ("sslmode=verify-full&sslrootcert=own/ca.pem", true),
        ("ssl=true PGSSLROOTCERT=own/ca.pem", true),
        ("sslmode=require HOME=own", reads_home),
        ("sslrootcert=system SSL_CERT_FILE=own/ca.pem", false),
        ("sslmode=require&channel_binding=require SSL_CERT_FILE=own/ca.pem", false),
    ] {
        let foreign = case.replace("own", "other");
        assert!(!is_like_libpq || libpq_connects(&site, case) && !libpq_connects(&site, &foreign), "{case}");
        assert_eq!(errors(&site, case), [None, None], "{case}");
        assert_refused(&site, &foreign, CURE);
    }
    assert_eq!(errors(&site, "sslmode=require"), [None, None]);
    // Without the name, any public certificate would pass.
    assert_refused(&site, "host=localhost&sslmode=verify-ca&sslrootcert=own/ca.pem", "hostaddr=");
    assert_refused(&site, "sslmode=require&sslrootcert=missing.pem", "sslrootcert");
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
        assert_refused(&site, case, CURE);
    }
}

#[test]
fn clients_of_the_gateway_get_tls_at_the_hostaddr() {
    let site = start(true);
    let url = site.server.superuser_url();
    let database = format!("postgres={url}?host=db.invalid&hostaddr=127.0.0.1&sslmode=disable&ssl=true");
    let gateway = Running::start(gateway_on(&url, &[&database]));
    let ask = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    assert_eq!(psql(&site.server, &gateway.through(&url), &[ask]).stdout, "t\n");
}

#[test]
fn a_url_of_mysql_loses_no_demand_either() {
    let verifies =
        |query| pactum_guards::tls::mysql_verifies(&format!("mysql://me@db/shop?{query}")).unwrap();
    assert!(verifies("ssl-ca=ca.pem") && verifies("ssl-mode=VERIFY_CA"));
    assert!(!verifies("ssl-mode=required&ssl-ca=ca.pem") && !verifies("useSSL=false"));
    for query in ["tls=true", "useSSL=true", "sslMode=REQUIRED"] {
        let output = run(&["branch", "list", "--database", &format!("mysql://me@127.0.0.1:0/shop?{query}")]);
        output.says("ssl-mode=verify_identity");
    }
}
