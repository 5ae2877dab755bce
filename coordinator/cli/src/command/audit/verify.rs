//! `pactum audit verify`.

use std::path::PathBuf;

use clap::Args;

use super::chain::{Chain, Expected};
use super::source;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Check an export instead of the coordinator's audit; `-` is stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Entries that must exist, as printed by an earlier export or verify
    #[arg(long, value_name = "NUMBER:HASH", value_delimiter = ',')]
    expect: Vec<Expected>,
}

impl Verify {
    /// Checks the chain, and prints its last number and hash.
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let mut chain = Chain::new(self.expect);
        match self.file {
            None => {
                source::from_server(global, |entry| {
                    chain.add(&entry);
                    Ok(())
                })
                .await?;
            }
            Some(path) => {
                // Reading blocks, and the file may be large.
                let read = tokio::task::spawn_blocking(move || {
                    source::from_file(&path, |entry| {
                        chain.add(&entry);
                        Ok(())
                    })
                    .map(|()| chain)
                });
                chain = read.await.map_err(|error| {
                    Failure::new(Exit::Failed, "the file could not be read completely").because(&error)
                })??;
            }
        }
        let (count, keep) = (chain.count(), chain.to_keep());
        let (number, hash) = chain.end()?;
        if output.for_people() {
            output.text(match number {
                0 => "intact: no entries".to_owned(),
                number => format!("intact: {count} entries, the last is {number}:{hash}"),
            })?;
            if number > 0 {
                output.hint(format_args!(
                    "keep this elsewhere; it later shows whether the newest entries were removed: \
                    pactum audit verify --expect {keep}"
                ));
            }
        } else {
            let last = (number > 0).then(|| serde_json::json!({ "number": number, "hash": hash }));
            output.document(
                &serde_json::json!({ "whole": true, "entries": count, "last": last, "expect": keep }),
            )?;
        }
        Ok(Exit::Ok)
    }
}
