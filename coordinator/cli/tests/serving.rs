//! `dev`, `serve` and `log migrate` as separate processes, and the operators' commands with them.

use std::net::TcpListener;

use pactum::participant::Enlister;
use pactum::resource::{BranchContext, HookError, Prepared, PreparedBranch, Registration};
use pactum::{AbortReason, BranchId, Cluster, Pactum, Participant, Resource, ResourceName};
use pactum_core::coordinator::Operation;
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::Evidence;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use rustix::process::Signal;

use crate::support::{Folder, Run as _, Running, find, pactum, run, until};

/// A resource that votes yes and does nothing.
#[derive(Debug)]
struct Agreeable(ResourceName);

impl Resource for Agreeable {
    fn name(&self) -> &ResourceName {
        &self.0
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::new("agreeable"))
    }

    fn bind(&self, _: Enlister) {}

    async fn prepare(&self, _: &BranchContext, _: Option<&Operation>) -> Result<Prepared, AbortReason> {
        Ok(Prepared::Yes(Evidence::new("1", "agreeable")))
    }

    async fn commit(
        &self,
        _: &BranchContext,
        _: &Evidence,
        _: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Committed)
    }

    async fn abort(&self, _: &BranchContext, _: Option<&Evidence>) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, _: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_list_and_resolve_what_a_dev_coordinator_does() {
    let directory = tempfile::tempdir().unwrap();
    let mut coordinator = Running::dev(directory.path());
    coordinator.ask(&["tx", "list"]).exits(0).says("no transaction is open");

    let wrong_port = run(&["status", "--server", coordinator.public()]).exits(1);
    assert!(wrong_port.stderr.starts_with(&format!("error: {} does not support", coordinator.public())));

    // A transaction that the application never commits.
    let mut client = TransactionsServiceClient::connect(coordinator.public().to_owned()).await.unwrap();
    let details = v1::Details { name: "stuck".into(), ..v1::Details::default() };
    let request = v1::BeginRequest { details: Some(details), ..v1::BeginRequest::default() };
    let begun = client.begin(request).await.unwrap();
    let gid = uuid::Uuid::from_slice(&begun.into_inner().id.unwrap().gid).unwrap().to_string();
    let listed = coordinator.ask(&["tx", "list"]);
    let tail = &gid[24..];
    listed.prints("stuck").prints("ACTIVE").says(&format!("pactum tx show {tail}"));
    let shown = coordinator.ask(&["tx", "show", tail]).exits(0);
    assert!(shown.stdout.starts_with(&gid), "{shown:?}");
    let resolved = coordinator.ask(&["tx", "resolve", tail, "--reason", "nobody will commit it", "--yes"]);
    resolved.exits(0).prints("it is aborted (audit 2)");
    coordinator.ask(&["tx", "watch", &gid]).exits(10);
    // The audit has two entries for the act, with the operator and the reason, and its chain verifies.
    let audit = coordinator.document(&["audit", "list"]);
    assert!(audit["entries"][0]["kind"] == "done" && audit["entries"][0]["begun"] == 1, "{audit}");
    assert_eq!(audit["entries"][1]["reason"], "nobody will commit it");
    let verified = coordinator.ask(&["audit", "verify"]).exits(0);
    assert!(verified.stdout.starts_with("intact: 2 entries"), "{verified:?}");

    // A committed transaction. It has two branches, so that the log is used.
    let builder = Participant::builder_strict([coordinator.public().to_owned()]);
    let (a, b): (ResourceName, ResourceName) = ("shop".parse().unwrap(), "bank".parse().unwrap());
    let participant =
        builder.resource(Agreeable(a.clone())).resource(Agreeable(b.clone())).start().await.unwrap();
    participant.attached().await;
    coordinator.ask(&["participant", "list"]).prints("shop").prints("bank");
    let json = coordinator.document(&["status"]);
    assert!(json["participants_attached"] == 1 && json["log"]["available"] == true, "{json}");
    assert_eq!(json["coordinators"][0]["incarnation"], json["incarnation"], "{json}");
    let address = json["coordinators"][0]["address"].as_str().unwrap();
    assert_eq!(format!("http://{address}"), coordinator.public(), "others are told where it is");
    let status = coordinator.ask(&["status"]);
    let page = status.stdout;
    assert!(page.lines().any(|line| line.contains(address) && line.ends_with("this one")), "{page}");
    let pactum = Pactum::connect_strict(coordinator.public().to_owned()).await.unwrap();
    let tx = pactum.begin().name("order").await.unwrap();
    for (resource, branch) in [(&a, 1), (&b, 2)] {
        participant.enlister().enlist(tx.context(), resource, BranchId::new(branch)).await.unwrap();
    }
    let gid = tx.id().gid.to_string();
    tx.commit().await.unwrap();
    let refused = coordinator.ask(&["tx", "resolve", &gid, "--reason", "too late", "--yes"]);
    refused.exits(6).says("ALREADY_COMMITTED (PACTUM-0007)");
    // The end of its branches is recorded with a delay.
    let state = until("its end is recorded", || {
        let finished = coordinator.document(&["tx", "list", "--finished"]);
        let order = find(&finished["transactions"], "gid", &gid);
        assert_eq!(order["name"], "order");
        order["state"].as_str().filter(|state| *state != "committing").map(str::to_owned)
    });
    assert_eq!(state, "committed");
    // Acts on a participant, and lists that are empty if there are no problems.
    let drain = ["participant", "drain", "shop", "--reason", "upgrade", "--yes"];
    coordinator.ask(&drain).exits(0);
    coordinator.ask(&["participant", "show", "shop"]).prints("draining");
    coordinator.ask(&drain).exits(6).says("NOTHING_TO_DO (PACTUM-0024)");
    coordinator.ask(&["participant", "resume", "shop", "--reason", "done", "--yes"]).exits(0);
    coordinator.ask(&["quarantine", "list"]).exits(0);
    coordinator.ask(&["heuristic", "list"]).exits(0);
    coordinator.ask(&["tx", "list", "--filter", "resource=bank age>5m"]).exits(0);
    coordinator.ask(&["tx", "list", "--filter", "colour=red"]).exits(2).says("colour");
    participant.shutdown().await;
    drop(pactum);

    coordinator.stop(Signal::TERM);
}

#[test]
fn dev_tells_where_it_serves_and_what_to_type_and_keeps_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data").display().to_string();
    let ready = directory.path().join("ready.json");
    let mut command =
        pactum(&["dev", "--random-ports", "--data", &data, "--ready-file", ready.to_str().unwrap()]);
    let mut coordinator = Running::with_ready_file(command.stdout(std::process::Stdio::piped()), &ready);
    coordinator.ask(&["tx", "list"]).exits(0);

    // The running coordinator has locked the log.
    run(&["dev", "--random-ports", "--data", &data]).exits(6).says("LOG_IN_USE (PACTUM-0035)");

    coordinator.stop(Signal::INT);
    let page = std::io::read_to_string(coordinator.child.stdout.take().unwrap()).unwrap();
    assert!(page.contains(coordinator.admin()) && page.contains("pactum demo transfer"), "{page}");
    assert!(page.lines().last().unwrap().starts_with("ready in "), "{page}");
    assert!(std::path::Path::new(&data).join("log.db").exists());
}

#[test]
fn a_port_in_use_is_named_with_what_to_do() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = run(&["serve", "--log", "memory:", "--listen", &address, "--admin-listen", "127.0.0.1:0"]);
    let said = output.exits(1).stderr;
    assert!(said.contains(&address) && said.contains("ADDRESS_IN_USE (PACTUM-0036)"), "{said}");
}

#[test]
fn an_unknown_setting_is_named_and_stops_the_start() {
    let directory = Folder::new();
    let file = directory.write("pactum.toml", "log = 'memory:'\nretry_kap = '3s'\n");
    run(&["serve", "--config", &file]).exits(2).says("retry_kap");
    let said = pactum(&["serve", "--log", "memory:"]).env("PACTUM_RETRY_KAP", "3s").run().exits(2).stderr;
    assert!(said.contains("PACTUM_RETRY_KAP") && said.contains("did you mean retry_cap?"), "{said}");
    run(&["serve", "--log", "memory:", "--set", "retry_kap=3s"]).exits(2).says("retry_kap");
}

#[test]
fn an_address_that_strangers_reach_needs_tls_or_a_plain_word() {
    let refused =
        run(&["serve", "--log", "memory:", "--listen", "0.0.0.0:0", "--admin-listen", "127.0.0.1:0"]);
    let said = refused.exits(2).stderr;
    assert!(said.contains("UNSAFE_ADDRESS (PACTUM-0031)") && said.contains("--unsafe-plaintext"), "{said}");
}

#[test]
fn serve_takes_its_settings_from_file_variables_and_flags() {
    let directory = Folder::new();
    // The file's listen address is unusable, and the variable overrides it. A flag overrides the log.
    let settings = "log = 'nonsense:'\nlisten = '192.0.2.1:1'\nadmin_listen = '127.0.0.1:0'\n";
    let file = directory.write("pactum.toml", settings);
    let mut command = pactum(&["serve", "--config", &file, "--log", "memory:", "-o", "json"]);
    command.env("PACTUM_LISTEN", "127.0.0.1:0");
    let mut coordinator = Running::start(command);
    coordinator.ask(&["tx", "list"]).exits(0);
    coordinator.stop(Signal::INT);
}

#[test]
fn no_password_is_shown_when_the_log_cannot_be_reached() {
    let free = pactum_process::free_address();
    let url = format!("postgres://u:canary-secret@{free}/db");
    let directory = Folder::new();
    let file = directory.write("log-url", &url);
    let ports = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "-vvv"];
    let from_file = ["--log-file", &file];
    for args in [
        [&["serve", "--log", &url], &ports[..]].concat(),
        [&["serve"], &from_file[..], &ports[..]].concat(),
        [&["log", "migrate"], &from_file[..]].concat(),
        [&["log", "migrate", "--log", &url][..]].concat(),
    ] {
        let output = run(&args).exits(4).omits("canary-secret");
        assert!(output.text().contains("PACTUM-0032"), "{output:?}");
    }
    // The help shows environment variables, but not this value.
    pactum(&["log", "migrate", "--help"]).env("PACTUM_LOG", &url).run().omits("canary-secret");
}

#[test]
fn migrate_makes_a_log_ready_and_may_be_repeated() {
    let directory = Folder::new();
    let url = directory.log();
    for _ in 0..2 {
        run(&["log", "migrate", "--log", &url]).exits(0);
    }
    run(&["log", "migrate", "--log", "oracle://x"]).exits(2);
    run(&["log", "migrate"]).exits(2);
}

#[test]
fn a_child_of_the_demo_run_by_hand_says_what_it_is() {
    run(&["demo-bank"]).exits(2).says("pactum demo");
}
