//! TLS between applications, participants and coordinators: who is accepted, and the errors for wrong settings.

use std::time::Duration;

use pactum::participant::Participant;
use pactum::{Pactum, Tls};
use pactum_coordinator::config::Tls as Served;
use pactum_tests::authority::{Authority, served};
use pactum_tests::bank::{APPLY, Books, Entry, resource};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::history::{TIMEOUT, fresh_key};
use pactum_tests::postgres;
use pactum_tests::wait::eventually;

async fn cluster(log_url: &str, tls: Served) -> Cluster {
    Cluster::start_on(log_url, pactum_coordinator::Config { tls: Some(tls), ..config() }).await
}

/// Fails to connect, and returns the error with its sources.
async fn refused(address: String, tls: Option<Tls>) -> String {
    let mut builder = Pactum::builder([address]).connect_timeout(Duration::from_secs(5));
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    let error = builder.connect().await.unwrap_err();
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(inner) = source {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        source = inner.source();
    }
    text
}

/// Clients are given one of two coordinators, and connect to the other one with the same TLS settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_tls_works_with_configured_and_discovered_coordinators() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, clients) = (Authority::new("servers"), Authority::new("clients"));
    let tls = served(directory.path(), &authority.issue("127.0.0.1"), Some(&clients));
    let log_url = postgres::database(postgres::shared(), "log");
    let (one, two) = (cluster(&log_url, tls.clone()).await, cluster(&log_url, tls).await);
    let identity = clients.issue("bank");
    let trust = || Tls::new(authority.pem()).identity(&*identity.certificate, &*identity.key);

    let given = one.coordinator.public_url();
    assert!(given.starts_with("https://"), "{given}");
    let mut banks = Vec::new();
    for name in ["bank-a", "bank-b"] {
        let url = postgres::database(postgres::shared(), name);
        let books = Books::create(&url).await;
        let participant = Participant::builder([given.clone()])
            .tls(trust())
            .resource(resource(name, &url, false).await)
            .start()
            .await
            .unwrap();
        eventually("a connection to the discovered coordinator", || async {
            (participant.sessions().iter().filter(|session| session.is_attached()).count() == 2).then_some(())
        })
        .await;
        banks.push((participant, books));
    }
    let pactum = Pactum::builder([given]).tls(trust()).connect().await.unwrap();
    eventually("both coordinators", || async { (pactum.coordinators().len() == 2).then_some(()) }).await;

    // Enough transactions for both coordinators.
    for _ in 0..8 {
        let key = fresh_key();
        let outcome = pactum
            .submit()
            .operation("bank-a", APPLY, Entry::new(&key, "1", -5).payload())
            .operation("bank-b", APPLY, Entry::new(&key, "1", 5).payload())
            .timeout(TIMEOUT)
            .await
            .unwrap();
        assert!(outcome.is_committed(), "{outcome:?}");
    }
    for ((participant, books), change) in banks.into_iter().zip([-40, 40]) {
        let total = eventually("the end of every branch", || async {
            let left = books.prepared().await.ok()?;
            if left.is_empty() { books.balance("1").await.ok() } else { None }
        })
        .await;
        assert_eq!(total, pactum_tests::bank::OPENING + change);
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
    let cluster = cluster(&postgres::database(postgres::shared(), "log"), tls).await;
    let address = cluster.coordinator.public_url();
    let client = clients.issue("bank");
    let known = |tls: Tls| tls.identity(&*client.certificate, &*client.key);

    let foreign = untrusted.issue("bank");
    let foreign = Tls::new(authority.pem()).identity(&*foreign.certificate, &*foreign.key);
    let other_name = known(Tls::new(authority.pem()).domain("elsewhere.example"));
    let (issuer, name, plain, unset, ..) = futures::join!(
        refused(address.clone(), Some(known(Tls::new(untrusted.pem())))),
        refused(address.clone(), Some(other_name)),
        refused(address.replace("https://", "http://"), None),
        refused(address.clone(), None),
        // Under TLS 1.3 the client's handshake ends before the server checks its certificate. The client only sees that
        // the connection was closed (RFC 8446, section 4.4.2.4).
        refused(address.clone(), Some(Tls::new(authority.pem()))),
        refused(address.clone(), Some(foreign)),
    );
    assert!(issuer.contains("UnknownIssuer"), "a server of an authority that is not trusted: {issuer}");
    assert!(name.contains("not valid for name"), "a server of another name: {name}");
    assert!(plain.contains(&address.replace("https://", "http://")), "no TLS at all: {plain}");
    assert!(plain.contains("this port speaks TLS"), "{plain}");
    assert!(unset.contains("name the authority to trust"), "{unset}");

    let trusted = Pactum::builder([address]).tls(known(Tls::new(authority.pem()))).connect().await;
    assert!(trusted.is_ok(), "{trusted:?}");
    cluster.coordinator.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_speaks_tls_to_a_port_without_it_is_told_so() {
    let cluster = Cluster::start_on(&postgres::database(postgres::shared(), "log"), config()).await;
    let address = cluster.coordinator.public_url().replace("http://", "https://");
    let said = refused(address, Some(Tls::new(Authority::new("servers").pem()))).await;
    assert!(said.contains("this port does not speak TLS"), "{said}");
    cluster.coordinator.stop().await.unwrap();
}
