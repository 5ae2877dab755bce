//! Tests the faults that `Proxy` injects. The server behind the proxy sends back whatever it receives.

use std::sync::{Arc, Mutex};

use pactum_process::Forwarder;
use pactum_test_kit::proxy::{Cut, Proxy, Weather};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// A TCP server that sends back all data that it receives, and also records that data for the test.
struct Echo {
    listener: Forwarder,
    received: Arc<Mutex<String>>,
}

impl Echo {
    async fn behind_proxy() -> (Self, Proxy) {
        let received = Arc::<Mutex<String>>::default();
        let shared = Arc::clone(&received);
        let listener = Forwarder::start(move |mut socket| {
            let received = Arc::clone(&shared);
            async move {
                let mut bytes = [0; 1024];
                while let Ok(count @ 1..) = socket.read(&mut bytes).await {
                    received.lock().unwrap().push_str(str::from_utf8(&bytes[..count]).unwrap());
                    drop(socket.write_all(&bytes[..count]).await);
                }
            }
        });
        let listener = listener.await.unwrap();
        let proxy = Proxy::start(listener.address().port()).await;
        (Self { listener, received }, proxy)
    }

    fn received(&self) -> String {
        self.received.lock().unwrap().clone()
    }
}

/// Sends `text` on the socket. Returns true if the server's echo arrives, and false if the connection ends first.
async fn echoes(socket: &mut TcpStream, text: &str) -> bool {
    let mut echo = vec![0; text.len()];
    let has_arrived =
        socket.write_all(text.as_bytes()).await.is_ok() && socket.read_exact(&mut echo).await.is_ok();
    assert!(!has_arrived || echo == text.as_bytes(), "{echo:?}");
    has_arrived
}

/// Sends a text on a new connection. Returns the connection if the echo arrives.
async fn ask(proxy: &Proxy, text: &str) -> Option<TcpStream> {
    let mut socket = TcpStream::connect(proxy.address()).await.unwrap();
    echoes(&mut socket, text).await.then_some(socket)
}

/// Sets a network fault (`weather`) at the proxy, sends a byte, and then ends the fault. Returns whether the server's
/// echo arrives.
async fn echoes_after(weather: Weather, proxy: &Proxy, socket: &mut TcpStream) -> bool {
    proxy.set_weather(weather, 100);
    let heal = async {
        tokio::task::yield_now().await;
        proxy.heal(false);
    };
    tokio::join!(echoes(socket, "x"), heal).0
}

#[tokio::test]
async fn each_cut_loses_what_it_says() {
    let (server, proxy) = Echo::behind_proxy().await;
    assert!(ask(&proxy, "hello").await.is_some());

    proxy.arm(Cut::Before, "PREPARE");
    assert!(ask(&proxy, "other").await.is_some());
    assert!(ask(&proxy, "PREPARE one").await.is_none());
    proxy.fired(1).await;
    assert!(!server.received().contains("one"));

    proxy.arm_after(1, Cut::Answer, "PREPARE");
    assert!(ask(&proxy, "PREPARE two").await.is_some());
    assert!(ask(&proxy, "PREPARE three").await.is_none());
    proxy.fired(2).await;
    assert!(server.received().contains("three"));

    proxy.refuse(true);
    assert!(ask(&proxy, "PREPARE four").await.is_none());
    proxy.refuse(false);
    assert!(ask(&proxy, "five").await.is_some());
}

#[tokio::test]
async fn an_outage_cuts_whoever_is_connected_and_lasts() {
    let (server, proxy) = Echo::behind_proxy().await;
    let mut open = ask(&proxy, "open").await.unwrap();

    proxy.arm(Cut::Outage, "PREPARE");
    assert!(ask(&proxy, "PREPARE one").await.is_none());
    proxy.fired(1).await;
    assert!(!echoes(&mut open, "again").await, "what was open is cut");
    assert!(ask(&proxy, "two").await.is_none());
    assert_eq!(server.received(), "open");

    proxy.refuse(false);
    assert!(ask(&proxy, "three").await.is_some());
}

#[tokio::test]
async fn a_redirected_proxy_leads_elsewhere() {
    let ((one, proxy), (two, _)) = (Echo::behind_proxy().await, Echo::behind_proxy().await);
    let mut open = ask(&proxy, "to one").await.unwrap();

    proxy.redirect(two.listener.address().port());
    assert!(!echoes(&mut open, "again").await, "what was open is cut");
    assert!(ask(&proxy, "to two").await.is_some());
    assert_eq!([one.received(), two.received()], ["to one", "to two"]);
}

#[tokio::test]
async fn a_url_is_led_through_the_proxy() {
    let (_server, proxy) = Echo::behind_proxy().await;
    let url = proxy.url("postgres://postgres:secret@127.0.0.1:5432/bank_1");
    assert_eq!(url, format!("postgres://postgres:secret@{}/bank_1", proxy.address()));
}

#[tokio::test]
async fn what_is_lost_in_one_direction_is_held_until_the_link_heals() {
    let (_server, proxy) = Echo::behind_proxy().await;
    for weather in [Weather::LostUp, Weather::LostDown, Weather::Lost] {
        let mut socket = ask(&proxy, "x").await.unwrap();
        assert!(echoes_after(weather, &proxy, &mut socket).await, "{weather:?}");
    }
}

#[tokio::test]
async fn a_cut_and_a_half_open_link_end_their_connections() {
    let (_server, proxy) = Echo::behind_proxy().await;
    let mut socket = ask(&proxy, "x").await.unwrap();
    proxy.heal(true);
    assert!(!echoes(&mut socket, "x").await);

    // Either result is allowed here, because the echo may get through before the proxy closes its socket to the server.
    // The call only must not hang, and `echoes` checks that any answer is the correct echo.
    let mut socket = ask(&proxy, "x").await.unwrap();
    echoes_after(Weather::HalfOpen, &proxy, &mut socket).await;

    proxy.set_target(None);
    assert!(ask(&proxy, "x").await.is_none());
}
