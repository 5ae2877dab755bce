//! `pactum config check`: makes the checks that `serve` and `gateway` make before they open a log or bind an address.

use clap::Args;

use super::From;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;
use crate::server;

#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    from: From,
}

impl Check {
    pub(super) fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let (mut config, gateway) = self.from.sources(global)?.read_all()?;
        if !gateway.shown.is_empty() {
            crate::command::gateway::check_settings(&config, &gateway)?;
        }
        // Then `listen` is the address for clients, which have TLS of their own.
        if gateway.listen_cert.is_some() {
            config.listen = gateway.peer_listen.unwrap_or(pactum_coordinator::Config::default().listen);
        }
        // A gateway whose coordinators run elsewhere has no log.
        let needs_log = config.log.is_some() || gateway.coordinators.is_empty();
        let log = needs_log.then(|| server::check(&config)).transpose()?;
        let set = config.origins.len();
        if output.for_people() {
            output.text(format_args!("the configuration is valid ({set} settings changed)"))?;
            if needs_log {
                output.hint("Next: pactum doctor --log URL looks at the log itself");
            }
        } else {
            output.document(&serde_json::json!({ "ok": true, "log": log, "set": set }))?;
        }
        Ok(Exit::Ok)
    }
}
