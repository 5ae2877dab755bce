//! Each parameter of libpq's manual has libpq's meaning for the log, resources, the relay and the gateway's clients, or a message
//! says that it has not. libpq is asked through `psql`. `database_tls.rs` has the parameters that protect a connection.

use std::process::Command;

use pactum_test_kit::postgres;

use crate::support::{Folder, Run as _, Running, Site, chmod, gateway_on, pactum, run};

const SESSION: &str =
    "SELECT current_database(), inet_server_addr(), inet_server_port(), current_setting('work_mem')";

/// Starts a server whose socket is in `home`. Only the database `a b` has a log and an outbox.
fn start() -> Site {
    let home = Folder::new();
    chmod(&home, 0o777);
    let settings = [("unix_socket_directories", home.path().to_str().unwrap())];
    let site = Site { server: postgres::own(&settings), home };

    site.sql("postgres", "CREATE DATABASE \"a b\"");
    site.sql("postgres", "CREATE USER me SUPERUSER PASSWORD 'a+b:c'; CREATE USER emoji PASSWORD '😀'");
    let passwords = format!("# x\n*:1:*:*:wrong\n*:{}:a b:me:a+b\\:c\r\n", site.server.port());
    site.home.write_with(0o600, "private", &passwords);
    site.home.write_with(0o644, "public", &passwords);

    run(&["log", "migrate", "--log", &site.server.url("a%20b")]).exits(0);
    run(&["outbox", "install", "--database", &site.server.url("a%20b")]).exits(0);
    site
}

/// Ends the command with a case: a URL without its scheme, and then variables.
fn with(site: &Site, command: Command, before: &str, case: &str) -> Command {
    let case = case.replace("ALL", "me:a+b%3Ac@127.0.0.1:$P/a%20b");
    let case = case.replace("$P", &site.server.port().to_string());
    let case = case.replace("$D", &site.home.path().to_str().unwrap().replace('/', "%2F"));

    let (mut command, mut words) = (site.at_home(command), case.split(' '));
    command.arg(format!("{before}postgres://{}", words.next().unwrap()));
    command.envs(words.map(|word| word.split_once('=').unwrap()));
    command
}

/// Describes the session that libpq gets, if it gets one.
fn libpq(site: &Site, case: &str) -> Option<String> {
    let output = with(site, site.program("psql"), "--dbname=", case).args(["-XwAtc", SESSION]).run();
    output.status.success().then_some(output.stdout)
}

/// Whether the URL works and what is said: as the log, as a resource's database, and as a relay's.
fn commands(site: &Site, case: &str) -> [(bool, String); 3] {
    let lines =
        [["log", "status", "--log"], ["branch", "list", "--database"], ["outbox", "list", "--database"]];
    lines.map(|line| with(site, pactum(&line), "", case).run()).map(|ran| (ran.status.success(), ran.stderr))
}

fn through_gateway(site: &Site, case: &str) -> Option<String> {
    let gateway = Running::try_start(with(site, gateway_on("memory:", &[]), "--database=front=", case))?;
    libpq(site, &format!("me:a+b%3Ac@{}/front", gateway.address("clients")))
}

#[test]
fn an_address_leads_where_it_leads_libpq() {
    let site = start();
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
        let session = libpq(&site, case);
        assert_eq!(session.is_some(), connects, "{case}");
        for (works, said) in commands(&site, case) {
            assert!(works == connects && !(works && said.contains("ignored")), "{case}: {said}");
        }
        assert_eq!(through_gateway(&site, case), session, "{case}");
    }
}

#[test]
fn what_lacks_the_meaning_of_libpq_is_named_once() {
    let site = start();
    let of_15 = "connect_timeout=5&client_encoding=LATIN1&keepalives=1&keepalives_idle=9&keepalives_interval=9&keepalives_count=9&\
        tcp_user_timeout=9000&replication=false&sslcompression=0&sslpassword=canary&sslsni=0&ssl_max_protocol_version=TLSv1.2&\
        krbsrvname=x&gsslib=gssapi&target_session_attrs=prefer-standby&sslmode=allow";
    let of_18 = "gssdelegation=0&load_balance_hosts=random&sslcertmode=disable&sslkeylogfile=x&min_protocol_version=3.0&\
        max_protocol_version=3.0&scram_client_key=canary&scram_server_key=canary&oauth_issuer=x&oauth_client_id=x&\
        oauth_client_secret=canary&oauth_scope=x";
    assert!(libpq(&site, &format!("ALL?{of_15}")).is_some());
    for (works, said) in commands(&site, &format!("ALL?{of_15}&{of_18}")) {
        assert!(works && !said.contains("canary"), "{said}");
        for (name, _) in of_15.split('&').chain(of_18.split('&')).map(|pair| pair.split_once('=').unwrap()) {
            assert_eq!(said.split(['"', '=']).filter(|word| *word == name).count(), 1, "{name}: {said}");
        }
    }
    let emoji = "emoji:😀@127.0.0.1:$P/a%20b";
    assert!(libpq(&site, emoji).is_some());
    for (case, cause) in
        [(emoji, "unlike libpq"), ("ALL?requirepeer=x", "requirepeer"), ("ALL?sslcrldir=x", "sslcrldir")]
    {
        for (works, said) in commands(&site, case) {
            assert!(!works && said.contains(cause) && !said.contains('😀'), "{said}");
        }
    }
}
