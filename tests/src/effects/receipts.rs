//! A store with four hooks, in a given folder. It calls no `fsync`, since the gauntlet cuts no power.

use std::fs;
use std::io::{ErrorKind, Result};
use std::path::PathBuf;

pub(super) struct Receipts(pub(super) PathBuf);

impl Receipts {
    pub(super) fn create(&self) -> Result<()> {
        fs::create_dir(self.staged())?;
        fs::create_dir(self.published())
    }

    /// The texts of all committed receipts, sorted.
    pub(super) fn read(&self) -> Result<Vec<String>> {
        let texts = fs::read_dir(self.published())?.map(|file| fs::read_to_string(file?.path()));
        let mut texts = texts.collect::<Result<Vec<_>>>()?;
        texts.sort();
        Ok(texts)
    }

    fn staged(&self) -> PathBuf {
        self.0.join("staged")
    }

    fn published(&self) -> PathBuf {
        self.0.join("receipts")
    }
}

impl pactum::Store for Receipts {
    type Change = String;
    type Error = std::io::Error;

    async fn prepare(&self, id: &str, lines: Vec<String>) -> Result<()> {
        fs::write(self.staged().join(id), lines.join("\n"))
    }

    async fn commit(&self, id: &str) -> Result<()> {
        unless_gone(fs::rename(self.staged().join(id), self.published().join(id)))
    }

    async fn abort(&self, id: &str) -> Result<()> {
        unless_gone(fs::remove_file(self.staged().join(id)))
    }

    async fn recover(&self) -> Result<Vec<String>> {
        fs::read_dir(self.staged())?.map(|file| Ok(file?.file_name().display().to_string())).collect()
    }
}

fn unless_gone(result: Result<()>) -> Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
