//! TLS between applications, participants and coordinators: who is accepted, and the errors for wrong settings.

use pactum::{Pactum, Participant, Tls};
use pactum_coordinator::config::Tls as Served;
use pactum_test_kit::postgres;
use pactum_test_kit::wait::until;
use pactum_tests::authority::{Authority, served};
use pactum_tests::bank::{self, Books, resource};
use pactum_tests::cluster::{Cluster, config, new_log};
use pactum_tests::history::{TIMEOUT, fresh_key};

use crate::support::{refusal, submit};

async fn cluster(log_url: &str, tls: Served) -> Cluster {
    Cluster::start_on(log_url, pactum_coordinator::Config { tls: Some(tls), ..config() }).await
}

/// Clients are given one of two coordinators, and connect to the other one with the same TLS settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_tls_works_with_configured_and_discovered_coordinators() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, clients) = (Authority::new("servers"), Authority::new("clients"));
    let tls = served(directory.path(), &authority.issue("127.0.0.1"), Some(&clients));
    let log_url = new_log();
    let (one, two) = (cluster(&log_url, tls.clone()).await, cluster(&log_url, tls).await);
    let identity = clients.issue("bank");
    let trust = || Tls::new(authority.pem()).identity(&*identity.certificate, &*identity.key);

    let given = one.coordinator.public_url();
    assert!(given.starts_with("https://"), "{given}");
    let mut banks = Vec::new();
    for name in ["bank-a", "bank-b"] {
        let url = bank::database(postgres::shared(), name).await;
        let builder = Participant::builder_strict([given.clone()]).tls(trust());
        let participant = builder.resource(resource(name, &url, false).await).start().await.unwrap();
        until("a connection to the discovered coordinator", async || {
            participant.sessions().iter().filter(|session| session.is_attached()).count() == 2
        })
        .await;
        banks.push((participant, Books::open(&url)));
    }
    let pactum = Pactum::builder_strict([given]).tls(trust()).connect().await.unwrap();
    until("both coordinators", async || pactum.coordinators().len() == 2).await;

    // Enough transactions for both coordinators.
    for _ in 0..8 {
        let outcome = submit(&pactum, &fresh_key(), "1", 5).timeout(TIMEOUT).outcome().await.unwrap();
        assert!(outcome.is_committed(), "{outcome:?}");
    }
    for ((participant, books), change) in banks.into_iter().zip([-40, 40]) {
        books.until_prepared(0).await;
        assert_eq!(books.balance("1").await.unwrap(), bank::OPENING + change);
        participant.shutdown().await;
    }
    two.coordinator.stop().await.unwrap();
    one.coordinator.stop().await.unwrap();
}

/// G6.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_or_server_that_is_not_trusted_is_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, clients, untrusted) =
        (Authority::new("servers"), Authority::new("clients"), Authority::new("untrusted"));
    let tls = served(directory.path(), &authority.issue("127.0.0.1"), Some(&clients));
    let cluster = cluster(&new_log(), tls).await;
    let address = cluster.coordinator.public_url();
    let client = clients.issue("bank");
    let known = |tls: Tls| tls.identity(&*client.certificate, &*client.key);

    let foreign = untrusted.issue("bank");
    let foreign = Tls::new(authority.pem()).identity(&*foreign.certificate, &*foreign.key);
    let other_name = known(Tls::new(authority.pem()).domain("elsewhere.example"));
    let without_tls = address.replace("https://", "http://");
    let (issuer, name, plain, unset, ..) = futures::join!(
        refusal(&address, known(Tls::new(untrusted.pem()))),
        refusal(&address, other_name),
        refusal(&without_tls, None),
        refusal(&address, None),
        // Under TLS 1.3 the client's handshake ends before the server checks its certificate. The client only sees that
        // the connection was closed (RFC 8446, section 4.4.2.4).
        refusal(&address, Tls::new(authority.pem())),
        refusal(&address, foreign),
    );
    assert!(issuer.contains("UnknownIssuer"), "a server of an authority that is not trusted: {issuer}");
    assert!(name.contains("not valid for name"), "a server of another name: {name}");
    assert!(plain.contains(&without_tls), "no TLS at all: {plain}");
    assert!(plain.contains("this port speaks TLS"), "{plain}");
    assert!(unset.contains("name the authority to trust"), "{unset}");

    let trusted = Pactum::builder_strict([address]).tls(known(Tls::new(authority.pem()))).connect().await;
    assert!(trusted.is_ok(), "{trusted:?}");
    cluster.coordinator.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_speaks_tls_to_a_port_without_it_is_told_so() {
    let cluster = Cluster::start().await;
    let address = cluster.coordinator.public_url().replace("http://", "https://");
    let said = refusal(&address, Tls::new(Authority::new("servers").pem())).await;
    assert!(said.contains("this port does not speak TLS"), "{said}");
    cluster.coordinator.stop().await.unwrap();
}
