//! A proxy between the resource and its server.

use std::io;
use std::sync::Arc;

use pactum::Resource as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use crate::mysql_resource::bank::{Bank, MARIADB, resource, server};

/// The command by which a client ends its session.
const QUIT: u8 = 1;

type Writer = Arc<Mutex<OwnedWriteHalf>>;

/// A session of the server.
struct Session {
    server: Mutex<OwnedWriteHalf>,
    /// Gets its answers.
    client: Mutex<Writer>,
}

/// A packet of the protocol: three bytes of length, a sequence number, and the rest.
async fn packet(from: &mut OwnedReadHalf) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 4];
    from.read_exact(&mut packet).await?;
    packet.resize(4 + u32::from_le_bytes([packet[0], packet[1], packet[2], 0]) as usize, 0);
    from.read_exact(&mut packet[4..]).await?;
    Ok(packet)
}

/// Starts a proxy, and returns its port. Each client logs in to a new session. If the proxy `shares`, all commands go to
/// the first session.
async fn proxy(port: u16, shares: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut first = None;
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            client.set_nodelay(true).unwrap();
            let ((mut commands, client), (mut answers, server)) = (client.into_split(), server.into_split());
            let client = Arc::new(Mutex::new(client));
            let own =
                Arc::new(Session { server: Mutex::new(server), client: Mutex::new(Arc::clone(&client)) });
            let used = Arc::clone(if shares { first.get_or_insert_with(|| Arc::clone(&own)) } else { &own });
            let answering = Arc::clone(&own);
            tokio::spawn(async move {
                while let Ok(answer) = packet(&mut answers).await {
                    drop(answering.client.lock().await.lock().await.write_all(&answer).await);
                }
            });
            tokio::spawn(async move {
                while let Ok(sent) = packet(&mut commands).await {
                    // Only a command has the sequence number 0.
                    let session = if sent[3] == 0 && sent[4] != QUIT { &used } else { &own };
                    *session.client.lock().await = Arc::clone(&client);
                    drop(session.server.lock().await.write_all(&sent).await);
                }
            });
        }
    });
    own_port
}

/// Only MariaDB: MySQL takes no password without TLS or RSA.
#[tokio::test]
async fn a_proxy_that_shares_sessions_is_refused_at_the_start() {
    let (bank, port) = (Bank::open(MARIADB).await, server(MARIADB).port());
    let check = async |shares| {
        let url = bank.url.replace(&format!(":{port}/"), &format!(":{}/", proxy(port, shares).await));
        // The proxy reads the packets, and newer servers offer TLS by default.
        resource(&format!("{url}?ssl-mode=DISABLED")).check().await
    };
    check(false).await.unwrap();
    let refused = check(true).await.unwrap_err().to_string();
    assert!(refused.contains("share one session") && refused.contains("server itself"), "{refused}");
}
