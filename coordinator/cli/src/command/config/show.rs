//! `pactum config show`.

use clap::Args;
use pactum_coordinator::config::{DEFAULT_ORIGIN, Setting};
use pactum_proto::v1;
use serde::Serialize;

use super::From;
use crate::admin::{Admin, Effect};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::Output;
use crate::output::table::{render, table};

#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    from: From,
    /// Show all settings that take effect, including defaults; this is the default
    #[arg(long, conflicts_with = "origin")]
    effective: bool,
    /// Show only settings that are not defaults
    #[arg(long)]
    origin: bool,
    /// Show the settings of the running coordinator (--server) instead of those that `serve` would use here
    #[arg(long)]
    running: bool,
}

/// A setting in JSON output.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SettingView {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) origin: String,
}

impl std::convert::From<Setting> for SettingView {
    fn from(Setting { key, value, origin }: Setting) -> Self {
        Self { key, value, origin }
    }
}

impl std::convert::From<v1::Setting> for SettingView {
    fn from(v1::Setting { key, value, origin }: v1::Setting) -> Self {
        Self { key, value, origin }
    }
}

impl Show {
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let mut settings: Vec<SettingView> = if self.running {
            running(&Admin::connect(global).await?).await?
        } else {
            // Invalid combinations are shown too, because they may be what the user is looking for.
            let (mut config, gateway) = self.from.sources(global)?.read_all()?;
            gateway.shown.into_values().for_each(|setting| config.show(setting));
            config.settings().into_iter().map(SettingView::from).collect()
        };
        if self.origin {
            settings.retain(|setting| setting.origin != DEFAULT_ORIGIN);
        }
        match output.format {
            Format::Table => {
                let mut rows = table(["SETTING", "VALUE", "ORIGIN"]);
                for SettingView { key, value, origin } in &settings {
                    rows.add_row([key, value, origin]);
                }
                output.text(render(&rows))?;
                output.hint(if self.running {
                    "settings take effect at a coordinator's start. Next: pactum config check"
                } else {
                    "Next: pactum config check; pactum config show --running shows a coordinator's"
                });
            }
            Format::Json => output.document(&serde_json::json!({ "settings": settings }))?,
            Format::Jsonl => {
                for setting in &settings {
                    output.line(setting)?;
                }
            }
        }
        Ok(Exit::Ok)
    }
}

/// Gets the settings of a running coordinator.
pub(crate) async fn running(admin: &Admin) -> Result<Vec<SettingView>, Failure> {
    let mut client = admin.client.clone();
    let told = admin.call(Effect::None, client.get_config(v1::GetConfigRequest {})).await?;
    Ok(told.settings.into_iter().map(SettingView::from).collect())
}
