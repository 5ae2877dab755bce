//! The image and the compose file, as far as this can be tested without a container engine: the program runs with their
//! settings, from a copy of the image's files, as another user and unable to write any file.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use pactum_test_kit::postgres;
use serde_json::Value;

use crate::deployment::{open_directory, unprivileged};
use crate::support::{Run as _, Running, in_repository, read};

const RECIPE: &str = "coordinator/deploy/container/Dockerfile";
const COMPOSE: &str = "coordinator/deploy/container/compose.yaml";

/// A command that cannot write to files: a write ends the process with SIGXFSZ. A server needs a null stderr, because its
/// log would be a write if the output of the tests goes to a file.
pub(crate) fn read_only(program: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -f 0; exec \"$0\" \"$@\""]).arg(program).env_clear().current_dir("/");
    unprivileged(&mut command);
    command
}

/// The instructions of the recipe's last stage, as pairs of name and text.
fn last_stage(recipe: &str) -> Vec<(String, String)> {
    let recipe = recipe.replace("\\\n", "");
    let lines = recipe.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.trim().split_once(' '));
    let mut stage = Vec::new();
    for (name, text) in pairs {
        if name == "FROM" {
            stage.clear();
        }
        stage.push((name.to_owned(), text.to_owned()));
    }
    stage
}

#[test]
fn a_system_from_the_image_commits_without_writing_files() {
    let recipe = read(RECIPE);
    let stage = last_stage(&recipe);
    let find = |wanted: &str| {
        let found = stage.iter().find(|(name, _)| name == wanted);
        found.unwrap_or_else(|| panic!("the recipe has no {wanted}")).1.clone()
    };
    let image = open_directory();
    for (_, copied) in stage.iter().filter(|(name, _)| name == "COPY") {
        let words: Vec<&str> = copied.split(' ').filter(|word| !word.starts_with("--")).collect();
        let (target, sources) = words.split_last().unwrap();
        let target = image.path().join(target.trim_start_matches('/'));
        for source in sources {
            let (from, to) = match *source {
                "/pactum" => (env!("CARGO_BIN_EXE_pactum").into(), target.clone()),
                // The build writes this file. `tests/full release` checks what its script prints.
                "/LICENSE-THIRD-PARTY" => continue,
                file => (in_repository(file), target.join(file)),
            };
            std::fs::create_dir_all(to.parent().unwrap()).unwrap();
            std::fs::copy(from, to).unwrap();
        }
    }
    let user = find("USER");
    assert!(user.split(':').all(|id| id.parse::<u32>().is_ok_and(|id| id > 0)), "{user} is not a number");
    let entry: Vec<String> = serde_json::from_str(&find("ENTRYPOINT")).unwrap();
    let arguments: Vec<String> = serde_json::from_str(&find("CMD")).unwrap();
    let program = image.path().join(entry[0].trim_start_matches('/'));

    // The coordinator of the compose file, with free ports and a log of the test.
    let server = postgres::own(&[("max_prepared_transactions", "20")]);
    let compose: Value = serde_saphyr::from_str(&read(COMPOSE)).unwrap();
    let service = &compose["services"]["coordinator"];
    let settings: BTreeMap<String, String> = serde_json::from_value(service["environment"].clone()).unwrap();
    let mut command = read_only(&program);
    command.args(&entry[1..]).args(&arguments).env("PACTUM_OUTPUT", "json");
    for (name, value) in settings {
        let value = match name.as_str() {
            "PACTUM_LOG" => server.superuser_url(),
            _ => value.replace(":7600", ":0").replace(":7601", ":0"),
        };
        command.env(name, value);
    }
    let coordinator = Running::start(command.stderr(Stdio::null()));
    let here = |url: &str| url.replace("0.0.0.0", "127.0.0.1");

    // `HEALTHCHECK OPTIONS CMD ["program", "arguments"]`
    let health = find("HEALTHCHECK");
    let health: Vec<String> = serde_json::from_str(health.split_once("CMD ").unwrap().1).unwrap();
    assert_eq!(health[0], entry[0]);
    let healthy =
        read_only(&program).args(&health[1..]).env("PACTUM_SERVER", here(coordinator.admin())).run();
    healthy.exits(0).prints("new transactions are accepted");

    let transfer = ["demo", "transfer", "--transfers", "10", "--coordinator", &here(coordinator.public())];
    let demo = read_only(&program).args(transfer).args(["--postgres", &server.superuser_url()]).run();
    demo.exits(0).prints("committed");
}

#[test]
fn the_image_has_the_features_and_the_notices_of_a_release() {
    for file in [RECIPE, "coordinator/deploy/debian/build", "coordinator/deploy/notices.py"] {
        assert!(read(file).contains("pactum-cli --features kafka-tls,otlp"), "{file}");
    }
    let recipe = read(RECIPE);
    assert!(recipe.contains("notices.py >/LICENSE-THIRD-PARTY"));
    assert!(last_stage(&recipe).iter().any(|(_, text)| text.contains("--from=build /LICENSE-THIRD-PARTY ")));
}

#[test]
fn the_compose_file_fits_the_recipe_and_the_version() {
    let compose: Value = serde_saphyr::from_str(&read(COMPOSE)).unwrap();
    let services = compose["services"].as_object().unwrap();
    let coordinator = &services["coordinator"];
    let image = format!("pactum:{}", env!("CARGO_PKG_VERSION"));
    assert_eq!(coordinator["image"], image.as_str());
    assert!(read(RECIPE).contains(&format!("-t {image} ")));
    assert!(read(RECIPE).contains(&format!("FROM rust:{}-", env!("CARGO_PKG_RUST_VERSION"))));
    let build = &coordinator["build"];
    let folder = in_repository(COMPOSE).parent().unwrap().join(build["context"].as_str().unwrap());
    assert_eq!(folder.canonicalize().unwrap(), in_repository("").canonicalize().unwrap());
    assert_eq!(build["dockerfile"], RECIPE);
    assert_eq!(coordinator["read_only"], true);
    for database in ["orders", "stock"] {
        let command = services[database]["command"].as_array().unwrap();
        assert!(command.iter().any(|word| word == "max_prepared_transactions=100"), "{command:?}");
    }
    // Ports of a system with known passwords are for this machine alone.
    for (name, service) in services {
        for port in service["ports"].as_array().into_iter().flatten() {
            assert!(port.as_str().unwrap().starts_with("127.0.0.1:"), "{name}: {port}");
        }
    }
}
