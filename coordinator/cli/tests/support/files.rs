//! Files of the repository, and files that tests give to the command.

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

/// Python in this directory of the repository. The variable `PACTUM` names the command under test.
pub(crate) fn python(directory: &str) -> Command {
    let mut python = Command::new(PYTHON_PROGRAMS.join("python"));
    python.current_dir(in_repository(directory));
    python.envs([("PYTHONDONTWRITEBYTECODE", "1"), ("PACTUM", env!("CARGO_BIN_EXE_pactum"))]);
    python
}

pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

/// The text of a file of the repository.
pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap()
}

/// The directory of the command under test, and of the programs of the examples.
pub(crate) fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_pactum")).parent().unwrap()
}

/// A value for `PATH` in which these directories come first.
pub(crate) fn path_with(directories: &[&Path]) -> String {
    let first = directories.iter().map(|directory| directory.display().to_string());
    first.chain(std::env::var("PATH")).collect::<Vec<_>>().join(":")
}

pub(crate) fn chmod(path: impl AsRef<Path>, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

/// A temporary directory. Its paths are strings, because most of them become arguments.
pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A folder with copies of the files in `original`.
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

    /// The URL of a decision log in this folder.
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

    /// Like [`Self::write`], for a script or a secret, which need these permissions.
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
