//! The calls of applications as plain HTTP with JSON.

mod owners;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::common::exchange::{Answer, exchange};
use crate::common::{Node, config, file_with, sha256, until};
use pactum_coordinator::Config;
use pactum_proto::v1;
use serde_json::{Value, json};
use tokio::net::TcpStream;

/// The description of the calls for programs.
static OPENAPI: LazyLock<Value> = LazyLock::new(|| {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.yaml")).unwrap();
    serde_saphyr::from_str(&text).unwrap()
});

/// Follows a reference within the description.
fn resolved(described: &'static Value) -> &'static Value {
    described["$ref"].as_str().map_or(described, |place| OPENAPI.pointer(&place[1..]).unwrap())
}

/// Checks that a value has the fields that are described, and no others.
fn assert_described(schema: &'static Value, value: &Value) {
    let schema = resolved(schema);
    assert!(
        schema["enum"].as_array().is_none_or(|values| values.contains(value)),
        "{value} is not described"
    );
    for name in schema["required"].as_array().into_iter().flatten() {
        assert!(value.get(name.as_str().unwrap()).is_some(), "{value} has no {name}");
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let field = schema["properties"].get(name).unwrap_or_else(|| panic!("{name} is not described"));
        assert_described(field, value);
    }
}

/// The text of a request. Each of the `headers` ends with a line break.
fn post(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
    )
}

/// Sends a request over HTTP/1.1, and returns the status and the JSON of the answer.
async fn send(node: &Node, path: &str, headers: &str, body: &str) -> (u16, Value) {
    let stream = TcpStream::connect(node.coordinator.public_addr()).await.unwrap();
    let Answer { status, body, .. } = exchange(stream, &post(path, headers, body)).await;
    let answer = serde_json::from_str(&body).unwrap_or(Value::Null);
    if let Some(described) = OPENAPI["paths"].get(path) {
        let response = resolved(
            &described["post"]["responses"]
                [if matches!(status, 200 | 307) { status.to_string() } else { "default".to_owned() }],
        );
        assert_described(&response["content"]["application/json"]["schema"], &answer);
    }
    (status, answer)
}

const JSON: &str = "Content-Type: application/json; charset=utf-8\r\n";

async fn call(node: &Node, path: &str, body: &Value) -> (u16, Value) {
    send(node, path, JSON, &body.to_string()).await
}

#[tokio::test]
async fn a_transaction_is_begun_committed_and_asked_for() {
    let (node, mut bank) = Node::with_bank().await;
    let request = json!({ "name": "transfer", "labels": { "order": "4711" }, "timeout_seconds": 20 });
    let (status, begun) = call(&node, "/v1/begin", &request).await;
    assert_eq!(status, 200, "{begun}");
    let transaction = begun["transaction"].as_str().unwrap();
    assert_eq!(begun["context"], format!("{transaction}-20000"));
    // A service takes part, and names its branch in the header of its answer.
    let id = pactum_proto::headers::parse_context(begun["context"].as_str().unwrap()).unwrap().0;
    let id: v1::TransactionId = id.into();
    let branch = bank.enlist(&id, 1).await;
    let instance = uuid::Uuid::from_slice(&branch.instance).unwrap().simple();
    let header = format!("{:016x}:bank-a:{instance}:0", branch.id);
    let asked = call(&node, "/v1/ask", &json!({ "transaction": transaction })).await;
    assert_eq!((asked.0, &asked.1["state"]), (200, &json!("pending")));
    let commit = json!({ "transaction": transaction, "enlisted": [header] });
    let (answer, ()) = tokio::join!(call(&node, "/v1/commit", &commit), async {
        bank.vote_commit().await;
        bank.ack_commit(&id, &branch).await;
    });
    assert_eq!((answer.0, &answer.1["state"]), (200, &json!("committed")), "{}", answer.1);
    assert_eq!(call(&node, "/v1/commit", &commit).await.1["state"], "committed", "it may be repeated");
    node.coordinator.kill();
}

/// The operations travel in the request. It may be repeated, also after a lost answer.
#[tokio::test]
async fn a_whole_transaction_is_submitted_in_one_request() {
    let (node, mut bank) = Node::with_bank().await;
    let (_, drawn) = send(&node, "/v1/draw", JSON, "").await;
    let submit = json!({
        "transaction": drawn["transaction"],
        "operations": [{ "resource": "bank-a", "name": "debit", "payload": { "amount": 5 } }],
        "wait": "decision",
    });
    let (answer, prepare) = tokio::join!(call(&node, "/v1/submit", &submit), bank.vote_commit());
    assert_eq!((answer.0, &answer.1["state"]), (200, &json!("committed")), "{}", answer.1);
    let operation = prepare.operation.unwrap();
    assert_eq!((operation.name.as_str(), operation.payload.as_slice()), ("debit", &b"{\"amount\":5}"[..]));
    assert_eq!(call(&node, "/v1/submit", &submit).await.1["state"], "committed");
    node.coordinator.kill();
}

/// A submit to bank-a whose payload has exactly this text.
fn submit_of(transaction: &Value, payload: &str) -> String {
    let operation = format!(r#"{{"resource": "bank-a", "name": "debit", "payload": {payload}}}"#);
    format!(r#"{{"transaction": {transaction}, "operations": [{operation}], "wait": "decision"}}"#)
}

#[tokio::test]
async fn a_payload_keeps_the_callers_digits() {
    let (node, mut bank) = Node::with_bank().await;
    let (_, drawn) = send(&node, "/v1/draw", JSON, "").await;
    let submit =
        async |payload| send(&node, "/v1/submit", JSON, &submit_of(&drawn["transaction"], payload)).await;
    let first =
        r#"{"sum": 99999999999999.99, "ids": [20000000000000000001, 1.50, -0, 1E400], "to": "\u00e9\/"}"#;
    let (answer, prepare) = tokio::join!(submit(first), bank.vote_commit());
    assert_eq!(answer.1["state"], "committed", "{}", answer.1);
    let arrived = r#"{"ids":[20000000000000000001,1.50,-0,1E400],"sum":99999999999999.99,"to":"é/"}"#;
    assert_eq!(String::from_utf8(prepare.operation.unwrap().payload).unwrap(), arrived);
    assert_eq!(submit(arrived).await.1["state"], "committed", "the same request, written in another way");
    let other = arrived.replace("0001,", "0002,");
    assert_eq!(submit(&other).await.1["error"]["reason"], "REQUEST_DIFFERS");
    let deep = "[".repeat(200) + &"]".repeat(200);
    let message = submit(&deep).await.1["error"]["message"].clone();
    assert_eq!(message, "operations[0].payload: it is nested too deeply");
    node.coordinator.kill();
}

#[tokio::test]
async fn requests_are_read_as_other_languages_write_them() {
    let node = Node::start().await;
    for (body, time_left) in [
        (r#"{"timeout_seconds": 20.0, "labels": [], "name": null, "request_id": null}"#, "-20000"),
        (r#"{"timeout_seconds": 2.5e1, "labels": null}"#, "-25000"),
        (r#"{"timeout_seconds": 20.5}"#, "-20500"),
        (r#"{"timeout_seconds": 1e30}"#, "-3600000"),
        ("[]", "-30000"),
    ] {
        let (_, begun) = send(&node, "/v1/begin", JSON, body).await;
        assert!(
            begun["context"].as_str().is_some_and(|context| context.ends_with(time_left)),
            "{body}: {begun}"
        );
        let abort = json!({ "transaction": begun["context"], "enlisted": null, "message": "é".repeat(5000) });
        let (_, aborted) = call(&node, "/v1/abort", &abort).await;
        assert_eq!(aborted["reason"]["message"], "é".repeat(256), "{aborted}");
    }
    node.end().await;
}

#[tokio::test]
async fn every_printed_id_is_read_by_the_calls_and_by_operators() {
    let node = Node::start().await;
    let (_, begun) = send(&node, "/v1/begin", JSON, "").await;
    let context = begun["context"].as_str().unwrap();
    let id = pactum_proto::headers::parse_context(context).unwrap().0;
    let digits = id.gid.as_uuid().simple().to_string();
    let name = begun["transaction"].as_str().unwrap();
    let prepared = format!("pactum:c:{}:0000000000000001", name.replace('-', ":"));
    let whole = [name, context, &id.to_string(), &id.gid.to_string(), &digits, &prepared];
    for spelling in whole {
        let (_, asked) = call(&node, "/v1/ask", &json!({ "transaction": spelling })).await;
        assert_eq!((&asked["transaction"], &asked["state"]), (&json!(name), &json!("pending")), "{asked}");
    }
    let short = ["..", "…"].map(|gap| format!("{}{gap}{}", &digits[..6], &digits[20..]));
    for spelling in whole.into_iter().chain(short.iter().map(String::as_str)) {
        assert_eq!(node.find(spelling).await.unwrap().id, Some(id.into()), "{spelling}");
    }
    // The owner of an unknown gid is not guessed.
    let unknown = json!({ "transaction": uuid::Uuid::now_v7().to_string(), "enlisted": [] });
    let (status, answer) = call(&node, "/v1/commit", &unknown).await;
    assert_eq!((status, &answer["error"]["reason"]), (404, &json!("TRANSACTION_NOT_FOUND")));
    node.coordinator.kill();
}

#[tokio::test]
async fn a_transaction_is_aborted_with_its_reason() {
    let node = Node::start().await;
    let (_, begun) = send(&node, "/v1/begin", JSON, "").await;
    let abort = json!({ "transaction": begun["context"], "message": "out of stock" });
    let (status, aborted) = call(&node, "/v1/abort", &abort).await;
    assert_eq!(status, 200, "{aborted}");
    assert_eq!(aborted["state"], "aborted");
    assert_eq!(aborted["reason"], json!({ "kind": "requested", "message": "out of stock" }));
    until("the transaction to end", async || {
        call(&node, "/v1/ask", &json!({ "transaction": begun["transaction"] })).await.1["state"] != "pending"
    })
    .await;
    node.end().await;
}

#[tokio::test]
async fn what_is_no_call_is_refused_with_a_reason() {
    let node = Node::start().await;
    let cases = [
        ("/v1/begin", "Content-Type: text/plain\r\n", "{}", 400, "application/json"),
        ("/v1/begin", "", "{}", 400, "application/json"),
        ("/v1/begin", JSON, "{", 400, "EOF"),
        ("/v1/begin", JSON, "{\"nam\": \"x\"}", 400, "unknown field `nam`"),
        ("/v1/commit", JSON, "{\"transaction\": \"x\", \"enlisted\": []}", 400, "needed"),
        ("/v1/commit", JSON, "{\"transaction\": \"x\"}", 400, "missing field `enlisted`"),
        ("/v1/begin", JSON, "{} {}", 400, "body: trailing characters"),
        ("/v1/begin", JSON, r#"{"timeout_seconds": "30"}"#, 400, "timeout_seconds: invalid type"),
        ("/v1/begin", JSON, r#"{"timeout_seconds": -1}"#, 400, "timeout_seconds: it must not be negative"),
        ("/v1/begin", JSON, r#"{"labels": {"order": 4711}}"#, 400, "labels.order: invalid type"),
        ("/v1/submit", JSON, r#"{"operations": [{"resource": 1}]}"#, 400, "operations[0].resource: invalid"),
        ("/v1/ask", JSON, r#"{"transaction": "0199c3"}"#, 400, "whole gid is needed"),
    ];
    for (path, headers, body, expected, said) in cases {
        let (status, answer) = send(&node, path, headers, body).await;
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert_eq!((status, message.contains(said)), (expected, true), "{path} {body}: {answer}");
        assert_eq!(answer["error"]["reason"], "INVALID_ARGUMENT");
    }
    // A page in a browser cannot use the coordinator of the machine that it is shown on.
    let (status, answer) =
        send(&node, "/v1/begin", &format!("{JSON}Origin: https://example.com\r\n"), "{}").await;
    assert_eq!((status, &answer["error"]["reason"]), (403, &json!("PERMISSION_DENIED")));
    let (_, begun) = send(&node, "/v1/begin", JSON, "").await;
    let more = json!({ "transaction": begun["transaction"], "enlisted": ["more"] });
    let (status, answer) = call(&node, "/v1/commit", &more).await;
    assert_eq!(status, 400);
    assert!(answer["error"]["message"].as_str().unwrap().contains("abort the transaction"), "{answer}");
    let (status, _) =
        send(&node, "/v1/begin", JSON, &format!("{{\"name\": \"{}\"}}", "x".repeat(600_000))).await;
    assert_eq!(status, 400, "a body over the limit");
    assert_eq!(send(&node, "/v1/else", JSON, "{}").await.0, 404);
    node.coordinator.kill();
}

/// The same file of identities holds for both kinds of calls.
#[tokio::test]
async fn strangers_are_refused_and_applications_let_in() {
    let token = "0123456789abcdef".repeat(3);
    let hash = sha256(&token);
    let file =
        file_with(&format!("[[identity]]\nname = \"shop\"\napplication = true\nsha256 = \"{hash}\"\n"));
    let node = Node::with_config(Config { identities: Some(file.path().to_owned()), ..config() }).await;
    let (status, answer) = send(&node, "/v1/begin", JSON, "").await;
    assert_eq!((status, &answer["error"]["reason"]), (401, &json!("UNAUTHENTICATED")));
    let known = format!("{JSON}Authorization: Bearer {token}\r\n");
    let (status, begun) = send(&node, "/v1/begin", &known, "").await;
    assert_eq!(status, 200, "{begun}");
    let ask = json!({ "transaction": begun["transaction"] }).to_string();
    assert_eq!(send(&node, "/v1/ask", &known, &ask).await.1["state"], "pending");
    node.coordinator.kill();
}

/// What serde names after *expected*: the fields or variants that it knows.
fn expected(answer: &Value) -> BTreeSet<&str> {
    let message = answer["error"]["message"].as_str().unwrap();
    let (_, known) = message.split_once("expected").unwrap_or_default();
    known.split('`').skip(1).step_by(2).collect()
}

/// The answers are compared by [`send`], in all tests of this file.
#[tokio::test]
async fn the_openapi_document_describes_exactly_the_requests_that_there_are() {
    let node = Node::start().await;
    let texts =
        |list: &'static Value| list.as_array().into_iter().flatten().map(|text| text.as_str().unwrap());
    let paths = OPENAPI["paths"].as_object().unwrap();
    assert_eq!(paths.len(), 6);
    for (path, described) in paths {
        let schema = &described["post"]["requestBody"]["content"]["application/json"]["schema"];
        let fields = schema["properties"].as_object().into_iter().flatten();
        let (_, answer) = call(&node, path, &json!({ "?": 0 })).await;
        assert_eq!(expected(&answer), fields.map(|(name, _)| name.as_str()).collect(), "{path}: {answer}");
        // Without any of the required fields the call is refused, and no other field is missing.
        let required: BTreeSet<&str> = texts(&schema["required"]).collect();
        let value = |name: &str| if name == "transaction" { json!("x") } else { json!([]) };
        for left_out in required.iter().copied().chain([""]) {
            let body: Value =
                required.iter().filter(|name| **name != left_out).map(|name| (*name, value(name))).collect();
            let (_, answer) = call(&node, path, &body).await;
            let message = answer["error"]["message"].as_str().unwrap_or_default();
            let missing =
                message.split_once("missing field `").map_or("", |(_, rest)| rest.split('`').next().unwrap());
            assert_eq!(missing, left_out, "{path}: {answer}");
        }
    }
    let schemas = &OPENAPI["components"]["schemas"];
    let (_, answer) = call(&node, "/v1/commit", &json!({ "wait": "?" })).await;
    assert_eq!(expected(&answer), texts(&schemas["Wait"]["enum"]).collect());
    let states = (1..).map_while(|number| v1::OutcomeState::try_from(number).ok());
    let states = states.map(|state| state.as_str_name().trim_start_matches("OUTCOME_STATE_").to_lowercase());
    assert!(states.eq(texts(&schemas["State"]["enum"])));
    node.coordinator.kill();
}
