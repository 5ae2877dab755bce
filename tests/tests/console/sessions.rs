//! Logins, their end, and what stands between a browser and its coordinator.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pactum_coordinator::Config;
use pactum_test_kit::Proxy;
use pactum_test_kit::proxy::Weather;
use pactum_test_kit::wait::until;
use pactum_tests::authority::{Authority, served};
use pactum_tests::cluster::{Cluster, config, new_log};
use sha2::{Digest as _, Sha256};

use crate::console::acts::confirm;
use crate::console::browser::{Browser, Kind};

const ALICE: &str = "alice-alice-alice-alice-alice-alice";
const BOB: &str = "bob-bob-bob-bob-bob-bob-bob-bob-bob";

/// Writes a file of identities with one operator.
fn only_operator(directory: &Path, name: &str, proof: &str) -> PathBuf {
    let path = directory.join("identities.toml");
    std::fs::write(&path, format!("[[identity]]\nname = \"{name}\"\nrole = \"operator\"\n{proof}\n"))
        .unwrap();
    path
}

fn token(token: &str) -> String {
    format!("sha256 = \"{}\"", hex::encode(Sha256::digest(token.as_bytes())))
}

/// Waits until the page warns that it is outdated.
async fn warns(browser: &Browser, words: &str) {
    until(words, async || browser.text_of("#stale").await.contains(words)).await;
    assert!(!browser.text_of("#live").await.contains("Live"));
}

async fn is_live(browser: &Browser) {
    until("a live page", async || browser.text_of("#live").await.starts_with("Live")).await;
    assert_eq!(browser.text_of("#stale").await, "");
}

async fn log_in(browser: &Browser, token: &str, name: &str) {
    browser.fill("#token", token).await;
    browser.click_on("form[action='/login'] button").await;
    until(name, async || browser.text_of(".who").await.contains(name)).await;
}

pub(super) async fn an_ended_session_is_told_and_a_second_login_works(browser: &mut Browser) {
    let (directory, log) = (tempfile::tempdir().unwrap(), new_log());
    let identities = Some(only_operator(directory.path(), "alice", &token(ALICE)));
    let config = Config { identities, admin_listen: pactum_process::free_address(), ..config() };
    let first = Cluster::start_on(&log, config.clone()).await;
    browser.visit(first.coordinator.admin_url(), Kind::DESK).await;
    browser.go("/transactions").await;
    log_in(browser, ALICE, "alice").await;
    is_live(browser).await;

    first.coordinator.stop().await.unwrap();
    warns(browser, "does not answer").await;
    let second = Cluster::start_on(&log, config).await;
    warns(browser, "Your session has ended").await;
    browser.click("Log in again").await;
    log_in(browser, ALICE, "alice").await;
    assert_eq!(browser.path().await, "/transactions");
    is_live(browser).await;

    only_operator(directory.path(), "bob", &token(BOB));
    warns(browser, "Your session has ended").await;
    browser.click("Log in again").await;
    browser.fill("#token", ALICE).await;
    browser.click_on("form[action='/login'] button").await;
    browser.says("This token is not known.").await;
    log_in(browser, BOB, "bob").await;
    browser.leave().await;
    second.coordinator.stop().await.unwrap();
}

pub(super) async fn a_frozen_coordinator_is_not_called_live(browser: &mut Browser) {
    let cluster = Cluster::start().await;
    let network = Proxy::start(cluster.coordinator.admin_addr().port()).await;
    browser.visit(format!("http://{}", network.address()), Kind::DESK).await;
    browser.page_says("/", "There is no problem").await;
    is_live(browser).await;

    network.set_weather(Weather::Lost, 100);
    warns(browser, "does not answer").await;
    network.heal(false);
    is_live(browser).await;
    browser.leave().await;
    cluster.coordinator.stop().await.unwrap();
}

/// A browser sends a host's cookies to each of its ports.
pub(super) async fn each_coordinator_of_a_host_has_its_own_session(browser: &mut Browser) {
    let one = Cluster::start().await;
    let two = Cluster::start_on(&one.log_url, config()).await;
    browser.visit(one.coordinator.admin_url(), Kind::DESK).await;
    browser.page_says("/act?do=drain&resource=stock", "What is known now").await;
    browser.click_shows("Log in", "pactum console").await;

    for cluster in [&one, &two] {
        browser.enter(cluster.coordinator.admin_url(), Kind::DESK).await;
    }
    for cluster in [&one, &two] {
        browser.visit(cluster.coordinator.admin_url(), Kind::DESK).await;
        browser.go("/").await;
        assert!(browser.text_of(".who").await.contains("Log out"));
    }
    browser.leave().await;
    one.coordinator.stop().await.unwrap();
    two.coordinator.stop().await.unwrap();
}

/// Starts nginx with the settings of `docs/operations/console.md`.
fn nginx(directory: &Path, port: u16, [first, second]: [&Cluster; 2]) -> tokio::process::Child {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    assert!(Command::new(root.join("tests/install")).arg("proxies").status().unwrap().success());
    let manual = std::fs::read_to_string(root.join("docs/operations/console.md")).unwrap();
    let settings = manual.split("```nginx\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let settings = settings
        .replace("coordinator-1:7601", &first.coordinator.admin_addr().to_string())
        .replace("coordinator-2:7601", &second.coordinator.admin_addr().to_string())
        .replace("listen 8080", &format!("listen 127.0.0.1:{port}"));
    let folders =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path .;")).concat();
    let file = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {folders} {settings} }}"
    );
    std::fs::write(directory.join("nginx.conf"), file).unwrap();

    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), |it| root.join(it));
    let path = format!("{}:/usr/sbin:{}/proxies/usr/sbin", std::env::var("PATH").unwrap(), target.display());
    let mut nginx = tokio::process::Command::new("nginx");
    nginx.args(["-e", "errors", "-c", "nginx.conf", "-p"]).arg(directory).env("PATH", path);
    nginx.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

pub(super) async fn behind_a_proxy_the_operator_goes_on_at_the_second_coordinator(browser: &mut Browser) {
    let (directory, log) = (tempfile::tempdir().unwrap(), new_log());
    let identities = Some(only_operator(directory.path(), "alice", &token(ALICE)));
    let one = Cluster::start_on(&log, Config { identities: identities.clone(), ..config() }).await;
    let two = Cluster::start_on(&log, Config { identities, ..config() }).await;
    let port = pactum_process::free_port();
    let _nginx = nginx(directory.path(), port, [&one, &two]);
    until("nginx", async || tokio::net::TcpStream::connect(("127.0.0.1", port)).await).await;

    browser.visit(format!("http://127.0.0.1:{port}"), Kind::DESK).await;
    browser.go("/").await;
    log_in(browser, ALICE, "alice").await;
    is_live(browser).await;
    one.coordinator.stop().await.unwrap();
    warns(browser, "Your session has ended").await;
    browser.click("Log in again").await;
    log_in(browser, ALICE, "alice").await;
    is_live(browser).await;

    // nginx itself answers now, with an error.
    two.coordinator.stop().await.unwrap();
    warns(browser, "does not answer").await;
    browser.leave().await;
}

/// This needs a browser of its own, which has the certificate.
#[cfg(target_os = "linux")]
pub(super) async fn a_client_certificate_logs_in_and_acts() {
    let home = tempfile::tempdir().unwrap();
    let (servers, clients) = (Authority::new("servers"), Authority::new("clients"));
    clients.issue("olga").write(home.path(), "olga");
    std::fs::write(home.path().join("ca.pem"), servers.pem()).unwrap();
    let import = "mkdir -p .pki/nssdb && certutil -N -d sql:.pki/nssdb --empty-password \
         && certutil -A -d sql:.pki/nssdb -n servers -t C,, -i ca.pem \
         && openssl pkcs12 -export -in olga.pem -inkey olga.key -out olga.p12 -passout pass: \
         && pk12util -i olga.p12 -d sql:.pki/nssdb -W ''";
    let imported = Command::new("sh").args(["-c", import]).current_dir(&home).output().unwrap();
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));

    let tls = Some(served(home.path(), &servers.issue("127.0.0.1"), Some(&clients)));
    let identities = Some(only_operator(home.path(), "olga", "certificate = \"olga\""));
    let cluster = Cluster::start_on(&new_log(), Config { tls, identities, ..config() }).await;
    pactum_coordinator::open_log(&cluster.log_url).await.unwrap().doubt_all("a drill").await.unwrap();
    let mut browser = Browser::open_in(home).await;
    browser.visit(cluster.coordinator.admin_url(), Kind::DESK).await;
    browser.go("/").await;
    assert!(browser.text_of(".who").await.contains("olga"));
    is_live(&browser).await;
    browser.go("/act?do=release").await;
    confirm(&browser, "with a certificate").await;
    browser.says("Recorded as entry").await;
    browser.page_says("/audit", "olga").await;
    browser.close().await;
    cluster.coordinator.stop().await.unwrap();
}
