//! A tip for users who type the verb first: `pactum show tx` instead of `pactum tx show`.

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::args::Cli;

/// If the unknown word is a verb of some commands, adds these to the error. clap prints them as a tip.
pub(crate) fn with_tip(mut told: clap::Error) -> clap::Error {
    let verb = match (told.kind(), told.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(typed))) => typed.clone(),
        _ => return told,
    };
    let command = Cli::command();
    let nouns =
        command.get_subcommands().filter(|noun| !noun.is_hide_set() && noun.find_subcommand(&verb).is_some());
    let right: Vec<String> = nouns.map(|noun| format!("pactum {} {verb}", noun.get_name())).collect();
    if !right.is_empty() {
        let tip = format!("the noun comes first: {}", right.join(", "));
        told.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    told
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn told(typed: &[&str]) -> String {
        with_tip(Cli::try_parse_from(typed).unwrap_err()).render().to_string()
    }

    #[test]
    fn a_verb_before_its_noun_is_told_the_right_order() {
        let text = told(&["pactum", "resolve", "4a7f2a"]);
        assert!(text.contains("the noun comes first: pactum problem resolve, pactum tx resolve\n"), "{text}");
        assert!(told(&["pactum", "list", "tx"]).contains("pactum tx list, "), "several have it");
        assert!(!told(&["pactum", "fly"]).contains("comes first"), "nothing has it");
        assert!(!told(&["pactum", "tx", "fly"]).contains("comes first"), "the order was right");
    }
}
