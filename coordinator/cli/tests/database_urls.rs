//! Each parameter of libpq's manual has libpq's meaning for the log, resources, the relay and the gateway's clients, or a message
//! says that it has not. libpq is asked through `psql`. `database_tls.rs` has the parameters that protect a connection.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use pactum_postgres_server::PostgresServer;
use tempfile::TempDir;

use crate::support::running::Running;
use crate::support::{assert_exit, pactum, run, stderr, stdout};

const SESSION: &str =
    "SELECT current_database(), inet_server_addr(), inet_server_port(), current_setting('work_mem')";

/// Only the database `a b` has a log and an outbox.
struct Site {
    server: PostgresServer,
    files: TempDir,
}

impl Site {
    fn start() -> Self {
        let files = tempfile::tempdir().unwrap();
        let allow = |name, mode| {
            std::fs::set_permissions(files.path().join(name), std::fs::Permissions::from_mode(mode)).unwrap();
        };
        allow("", 0o777);
        let server =
            PostgresServer::start_with(&[("unix_socket_directories", files.path().to_str().unwrap())])
                .unwrap();
        for sql in [
            "CREATE DATABASE \"a b\"",
            "CREATE USER me SUPERUSER PASSWORD 'a+b:c'",
            "CREATE USER emoji PASSWORD '😀'",
        ] {
            server.psql("postgres", sql).unwrap();
        }
        let passwords = format!("# x\n*:1:*:*:wrong\n*:{}:a b:me:a+b\\:c\r\n", server.port());
        for (name, mode) in [("private", 0o600), ("public", 0o644)] {
            std::fs::write(files.path().join(name), &passwords).unwrap();
            allow(name, mode);
        }
        assert_exit(&run(&["log", "migrate", "--log", &server.url("a%20b")]), 0);
        assert_exit(&run(&["outbox", "install", "--database", &server.url("a%20b")]), 0);
        Self { server, files }
    }

    /// A case is a URL without its scheme, and then variables.
    fn with(&self, mut command: Command, before: &str, case: &str) -> Command {
        let case = case
            .replace("ALL", "me:a+b%3Ac@127.0.0.1:$P/a%20b")
            .replace("$P", &self.server.port().to_string());
        let case = case.replace("$D", &self.files.path().to_str().unwrap().replace('/', "%2F"));
        let mut words = case.split(' ');
        command.arg(format!("{before}postgres://{}", words.next().unwrap())).current_dir(&self.files);
        command.env("HOME", self.files.path()).envs(words.map(|word| word.split_once('=').unwrap()));
        command
    }

    fn libpq(&self, case: &str) -> Option<String> {
        let mut psql = Command::new(self.server.bin().join("psql"));
        psql.args(["-XwAtc", SESSION]);
        Some(self.with(psql, "", case).output().unwrap())
            .filter(|it| it.status.success())
            .map(|it| stdout(&it))
    }

    /// Whether it works and what is said: as the log, as a resource's database, and as a relay's.
    fn commands(&self, case: &str) -> [(bool, String); 3] {
        [["log", "status", "--log"], ["branch", "list", "--database"], ["outbox", "list", "--database"]].map(
            |line| {
                let output = self.with(pactum(&line), "", case).output().unwrap();
                (output.status.success(), stderr(&output))
            },
        )
    }

    fn through_gateway(&self, case: &str) -> Option<String> {
        let mut gateway = pactum(&["gateway", "-o", "json", "--log", "memory:"]);
        gateway
            .args(["listen", "monitor-listen", "admin-listen"].map(|name| format!("--{name}=127.0.0.1:0")));
        let child = self.with(gateway, "--database=front=", case).stdout(Stdio::piped()).spawn().unwrap();
        let mut gateway = Running(child, serde_json::Value::Null);
        gateway.1 =
            BufReader::new(gateway.0.stdout.as_mut().unwrap()).lines().next()?.unwrap().parse().unwrap();
        self.libpq(&format!("me:a+b%3Ac@{}/front", gateway.1["clients"].as_str().unwrap()))
    }
}

#[test]
fn an_address_leads_where_it_leads_libpq() {
    let site = Site::start();
    for (case, connects) in [
        ("me:a+b%3Ac@/a%20b?host=127.0.0.1&port=$P", true),
        ("me:a+b%3Ac@:$P/a%20b?hostaddr=127.0.0.1&", true),
        ("?user=me&password=a+b:c&dbname=a%20b&host=$D%2C127.0.0.1&port=1%2C$P", true),
        ("other:wrong@$D:1/other?user=me&p%61ssword=a+b:c&dbname=a%20b&host=127.0.0.1&port=$P", true),
        ("me:a+b%3Ac@$D:$P/a%20b", true),
        ("me:a+b%3Ac@$D:1,$D:$P/a%20b?target_session_attrs=read-write", true),
        ("ALL?host=a.invalid,b.invalid&hostaddr=127.0.0.2,127.0.0.1", true),
        ("me@$D:1,127.0.0.1:$P/a%20b?passfile=private", true),
        ("/a%20b PGUSER=me PGPASSFILE=private PGHOST=/missing,127.0.0.1 PGPORT=1,$P", true),
        ("me:@127.0.0.1:$P/a%20b PGPASSWORD=a+b:c", true),
        ("ALL?options=-c%20work_mem%3D77kB&application_name=a&fallback_application_name=b", true),
        ("ALL?options=-c%20no_such_setting%3D1", false),
        ("me@127.0.0.1:$P/a%20b?passfile=public", false),
        ("ALL?password=wrong&passfile=private", false),
        ("ALL?port=$P,$P", false),
        ("ALL?hostaddr=localhost", false),
    ] {
        let session = site.libpq(case);
        assert_eq!(session.is_some(), connects, "{case}");
        for (works, said) in site.commands(case) {
            assert!(works == connects && !(works && said.contains("ignored")), "{case}: {said}");
        }
        assert_eq!(site.through_gateway(case), session, "{case}");
    }
}

#[test]
fn what_lacks_the_meaning_of_libpq_is_named_once() {
    let site = Site::start();
    let of_15 = "connect_timeout=5&client_encoding=LATIN1&keepalives=1&keepalives_idle=9&keepalives_interval=9&keepalives_count=9&\
        tcp_user_timeout=9000&replication=false&sslcompression=0&sslpassword=canary&sslsni=0&ssl_max_protocol_version=TLSv1.2&\
        krbsrvname=x&gsslib=gssapi&target_session_attrs=prefer-standby&sslmode=allow";
    let of_18 = "gssdelegation=0&load_balance_hosts=random&sslcertmode=disable&sslkeylogfile=x&min_protocol_version=3.0&\
        max_protocol_version=3.0&scram_client_key=canary&scram_server_key=canary&oauth_issuer=x&oauth_client_id=x&\
        oauth_client_secret=canary&oauth_scope=x";
    assert!(site.libpq(&format!("ALL?{of_15}")).is_some());
    for (works, said) in site.commands(&format!("ALL?{of_15}&{of_18}")) {
        assert!(works && !said.contains("canary"), "{said}");
        for (name, _) in of_15.split('&').chain(of_18.split('&')).map(|pair| pair.split_once('=').unwrap()) {
            assert_eq!(said.split(['"', '=']).filter(|word| *word == name).count(), 1, "{name}: {said}");
        }
    }
    let emoji = "emoji:😀@127.0.0.1:$P/a%20b";
    assert!(site.libpq(emoji).is_some());
    for (case, cause) in
        [(emoji, "unlike libpq"), ("ALL?requirepeer=x", "requirepeer"), ("ALL?sslcrldir=x", "sslcrldir")]
    {
        for (works, said) in site.commands(case) {
            assert!(!works && said.contains(cause) && !said.contains('😀'), "{said}");
        }
    }
}
