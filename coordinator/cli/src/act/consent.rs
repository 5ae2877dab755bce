//! The option `--yes`, for commands that are risky only with certain other options. It records whether the consent came from
//! the command line or from the variable `PACTUM_YES`, because the variable must not confirm a risky use.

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
    /// Whether the command may go on without asking the operator. `PACTUM_YES` may have been set for another command,
    /// so the variable does not confirm a risky action.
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
