//! Tests that the tables in `docs/reference/cli.md` agree with the definitions of the command line.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;
use crate::exit::Exit;

/// If this variable is set, the test writes the tables instead of comparing them.
pub(crate) const WRITE: &str = "PACTUM_TEST_WRITE_REFERENCE";

#[test]
fn the_reference_has_every_command_and_option() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let made = replaced(&replaced(&text, "commands", &commands()), "options", &options());
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &made).unwrap();
    }
    assert!(
        made == std::fs::read_to_string(&path).unwrap(),
        "docs/reference/cli.md differs from the command line: run this test with {WRITE}=1, and review the changes"
    );
}

#[test]
fn the_reference_has_every_exit_code() {
    let text = include_str!("../../../../docs/reference/cli.md");
    for word in Exit::HELP.split_whitespace().filter(|word| word.parse::<u8>().is_ok()) {
        assert!(text.contains(&format!("\n| {word} | ")), "{word}");
    }
}

/// Replaces the table between the marks `name`.
pub(crate) fn replaced(text: &str, name: &str, table: &str) -> String {
    let begin = format!("<!-- {name}: made from the program; a test compares -->\n");
    let end = format!("<!-- end of {name} -->");
    let (before, rest) = text.split_once(&begin).unwrap_or_else(|| panic!("no {begin}"));
    let (_, after) = rest.split_once(&end).unwrap_or_else(|| panic!("no {end}"));
    format!("{before}{begin}{table}{end}{after}")
}

/// The table of all commands that are not hidden, with their own options.
fn commands() -> String {
    let mut table = "| Command | Options | |\n|---|---|---|\n".to_owned();
    add(&mut table, "pactum", &Cli::command());
    table
}

fn add(table: &mut String, path: &str, command: &Command) {
    let shown = |sub: &&Command| !sub.is_hide_set() && sub.get_name() != "help";
    if command.has_subcommands() {
        for sub in command.get_subcommands().filter(shown) {
            add(table, &format!("{path} {}", sub.get_name()), sub);
        }
        return;
    }
    let own = || command.get_arguments().filter(|arg| !arg.is_global_set() && !arg.is_hide_set());
    let places: Vec<String> =
        own().filter(|arg| arg.is_positional()).map(|arg| format!(" {}", place(arg))).collect();
    let places = places.concat();
    let options: Vec<String> = own()
        .filter(|arg| !["help", "version"].contains(&arg.get_id().as_str()))
        // Only some builds have it, so it is described below the table.
        .filter(|arg| arg.get_id() != "otlp_endpoint")
        .filter_map(|arg| arg.get_long().map(|long| format!("`--{long}`")))
        .collect();
    let about = command.get_about().map_or_default(ToString::to_string);
    writeln!(table, "| `{path}{places}` | {} | {about} |", options.join(" ")).unwrap();
}

/// A positional argument: `ID...`, or `[CODE]` if it is optional.
fn place(arg: &Arg) -> String {
    let name = arg.get_value_names().map_or_else(|| arg.get_id().to_string(), |names| names[0].to_string());
    let several = arg.get_action().takes_values() && matches!(arg.get_action(), clap::ArgAction::Append);
    let name = format!("{name}{}", if several { "..." } else { "" });
    if arg.is_required_set() { name } else { format!("[{name}]") }
}

/// The table of the global options, with their variables.
fn options() -> String {
    let mut table = "| Option | Variable | |\n|---|---|---|\n".to_owned();
    for arg in Cli::command().get_arguments().filter(|arg| arg.is_global_set()) {
        let short = arg.get_short().map_or_default(|short| format!("`-{short}` "));
        let variable = arg.get_env().map_or_default(|name| name.to_string_lossy().into_owned());
        let help = arg.get_help().map_or_default(ToString::to_string);
        writeln!(table, "| {short}`--{}` | `{variable}` | {help} |", arg.get_long().unwrap_or_default())
            .unwrap();
    }
    table
}
