//! Follows docs/tutorial.md: writes its files, runs its commands in one shell, and compares all output. The addresses are
//! replaced, and the clone's command `pactum` is the one under test.

use std::fs::{create_dir_all, read_to_string};
use std::os::unix::fs::symlink;
use std::path::Path;

use pactum_postgres_server::PostgresServer;

use crate::support::page::{Ran, all_blocks, blocks, run_script, with_addresses};

/// Stands in for `cargo build` in the project. The workspace has built the same files, as the program `tutorial`.
const BUILT_ALREADY: &str = r#"
    mkdir -p target/debug
    for file in src/bin/*.rs; do
        name=$(basename "$file" .rs)
        diff "$file" "../pactum/examples/src/tutorial/$name.rs" >&2
        ln -sf "$PWD/../pactum/target/debug/tutorial" "target/debug/$name"
    done"#;

/// Ends the page's loop if its condition never comes true.
const SLEEP: &str = r#"slept=0; sleep() { slept=$((slept + $1)); [ $slept -le 120 ]; command sleep "$1"; }"#;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs the examples: tests/run all")]
fn its_commands_print_what_it_shows() {
    crate::support::build_example("tutorial");
    follow(BUILT_ALREADY);
}

/// Cargo takes the newest versions that the page's manifest allows, as it does for a reader.
#[test]
#[ignore = "tests/full tutorial"]
fn its_project_builds_outside_the_workspace() {
    follow(r#"unset CARGO_TARGET_DIR; command cargo "$@""#);
}

/// `build` is what `cargo` does in the project.
fn follow(build: &str) {
    let server = PostgresServer::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap();
    let page = read_to_string(repository.join("docs/tutorial.md")).unwrap();
    let clone = directory.path().join("pactum");
    create_dir_all(clone.join("target")).unwrap();
    symlink(Path::new(env!("CARGO_BIN_EXE_pactum")).parent().unwrap(), clone.join("target/debug")).unwrap();
    for entry in repository.read_dir().unwrap().map(Result::unwrap) {
        if entry.file_name() != "target" {
            symlink(entry.path(), clone.join(entry.file_name())).unwrap();
        }
    }

    let url = server.superuser_url();
    let [public, admin, stock] = [(); 3].map(|()| pactum_process::free_address().to_string());
    let replaced = [
        ("postgres://postgres:secret@localhost", url.rsplit_once('/').unwrap().0),
        ("127.0.0.1:7600", &public),
        ("127.0.0.1:8001", &stock),
    ];
    let commands = with_addresses(&script(&page), &replaced);
    let cargo = format!(
        "cargo() {{\n[ \"$*\" != 'build --manifest-path pactum/Cargo.toml' ] || return 0\n{build}\n}}"
    );
    let variables = [
        ("PATH", format!("{}:{}", server.bin().display(), std::env::var("PATH").unwrap())),
        ("PACTUM_LISTEN", public),
        ("PACTUM_SERVER", format!("http://{admin}")),
        ("PACTUM_ADMIN_LISTEN", admin),
    ];
    let Ran { printed, errors, ended } =
        run_script(&format!("{cargo}\n{SLEEP}\n{commands}"), directory.path(), &variables);

    let log = read_to_string(directory.path().join("shop/coordinator.log")).unwrap_or_default();
    assert_eq!(printed, blocks(&page, "text"), "{errors}\n{log}");
    assert!(ended.success(), "{errors}\n{log}");
}

/// The page's commands, and between them others that write its files.
fn script(page: &str) -> String {
    let steps = all_blocks(page).map(|(kind, content)| match kind {
        "sh" => content.to_owned(),
        "rust" | "toml" => {
            let (_comment, file) = content.lines().next().unwrap().split_once(' ').unwrap();
            format!("cat > {file} <<'END'\n{content}END\n")
        }
        _ => String::new(),
    });
    steps.collect()
}
