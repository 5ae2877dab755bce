//! Identities from certificates and tokens, with real processes' connections: who is refused and why, and how
//! credentials are replaced while transactions run.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use pactum::participant::SessionStatus;
use pactum::{Outcome, Pactum, Participant, Tls};
use pactum_coordinator::Config;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::authority::{Authority, Issued, served};
use pactum_tests::bank::{self, resource};
use pactum_tests::cluster::{Cluster, config, new_log};
use pactum_tests::history::{TIMEOUT, fresh_key};
use rcgen::{DnType, ExtendedKeyUsagePurpose, SanType, date_time_ymd};
use sha2::{Digest as _, Sha256};

use crate::support::{refusal, submit};

const SHOP: &str = "spiffe://example.org/shop";

fn uri(text: &str) -> SanType {
    SanType::URI(text.try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_that_is_wrong_in_any_way_is_refused_with_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let (servers, clients) = (Authority::new("servers"), Authority::new("clients"));
    let identities = directory.path().join("identities.toml");
    let listed = format!("[[identity]]\nname = \"shop\"\napplication = true\ncertificate = \"{SHOP}\"\n");
    std::fs::write(&identities, listed).unwrap();
    let tls = Some(served(directory.path(), &servers.issue("127.0.0.1"), Some(&clients)));
    let config = Config { tls, identities: Some(identities), ..config() };
    let cluster = Cluster::start_on(&new_log(), config).await;
    let address = cluster.coordinator.public_url();

    let issue = |names: &[&str], change: fn(&mut rcgen::CertificateParams)| clients.issue_with(names, change);
    let wrong: Vec<(&str, Issued, &str)> = vec![
        (
            "only a common name",
            issue(&[], |params| params.distinguished_name.push(DnType::CommonName, "shop")),
            "no SPIFFE id and no DNS name",
        ),
        (
            "DNS names of no identity",
            issue(&["shop", "orders"], |_| {}),
            "certificate's name, shop or orders",
        ),
        (
            "two URIs",
            issue(&[], |params| {
                params.subject_alt_names = vec![uri(SHOP), uri("spiffe://example.org/orders")];
            }),
            "more than one URI",
        ),
        (
            "another trust domain",
            issue(&[], |params| params.subject_alt_names = vec![uri("spiffe://example.com/shop")]),
            "no identity has the client certificate's name, spiffe://example.com/shop",
        ),
        (
            "expired",
            issue(&[], |params| {
                params.subject_alt_names = vec![uri(SHOP)];
                (params.not_before, params.not_after) =
                    (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
            }),
            "expired",
        ),
        (
            "a server's certificate",
            issue(&[], |params| {
                params.subject_alt_names = vec![uri(SHOP)];
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            }),
            "not for clients",
        ),
        (
            "another authority",
            servers.issue_with(&[], |params| params.subject_alt_names = vec![uri(SHOP)]),
            "authority",
        ),
    ];
    let certificates = wrong.iter().map(async |(what, issued, cause)| {
        // Under TLS 1.3 the refusal comes after the client's handshake. The client sometimes only sees that the connection
        // was closed, and learns the cause at another attempt.
        let mut told = String::new();
        for _ in 0..20 {
            told = refusal(&address, issued.presented_to(&servers)).await;
            if told.contains(cause) {
                break;
            }
        }
        assert!(told.contains(cause), "{what}: {told}");
    });
    // At once, because each client tries until its timeout.
    let (_, none, unknown) = futures::join!(
        futures::future::join_all(certificates),
        refusal(&address, Tls::new(servers.pem())),
        refusal(&address, Tls::new(servers.pem()).token("x".repeat(40))),
    );
    assert!(none.contains("a client certificate or a token is needed"), "{none}");
    assert!(unknown.contains("the token is not known"), "{unknown}");

    let shop = issue(&[], |params| params.subject_alt_names = vec![uri(SHOP)]);
    Pactum::builder_strict([address]).tls(shop.presented_to(&servers)).connect().await.unwrap();
    cluster.coordinator.stop().await.unwrap();
}

/// Writes who may do what: a bank for each pair of a name and the tokens that are valid now.
fn list(path: &Path, banks: &[(&str, Vec<String>)]) {
    let mut text = "[[identity]]\nname = \"shop\"\napplication = true\ncertificate = \"shop\"\n".to_owned();
    for (name, tokens) in banks {
        let hashes = tokens.iter().map(|token| hex::encode(Sha256::digest(token.as_bytes())));
        let hashes: Vec<String> = hashes.collect();
        write!(text, "[[identity]]\nname = \"{name}\"\nresources = [\"{name}\"]\nsha256 = {hashes:?}\n")
            .unwrap();
    }
    // A reader must not see half a file.
    let new = path.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, path).unwrap();
}

/// The coordinator's certificate, the application's, and the tokens of both banks are replaced, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_replaced_under_load_and_nothing_is_aborted() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let authority = Authority::new("everyone");
    std::fs::write(at("ca.pem"), authority.pem()).unwrap();
    let identities = at("identities.toml");
    let of = |bank: &str, which: &str| format!("{bank}-{which}-").repeat(5);
    let listed = |valid: &[&str]| {
        let tokens = |bank| valid.iter().map(|which| of(bank, which)).collect();
        list(&identities, &[("bank-a", tokens("bank-a")), ("bank-b", tokens("bank-b"))]);
    };
    listed(&["old"]);
    let tls = Some(served(directory.path(), &authority.issue("127.0.0.1"), Some(&authority)));
    let config = Config { tls, identities: Some(identities.clone()), ..config() };
    let cluster = Cluster::start_on(&new_log(), config).await;
    let address = cluster.coordinator.public_url();

    let mut banks = Vec::new();
    for name in ["bank-a", "bank-b"] {
        let url = bank::database(postgres::shared(), name).await;
        std::fs::write(at(name), of(name, "old")).unwrap();
        let builder =
            Participant::builder_strict([address.clone()]).tls(Tls::file(at("ca.pem")).token_file(at(name)));
        let participant = builder.resource(resource(name, &url, false).await).start().await.unwrap();
        participant.attached().await;
        banks.push(participant);
    }
    let (certificate, key) = authority.issue("shop").write(directory.path(), "shop");
    let identity = Tls::file(at("ca.pem")).identity_files(certificate, key);
    let pactum = Pactum::builder_strict([address.clone()]).tls(identity).connect().await.unwrap();

    let stop = AtomicBool::new(false);
    let commits = AtomicU32::new(0);
    let committed = || commits.load(Ordering::Relaxed);
    let load = async {
        while !stop.load(Ordering::Relaxed) {
            // There and back, so that no account runs out of money however fast the machine is.
            let amount = if committed().is_multiple_of(2) { 1 } else { -1 };
            let submit = submit(&pactum, &fresh_key(), "1", amount).timeout(TIMEOUT).outcome();
            if let Outcome::Aborted { reason, .. } = submit.await.unwrap() {
                panic!("aborted after {}: {reason}", committed());
            }
            commits.fetch_add(1, Ordering::Relaxed);
        }
    };
    let replace = async {
        let pause = async || {
            // Nothing shows when the files have been read again.
            tokio::time::sleep(Duration::from_secs(2)).await;
            let target = committed() + 7;
            until("more commits", async || committed() >= target).await;
        };
        authority.issue("127.0.0.1").write(directory.path(), "server");
        authority.issue("shop").write(directory.path(), "shop");
        pause().await;
        listed(&["old", "new"]);
        for name in ["bank-a", "bank-b"] {
            std::fs::write(at(name), of(name, "new")).unwrap();
        }
        pause().await;
        // The streams with the old tokens end now, and are opened again with the new ones.
        listed(&["new"]);
        pause().await;
        stop.store(true, Ordering::Relaxed);
    };
    futures::join!(load, replace);
    for participant in banks {
        until("a stream with the new token", async || {
            participant.sessions().iter().any(SessionStatus::is_attached)
        })
        .await;
        participant.shutdown().await;
    }
    let left = refusal(&address, Tls::file(at("ca.pem")).token(of("bank-a", "old"))).await;
    assert!(left.contains("the token is not known"), "{left}");
    cluster.coordinator.stop().await.unwrap();
}
