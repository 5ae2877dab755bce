//! The SDK as a dependency of a service.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// All packages that a service with the SDK and sqlx depends on.
fn dependencies_of_a_service() -> Vec<Value> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let service = tempfile::tempdir().unwrap();
    let manifest = format!(
        "[package]\nname = 'service'\nedition = '2024'\n[workspace]\n[dependencies]\npactum = {{ path = '{}' }}\n\
         sqlx = {{ version = '0.9', default-features = false, features = ['postgres', 'runtime-tokio'] }}\n",
        root.join("participant-sdk").display()
    );
    std::fs::write(service.path().join("Cargo.toml"), manifest).unwrap();
    std::fs::create_dir(service.path().join("src")).unwrap();
    std::fs::write(service.path().join("src/lib.rs"), "").unwrap();
    // With a lock file cargo needs no registry.
    std::fs::copy(root.join("Cargo.lock"), service.path().join("Cargo.lock")).unwrap();
    // What only other systems need has not been downloaded.
    let version = Command::new("rustc").arg("-vV").output().unwrap();
    let version = String::from_utf8(version.stdout).unwrap();
    let system = version.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--offline", "--format-version", "1", "--filter-platform", system])
        .current_dir(service.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    metadata["packages"].as_array().unwrap().clone()
}

#[test]
fn a_service_can_use_the_sdk_with_any_sqlx_0_9_and_with_rusqlite() {
    let packages = dependencies_of_a_service();
    // cargo allows only one package that links SQLite, and a service may want rusqlite.
    let linked: Vec<_> = packages.iter().filter(|package| package["links"] == "sqlite3").collect();
    assert!(linked.is_empty(), "the SDK brings SQLite into every service: {linked:?}");

    let ours = packages.iter().filter(|package| package["source"].is_null() && package["name"] != "service");
    let mut checked = 0;
    for package in ours {
        checked += 1;
        for needed in package["dependencies"].as_array().unwrap() {
            let exact = needed["req"].as_str().unwrap().starts_with('=') && needed["kind"] != "dev";
            assert!(!exact, "{} asks for one exact version: {needed}", package["name"]);
        }
    }
    assert!(checked >= 3, "the SDK, pactum-proto and pactum-core");
}
