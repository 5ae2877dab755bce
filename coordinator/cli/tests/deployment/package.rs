//! What the Debian package installs and removes.

use std::process::Command;

use crate::deployment::installed::{Root, package};
use crate::support::{Run as _, read, run};

#[test]
#[ignore = "tests/full package"]
fn the_package_installs_everything_and_starts_nothing() {
    let root = Root::new();
    let told = root.dpkg(&["--install", package().to_str().unwrap()]);
    assert!(told.contains("No coordinator was started"), "{told}");
    assert!(told.contains("/etc/pactum/log-url") && told.contains("systemctl enable --now pactum"), "{told}");
    let calls = root.systemctl_calls();
    assert!(!calls.contains("start") && !calls.contains("enable"), "{calls}");
    assert!(!root.path("/etc/systemd/system/multi-user.target.wants/pactum.service").exists());

    for file in [
        "/usr/lib/systemd/system/pactum.service",
        "/usr/lib/systemd/system/pactum-gateway.service",
        "/usr/lib/systemd/system/pactum-relay@.service",
        "/usr/share/bash-completion/completions/pactum",
        "/usr/share/zsh/vendor-completions/_pactum",
        "/usr/share/fish/vendor_completions.d/pactum.fish",
        "/usr/share/doc/pactum/install.md",
        "/usr/share/doc/pactum/copyright",
        "/usr/share/doc/pactum/LICENSE-APACHE",
    ] {
        assert!(root.path(file).is_file(), "{file}");
    }
    let version = Command::new(root.path("/usr/bin/pactum")).arg("--version").run().exits(0).stdout;
    assert_eq!(version.trim(), format!("pactum {}", env!("CARGO_PKG_VERSION")));
    let help = Command::new(root.path("/usr/bin/pactum")).args(["serve", "--help"]).run().exits(0).stdout;
    assert!(help.contains("--otlp-endpoint"), "the package needs a program with the feature otlp:\n{help}");
    assert!(root.read("/etc/passwd").contains("pactum:"), "the user of the unit exists");
}

/// The commands of the reference, which another test compares with the program.
#[test]
fn every_subcommand_has_a_manual_page() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().to_str().unwrap();
    assert!(run(&["package-files", place]).status.success());
    let reference = read("docs/reference/cli.md");
    let (_, table) = reference.split_once("<!-- commands:").unwrap();
    let (table, _) = table.split_once("<!-- end of commands -->").unwrap();
    let commands = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut count = 0;
    for command in commands {
        let names = command.split(' ').take_while(|word| word.chars().all(|c| c.is_ascii_lowercase()));
        let name = names.collect::<Vec<_>>().join("-");
        let page = std::fs::read_to_string(directory.path().join(format!("man/{name}.1")));
        let page = page.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(page.contains(".SH NAME") && page.contains(".SH SYNOPSIS"), "{page}");
        count += 1;
    }
    assert!(count > 30, "{count}");
    let bash = std::fs::read_to_string(directory.path().join("completions/pactum.bash")).unwrap();
    assert_eq!(bash.trim(), run(&["completion", "bash"]).stdout.trim());
}

#[test]
#[ignore = "tests/full package"]
fn removing_keeps_the_configuration_and_purging_deletes_it() {
    let root = Root::installed();
    std::fs::write(root.path("/etc/pactum/log-url"), "sqlite:/var/lib/pactum/log.db").unwrap();
    std::fs::create_dir_all(root.path("/var/lib/pactum")).unwrap();
    std::fs::write(root.path("/var/lib/pactum/log.db"), "decisions").unwrap();

    root.dpkg(&["--remove", "pactum"]);
    assert!(!root.path("/usr/bin/pactum").exists());
    assert!(root.path("/etc/pactum/pactum.toml").exists() && root.path("/etc/pactum/log-url").exists());

    root.dpkg(&["--purge", "pactum"]);
    assert!(!root.path("/etc/pactum").exists());
    assert!(root.path("/var/lib/pactum/log.db").exists(), "databases may still need these decisions");
}
