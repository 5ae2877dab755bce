//! The folder of a backup: `NAME.dump` for each database, and the manifest.
//!
//! Until all dumps are durable, they are in the subfolder `incomplete`. The manifest is written last.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::mysql::Original;
use crate::exit::Exit;
use crate::failure::Failure;

const MANIFEST: &str = "manifest.json";
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
const INCOMPLETE: &str = "incomplete";

/// The version of the manifest. Version 1 has no `log_in`, so its readers would leave such a log unsettled. Version 2 has no
/// `mysql`.
pub(super) const FORMAT: u32 = 3;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    pub(super) cluster: String,
    pub(super) taken_at: String,
    /// The log's own file. A log on several servers is not dumped.
    pub(super) log: Option<Entry>,
    /// The database whose file contains the log instead.
    pub(super) log_in: Option<String>,
    pub(super) databases: Vec<Entry>,
    /// Where the databases were.
    #[serde(default)]
    pub(super) origins: Vec<Origin>,
    pub(super) log_origin: Option<Origin>,
    /// The resources that the log's transactions change, and that were not dumped.
    #[serde(default)]
    pub(super) omitted: Vec<String>,
    #[serde(default)]
    pub(super) settings: Vec<Setting>,
    /// By the names of the files. Version 0.2.0 wrote none, and dumped in the server's time zone.
    #[serde(default)]
    pub(super) sources: BTreeMap<String, Source>,
    /// Those of the databases that are in MySQL or MariaDB. Their files are SQL.
    #[serde(default)]
    pub(super) mysql: BTreeMap<String, Original>,
}

/// What tells a database from one that is restored from it, and how it prints its rows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) identity: String,
    pub(super) encoding: String,
    pub(super) bytea_output: String,
}

/// One of Pactum's settings of a database, or of a role in it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Setting {
    pub(super) database: String,
    pub(super) role: Option<String>,
    pub(super) name: String,
    pub(super) value: String,
}

/// A database, by its server's system identifier and its name there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) system: String,
    pub(super) database: String,
}

/// The file `NAME.dump`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) sha256: String,
}

pub(super) fn file(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.dump"))
}

impl Entry {
    pub(super) async fn read(folder: &Path, name: &str) -> Result<Self, Failure> {
        let path = file(folder, name);
        let reading = async {
            let (mut file, mut buffer) = (tokio::fs::File::open(&path).await?, vec![0; 1 << 20]);
            let (mut hash, mut bytes) = (Sha256::new(), 0);
            while let read @ 1.. = tokio::io::AsyncReadExt::read(&mut file, &mut buffer).await? {
                hash.update(&buffer[..read]);
                bytes += read as u64;
            }
            Ok(Self { name: name.to_owned(), bytes, sha256: hex::encode(hash.finalize()) })
        };
        reading.await.map_err(|error: io::Error| {
            Failure::failed(format!("cannot read {}", path.display())).because(&error)
        })
    }
}

impl Manifest {
    /// Reads it, and checks all files.
    pub(super) async fn verified(folder: &Path) -> Result<Self, Failure> {
        let refused = || Failure::new(Exit::Refused, format!("{} is no complete backup", folder.display()));
        let file = File::open(folder.join(MANIFEST))
            .map_err(|error| refused().cause(format!("{MANIFEST}: {error}")))?;
        let manifest: Self = serde_json::from_reader(io::BufReader::new(file.take(MANIFEST_BYTES_MAX)))
            .map_err(|error| refused().cause(format!("{MANIFEST}: {error}")))?;
        if !(1..=FORMAT).contains(&manifest.format) {
            return Err(Failure::new(Exit::Refused, format!("the backup has format {}", manifest.format))
                .next("use a newer pactum"));
        }
        if manifest.log_in.as_ref().is_some_and(|name| manifest.databases.iter().all(|it| it.name != *name)) {
            return Err(refused().cause(format!("{MANIFEST} lacks the database with the log")));
        }
        for entry in manifest.entries() {
            pactum::ResourceName::new(&entry.name).map_err(|error| refused().because(&error))?;
            if Entry::read(folder, &entry.name).await.map_err(|failure| refused().cause(failure.line()))?
                != *entry
            {
                return Err(
                    refused().cause(format!("{}.dump differs from its checksum in the manifest", entry.name))
                );
            }
        }
        Ok(manifest)
    }

    pub(super) fn summary(&self, folder: &Path) -> String {
        let bytes: u64 = self.entries().map(|entry| entry.bytes).sum();
        let state = if self.omitted.is_empty() {
            String::from("complete")
        } else {
            format!("partial, without {}", self.omitted.join(", "))
        };
        format!("the backup in {} is {state}: {bytes} bytes, as of {}", folder.display(), self.taken_at)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.databases.iter().chain(&self.log)
    }
}

/// A backup that is being written. Dropping it deletes the subfolder.
pub(super) struct Draft {
    folder: PathBuf,
    pub(super) incomplete: PathBuf,
}

impl Draft {
    pub(super) fn begin(folder: &Path) -> Result<Self, Failure> {
        let incomplete = folder.join(INCOMPLETE);
        let claim = || {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            // Of two commands at once, one fails here.
            DirBuilder::new().mode(0o700).create(&incomplete)?;
            let draft = Self { folder: folder.to_owned(), incomplete };
            let names =
                fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
            let is_empty = names.iter().all(|name| name == INCOMPLETE || name == "lost+found");
            if is_empty { Ok(draft) } else { Err(io::Error::from(io::ErrorKind::AlreadyExists)) }
        };
        claim().map_err(|error| {
            if error.kind() == io::ErrorKind::AlreadyExists {
                Failure::new(Exit::Refused, format!("{} is not an empty folder", folder.display()))
                    .next("give each backup a new folder")
            } else {
                not_written(folder, &error)
            }
        })
    }

    pub(super) fn complete(self, manifest: &Manifest) -> Result<(), Failure> {
        let publish = |name: &Path| {
            let path = self.incomplete.join(name);
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            File::open(&path)?.sync_all()?;
            fs::rename(path, self.folder.join(name))?;
            File::open(&self.folder)?.sync_all()
        };
        let all = || {
            fs::write(self.incomplete.join(MANIFEST), serde_json::to_string_pretty(manifest)? + "\n")?;
            manifest.entries().try_for_each(|entry| publish(&file(Path::new(""), &entry.name)))?;
            publish(Path::new(MANIFEST))
        };
        all().map_err(|error| not_written(&self.folder, &error))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.incomplete).ok();
    }
}

fn not_written(folder: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write to {}", folder.display())).because(error)
}
