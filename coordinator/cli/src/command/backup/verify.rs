//! `pactum backup verify`.

use std::path::PathBuf;

use clap::Args;

use super::folder::Manifest;
use crate::failure::Failure;
use crate::output::Output;
use crate::typed;

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// The folder that `pactum backup dump` has written
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
}

impl Verify {
    pub(super) async fn run(self, output: &Output) -> Result<(), Failure> {
        let from = typed::meant(&self.from);
        let manifest = Manifest::verified(&from).await?;
        if !output.for_people() {
            return output.document(&manifest);
        }
        output.text(manifest.summary(&from))?;
        for entry in manifest.entries() {
            let log = if manifest.log_in.as_ref() == Some(&entry.name) { ", with the log" } else { "" };
            output.text(format_args!("  {}.dump: {} bytes{log}", entry.name, entry.bytes))?;
        }
        Ok(())
    }
}
