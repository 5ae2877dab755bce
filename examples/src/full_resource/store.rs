//! The directory on disk. All calls block.
//!
//! ```text
//!  root/published/menu.html                        a published file
//!  root/staged/<branch>~<execution>/menu.html      a prepared file, which can be published at any later time
//!  root/ended/<branch>~<execution>~committed       evidence of how it ended, kept until `forget`
//!  root/identity  root/lock
//! ```
//!
//! Each step is one atomic operation of the file system. It is made durable by an fsync of the file and its
//! directory before the next step, and can be repeated after a crash:
//!
//! * **stage**: write the branch's files into a temporary directory, then rename it into `staged/`. Its new name contains the
//!   branch and the execution.
//! * **commit**: write the evidence into `ended/`, rename each staged file into `published/`, then remove their directory. A
//!   rename moves the file, so no crash can publish it twice.
//! * **abort**: write the evidence, then remove the staged files.
//!
//! The evidence is written first. Once the staged files are gone, only the evidence tells whether they were
//! committed. Until then each works like a row lock: no other transaction can publish under the same name.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pactum::resource::PreparedName;

/// The longest name of a published file, in bytes.
const NAME_BYTES_MAX: usize = 100;

/// A file to be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    name: String,
    content: Arc<[u8]>,
}

impl Publication {
    /// Makes a publication. `name` must have 1 to 100 characters of `a-z 0-9 - _ .` and start with a letter
    /// or digit, so that it cannot lead out of the directory. Otherwise this returns `None`.
    pub fn new(name: &str, content: impl Into<Arc<[u8]>>) -> Option<Self> {
        let plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9');
        let fits = name.len() <= NAME_BYTES_MAX && name.bytes().next().is_some_and(plain);
        let all_plain = name.bytes().all(|byte| plain(byte) || matches!(byte, b'-' | b'_' | b'.'));
        (fits && all_plain).then(|| Self { name: name.to_owned(), content: content.into() })
    }
}

/// The staged files of one branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staged {
    /// The branch that they belong to.
    pub branch: PreparedName,
    /// The execution of the branch.
    pub execution: String,
}

impl Staged {
    fn file_name(&self) -> String {
        format!("{}~{}", self.branch, self.execution)
    }

    fn parse(file_name: &str) -> Option<Self> {
        let (branch, execution) = file_name.split_once('~')?;
        Some(Self { branch: branch.parse().ok()?, execution: execution.into() })
    }
}

/// How a staged file ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It was published.
    Committed,
    /// It was removed.
    Aborted,
}

impl End {
    const fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Aborted => "aborted",
        }
    }
}

/// A file could not be staged.
#[derive(Debug)]
pub enum StageError {
    /// The directory does not accept the file. Contains the reason.
    Refused(String),
    /// The disk failed.
    Disk(io::Error),
}

impl From<io::Error> for StageError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

/// A directory. Several processes can open it, since a lock file lets only one of them change it at a time.
#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
    identity: String,
    content_bytes_max: usize,
}

/// Prevents all changes to the directory until it is dropped.
#[derive(Debug)]
pub struct Freeze {
    _lock: File,
}

impl Store {
    /// Opens the directory, and creates what is missing in it. Files of more than `content_bytes_max` bytes
    /// are refused.
    ///
    /// # Errors
    /// The disk failed, or `root` spans several file systems, where a rename is not atomic.
    pub fn open(root: &Path, content_bytes_max: usize) -> io::Result<Self> {
        for directory in ["published", "staged", "ended"] {
            DirBuilder::new().recursive(true).create(root.join(directory))?;
        }
        let mut store = Self { root: root.to_owned(), identity: String::new(), content_bytes_max };
        let _lock = store.freeze()?;
        // A random id, made once. It distinguishes this directory from any other, also from a new one.
        let identity = root.join("identity");
        if !identity.try_exists()? {
            write_durably(&root.join("identity.new"), rand_hex().as_bytes())?;
            fs::rename(root.join("identity.new"), &identity)?;
        }
        sync_directory(root)?;
        for entry in fs::read_dir(root.join("staged"))? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                fs::remove_dir_all(entry.path())?; // a crash came before it was staged
            }
        }
        store.identity = fs::read_to_string(&identity)?;
        store.check()?;
        Ok(store)
    }

    /// Checks that a rename from `staged` to `published` is atomic.
    ///
    /// # Errors
    /// The rename is not atomic, or the disk failed.
    pub fn check(&self) -> io::Result<()> {
        let device = |directory: &str| Ok::<_, io::Error>(fs::metadata(self.root.join(directory))?.dev());
        if device("staged")? == device("published")? {
            return Ok(());
        }
        let root = self.root.display();
        Err(io::Error::other(format!("{root}/staged and {root}/published must be on one file system")))
    }

    /// The id that distinguishes this directory from any other.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Waits for the directory's lock and takes it.
    ///
    /// # Errors
    /// The disk failed.
    pub fn freeze(&self) -> io::Result<Freeze> {
        let lock = OpenOptions::new().create(true).append(true).open(self.root.join("lock"))?;
        lock.lock()?;
        Ok(Freeze { _lock: lock })
    }

    /// The published file with this name, if there is one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn published(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if_found(fs::read(self.root.join("published").join(name)))
    }

    /// Stages the files of a branch. After that they can be published or removed at any time, even after a crash. Of several
    /// with one name, the last one counts.
    ///
    /// # Errors
    /// A file was refused, or the disk failed. After a disk error the files may be staged, so abort them.
    pub fn stage(&self, branch: &PreparedName, publications: &[Publication]) -> Result<Staged, StageError> {
        let _lock = self.freeze()?;
        let directory = self.root.join("staged");
        let others = self.staged()?;
        for Publication { name, content } in publications {
            if content.len() > self.content_bytes_max {
                return Err(StageError::Refused(format!(
                    "{name} has {} bytes, and this directory takes {} at most",
                    content.len(),
                    self.content_bytes_max
                )));
            }
            for other in &others {
                // Other branches of this transaction may have the same file, since they commit oldest first.
                let is_locked = other.branch.id != branch.id
                    && directory.join(other.file_name()).join(name).try_exists()?;
                if is_locked || other.branch == *branch {
                    return Err(StageError::Refused(format!(
                        "{name} is about to be published by another branch"
                    )));
                }
            }
        }
        let staged = Staged { branch: branch.clone(), execution: rand_hex() };
        // `parse` ignores this name, so a crash here leaves nothing staged.
        let unfinished = directory.join(format!(".{}", staged.execution));
        fs::create_dir(&unfinished)?;
        for Publication { name, content } in publications {
            write_durably(&unfinished.join(name), content)?;
        }
        sync_directory(&unfinished)?;
        fs::rename(&unfinished, directory.join(staged.file_name()))?;
        sync_directory(&directory)?;
        Ok(staged)
    }

    /// Lists all staged files.
    ///
    /// # Errors
    /// The disk failed.
    pub fn staged(&self) -> io::Result<Vec<Staged>> {
        let mut staged = Vec::new();
        for entry in fs::read_dir(self.root.join("staged"))? {
            staged.extend(entry?.file_name().to_str().and_then(Staged::parse));
        }
        Ok(staged)
    }

    /// The staged files of this branch, if there are any.
    ///
    /// # Errors
    /// The disk failed.
    pub fn staged_for(&self, branch: &PreparedName) -> io::Result<Option<Staged>> {
        Ok(self.staged()?.into_iter().find(|staged| staged.branch == *branch))
    }

    /// How this execution ended. `None` if it has not ended or never existed.
    ///
    /// # Errors
    /// The disk failed.
    pub fn end_of(&self, branch: &PreparedName, execution: &str) -> io::Result<Option<End>> {
        for end in [End::Committed, End::Aborted] {
            if self.evidence(branch, execution, end).try_exists()? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Whether any execution of that branch was published.
    ///
    /// # Errors
    /// The disk failed.
    pub fn was_committed(&self, branch: &PreparedName) -> io::Result<bool> {
        let of_branch = format!("{branch}~");
        for entry in fs::read_dir(self.root.join("ended"))? {
            let name = entry?.file_name();
            let rest = name.to_str().and_then(|name| name.strip_prefix(&of_branch));
            if rest.is_some_and(|rest| rest.ends_with(End::Committed.name())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Publishes or removes staged files. If an earlier call has already started the opposite, that is
    /// completed instead, so use the returned value. Durable on return. Can be repeated.
    ///
    /// # Errors
    /// The disk failed. Call it again.
    pub fn end(&self, staged: &Staged, wish: End) -> io::Result<End> {
        let _lock = self.freeze()?;
        let end = if let Some(end) = self.end_of(&staged.branch, &staged.execution)? {
            end
        } else {
            File::create(self.evidence(&staged.branch, &staged.execution, wish))?.sync_all()?;
            wish
        };
        // Also if the evidence existed: its writer may have died before this step.
        sync_directory(&self.root.join("ended"))?;
        let from = self.root.join("staged").join(staged.file_name());
        // If the directory is gone, another call has completed the step.
        if from.try_exists()? {
            if end == End::Committed {
                let published = self.root.join("published");
                for file in fs::read_dir(&from)?.collect::<io::Result<Vec<_>>>()? {
                    fs::rename(file.path(), published.join(file.file_name()))?;
                }
                sync_directory(&published)?;
            }
            fs::remove_dir_all(&from)?;
        }
        sync_directory(&self.root.join("staged"))?;
        Ok(end)
    }

    /// The branches that have evidence.
    ///
    /// # Errors
    /// The disk failed.
    pub fn ended(&self) -> io::Result<Vec<PreparedName>> {
        let mut branches = Vec::new();
        for entry in fs::read_dir(self.root.join("ended"))? {
            let name = entry?.file_name();
            branches
                .extend(name.to_str().and_then(|name| name.split_once('~')?.0.parse::<PreparedName>().ok()));
        }
        Ok(branches)
    }

    /// Deletes the evidence about a branch that is no longer needed.
    ///
    /// # Errors
    /// The disk failed. Evidence that remains does no harm.
    pub fn forget(&self, branch: &PreparedName) -> io::Result<()> {
        let of_branch = format!("{branch}~");
        for entry in fs::read_dir(self.root.join("ended"))? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.starts_with(&of_branch)) {
                if_found(fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    }

    fn evidence(&self, branch: &PreparedName, execution: &str, end: End) -> PathBuf {
        self.root.join("ended").join(format!("{branch}~{execution}~{}", end.name()))
    }
}

fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Makes the names in a directory durable, which an fsync of a file does not.
fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn rand_hex() -> String {
    format!("{:032x}", rand::random::<u128>())
}
