//! The files of `coordinator/deploy`: the Debian package with its unit, the image, and the manifests for Kubernetes. Runs
//! the commands of docs/operations/install.md up to the first commit on PostgreSQL.
//!
//! Nothing is installed into this system, and no container is started. `tests/full image` does that.

mod container;
mod installed;
mod kubernetes;
mod manual;
mod package;
#[cfg(feature = "relay")]
mod relay;
mod service;

use std::path::Path;
use std::process::Command;

use crate::support::{Folder, chmod, in_repository, read};

/// Lets a command run as an unprivileged user, if this test may choose: as root it uses this user, whom no file belongs
/// to, and otherwise the user of the test.
const USER: u32 = 65532;

fn unprivileged(command: &mut Command) -> &mut Command {
    use std::os::unix::process::CommandExt as _;
    if rustix::process::geteuid().is_root() { command.uid(USER).gid(USER) } else { command }
}

/// Makes a file belong to the user of [`unprivileged`], and readable for nobody else.
fn hand_over(path: &Path) {
    chmod(path, 0o400);
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(path, Some(USER), Some(USER)).unwrap();
    }
}

/// A directory that every user may enter.
fn open_directory() -> Folder {
    let directory = Folder::new();
    chmod(&directory, 0o755);
    directory
}

#[test]
fn the_manual_names_files_that_exist() {
    let page = read("docs/operations/install.md");
    for file in
        ["debian/build", "debian/pactum.service", "container/compose.yaml", "kubernetes/kustomization.yaml"]
    {
        let file = format!("coordinator/deploy/{file}");
        assert!(page.contains(&file) && in_repository(&file).exists(), "{file}");
    }
}

/// The other tests pack the program under test, so they do not run these commands.
#[test]
fn the_package_and_the_image_are_built_with_kafka_and_otlp() {
    for file in ["debian/build", "container/Dockerfile"] {
        let recipe = read(&format!("coordinator/deploy/{file}"));
        let builds: Vec<&str> = recipe.lines().filter(|line| line.contains("cargo build")).collect();
        let [build] = builds[..] else { panic!("{file}: {builds:?}") };
        let features = build.split_whitespace().skip_while(|word| *word != "--features").nth(1);
        assert_eq!(features, Some("kafka-tls,otlp"), "{file}: {build}");
    }
}
