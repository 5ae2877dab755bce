//! The audit, tokens, lists with `--watch`, and the explanations of error codes.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use pactum_proto::error::ErrorCode;
use rustix::process::Signal;

use crate::support::scripted::{AUDIT_ENTRIES, Server};
use crate::support::{Folder, Run as _, chmod, column, document, end, first_line, pactum, run};

#[test]
fn an_audit_is_exported_page_by_page_verified_and_never_written_over() {
    let server = Server::start();
    let directory = Folder::new();
    let file = &directory.file("audit.jsonl");
    let exported = server.ask(&["audit", "export", "--file", file]).exits(0);
    let kept = exported.stderr.split("--expect ").nth(1).unwrap().trim().to_owned();
    assert!(kept.starts_with(&format!("{AUDIT_ENTRIES}:")), "{kept}");
    let text = directory.read("audit.jsonl");
    assert_eq!(text.lines().count() as u64, AUDIT_ENTRIES);
    assert!(server.seen().audits.len() >= 3, "no page holds it all");
    assert_eq!(server.ask(&["audit", "export"]).stdout, text, "the same on stdout");

    // The chain verifies from the server, from the file, and from stdin.
    for source in [&[][..], &["--file", file]] {
        let verified = server.ask(&[&["audit", "verify", "--expect", &kept, "-o", "json"], source].concat());
        let told = verified.exits(0).json();
        assert_eq!((told["whole"].as_bool(), told["entries"].as_u64()), (Some(true), Some(AUDIT_ENTRIES)));
        let last = &told["last"];
        assert_eq!(format!("{}:{}", last["number"], last["hash"].as_str().unwrap()), kept);
    }
    let stdin = std::fs::File::open(file).unwrap();
    pactum(&["audit", "verify", "--file", "-"]).stdin(stdin).run().exits(0);

    server.ask(&["audit", "export", "--file", file]).exits(2).says("never overwritten");
    assert_eq!(directory.read("audit.jsonl"), text);
}

#[test]
fn an_export_that_was_tampered_with_or_cut_off_is_found() {
    let server = Server::start();
    let text = server.ask(&["audit", "export"]).stdout;
    let entries = crate::support::scripted::audit();
    let last = entries.last().unwrap();
    let kept = format!("{}:{:?}", last.number, last.hash);
    let directory = Folder::new();
    let verify = |content: &str, options: &[&str]| {
        run(&[&["audit", "verify", "--file", &directory.write("audit.jsonl", content)], options].concat())
    };
    let lines: Vec<&str> = text.lines().collect();
    let forged = lines[6].replace("nobody", "somebody");
    let without = [&lines[..6], &lines[7..]].concat().join("\n");
    let changed = [&lines[..6], &[forged.as_str()], &lines[7..]].concat().join("\n");
    let cut = lines[..2000].join("\n");
    verify(&changed, &[]).exits(1).says("entry 7: it was changed").says("PACTUM-0046");
    verify(&without, &[]).exits(1).says("entry 8: entries before it are missing").says("PACTUM-0046");
    verify(&cut, &["--expect", &kept]).exits(1).says("the end was cut off").says("PACTUM-0046");
    verify(&cut, &[]).exits(0);
    verify("no json\n", &[]).exits(1).says("line 1 of");
}

#[test]
fn the_audit_is_listed_newest_first_and_in_pages() {
    let server = Server::start();
    let output = server.ask(&["audit", "list", "--limit", "3"]).exits(0);
    let text = output.says("more: --before 2343").stdout;
    let numbers: Vec<_> = text.lines().skip(1).map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(numbers, ["2345", "2344", "2343"]);
    assert!(text.contains("..333333") && text.contains("done of 2343"), "{text}");
}

#[test]
fn a_token_is_shown_once_kept_as_a_hash_and_sent_with_each_call() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("tokens.toml");
    let file = place.to_str().unwrap();
    let created = run(&["token", "create", "--name", "ann", "--role", "operator", "--file", file]).exits(0);
    let token = created.stdout.trim().to_owned();
    assert!(token.starts_with("pactum_") && token.len() == 7 + 43, "{token}");
    let json = run(&["token", "create", "--name", "bob", "--role", "viewer", "--file", file, "-o", "json"]);
    let bob = json.json();
    assert_eq!((bob["name"].as_str(), bob["role"].as_str()), (Some("bob"), Some("viewer")));
    let text = std::fs::read_to_string(&place).unwrap();
    assert!(!text.contains(&token) && text.matches("sha256 = ").count() == 2, "{text}");
    assert_eq!(std::fs::metadata(&place).unwrap().permissions().mode() & 0o777, 0o600);

    run(&["token", "create", "--name", "ann", "--role", "viewer", "--file", file]).exits(6);
    let listed = document(&["token", "list", "--file", file]);
    assert_eq!(column(&listed["tokens"], "name"), ["ann", "bob"]);
    assert!(listed["tokens"][0].get("sha256").is_none());
    run(&["token", "revoke", "carl", "ann", "--file", file]).exits(3);
    run(&["token", "revoke", "ann", "--file", file]).exits(0);
    let left = std::fs::read_to_string(&place).unwrap();
    assert!(!left.contains("ann") && left.contains("bob"), "all or none: {left}");
    run(&["token", "list", "--file", "/nowhere/tokens"]).exits(3);
    chmod(&place, 0o644);
    run(&["token", "list", "--file", file]).exits(2).says("chmod 600");

    let secret = directory.path().join("secret");
    std::fs::write(&secret, format!("{token}\n")).unwrap();
    let secret = secret.to_str().unwrap();
    let output =
        server.ask(&["tx", "resolve", "3333", "--reason", "r", "--yes", "--token-file", secret, "-vvv"]);
    output.exits(0).omits(&token);
    let by_variable = pactum(&["status", "--server", &server.url]).env("PACTUM_TOKEN_FILE", secret).run();
    by_variable.exits(0);
    server.ask(&["status"]).exits(0);
    let bearer = Some(format!("Bearer {token}"));
    // `resolve` makes two calls, and so does `status`.
    let [resolve, by_variable] = [[bearer.clone(), bearer.clone()], [bearer.clone(), bearer]];
    assert_eq!(server.seen().authorization, [resolve, by_variable, [None, None]].concat());
    // A malformed token may be a secret too.
    std::fs::write(secret, "two words").unwrap();
    server.ask(&["status", "--token-file", secret]).exits(2).omits("two words");
}

#[test]
fn conditions_are_sent_as_typed_and_stuck_is_in_doubt_for_a_while() {
    let server = Server::start();
    server.ask(&["tx", "list", "--filter", "age>5m label.app=pay", "--page-token", "t"]).exits(0);
    server.ask(&["tx", "list", "--stuck"]).exits(0);
    let seen = server.seen();
    assert_eq!([&seen.listed[0].filter, &seen.listed[0].page_token], ["age>5m label.app=pay", "t"]);
    assert!(seen.listed[1].in_doubt && seen.listed[1].older_than.unwrap().seconds == 30);
}

#[test]
fn a_watched_list_is_a_line_a_change_and_an_object_a_list() {
    let server = Server::start();
    let watch = |form| server.ask(&["tx", "list", "--watch", "--filter", "name=ends", "-o", form]).exits(4);
    let table = watch("table").stdout;
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(lines[0].starts_with("333333..333333333333  ACTIVE"), "{lines:?}");
    assert!(lines[1].starts_with("777777.."), "{lines:?}");
    assert_eq!(lines[2], "333333..333333333333  no longer listed");
    let lists = watch("json").json_lines();
    let lengths: Vec<_> = lists.iter().map(|list| list["transactions"].as_array().unwrap().len()).collect();
    assert_eq!(lengths, [2, 2, 1]);
}

#[test]
fn a_watched_list_is_left_by_an_interrupt() {
    let server = Server::start();
    let mut child =
        pactum(&["tx", "list", "--watch", "--server", &server.url]).stdout(Stdio::piped()).spawn().unwrap();
    first_line(&mut child).unwrap();
    assert_eq!(end(&mut child, Signal::INT).code(), Some(130));
}

#[test]
fn errors_are_explained_offline_each_on_its_page() {
    for (asked, part) in [
        ("PACTUM-0007", "ALREADY_COMMITTED"),
        ("7", "a decision is never reversed"),
        ("plan_changed", "another operator"),
    ] {
        run(&["explain", asked]).exits(0).prints("What to do\n").prints("$ pactum ").prints(part);
    }
    run(&["explain", "PACTUM-9999"]).exits(3).says("pactum explain lists all codes");
    let list = run(&["explain"]).stdout;
    assert_eq!(list.lines().count(), ErrorCode::ALL.len());
    assert!(list.lines().all(|line| line.ends_with('.')), "{list}");
    let all = run(&["explain", "-o", "json"]).json();
    assert_eq!(all["errors"].as_array().unwrap().len(), ErrorCode::ALL.len());
    assert!(all["errors"][0]["page"].as_str().unwrap().starts_with("PACTUM-0001"));
}

/// Neither a mistake nor a renewal damages what is in use.
#[test]
fn certificates_and_tokens_are_replaced_whole_or_not_at_all() {
    let directory = Folder::new();
    let [certs, file, out] = ["certs", "identities.toml", "stock.token"].map(|name| directory.file(name));
    let ca = |args: &[&str]| run(&[&["ca"], args, &["--dir", &certs]].concat());
    ca(&["server", "127.0.0.1"]).exits(0);
    let authority = std::fs::read(directory.path().join("certs/ca.key")).unwrap();
    for name in ["ca", "server", "two words", "UPPER@x"] {
        ca(&["client", name, "--application", "--identities", &file]).exits(2);
    }
    ca(&["server", "https://127.0.0.1:7600"]).exits(2);
    ca(&["client", "shop", "--identities", &file]).exits(2);
    ca(&["client", "shop", "--application", "--identities", &file]).exits(0);
    ca(&["client", "shop", "--identities", &file]).exits(0);
    assert_eq!(std::fs::read(directory.path().join("certs/ca.key")).unwrap(), authority);

    let token = |args: &[&str]| run(&[&["token"], args, &["--file", &file, "--out", &out]].concat());
    token(&["create", "--name", "stock", "--resource", "Not One"]).exits(2);
    token(&["create", "--name", "stock", "--resource", "stock"]).exits(0);
    let first = std::fs::read_to_string(&out).unwrap();
    token(&["renew", "stok"]).exits(3);
    assert_eq!(std::fs::read_to_string(&out).unwrap(), first, "the token in use is still there");
    token(&["renew", "stock"]).exits(0);
    assert_ne!(std::fs::read_to_string(&out).unwrap(), first);
    let listed = || document(&["token", "list", "--file", &file]);
    assert_eq!(column(&listed()["tokens"], "tokens"), [0, 2]);
    run(&["token", "retire", "stock", "--file", &file]).exits(0);
    assert_eq!(column(&listed()["tokens"], "tokens"), [0, 1]);
}
