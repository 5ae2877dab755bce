//! The protocol without the SDK: `tests/python/two_branches.py` is application and participant, with nothing but the
//! `.proto` files.

use std::path::Path;
use std::process::Command;

use pactum_coordinator::Config;
use pactum_tests::cluster::Cluster;
use pactum_tests::python::{installed, run};

/// How many claims the script prints if all hold.
const CLAIMS: usize = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_python_program_commits_over_two_branches_with_the_proto_files_alone() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let scripts = root.join("tests/python");
    let folder = tempfile::tempdir().unwrap();
    let log = format!("sqlite:{}", folder.path().join("log.db").display());
    let free = "127.0.0.1:0".parse().unwrap();
    let config = Config { listen: free, admin_listen: free, ..Config::default() };
    let coordinator = Cluster::start_on(&log, config).await.coordinator;
    let address = coordinator.public_addr().to_string();
    let stubs = folder.path().join("stubs");

    let output = tokio::task::spawn_blocking(move || {
        let mut command = Command::new(installed().join("python"));
        // Nothing is written into the source tree.
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        run(command.arg(scripts.join("two_branches.py")).arg(root.join("proto")).arg(stubs).arg(address))
    })
    .await
    .unwrap();
    let claims = output.lines().filter(|line| line.starts_with("ok: ")).count();
    assert_eq!(claims, CLAIMS, "{output}");
    coordinator.stop().await.unwrap();
}
