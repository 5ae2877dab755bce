//! Settings from the command line, files and the environment: what `serve` accepts and refuses, its messages, and that
//! `config check` agrees.

use std::process::Command;

use crate::support::{Folder, Run as _, Running, find, pactum, run};

/// Options for any free ports.
const FREE: [&str; 4] = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];

/// Tries a password in each kind of invalid address, in each place where an address can be set.
#[test]
fn nothing_of_an_address_that_cannot_be_read_is_shown_by_any_command() {
    let directory = Folder::new();
    let unquoted = directory.write("unquoted.toml", "lease = \"3s\"\nlog = postgres://u:canary@h/db\n");
    for command in [
        &["serve"][..],
        &["config", "show"],
        &["config", "check"],
        &["branch", "list", "--database", "postgres://h/db"],
    ] {
        let output = run(&[command, &["--config", &unquoted]].concat());
        output.exits(2).omits("canary").says("unquoted.toml, line 2, log").says("log = \"…\"");
    }
    let addresses = [
        ("host=h user=u password=canary", "postgres://user:password@host"),
        ("postgres://u:canary/x@h/db", "%2F"),
        ("postgres://u:canary@h:port/db", "%3A"),
        ("oracle://u:canary@h/db", "postgres://user:password@host"),
        ("canary", "postgres://user:password@host"),
    ];
    for (number, (text, hint)) in addresses.into_iter().enumerate() {
        let quoted = directory.write(&format!("{number}.toml"), format!("\nlog = \"{text}\"\n"));
        let url = directory.write(&format!("{number}.url"), text);
        let setting = format!("log={text}");
        let bundle = directory.path().join("bundle.tar.gz").display().to_string();
        let cases: [(&[&str], &str); 14] = [
            (&["serve", "--config", &quoted], "line 2"),
            (&["serve", "--log", text, "-vvv"], "--log"),
            (&["serve", "--log-file", &url], ".url"),
            (&["serve", "--set", &setting], "--set"),
            (&["config", "check", "--config", &quoted], "line 2"),
            (&["config", "check", "--log", text], "--log"),
            (&["log", "status", "--log", text], "--log"),
            (&["log", "status", "--log-file", &url], ".url"),
            (&["log", "migrate", "--log", text], "--log"),
            (&["branch", "list", "--database", text], "--database"),
            (&["branch", "list", "--database", "postgres://h/db", "--log", text], "--log"),
            (&["branch", "list", "--database", "postgres://h/db", "--config", &quoted], "log in"),
            (&["doctor", "--no-coordinator", "--log", text], "--log"),
            (&["debug", "bundle", "--file", &bundle, "--log", text], "--log"),
        ];
        for (args, place) in cases {
            let output = run(args).exits(2).omits("canary");
            assert!(output.text().contains(hint) && output.text().contains(place), "{output:?}");
        }
        run(&["config", "show", "--config", &quoted]).omits("canary");
        pactum(&["serve"]).env("PACTUM_LOG", text).run().omits("canary").says("PACTUM_LOG").says(hint);
    }
}

/// Tries a database's address in the wrong place: as an argument, or in another setting.
#[test]
fn an_address_at_the_wrong_place_is_not_repeated() {
    let url = "postgres://u:canary@h/db";
    for args in [
        &["serve", url][..],
        &["serve", "--lgo", url],
        &["serve", "--set", url],
        &["serve", "--log", "memory:", "--listen", url],
        &["serve", "--log", "memory:", "--advertise", url],
        &["serve", "--log", "memory:", "--set", "admin_hosts=postgres://u:canary@h/db"],
        &["status", "--server", url],
        &["status", "--timeout", url],
        &["tx", "show", url],
    ] {
        assert!(run(args).omits("canary").status.code().unwrap() > 0);
    }
}

#[cfg(unix)]
#[test]
fn a_password_that_is_not_utf_8_is_not_shown_by_what_refuses_the_command() {
    use std::os::unix::ffi::OsStrExt as _;
    let url = std::ffi::OsStr::from_bytes(b"postgres://u:canary\xff@h/db");
    for (args, exit) in [
        (&["serve", "--log"][..], 2),
        (&["serve", "--lgo"], 2),
        (&["serve"], 2),
        (&["check", "--sevrer"], 3),
        (&["branch", "list", "--database"], 2),
    ] {
        let output = pactum(args).arg(url).output().expect("the command runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(exit), "{args:?}: {said}");
        assert!(!said.contains("canary") && !said.contains("panicked"), "{args:?}: {said}");
    }
}

/// An invalid configuration, and what its error message must contain.
struct Wrong {
    file: &'static str,
    variables: &'static [(&'static str, &'static str)],
    args: &'static [&'static str],
    said: &'static [&'static str],
}

const fn wrong(file: &'static str, said: &'static [&'static str]) -> Wrong {
    Wrong { file, variables: &[], args: &[], said }
}

const fn wrong_variable(variables: &'static [(&str, &str)], said: &'static [&str]) -> Wrong {
    Wrong { variables, ..wrong("", said) }
}

const fn wrong_option(args: &'static [&str], said: &'static [&str]) -> Wrong {
    Wrong { args, ..wrong("", said) }
}

/// Runs both commands, which must give the same result.
#[test]
fn config_check_refuses_what_serve_refuses_and_both_name_the_key_the_line_and_the_form() {
    let directory = Folder::new();
    let at = directory.path();
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    directory.write("cert.pem", certified.cert.pem());
    directory.write("key.pem", certified.signing_key.serialize_pem());
    directory.write("other.pem", other.signing_key.serialize_pem());
    directory.write("secret.token", "pactum_canary-canary-canary-canary-canary\n");
    directory.write("empty", "");
    std::fs::create_dir(at.join("folder")).unwrap();
    let cases = [
        wrong("lease = 3", &["line 2", "lease is 3, which has no unit", "\"3s\""]),
        wrong("lease = \"3\"", &["line 2", "no unit", "\"3s\""]),
        wrong("lease = \"1s\"", &["lease", "line 2", "twice the heartbeat"]),
        wrong("\nleese = \"3s\"", &["line 3", "leese", "did you mean lease?"]),
        wrong("lease = 3s", &["line 2, lease", "lease = \"…\""]),
        wrong("lease = \"3s", &["line 2, lease", "not TOML"]),
        wrong("listen = 7600", &["line 2", "listen", "\"127.0.0.1:7600\"", "every interface"]),
        wrong("listen = \"http://127.0.0.1:7600\"", &["line 2", "no scheme", "\"127.0.0.1:7600\""]),
        wrong("listen = \"coordinator-1:7600\"", &["line 2", "listen", "advertise"]),
        wrong("advertise = \"http://coordinator-1:7600\"", &["advertise", "line 2", "coordinator-1:7600"]),
        wrong("shards = \"many\"", &["line 2", "shards", "whole number"]),
        wrong("unsafe_admin = \"perhaps\"", &["line 2", "unsafe_admin", "true or false"]),
        wrong("admin_hosts = [\"pactum.example:7601\"]", &["admin_hosts", "line 2", "without a port"]),
        wrong("admin_tokens = \"\"", &["line 2", "admin_tokens is empty"]),
        wrong("admin_tokens = \"nowhere.toml\"", &["admin_tokens", "line 2", "nowhere.toml"]),
        wrong("admin_tokens = \"folder\"", &["admin_tokens", "folder", "directory"]),
        wrong("admin_tokens = \"secret.token\"", &["admin_tokens", "secret.token", "line 1"]),
        wrong("[tls]\ncertificate = \"cert.pem\"", &["tls.key is missing"]),
        wrong("[tls]\ncertificate = \"cert.pem\"\nkey = \"nowhere.pem\"", &["nowhere.pem"]),
        wrong("[tls]\ncertificate = \"folder\"\nkey = \"key.pem\"", &["folder", "directory"]),
        wrong("[tls]\ncertificate = \"empty\"\nkey = \"key.pem\"", &["empty", "no certificate"]),
        wrong("[tls]\ncertificate = \"cert.pem\"\nkey = \"cert.pem\"", &["no private key"]),
        wrong(
            "[tls]\ncertificate = \"cert.pem\"\nkey = \"other.pem\"",
            &["does not belong to the certificate"],
        ),
        wrong("[tls]\ncertificate = \"cert.pem\"\nkey = \"key.pem\"\ncolour = 1", &["line 5", "tls.colour"]),
        wrong("[server]\nlisten = \"127.0.0.1:0\"", &["line 3", "server.listen", "the settings are"]),
        wrong("listen = \"0.0.0.0:0\"", &["UNSAFE_ADDRESS", "--tls-cert"]),
        wrong("admin_listen = \"0.0.0.0:0\"", &["UNSAFE_ADDRESS", "admin_tokens"]),
        wrong("listen = \"127.0.0.1:7601\"", &["admin_listen", "as listen is"]),
        wrong_option(&["--log", "sqlite:folder"], &["sqlite:folder is a directory"]),
        wrong_variable(&[("PACTUM_LEASE", "3")], &["PACTUM_LEASE", "\"3s\""]),
        wrong_variable(&[("PACTUM_LEESE", "3s")], &["PACTUM_LEESE", "did you mean lease"]),
        wrong_variable(&[("PACTUM_ADVERTISE", "")], &["PACTUM_ADVERTISE", "empty"]),
        wrong_option(&["--listen", ":7600"], &["--listen", "\"0.0.0.0:7600\""]),
        wrong_option(&["--set", "lease=3"], &["--set", "lease", "\"3s\""]),
    ];
    for Wrong { file, variables, args, said: expected } in cases {
        let config = directory.write("pactum.toml", format!("log = \"memory:\"\n{file}\n"));
        let ends = |command: &[&str]| {
            let mut command = pactum(&[command, &["--config", &config], args].concat());
            command.current_dir(at).envs(variables.iter().copied()).run().exits(2).omits("canary")
        };
        let (served, checked) = (ends(&["serve"]), ends(&["config", "check"]));
        assert_eq!([&served.stdout, &checked.stdout, &checked.stderr], ["", "", &served.stderr], "{file}");
        for part in expected {
            assert!(served.stderr.contains(part), "{file}: {part:?} is missing in {served:?}");
        }
    }
}

#[test]
fn a_file_with_which_no_gateway_starts_fails_the_check() {
    let directory = Folder::new();
    let shop = "databases = [\"shop=postgres://h/db\"]";
    for (top, table, said) in [
        ("", format!("{shop}\nlisten_cert = \"no.pem\"\nlisten_key = \"no.pem\""), "certificate for clients"),
        ("", format!("{shop}\nlisten_cert = \"no.pem\""), "needs both"),
        ("", format!("{shop}\npeer_listen = \"0.0.0.0:0\""), "UNSAFE_ADDRESS"),
        ("", format!("{shop}\ncoordinators = [\"http://h:1\"]"), "both a log and a coordinator"),
        ("", "database_file = \"no.txt\"".into(), "no.txt"),
        ("listen = \"0.0.0.0:0\"", shop.into(), "clients of the gateway have no TLS"),
    ] {
        let config =
            directory.write("pactum.toml", format!("log = \"memory:\"\n{top}\n[gateway]\n{table}\n"));
        let ends =
            |command: &[&str]| run(&[command, &["--config", &config]].concat()).exits(2).says(said).stderr;
        assert_eq!(ends(&["config", "check"]), ends(&["gateway"]));
    }
}

#[test]
fn only_its_owner_can_read_a_new_log() {
    let directory = Folder::new();
    let _running = Running::start(
        pactum(&[&["serve", "--log", "sqlite:log.db", "-o", "json"][..], &FREE].concat())
            .current_dir(directory.path()),
    );
    for name in ["log.db", "log.db-wal", "log.db.lock"] {
        let permissions = std::fs::metadata(directory.path().join(name)).unwrap().permissions();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&permissions) & 0o777, 0o600, "{name}");
    }
}

/// Starts a coordinator and returns its value of a setting.
fn served_with(mut command: Command, key: &str) -> String {
    let shown = Running::start(command.args(["-o", "json"])).document(&["config", "show", "--running"]);
    find(&shown["settings"], "key", key)["value"].as_str().unwrap().to_owned()
}

#[test]
fn a_list_is_split_at_commas_in_a_variable_and_on_the_command_line() {
    let serve = [&["serve", "--log", "memory:"][..], &FREE].concat();
    let mut variable = pactum(&serve);
    variable.env("PACTUM_ADMIN_HOSTS", "pactum.example, other.example");
    assert_eq!(served_with(variable, "admin_hosts"), "pactum.example, other.example");
    let typed = pactum(&[&serve[..], &["--set", "admin_hosts=pactum.example,other.example"]].concat());
    assert_eq!(served_with(typed, "admin_hosts"), "pactum.example, other.example");
}

/// Kubernetes sets such variables in each container of a namespace with these Services. Docker keeps the quotes from a
/// file of variables.
#[test]
fn a_coordinator_starts_beside_services_of_its_own_name_and_with_quotes_in_variables() {
    let mut command = pactum(&["serve"]);
    for service in ["PACTUM", "PACTUM_COORDINATOR"] {
        for (rest, value) in [
            ("SERVICE_HOST", "10.96.3.4"),
            ("SERVICE_PORT", "7600"),
            ("SERVICE_PORT_GRPC", "7600"),
            ("PORT", "tcp://10.96.3.4:7600"),
            ("PORT_7600_TCP", "tcp://10.96.3.4:7600"),
            ("PORT_7600_TCP_PROTO", "tcp"),
            ("PORT_7600_TCP_PORT", "7600"),
            ("PORT_7600_TCP_ADDR", "10.96.3.4"),
        ] {
            command.env(format!("{service}_{rest}"), value);
        }
    }
    command
        .env("PACTUM_LOG", "\"memory:\"")
        .env("PACTUM_LISTEN", "'localhost:0'")
        .env("PACTUM_ADMIN_LISTEN", "127.0.0.1:0 ");
    assert_eq!(served_with(command, "log"), "memory:");
}

/// The same text in the encodings and line endings that editors use.
fn forms(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let windows = text.replace('\n', "\r\n");
    let utf16 = |text: &str, write: fn(u16) -> [u8; 2]| {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(write).collect::<Vec<u8>>()
    };
    [
        ("a byte-order mark", format!("\u{feff}{text}").into_bytes()),
        ("lines of Windows", windows.clone().into_bytes()),
        ("UTF-16", utf16(&windows, u16::to_le_bytes)),
        ("UTF-16, the other way round", utf16(text, u16::to_be_bytes)),
        ("blanks at the ends of lines", text.replace('\n', " \t\n").into_bytes()),
    ]
}

#[test]
fn configuration_tokens_and_token_are_read_as_editors_save_them() {
    let directory = Folder::new();
    let tokens = directory.file("tokens.toml");
    let created = run(&["token", "create", "--name", "alice", "--role", "operator", "--file", &tokens]);
    let token = created.exits(0).stdout;
    let config = format!("log = \"memory:\"\nadmin_tokens = \"{tokens}\"\nlease = \"4s\"\n");
    let list = std::fs::read_to_string(&tokens).unwrap();
    for ((form, config), ((_, list), (_, token))) in
        forms(&config).into_iter().zip(forms(&list).into_iter().zip(forms(&token)))
    {
        std::fs::write(&tokens, list).unwrap();
        run(&["token", "list", "--file", &tokens]).exits(0);
        let config = directory.write("pactum.toml", config);
        let token = directory.write("alice.token", token);
        let command = pactum(&[&["serve", "--config", &config, "-o", "json"][..], &FREE].concat());
        let coordinator = Running::start(command);
        let shown = coordinator.ask(&["config", "show", "--running", "-o", "json", "--token-file", &token]);
        assert!(shown.exits(0).stdout.contains("\"4s\""), "{form}");
    }
    let latin = directory.write("latin.toml", b"log = \"memory:\"\nadvertise = \"b\xfccher:1\"\n");
    run(&["config", "check", "--config", &latin]).exits(2).says("line 2 is not UTF-8 text: save it as UTF-8");
}
