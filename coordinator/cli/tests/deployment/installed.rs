//! The Debian package, built from the program under test and installed into a directory of its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::deployment::open_directory;
use crate::support::{Folder, Run as _, in_repository, path_with};

/// Builds the package once, with the documented script.
pub(crate) fn package() -> &'static Path {
    static PACKAGE: OnceLock<PathBuf> = OnceLock::new();
    PACKAGE.get_or_init(|| {
        let installed = Command::new("cargo").args(["deb", "--version"]).output();
        assert!(
            installed.is_ok_and(|output| output.status.success()),
            "cargo-deb is missing: `tests/full package` installs it, or run `cargo install --locked cargo-deb`"
        );
        let script = in_repository("coordinator/deploy/debian/build");
        let built = Command::new(script).arg(env!("CARGO_BIN_EXE_pactum")).args(["--strip", "--fast"]).run();
        PathBuf::from(built.exits(0).stdout.lines().last().unwrap())
    })
}

/// A root directory for packages.
pub(crate) struct Root {
    directory: Folder,
}

impl Root {
    /// An empty one. Panics on a system that the package is not for, such as macOS or Alpine.
    pub(crate) fn new() -> Self {
        for program in ["dpkg", "systemd-analyze"] {
            let found = Command::new(program).arg("--version").output().is_ok();
            assert!(found, "{program} is missing: on a Linux with systemd, run `tests/install packaging`");
        }
        let directory = open_directory();
        let database = directory.path().join("var/lib/dpkg");
        std::fs::create_dir_all(database.join("updates")).unwrap();
        std::fs::create_dir_all(database.join("info")).unwrap();
        std::fs::write(database.join("status"), "").unwrap();
        // Stands in for the real one, so that the package's scripts cannot reach the services of this system.
        std::fs::create_dir(directory.file("programs")).unwrap();
        let script = format!("#!/bin/sh\necho \"$*\" >> '{}'\n", directory.file("systemctl.calls"));
        directory.write_with(0o755, "programs/systemctl", script);
        Self { directory }
    }

    /// Runs dpkg on this directory, and returns its output.
    pub(crate) fn dpkg(&self, action: &[&str]) -> String {
        let root = format!("--root={}", self.directory.path().display());
        let path = path_with(&[&self.path("programs")]) + ":/usr/sbin:/sbin";
        // Dependencies are not in this directory, and the package's scripts run outside of it.
        let force = "--force-not-root,script-chrootless,depends,bad-path";
        Command::new("dpkg").args([&root, force]).args(action).env("PATH", path).run().exits(0).stdout
    }

    /// A root directory with the package.
    pub(crate) fn installed() -> Self {
        let root = Self::new();
        root.dpkg(&["--install", package().to_str().unwrap()]);
        root
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path.trim_start_matches('/'))
    }

    pub(crate) fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// What the package's scripts asked systemd to do.
    pub(crate) fn systemctl_calls(&self) -> String {
        std::fs::read_to_string(self.path("systemctl.calls")).unwrap_or_default()
    }
}
