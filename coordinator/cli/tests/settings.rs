//! Settings from the command line, files and the environment: what `serve` accepts and refuses, its messages, and that
//! `config check` agrees.

use std::path::Path;
use std::process::{Command, Output};

use crate::support::{Coordinator, assert_exit, pactum, run, stderr, stdout};

/// Options for any free ports.
const FREE: [&str; 4] = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];

fn written(directory: &Path, name: &str, text: impl AsRef<[u8]>) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn said(output: &Output) -> String {
    stdout(output) + &stderr(output)
}

/// Tries a password in each kind of invalid address, in each place where an address can be set.
#[test]
fn nothing_of_an_address_that_cannot_be_read_is_shown_by_any_command() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| written(directory.path(), name, text);
    let unquoted = file("unquoted.toml", "lease = \"3s\"\nlog = postgres://u:canary@h/db\n");
    for command in [
        &["serve"][..],
        &["config", "show"],
        &["config", "check"],
        &["branch", "list", "--database", "postgres://h/db"],
    ] {
        let output = run(&[command, &["--config", &unquoted]].concat());
        assert_exit(&output, 2);
        let said = said(&output);
        assert!(!said.contains("canary"), "{said}");
        assert!(said.contains("unquoted.toml, line 2, log") && said.contains("log = \"…\""), "{said}");
    }
    for (number, (text, hint)) in [
        ("host=h user=u password=canary", "postgres://user:password@host"),
        ("postgres://u:canary/x@h/db", "%2F"),
        ("postgres://u:canary@h:port/db", "%3A"),
        ("oracle://u:canary@h/db", "postgres://user:password@host"),
        ("canary", "postgres://user:password@host"),
    ]
    .into_iter()
    .enumerate()
    {
        let quoted = file(&format!("{number}.toml"), &format!("\nlog = \"{text}\"\n"));
        let url = file(&format!("{number}.url"), text);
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
            let output = run(args);
            assert_exit(&output, 2);
            let said = said(&output);
            assert!(!said.contains("canary"), "{args:?}: {said}");
            assert!(said.contains(hint) && said.contains(place), "{args:?}: {said}");
        }
        let shown = run(&["config", "show", "--config", &quoted]);
        assert!(!said(&shown).contains("canary"), "{}", said(&shown));
        let variable = pactum(&["serve"]).env("PACTUM_LOG", text).output().unwrap();
        let said = said(&variable);
        assert!(!said.contains("canary") && said.contains("PACTUM_LOG") && said.contains(hint), "{said}");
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
        let output = run(args);
        assert!(output.status.code().unwrap() > 0);
        assert!(!said(&output).contains("canary"), "{args:?}: {}", said(&output));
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
        let output = pactum(args).arg(url).output().unwrap();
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

/// Runs both commands, which must give the same result.
#[test]
fn config_check_refuses_what_serve_refuses_and_both_name_the_key_the_line_and_the_form() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    written(at, "cert.pem", certified.cert.pem());
    written(at, "key.pem", certified.signing_key.serialize_pem());
    written(at, "other.pem", other.signing_key.serialize_pem());
    written(at, "secret.token", "pactum_canary-canary-canary-canary-canary\n");
    written(at, "empty", "");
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
        Wrong {
            file: "",
            variables: &[],
            args: &["--log", "sqlite:folder"],
            said: &["sqlite:folder is a directory"],
        },
        Wrong { file: "", variables: &[("PACTUM_LEASE", "3")], args: &[], said: &["PACTUM_LEASE", "\"3s\""] },
        Wrong {
            file: "",
            variables: &[("PACTUM_LEESE", "3s")],
            args: &[],
            said: &["PACTUM_LEESE", "did you mean lease"],
        },
        Wrong {
            file: "",
            variables: &[("PACTUM_ADVERTISE", "")],
            args: &[],
            said: &["PACTUM_ADVERTISE", "empty"],
        },
        Wrong {
            file: "",
            variables: &[],
            args: &["--listen", ":7600"],
            said: &["--listen", "\"0.0.0.0:7600\""],
        },
        Wrong { file: "", variables: &[], args: &["--set", "lease=3"], said: &["--set", "lease", "\"3s\""] },
    ];
    for Wrong { file, variables, args, said: expected } in cases {
        let config = written(at, "pactum.toml", format!("log = \"memory:\"\n{file}\n"));
        let ends = |command: &[&str]| {
            let mut command = pactum(&[command, &["--config", &config], args].concat());
            let output = command.current_dir(at).envs(variables.iter().copied()).output().unwrap();
            (output.status.code(), stdout(&output), stderr(&output))
        };
        let served = ends(&["serve"]);
        assert_eq!(served, ends(&["config", "check"]), "{file} {variables:?} {args:?}");
        assert_eq!((served.0, served.1.as_str()), (Some(2), ""), "{}", served.2);
        for part in expected {
            assert!(
                served.2.contains(part),
                "{file} {variables:?} {args:?}: {part:?} is missing in {}",
                served.2
            );
        }
        assert!(!served.2.contains("canary"), "{}", served.2);
    }
}

/// Starts a coordinator and returns its value of a setting.
fn served_with(mut command: Command, key: &str) -> String {
    command.args(["-o", "json"]);
    let coordinator = Coordinator::start(command);
    let shown = coordinator.ask(&["config", "show", "--running", "-o", "json"]);
    assert_exit(&shown, 0);
    let shown: serde_json::Value = serde_json::from_str(&stdout(&shown)).unwrap();
    let settings = shown["settings"].as_array().unwrap();
    settings.iter().find(|setting| setting["key"] == key).unwrap()["value"].as_str().unwrap().to_owned()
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
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let tokens = at.join("tokens.toml").display().to_string();
    let created = run(&["token", "create", "--name", "alice", "--role", "operator", "--file", &tokens]);
    assert_exit(&created, 0);
    let token = stdout(&created);
    let config = format!("log = \"memory:\"\nadmin_tokens = \"{tokens}\"\nlease = \"4s\"\n");
    let list = std::fs::read_to_string(&tokens).unwrap();
    for ((form, config), ((_, list), (_, token))) in
        forms(&config).into_iter().zip(forms(&list).into_iter().zip(forms(&token)))
    {
        std::fs::write(&tokens, list).unwrap();
        assert_exit(&run(&["token", "list", "--file", &tokens]), 0);
        let config = written(at, "pactum.toml", config);
        let token = written(at, "alice.token", token);
        let command = pactum(&[&["serve", "--config", &config, "-o", "json"][..], &FREE].concat());
        let coordinator = Coordinator::start(command);
        let shown = coordinator.ask(&["config", "show", "--running", "-o", "json", "--token-file", &token]);
        assert_exit(&shown, 0);
        assert!(stdout(&shown).contains("\"4s\""), "{form}: {}", stdout(&shown));
    }
    let latin = written(at, "latin.toml", b"log = \"memory:\"\nadvertise = \"b\xfccher:1\"\n");
    let refused = run(&["config", "check", "--config", &latin]);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("line 2 is not UTF-8 text: save it as UTF-8"), "{}", stderr(&refused));
}
