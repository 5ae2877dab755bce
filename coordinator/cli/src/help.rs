//! The pages of `--help`. The first lists the commands in groups, and each other page has only its command's options.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};

use crate::args::Cli;

const GROUPS: [(&str, &[&str]); 5] = [
    ("See what is going on", &["status", "console", "problem", "tx", "check", "doctor", "explain"]),
    ("Run Pactum", &["dev", "serve", "gateway", "relay"]),
    ("Repair", &["participant", "quarantine", "heuristic", "branch", "outbox", "debug"]),
    ("Set up and maintain", &["config", "log", "backup", "token", "ca", "audit", "completion"]),
    ("Try and measure", &["demo", "bench", "conformance"]),
];

const GLOBAL_OPTIONS: &str =
    "`pactum --help` lists the options of all commands, such as --server, --output and --tls-cert.";

/// If clap has answered these arguments with a page of help, returns ours instead. Completions and manual pages still get
/// every option, because the definitions stay as they are.
pub(crate) fn arranged(told: clap::Error, arguments: impl Iterator<Item = OsString>) -> clap::Error {
    if !matches!(told.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        return told;
    }
    let mut command = Cli::command();
    // This copies the global options into the subcommands.
    command.build();
    let template = first_page(&command);
    let command = command.help_template(template).mut_subcommands(without_global_options);
    command.try_get_matches_from(arguments).err().unwrap_or(told)
}

fn first_page(command: &Command) -> String {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let mut page = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        // A build may lack some commands.
        for (place, member) in names.iter().filter_map(|name| command.find_subcommand(name)).enumerate() {
            if place == 0 {
                writeln!(page, "\n{header}{title}:{header:#}").ok();
            }
            let about = member.get_about().cloned().unwrap_or_default();
            writeln!(page, "  {literal}{:<13}{literal:#}{about}", member.get_name()).ok();
        }
    }
    format!("{page}\n{header}Global options:{header:#}\n{{options}}{{after-help}}")
}

fn without_global_options(command: Command) -> Command {
    let own = command.get_after_help().map_or_default(|text| format!("{text}\n\n"));
    command
        .after_help(own + GLOBAL_OPTIONS)
        .mut_args(|option| if option.is_global_set() { option.hide(true) } else { option })
        .mut_subcommands(without_global_options)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(line: &str) -> String {
        let told = Cli::command().try_get_matches_from(line.split(' ')).unwrap_err();
        arranged(told, line.split(' ').map(OsString::from)).to_string()
    }

    #[test]
    fn the_first_page_has_each_command_once() {
        let page = page("pactum --help");
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            assert_eq!(page.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{page}");
        }
        assert!(page.find("  status ") < page.find("  serve ") && page.contains("--token-file"), "{page}");
    }

    #[test]
    fn the_page_of_a_command_has_only_its_own_options() {
        for line in ["pactum tx resolve --help", "pactum help tx resolve", "pactum tx resolve --quiet -h"] {
            let page = page(line);
            assert!(page.contains("--reason") && !page.contains("--token-file"), "{page}");
        }
    }
}
