//! Calls that arrive at another coordinator than the owner, as they do behind a load balancer.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::config::Tls;
use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::{Config, Coordinator};
use pactum_proto::headers::parse_context;
use pactum_proto::v1;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{JSON, call, post, send, submit_of};
use crate::common::exchange::{Answer, exchange};
use crate::common::{Node, Participant, owner_of, serve, sha256, until, yes};

/// No coordinator is taken for dead on a busy machine.
fn config() -> Config {
    Config {
        lease: Duration::from_mins(1),
        finished_bound: Duration::from_millis(200),
        ..crate::common::config()
    }
}

/// Begins a transaction with one branch. Returns it, and the body for `commit` and `ask`.
async fn begun(owner: &Node, bank: &mut Participant) -> (v1::TransactionId, v1::Branch, Value) {
    let (_, begun) = send(owner, "/v1/begin", JSON, "").await;
    let id = parse_context(begun["context"].as_str().unwrap()).unwrap().0.into();
    let branch = bank.enlist(&id, 1).await;
    let header = format!("{:016x}:bank-a:{}:0", branch.id, bank.instance.simple());
    (id, branch, json!({ "transaction": begun["transaction"], "enlisted": [header] }))
}

fn gid(id: &v1::TransactionId) -> Value {
    json!({ "transaction": uuid::Uuid::from_slice(&id.gid).unwrap().to_string() })
}

#[tokio::test]
async fn every_call_gets_the_owners_answer_at_another_coordinator() {
    let (owner, other) = Node::pair(config()).await;
    let mut bank = owner.participant("bank-a").await;

    let (id, branch, named) = begun(&owner, &mut bank).await;
    assert_eq!(call(&other, "/v1/ask", &named).await.1["state"], "pending", "a question aborts nothing");
    let (answer, _) = tokio::join!(call(&other, "/v1/commit", &named), async {
        bank.vote_commit().await;
        bank.ack_commit(&id, &branch).await
    });
    assert_eq!((answer.0, &answer.1["state"]), (200, &json!("committed")), "{}", answer.1);
    assert_eq!(call(&other, "/v1/ask", &gid(&id)).await.1["state"], "committed");

    let (id, branch, named) = begun(&owner, &mut bank).await;
    let (answer, ()) = tokio::join!(call(&other, "/v1/abort", &named), bank.ack_abort(&id, &branch));
    assert_eq!(answer.1["state"], "aborted", "{}", answer.1);
    assert_eq!(call(&other, "/v1/ask", &gid(&id)).await.1["transaction"], named["transaction"]);

    // The log has no record of a deadline that has passed.
    let (_, late) = call(&owner, "/v1/begin", &json!({ "timeout_seconds": 0.01 })).await;
    let late = json!({ "transaction": late["transaction"] });
    until("the abort", async || call(&other, "/v1/ask", &late).await.1["state"] == "aborted").await;

    let (_, drawn) = send(&owner, "/v1/draw", JSON, "").await;
    let submit = |payload| submit_of(&drawn["transaction"], payload);
    let (first, differing) = (submit("5"), submit("6"));
    let (answer, ()) = tokio::join!(send(&other, "/v1/submit", JSON, &first), async {
        let prepare = bank.prepare().await;
        assert_eq!(
            send(&other, "/v1/submit", JSON, &differing).await.1["error"]["reason"],
            "REQUEST_DIFFERS"
        );
        bank.vote(&prepare, yes()).await;
    });
    assert_eq!(answer.1["state"], "committed", "{}", answer.1);
}

#[tokio::test]
async fn a_commit_whose_owner_has_died_gets_its_answer_from_the_log() {
    let (owner, other) = Node::pair(config()).await;
    let mut bank = owner.participant("bank-a").await;
    let (id, _, named) = begun(&owner, &mut bank).await;
    let (answer, ()) = tokio::join!(call(&other, "/v1/commit", &named), async {
        bank.prepare().await;
        owner.coordinator.kill();
        other.log.end_incarnation(owner_of(&id)).await.unwrap();
    });
    assert_eq!((answer.0, &answer.1["state"]), (200, &json!("aborted")), "{}", answer.1);
}

/// The stranger knows nothing of the transaction, which is open.
#[tokio::test]
async fn a_coordinator_of_another_log_at_the_owners_address_is_not_asked() {
    let (stranger, log) = (Node::start().await, MemoryLog::new());
    let advertise = Some(stranger.coordinator.public_addr().to_string());
    let owner = Node::with(Config { advertise, ..config() }, log.clone()).await;
    let other = Node::with(config(), log).await;
    let (_, begun) = send(&owner, "/v1/begin", JSON, "").await;
    let (status, asked) = call(&other, "/v1/ask", &json!({ "transaction": begun["transaction"] })).await;
    assert_eq!((status, &asked["state"]), (200, &json!("pending")));
}

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Settings with TLS and identities, and clients without and with a certificate.
fn secured(directory: &Path) -> (Config, [Arc<rustls::ClientConfig>; 2]) {
    let mut authority = CertificateParams::new([]).unwrap();
    authority.distinguished_name.push(DnType::CommonName, "everyone");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let issue = |name: &str| {
        let key = KeyPair::generate().unwrap();
        (CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, &authority).unwrap(), key)
    };
    let written = |name: &str, text: String| {
        std::fs::write(directory.join(name), text).unwrap();
        directory.join(name)
    };
    let (server, shop) = (issue("127.0.0.1"), issue("shop"));
    let tls = Some(Tls {
        certificate: written("server.pem", server.0.pem()),
        key: written("server.key", server.1.serialize_pem()),
        client_ca: Some(written("ca.pem", authority.pem())),
    });
    let hash = sha256(TOKEN);
    let listed = format!(
        "[[identity]]\nname = \"shop\"\napplication = true\ncertificate = \"shop\"\nsha256 = \"{hash}\""
    );
    let client = || {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(authority.der().clone()).unwrap();
        #[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
        let builder =
            rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots)
    };
    let key = PrivateKeyDer::try_from(shop.1.serialize_der()).unwrap();
    let clients =
        [client().with_no_client_auth(), client().with_client_auth_cert(vec![shop.0.into()], key).unwrap()];
    (Config { tls, identities: Some(written("identities.toml", listed)), ..config() }, clients.map(Arc::new))
}

/// Makes a call with TLS. Returns the answer and its JSON.
async fn call_securely(
    at: &Coordinator,
    (client, headers): (&Arc<rustls::ClientConfig>, &str),
    path: &str,
    body: &Value,
) -> (Answer, Value) {
    let stream = TcpStream::connect(at.public_addr()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::clone(client));
    let stream = connector.connect(ServerName::try_from("127.0.0.1").unwrap(), stream).await.unwrap();
    let answer = exchange(stream, &post(path, &format!("{JSON}{headers}"), &body.to_string())).await;
    let body = serde_json::from_str(&answer.body).unwrap();
    (answer, body)
}

#[tokio::test]
async fn with_tls_a_token_is_passed_on_and_a_certificate_is_sent_to_the_owner() {
    let (directory, log) = (tempfile::tempdir().unwrap(), Arc::new(MemoryLog::new()));
    let (config, [without, with]) = secured(directory.path());
    let start = async || serve(config.clone(), log.clone()).await;
    let (owner, other) = (start().await, start().await);
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let (by_token, by_certificate) = ((&without, token.as_str()), (&with, ""));
    let (_, begun) = call_securely(&owner, by_token, "/v1/begin", &json!({})).await;
    let commit = json!({ "transaction": begun["transaction"], "enlisted": [] });

    let (head, answer) = call_securely(&other, by_certificate, "/v1/commit", &commit).await;
    assert!(head.status == 307 && answer["state"] == "pending", "{head:?}");
    assert_eq!(head.header("location"), format!("{}/v1/commit", owner.public_url()));
    let (head, answer) = call_securely(&other, by_token, "/v1/commit", &commit).await;
    assert!(head.status == 200 && answer["state"] == "committed", "{head:?}");
}
