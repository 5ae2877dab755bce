//! Follows docs/start/tutorial.md: writes its files, runs its commands in one shell, and compares all output. The addresses are
//! replaced, and `PACTUM_GIT` is this repository.

use std::fs::read_to_string;

use pactum_test_kit::postgres;

use crate::support::page::{all_blocks, block_after, blocks, run_script, with_addresses};
use crate::support::{build_example, in_repository, path_with, programs, read};

/// Stands in for `git clone`, `cargo install` and `cargo build`. The workspace has built the command, and the page's
/// files as the program `tutorial`.
const BUILT_ALREADY: &str = r#"
git() { ln -s "$REPOSITORY" target/clone; }
cargo() {
    mkdir -p bin target/debug
    [ "$1" != install ] || ln -s "$PROGRAMS/pactum" bin/pactum
    for file in src/bin/*.rs; do
        name=$(basename "$file" .rs)
        diff "$file" "$REPOSITORY/examples/src/tutorial/$name.rs" >&2
        ln -sf "$PROGRAMS/tutorial" "target/debug/$name"
    done
}"#;

/// Makes `cargo` take the SDK and the command from the files in `$RELEASE`. The function `unpack_crates` must exist.
const FROM_RELEASE: &str = r#"
unset CARGO_TARGET_DIR
cargo() {
    if [ "$1" = install ]; then
        mkdir bin && tar -xzf "$RELEASE"/pactum-*-linux.tar.gz --strip-components 1 -C bin
        return
    fi
    [ -d vendor ] || unpack_crates
    sed -i "s|git = \"[^\"]*\"|path = \"$(echo vendor/pactum-[0-9]*)\"|" Cargo.toml
    command cargo "$@"
}"#;

/// Ends the page's loop if its condition never comes true.
const SLEEP: &str = r#"slept=0; sleep() { slept=$((slept + $1)); [ $slept -le 120 ]; command sleep "$1"; }"#;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs the examples: tests/run all")]
fn its_commands_print_what_it_shows() {
    build_example("tutorial");
    follow(BUILT_ALREADY);
}

/// Cargo takes the last commit, and the newest versions that the page's manifest allows, as it does for a reader.
#[test]
#[ignore = "tests/full tutorial"]
fn its_project_builds_outside_the_workspace() {
    follow("unset CARGO_TARGET_DIR");
}

#[test]
#[ignore = "tests/full release"]
fn a_release_has_all_that_its_project_needs() {
    let install = read("docs/operations/install.md");
    let commands = block_after(&install, "## The Rust crates of a release", "sh");
    follow(&format!("unpack_crates() {{\n{commands}}}\n{FROM_RELEASE}"));
}

/// `setup` runs in the shell before the page.
fn follow(setup: &str) {
    let server = postgres::own(&[]);
    let directory = tempfile::tempdir().unwrap();
    let page = read("docs/start/tutorial.md");

    let url = server.superuser_url();
    let [public, admin, stock] = [(); 3].map(|()| pactum_process::free_address().to_string());
    let replaced = [
        ("postgres://postgres:secret@localhost", url.rsplit_once('/').unwrap().0),
        ("127.0.0.1:7600", &public),
        ("127.0.0.1:8001", &stock),
    ];
    let commands = with_addresses(&script(&page), &replaced);
    let commands = format!("PACTUM_GIT=file://$REPOSITORY\n{setup}\n{SLEEP}\n{commands}");
    let variables = [
        ("REPOSITORY", in_repository("").canonicalize().unwrap().display().to_string()),
        ("PROGRAMS", programs().display().to_string()),
        ("PATH", path_with(&[server.bin()])),
        ("PACTUM_LISTEN", public),
        ("PACTUM_SERVER", format!("http://{admin}")),
        ("PACTUM_ADMIN_LISTEN", admin),
    ];
    let ran = run_script(&commands, directory.path(), &variables);

    let log = read_to_string(directory.path().join("shop/coordinator.log")).unwrap_or_default();
    assert_eq!(ran.stdout, blocks(&page, "text"), "{}\n{log}", ran.stderr);
    assert!(ran.status.success(), "{}\n{log}", ran.stderr);
}

/// The page's commands, and between them others that write its files.
fn script(page: &str) -> String {
    let steps = all_blocks(page).map(|(kind, content)| match kind {
        "sh" => content.to_owned(),
        "rust" => {
            let (_comment, file) = content.lines().next().unwrap().split_once(' ').unwrap();
            format!("cat > {file} <<'END'\n{content}END\n")
        }
        _ => String::new(),
    });
    steps.collect()
}
