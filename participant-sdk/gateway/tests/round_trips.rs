//! The gateway sends its statements together with those of its client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use pactum_gateway::{Database, Options};
use pactum_process::Forwarder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::client::{Client, bind, execute, extended, message, query, sync};
use crate::stand::{Stand, server};

/// Counts how often the gateway speaks after the server has. Its own sessions count only when they commit.
async fn count(mut gateway: TcpStream, trips: Arc<AtomicU32>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", server().port())).await?;
    let (mut up, mut down, mut is_lent, mut is_answered) = (vec![0; 65536], vec![0; 65536], false, true);
    loop {
        let (bytes, to) = tokio::select! {
            read = gateway.read(&mut up) => {
                let bytes = &up[..read?];
                let text = String::from_utf8_lossy(bytes);
                is_lent |= text.contains("pactum_guard");
                let counts = std::mem::take(&mut is_answered) && (is_lent || text.contains("COMMIT PREPARED"));
                trips.fetch_add(counts.into(), Relaxed);
                (bytes, &mut server)
            }
            read = server.read(&mut down) => {
                is_answered = true;
                (&down[..read?], &mut gateway)
            }
        };
        if bytes.is_empty() {
            return Ok(());
        }
        to.write_all(bytes).await?;
    }
}

/// The log has one more. By hand there are eight, and one for the decision.
#[tokio::test]
async fn a_transfer_takes_ten_round_trips_and_eleven_in_the_extended_protocol() {
    let trips = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&trips);
    let forwarder = Forwarder::start(move |socket| {
        let counting = count(socket, Arc::clone(&counted));
        async { drop(counting.await) }
    });
    let forwarder = forwarder.await.unwrap();
    let stand = Stand::with(server(), Options::default(), |name, url| {
        Database::new(name, &forwarder.url(url)).unwrap()
    })
    .await;
    let (mut a, mut b) = stand.both().await;
    let mut counts = Vec::new();
    // The first also asks which server each session has.
    for (id, is_extended) in [(1, false), (2, false), (3, true)] {
        let run = async |client: &mut Client, text: &str| {
            let messages = if is_extended {
                vec![extended(text), message(b'C', b"P\0"), sync()]
            } else {
                vec![query(text)]
            };
            let answers = client.exchange(&messages).await;
            answers.iter().find_map(|answer| answer.strip_prefix("D ")).unwrap_or_default().to_owned()
        };
        let insert = format!("INSERT INTO items VALUES ({id})");
        run(&mut a, "BEGIN").await;
        let context = run(&mut a, "SELECT pactum.begin(600)").await;
        run(&mut a, &insert).await;
        run(&mut b, "BEGIN").await;
        let branch = run(&mut b, &format!("SELECT pactum.join('{context}')")).await;
        run(&mut b, &insert).await;
        run(&mut b, "COMMIT").await;
        run(&mut a, &format!("SELECT pactum.include('{branch}')")).await;
        run(&mut a, "COMMIT").await;
        assert_eq!(stand.items().await.map(|items| items.len()), [id; 2]);
        counts.push(trips.swap(0, Relaxed));
    }
    assert_eq!(counts[1..], [10, 11]);
}

#[tokio::test]
async fn after_a_failed_bind_the_rest_is_skipped_as_by_the_server() {
    let stand = Stand::start().await;
    let mut a = stand.client("a").await;
    for (is_branch, text) in
        [(false, "SELECT pactum.begin()"), (true, "SELECT pactum.include('x')"), (true, "COMMIT")]
    {
        a.run("BEGIN").await;
        if is_branch {
            a.run("SELECT pactum.begin()").await;
        }
        a.run("INSERT INTO items VALUES (1)").await;
        let later = extended("INSERT INTO items VALUES (2)");
        let answers = a
            .exchange(&[
                crate::client::parse("", text),
                bind("", "", Some("too many")),
                execute(""),
                later,
                sync(),
            ])
            .await;
        assert_eq!(
            (&answers[..2], answers.len()),
            (&["1", "E 08P01"].map(String::from)[..], 3),
            "{text}: {answers:?}"
        );
        a.ask("ROLLBACK").await;
    }
    a.begin().await;
    a.run("INSERT INTO items VALUES (3)").await;
    a.run("COMMIT").await;
    assert_eq!(stand.items().await, [vec![3], vec![]]);
}
