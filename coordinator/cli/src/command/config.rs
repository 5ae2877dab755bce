//! `pactum config`: a coordinator's settings, and where each value comes from.

mod check;
mod show;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::serve::SettingOptions;
use crate::config::Sources;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;
pub(crate) use show::running as running_settings;

/// Subcommands of `pactum config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show all settings that `serve` would use here, or those of a running coordinator, and where they come from
    Show(show::Show),
    /// Check whether `serve` or `gateway` could start with these settings
    Check(check::Check),
}

impl ConfigCommand {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::Show(show) => show.run(global, output).await,
            Self::Check(check) => check.run(global, output),
        }
    }
}

/// The sources of settings, the same as for `serve`.
#[derive(Debug, Args)]
pub(super) struct From {
    /// A TOML file with settings
    #[arg(long, env = "PACTUM_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingOptions,
}

impl From {
    fn sources(self, global: &Global) -> Result<Sources, Failure> {
        self.settings.sources(self.config, global)
    }
}
