//! Helpers for tests of the `pactum` command: paths in the repository, and temporary files to pass to the command.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;

use super::Run as _;

/// The directory with the programs of the Python environment that all tests share.
pub(crate) static PYTHON_PROGRAMS: LazyLock<PathBuf> = LazyLock::new(|| {
    Command::new(in_repository("tests/python/environment")).run().exits(0).stdout.trim().into()
});

/// Builds a command that runs Python in this directory of the repository. The environment variable `PACTUM` is set to
/// the path of the `pactum` binary under test.
pub(crate) fn python(directory: &str) -> Command {
    let mut python = Command::new(PYTHON_PROGRAMS.join("python"));
    python.current_dir(in_repository(directory));
    python.envs([("PYTHONDONTWRITEBYTECODE", "1"), ("PACTUM", env!("CARGO_BIN_EXE_pactum"))]);
    python
}

pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

/// Returns the text of a file, whose path is relative to the repository's root.
pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap()
}

/// Returns the directory that contains the built `pactum` binary and the built example programs.
pub(crate) fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_pactum")).parent().unwrap()
}

/// Returns the current value of `PATH` with these directories put in front.
pub(crate) fn path_with(directories: &[&Path]) -> String {
    let first = directories.iter().map(|directory| directory.display().to_string());
    first.chain(std::env::var("PATH")).collect::<Vec<_>>().join(":")
}

pub(crate) fn chmod(path: impl AsRef<Path>, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

/// A temporary directory. Its methods return file paths as strings, because most paths become command-line arguments.
pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Creates a temporary directory with copies of the files in the directory `original`.
    pub(crate) fn copy_of(original: impl AsRef<Path>) -> Self {
        let folder = Self::new();
        for file in std::fs::read_dir(original).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
        }
        folder
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// The path of a file in this folder.
    pub(crate) fn file(&self, name: &str) -> String {
        self.path().join(name).display().to_string()
    }

    /// Returns the URL of an SQLite decision log in this folder.
    pub(crate) fn log(&self) -> String {
        format!("sqlite:{}", self.file("log.db"))
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap()
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        std::fs::write(self.file(name), content).unwrap();
        self.file(name)
    }

    /// Like [`Self::write`], but also sets the file's permissions to `mode`, for example to make a script executable.
    pub(crate) fn write_with(&self, mode: u32, name: &str, content: impl AsRef<[u8]>) -> String {
        chmod(self.write(name, content), mode);
        self.file(name)
    }
}

impl AsRef<Path> for Folder {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}
