//! A folder of files that takes part in transactions as a [`Store`]. Preparing a branch writes its files into the
//! directory `staged/<id>`. Committing the branch moves them from there into the directory `published`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use pactum::Store;
use tokio::fs;

pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) text: String,
}

pub(crate) struct Folder {
    staged: PathBuf,
    published: PathBuf,
}

impl Folder {
    pub(crate) async fn open(root: &Path) -> io::Result<Self> {
        let folder = Self { staged: root.join("staged"), published: root.join("published") };
        fs::create_dir_all(&folder.staged).await?;
        fs::create_dir_all(&folder.published).await?;
        sync(root).await?;
        Ok(folder)
    }

    pub(crate) async fn read(&self, name: &str) -> io::Result<String> {
        unless_gone(fs::read_to_string(self.published.join(name)).await)
    }
}

impl Store for Folder {
    type Change = File;
    type Error = io::Error;

    async fn prepare(&self, id: &str, files: Vec<File>) -> io::Result<()> {
        let branch = self.staged.join(id);
        fs::create_dir(&branch).await?;
        for File { name, text } in files {
            if Path::new(&name).file_name() != Some(name.as_ref()) {
                return Err(io::Error::other(format!("{name} is not a plain file name")));
            }
            fs::write(branch.join(&name), text).await?;
            sync(&branch.join(&name)).await?;
        }
        sync(&branch).await?;
        sync(&self.staged).await
    }

    async fn commit(&self, id: &str) -> io::Result<()> {
        let branch = self.staged.join(id);
        for name in unless_gone(list(&branch).await)? {
            // A rename publishes the file and removes it from `staged` in one atomic step, so a repeated commit cannot
            // publish the file twice.
            unless_gone(fs::rename(branch.join(&name), self.published.join(&name)).await)?;
        }
        sync(&self.published).await?;
        unless_gone(fs::remove_dir(branch).await)?;
        sync(&self.staged).await
    }

    async fn abort(&self, id: &str) -> io::Result<()> {
        unless_gone(fs::remove_dir_all(self.staged.join(id)).await)
    }

    async fn recover(&self) -> io::Result<Vec<String>> {
        list(&self.staged).await
    }
}

async fn list(directory: &Path) -> io::Result<Vec<String>> {
    let (mut entries, mut names) = (fs::read_dir(directory).await?, Vec::new());
    while let Some(entry) = entries.next_entry().await? {
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}

/// Flushes a file's content or a directory's entries to disk, so that they survive a power failure.
async fn sync(path: &Path) -> io::Result<()> {
    fs::File::open(path).await?.sync_all().await
}

fn unless_gone<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}
