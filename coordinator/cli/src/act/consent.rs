//! `--yes` for a command whose risk depends on its other options, so that `PACTUM_YES` may confirm only some of its uses.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

const YES: &str = "yes";

/// Whether the operator has agreed in advance, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    None,
    ByVariable,
    ByOption,
}

impl Consent {
    /// Whether the act needs no question. The variable may have been set for another command, so it confirms no risky act.
    pub(crate) fn confirms(self, is_risky: bool) -> bool {
        self == Self::ByOption || self == Self::ByVariable && !is_risky
    }
}

impl Args for Consent {
    fn augment_args(command: Command) -> Command {
        let yes = Arg::new(YES).short('y').long(YES).env("PACTUM_YES").action(ArgAction::SetTrue);
        command.arg(yes.help("Do not ask"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Consent {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(match (matches.get_flag(YES), matches.value_source(YES)) {
            (false, _) => Self::None,
            (true, Some(ValueSource::CommandLine)) => Self::ByOption,
            (true, _) => Self::ByVariable,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
