//! The sink for webhooks, against a server of the test.

use std::process::{Command, Stdio};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use pactum_relay::{Delivery, Outgoing, Sink as _, Webhook};
use pactum_test_kit::Sql as _;
use pactum_test_kit::wait::until_eq;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::stand::{Shop, message};

/// It answers with the status that the body names.
async fn receiver() -> (String, mpsc::UnboundedReceiver<HeaderMap>) {
    let (listener, (heard, requests)) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), mpsc::unbounded_channel());
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    let routes = Router::new().fallback(async move |headers: HeaderMap, body: Bytes| {
        let pause = headers.get("pause").map(|it| [("retry-after", it.clone())]);
        heard.send(headers).unwrap();
        (
            StatusCode::from_bytes(&body).unwrap_or(StatusCode::OK),
            [("location", "/elsewhere"), ("date", "Tue, 01 Jan 2030 10:00:00 GMT")],
            pause,
            "a field is missing",
        )
    });
    tokio::spawn(axum::serve(listener, routes).into_future());
    (url, requests)
}

#[tokio::test]
async fn only_2xx_delivers_and_only_a_fault_of_the_message_rejects() {
    let (url, requests) = receiver().await;
    let batch = ["200", "204", "307", "401", "404", "429", "500", "400", "413"]
        .map(|it| Outgoing::new("t", None, it));
    let kind = |delivery: &Delivery| format!("{delivery:?}").remove(0);
    let kinds: String = Webhook::new(&url).unwrap().send(&batch).await.iter().map(kind).collect();
    assert_eq!((&*kinds, requests.len()), ("DDAAAAARR", 9));

    let said = Delivery::Rejected("status 400 Bad Request: a field is missing".into());
    assert_eq!(Webhook::new(&url).unwrap().send(&batch[7..8]).await, [said]);

    let mut redirected = Outgoing::new("t", None, "200");
    redirected.headers.insert("Host".into(), "elsewhere".into());
    assert_eq!(kind(&Webhook::new(&url).unwrap().send(&[redirected]).await[0]), 'R');
    let closed = pactum_process::Port::reserve().unwrap();
    let down = Webhook::new(&format!("http://{}/secret", closed.address())).unwrap().send(&batch[..1]).await;
    assert!(
        matches!(&down[0], Delivery::Again(why) if why.contains("refused") && !why.contains("secret")),
        "{down:?}"
    );
}

#[tokio::test]
async fn a_request_has_the_id_and_a_signature_that_openssl_confirms() {
    let ((url, mut requests), mut message) =
        (receiver().await, Outgoing::new("orders", Some("größe"), "200"));
    message.headers.insert("Content-Type".into(), "application/json".into());
    // The key is 24 times the letter a.
    let webhook = Webhook::new(&url).unwrap().signed(&format!("whsec_{}\n", "YWFh".repeat(8))).unwrap();
    assert_eq!(webhook.send(std::slice::from_ref(&message)).await, [Delivery::Delivered]);
    let headers = requests.recv().await.unwrap();
    let header = |name| String::from_utf8(headers[name].as_bytes().into()).unwrap();
    assert_eq!(
        ["pactum-topic", "pactum-key", "content-type"].map(header),
        ["orders", "größe", "application/json"]
    );
    assert_eq!(["pactum-id", "webhook-id"].map(header), [(); 2].map(|()| message.id.to_string()));
    let signed = format!("{}.{}.200", message.id, header("webhook-timestamp"));
    let script = format!(
        "printf %s {signed} | openssl dgst -sha256 -hmac {} -binary | openssl base64",
        "a".repeat(24)
    );
    let expected = Command::new("sh").args(["-c", &script]).stderr(Stdio::inherit()).output().unwrap().stdout;
    assert_eq!(header("webhook-signature"), format!("v1,{}", String::from_utf8(expected).unwrap().trim()));
}

#[test]
fn a_wrong_url_or_secret_is_refused() {
    for url in ["", "host/path", "ftp://host", "http://", "http://user:password@host/"] {
        Webhook::new(url).unwrap_err();
    }
    for secret in ["", "secret", "whsec_YWFh", "whsec_!"] {
        Webhook::new("http://host/").unwrap().signed(secret).unwrap_err();
    }
}

#[tokio::test]
async fn a_pause_is_read_as_seconds_or_by_the_receivers_clock() {
    let (url, _requests) = receiver().await;
    for (status, asked, seconds) in [
        ("429", "60", 60),
        ("503", "Tue, 01 Jan 2030 10:00:20 GMT", 20),
        ("429", "999999999999", 3600),
        ("429", "-5", 1),
        ("410", "soon", 60),
    ] {
        let mut message = Outgoing::new("t", None, status);
        message.headers.insert("pause".into(), asked.into());
        let answer = format!("{:?}", Webhook::new(&url).unwrap().send(&[message]).await);
        assert!(answer.contains(&format!("asked to wait {seconds} s: status {status}")), "{answer}");
    }
}

#[tokio::test]
async fn text_arrives_whole_or_is_rejected_and_an_empty_request_has_the_usual_headers() {
    let ((url, mut requests), mut twice) = (receiver().await, Outgoing::new("t", None, ""));
    twice.headers.extend(["Tag", "tag"].map(|name| (name.into(), name.into())));
    let batch = [twice, Outgoing::new("t", Some(" 7"), ""), Outgoing::new("t", None, "")];
    let answers = Webhook::new(&url).unwrap().send(&batch).await;
    assert!(matches!(answers[..], [Delivery::Rejected(_), Delivery::Rejected(_), Delivery::Delivered]));
    let headers = requests.recv().await.unwrap();
    assert!(
        headers["user-agent"].as_bytes().starts_with(b"pactum-relay/") && headers["content-length"] == "0"
    );
}

#[tokio::test]
async fn a_message_that_is_asked_to_wait_an_hour_stops_no_other() {
    let ((url, _requests), shop) = (receiver().await, Shop::open().await);
    shop.publish(&[message("a", "503").header("pause", "3600")]).await.unwrap();
    let _relay = shop.relay(Webhook::new(&url).unwrap()).await;
    shop.held("asked to wait 3600 s").await;

    shop.pool
        .run("SELECT pactum_participant.publish('events', 't' || n, '200') FROM generate_series(1, 600) n")
        .await;
    until_eq("only that message waits", 1, async || shop.outbox.list(None, 2).await.unwrap().len()).await;
}
