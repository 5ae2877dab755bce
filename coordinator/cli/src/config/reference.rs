//! Tests that `docs/reference/settings.md` agrees with the code. Its tables are made from the comments of [`Config`], from the
//! ranges and defaults that the program uses, and from the constants of fixed limits.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::CommandFactory as _;
use pactum_coordinator::Config;
use pactum_coordinator::config::allowed;
use pactum_core::id::ResourceName;

use super::environment::key_of;
use super::value::{defaults, type_of};
use crate::args::Cli;
use crate::args::reference::{WRITE, replaced};
use crate::command::serve::option_of;

/// Limits outside of `proto/src/limits.rs`: the file, the constant, and what it limits.
const OTHER_LIMITS: &[(&str, &str, &str)] = &[
    ("participant-sdk/src/participant/lifecycle.rs", "RESOURCES_MAX", "Most resources of one participant"),
    (
        "participant-sdk/src/participant/lifecycle.rs",
        "IDENTITY_BYTES_MAX",
        "Longest identity that a resource of your own registers",
    ),
    ("participant-sdk/src/locks.rs", "NAME_BYTES_MAX", "Longest name of a named lock"),
    (
        "coordinator/src/log_clock.rs",
        "NEW_WITHIN",
        "How far the time in the id of a new transaction may differ from the log's clock",
    ),
    ("coordinator/src/admin/actions.rs", "REASON_CHARS_MAX", "Longest reason of an operator's change"),
    ("coordinator/src/admin/actions.rs", "WHO_CHARS_MAX", "Longest name of an operator"),
    ("coordinator/src/admin/inspect/filter.rs", "BYTES_MAX", "Longest `--filter` of `pactum tx list`"),
    ("coordinator/shared/guards/src/address.rs", "HOSTS_MAX", "Most hosts in a database's URL"),
    ("coordinator/src/metrics/resources.rs", "RESOURCES_MAX", "Most resources with metrics of their own"),
];

/// Constants of `proto/src/limits.rs` that are settings of a coordinator as well.
const SETTINGS: [&str; 3] = ["BRANCHES_MAX", "TIMEOUT_DEFAULT", "TIMEOUT_MAX"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn source(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn the_reference_has_every_setting_and_limit() {
    let path = root().join("docs/reference/settings.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let made = replaced(&replaced(&text, "settings", &settings()), "limits", &limits());
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &made).unwrap();
    }
    assert!(
        made == std::fs::read_to_string(&path).unwrap(),
        "docs/reference/settings.md differs from the code: run this test with {WRITE}=1, and review the changes"
    );
}

/// A field, a constant or a heading, with its comment as one line.
struct Item<'a> {
    name: &'a str,
    comment: String,
    /// What follows the name: the type, and for a constant its value.
    rest: &'a str,
}

/// Reads the items of a source that begin with `word`, such as `pub const `. A heading has no `rest`.
fn items<'a>(source: &'a str, word: &str) -> Vec<Item<'a>> {
    let (mut items, mut comment) = (Vec::new(), Vec::new());
    for line in source.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if let Some(heading) = line.strip_prefix("// ") {
            items.push(Item { name: heading, comment: String::new(), rest: "" });
        } else if let Some((name, rest)) = line.strip_prefix(word).and_then(|line| line.split_once(':')) {
            items.push(Item { name, comment: std::mem::take(&mut comment).join(" "), rest: rest.trim() });
        } else if !line.starts_with("#[") {
            comment.clear();
        }
    }
    items
}

/// The body of a struct in this source.
fn body<'a>(source: &'a str, name: &str) -> &'a str {
    let (_, rest) = source.split_once(&format!("pub struct {name} {{\n")).unwrap();
    rest.split_once("\n}").unwrap().0
}

/// Tables of all settings, each under the heading that its group has in `Config`.
fn settings() -> String {
    let source = source("coordinator/src/config.rs");
    let values = Config::default().settings();
    let (mut page, mut missing) =
        (String::new(), defaults().into_iter().map(|(key, _)| key).collect::<BTreeSet<_>>());
    for item in items(body(&source, "Config"), "pub ") {
        if item.rest.is_empty() {
            let head = "| Setting | Value | Default | Meaning |\n|---|---|---|---|";
            write!(page, "\n## {}\n\n{head}\n", item.name).unwrap();
        } else if item.name == "tls" {
            for part in items(body(&source, "Tls"), "pub ") {
                let key = format!("tls.{}", part.name);
                assert!(missing.remove(&key), "{key}");
                page.push_str(&setting(&key, &part.comment, ""));
            }
        } else if missing.remove(item.name) {
            let value = values.iter().find(|setting| setting.key == item.name).unwrap();
            page.push_str(&setting(item.name, &item.comment, &value.value));
        }
    }
    assert!(missing.is_empty(), "these settings have no comment: {missing:?}");
    page + "\n"
}

/// The row of a setting. The comment has a sentence like `Default 5 s.`, which must agree with the `value`.
fn setting(key: &str, comment: &str, value: &str) -> String {
    let variable = format!("PACTUM_{}", key.to_uppercase().replace('.', "__"));
    assert_eq!(key_of(&variable), key);
    let (option, _) = option_of(key);
    let command = Cli::command();
    let serve = command.find_subcommand("serve").unwrap();
    let is_option = |arg: &clap::Arg| arg.get_long() == Some(&option);
    let has_option = serve.get_arguments().chain(command.get_arguments()).any(is_option);
    let option = if has_option { format!("<br>`--{option}`") } else { String::new() };

    let (before, rest) =
        comment.split_once("Default").unwrap_or_else(|| panic!("{key}: no default in {comment:?}"));
    let (default, after) = rest.split_once(". ").unwrap_or_else(|| (rest.trim_end_matches('.'), ""));
    let default = match default.strip_prefix(": ") {
        Some(words) => words.to_owned(),
        None if value.is_empty() => {
            assert_eq!(default, " none", "{key}");
            "none".to_owned()
        }
        None => {
            assert_eq!(plain(default), value, "{key}");
            format!("`{value}`")
        }
    };
    let meaning = format!("{before}{after}");
    let meaning = linked(meaning.trim());
    let form = type_of(key).trim_start_matches("a ").trim_start_matches("an ").trim_start_matches("the ");
    let range = allowed(key).map_or_default(|range| format!(", {range}"));
    format!("| `{key}`<br>`{variable}`{option} | {form}{range} | {default} | {meaning} |\n")
}

/// A default as `config show` writes it: `5 s` is `5s`, and `16 MiB` is a number of bytes.
fn plain(default: &str) -> String {
    let text = default.replace([' ', '`'], "");
    match text.strip_suffix("MiB").and_then(|number| number.parse::<u64>().ok()) {
        Some(number) => (number << 20).to_string(),
        None => text,
    }
}

/// Makes links of the names of pages.
fn linked(text: &str) -> String {
    let mut parts = text.split("`docs/");
    let mut linked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (page, rest) = part.split_once('`').unwrap();
        write!(linked, "[{page}](../{page}){rest}").unwrap();
    }
    linked
}

/// The table of limits that cannot be changed.
fn limits() -> String {
    let mut table = "| Limit | |\n|---|---|\n".to_owned();
    writeln!(table, "| Longest name of a resource or an operation | {} bytes |", ResourceName::BYTES_MAX)
        .unwrap();
    let wire = source("proto/src/limits.rs");
    for item in items(&wire, "pub const ").iter().filter(|item| !SETTINGS.contains(&item.name)) {
        let text = item.comment.split([':', ';', '.']).next().unwrap_or_default();
        let text = text.trim_end_matches(", in bytes").replace("Most bytes of payload in", "Payloads of");
        writeln!(table, "| {text} | {} |", amount(item)).unwrap();
    }
    for (path, name, text) in OTHER_LIMITS {
        let source = source(path);
        let found = ["pub const ", "const ", "pub(super) const ", "pub(crate) const "]
            .iter()
            .flat_map(|word| items(&source, word))
            .find(|item| item.name == *name)
            .unwrap_or_else(|| panic!("{path} has no constant {name}"));
        writeln!(table, "| {text} | {} |", amount(&found)).unwrap();
    }
    table
}

/// The value of a constant with its unit.
fn amount(item: &Item<'_>) -> String {
    let (_, value) = item.rest.split_once("= ").unwrap();
    let value = value.trim_end_matches(';');
    if let Some(hours) = value.strip_prefix("Duration::from_hours(") {
        let hours: u64 = hours.trim_end_matches(')').parse().unwrap();
        return humantime::format_duration(Duration::from_hours(hours)).to_string();
    }
    let number: u64 = if value.contains("::") {
        assert!(value.ends_with("AbortReason::MESSAGE_BYTES_MAX"), "{value}");
        pactum_core::vote::AbortReason::MESSAGE_BYTES_MAX as u64
    } else {
        value.split(" * ").map(|factor| factor.replace('_', "").parse::<u64>().unwrap()).product()
    };
    match number {
        _ if !item.name.contains("BYTES") => number.to_string(),
        _ if number >= 1 << 20 => format!("{} MiB", number >> 20),
        _ if number >= 1 << 10 => format!("{} KiB", number >> 10),
        _ => format!("{number} bytes"),
    }
}
