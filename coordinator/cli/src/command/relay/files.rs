//! Follows the files with a relay's passwords and secrets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pactum_guards::address::Address;
use sqlx::PgPool;

use crate::address;
use crate::failure::Failure;

/// Short, since a receiver may reject each message with an old signature.
const READ_AGAIN: Duration = Duration::from_millis(250);

/// Files, and what they had when they were last read.
pub(super) struct Changes {
    files: Vec<PathBuf>,
    named_in: fn(&Path) -> Vec<PathBuf>,
    contents: Vec<Option<Vec<u8>>>,
}

/// Call this before the files are used, so that no change is missed. A pipe can be read only once, so none is followed then.
pub(super) fn follow(mut files: Vec<PathBuf>) -> Changes {
    if !files.iter().all(|file| file.is_file()) {
        files.clear();
    }
    Changes { files, named_in: |_| Vec::new(), contents: Vec::new() }.noting_contents()
}

impl Changes {
    /// Also follows the files that these files name.
    #[cfg(feature = "kafka")]
    pub(super) fn with_named_files(self, named_in: fn(&Path) -> Vec<PathBuf>) -> Self {
        Self { named_in, ..self }.noting_contents()
    }

    fn noting_contents(self) -> Self {
        Self { contents: self.read(), ..self }
    }

    fn read(&self) -> Vec<Option<Vec<u8>>> {
        let named = self.files.iter().flat_map(|file| (self.named_in)(file)).filter(|file| file.is_file());
        self.files.iter().cloned().chain(named).map(|file| std::fs::read(file).ok()).collect()
    }

    /// Calls `apply` after each change.
    pub(super) fn spawn<F>(mut self, apply: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send,
    {
        tokio::spawn(async move {
            while !self.files.is_empty() {
                tokio::time::sleep(READ_AGAIN).await;
                let contents = self.read();
                if contents == self.contents {
                    continue;
                }
                self.contents = contents;
                match apply().await {
                    Ok(()) => tracing::info!(files = ?self.files, "a changed file is in force"),
                    Err(failure) => {
                        tracing::warn!(files = ?self.files, problem = failure.line(), "a changed file is not in force");
                    }
                }
            }
        });
    }
}

/// Gives the pool's next connections the login that the file has now.
pub(super) fn set_login(pool: &PgPool, file: &Path) -> Result<(), Failure> {
    let (url, now) = (address::read_file(file, "the URL")?, pool.connect_options());
    let new = Address::parse(url.reveal()).map_err(|error| Failure::usage(error.to_string()))?;
    let login = new.hosts().iter().find(|host| host.is_in(&now)).map(|host| new.options(host));
    let login = login.filter(|login| login.get_database() == now.get_database());
    pool.set_connect_options(
        login.ok_or_else(|| Failure::usage("only the login can change without a restart"))?,
    );
    Ok(())
}
