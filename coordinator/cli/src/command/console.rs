//! `pactum console`: prints the link to a server's console.

use clap::Args;

use crate::admin::Admin;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;

/// Arguments of `pactum console`.
#[derive(Debug, Args)]
#[command(
    after_help = "If the server runs as your user and has no identities, the link logs you in. It works until the server stops."
)]
pub(crate) struct Console {}

impl Console {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let link = Admin::connect(global).await?.console_link();
        if output.for_people() {
            output.text(&link)?;
            if !link.contains("token=") {
                output.note("This link does not log in. To act, run this command as the server's user, or log in with a token.");
            }
        } else {
            output.document(&serde_json::json!({ "link": link }))?;
        }
        Ok(Exit::Ok)
    }
}
