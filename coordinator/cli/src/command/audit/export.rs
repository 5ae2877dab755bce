//! `pactum audit export`.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use super::chain::Chain;
use super::source;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;
use crate::output::view::AuditEntryView;

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// File to create; without it, the entries go to stdout
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Export {
    /// Writes the entries. On return with [`Exit::Ok`], a file is durable. A damaged chain is still exported
    /// completely.
    pub(super) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let mut chain = Chain::default();
        if let Some(path) = &self.file {
            // The file is created with the first entry, so that none is left behind if the server does not answer.
            let mut file = None;
            source::from_server(global, |entry| {
                chain.add(&entry);
                let file = match &mut file {
                    Some(file) => file,
                    None => file.insert(create(path)?),
                };
                write(file, &entry).map_err(|error| not_written(path, &error))
            })
            .await?;
            let file = match file {
                Some(file) => file,
                None => create(path)?,
            };
            let file = file.into_inner().map_err(|error| not_written(path, error.error()))?;
            file.sync_all().map_err(|error| not_written(path, &error))?;
        } else {
            source::from_server(global, |entry| {
                chain.add(&entry);
                output.line(&entry)
            })
            .await?;
        }
        let (count, keep) = (chain.count(), chain.to_keep());
        chain.end()?;
        output.hint(match count {
            0 => "the audit has no entries yet".to_owned(),
            _ => format!("{count} entries, chain of hashes intact. Keep this elsewhere: --expect {keep}"),
        });
        Ok(Exit::Ok)
    }
}

fn create(path: &Path) -> Result<BufWriter<File>, Failure> {
    let file = File::options().write(true).create_new(true).open(path).map_err(|error| {
        let failure = Failure::usage(format!("cannot create {}", path.display())).because(&error);
        if error.kind() == io::ErrorKind::AlreadyExists {
            failure.next("existing files are never overwritten: give another name")
        } else {
            failure
        }
    })?;
    Ok(BufWriter::new(file))
}

fn write(file: &mut BufWriter<File>, entry: &AuditEntryView) -> io::Result<()> {
    serde_json::to_writer(&mut *file, entry)?;
    file.write_all(b"\n")
}

fn not_written(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("cannot write all of {}", path.display())).because(error)
}
