//! The options of an act: the reason, whether to ask for confirmation, and whether to show the plan only. There are
//! three sets, depending on the risk:
//!
//! * Harmless acts never ask.
//! * Acts that contradict no decision ask, unless `--yes` or `PACTUM_YES` is set.
//! * Acts against a decision, or that remove a safeguard, ask unless `--yes` is on the command line.

use clap::Args;
use pactum_proto::error::ErrorCode;

use crate::failure::Failure;
use crate::output::Output;

/// The protocol's limit.
pub(crate) const REASON_CHARS_MAX: usize = 512;

/// The checked options of an act.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(super) reason: String,
    pub(super) dry_run: bool,
    /// Whether the operator must confirm the plan.
    pub(super) asks: bool,
}

/// Options of a harmless act.
#[derive(Debug, Args)]
pub(crate) struct Lightly {
    /// The reason, which is kept in the audit
    #[arg(long, value_name = "TEXT", default_value = "by hand")]
    reason: String,
    /// Show the plan only; exits with 6 if it would be refused
    #[arg(long)]
    dry_run: bool,
}

/// Options of an act that contradicts no decision.
#[derive(Debug, Args)]
pub(crate) struct Usually {
    /// The reason, which is kept in the audit
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Do not ask
    #[arg(short, long, env = "PACTUM_YES")]
    yes: bool,
    /// Show the plan only; exits with 6 if it would be refused
    #[arg(long)]
    dry_run: bool,
}

/// Options of an act against a decision, or that removes a safeguard.
#[derive(Debug, Args)]
pub(crate) struct Strictly {
    /// The reason, which is kept in the audit
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Do not ask. The variable `PACTUM_YES` has no effect here
    #[arg(short, long)]
    yes: bool,
    /// Show the plan only; exits with 6 if it would be refused
    #[arg(long)]
    dry_run: bool,
}

impl Lightly {
    /// Checks the options.
    pub(crate) fn terms(self) -> Result<Terms, Failure> {
        Terms { reason: self.reason, dry_run: self.dry_run, asks: false }.checked()
    }
}

impl Usually {
    /// Checks the options. `stdin_taken` says that ids are read from stdin, so that the operator cannot confirm there.
    pub(crate) fn terms(self, output: &Output, stdin_taken: bool) -> Result<Terms, Failure> {
        Terms { reason: self.reason.unwrap_or_default(), dry_run: self.dry_run, asks: !self.yes }
            .askable(output, stdin_taken)
    }
}

impl Strictly {
    /// Checks the options.
    pub(crate) fn terms(self, output: &Output) -> Result<Terms, Failure> {
        Terms { reason: self.reason.unwrap_or_default(), dry_run: self.dry_run, asks: !self.yes }
            .askable(output, false)
    }
}

impl Terms {
    fn askable(mut self, output: &Output, stdin_taken: bool) -> Result<Self, Failure> {
        if self.dry_run {
            self.asks = false;
        }
        if self.asks && (stdin_taken || !output.can_ask()) {
            return Err(Failure::usage("this command asks for confirmation, which is not possible here")
                .code(ErrorCode::ConfirmationNeeded)
                .next("add --yes if you are sure, or --dry-run to see the plan"));
        }
        self.checked()
    }

    fn checked(self) -> Result<Self, Failure> {
        let is_empty = self.reason.trim().is_empty();
        if (is_empty && !self.dry_run) || self.reason.chars().count() > REASON_CHARS_MAX {
            return Err(Failure::usage(format!("--reason must be 1 to {REASON_CHARS_MAX} characters"))
                .next("give a short reason; it is kept in the audit"));
        }
        Ok(self)
    }
}
