//! The gateway sends its statements together with those of its client.

use std::sync::{Arc, Mutex};

use pactum_test_kit::Proxy;
use pactum_test_kit::proxy::{Direction, contains};

use crate::client::{Client, extended, message, parse, prepared, query, sync};
use crate::stand::{NONE, Stand, as_given, server};

#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    /// How often the gateway has spoken after the server.
    round_trips: usize,
    statements: usize,
    /// The statements that were not prepared before.
    parsed: usize,
}

/// What stands between the gateway and its server.
#[derive(Default)]
struct Wire {
    counts: Counts,
    /// Whether a BEGIN gets a syntax error.
    breaks_begin: bool,
}

impl Wire {
    /// `bytes` are whole messages.
    fn pass(&mut self, mut bytes: &mut [u8]) {
        while let Some(length) = bytes.get(1..5) {
            let length = u32::from_be_bytes(length.try_into().unwrap()) as usize;
            let (message, rest) = bytes.split_at_mut(1 + length);
            let in_text = String::from_utf8_lossy(&message[5..]).split("; ").count();
            match message[0] {
                b'Q' => {
                    self.counts.statements += in_text;
                    self.counts.parsed += in_text;
                }
                b'P' => self.counts.parsed += 1,
                b'E' => self.counts.statements += 1,
                _ => {}
            }
            if self.breaks_begin
                && let Some(start) = message.windows(5).position(|word| word == b"BEGIN")
            {
                message[start] = b'X';
            }
            bytes = rest;
        }
    }
}

/// A client's session counts from its first branch on. The gateway's own sessions count only when they commit.
fn watch(wire: Arc<Mutex<Wire>>) -> impl FnMut(Direction, &mut Vec<u8>) {
    let mut is_lent = false;
    let mut is_answered = true;
    move |direction, bytes| {
        if direction == Direction::Up {
            is_lent |= contains(bytes, "pg_advisory_xact_lock_shared");
            if is_lent || contains(bytes, "COMMIT PREPARED") {
                let mut wire = wire.lock().unwrap();
                wire.counts.round_trips += usize::from(is_answered);
                wire.pass(bytes);
            }
        }
        is_answered = direction == Direction::Down;
    }
}

async fn watched() -> (Stand, Arc<Mutex<Wire>>, Proxy) {
    let wire = Arc::<Mutex<Wire>>::default();
    let shared = Arc::clone(&wire);
    let proxy = Proxy::inspecting(server().port(), move || watch(Arc::clone(&shared))).await;
    let stand = Stand::with(server(), |name, url| as_given(name, &proxy.url(url))).await;
    (stand, wire, proxy)
}

/// A client whose next BEGIN is delayed.
async fn after_a_branch(stand: &Stand, database: &str) -> Client {
    let mut client = stand.client(database).await;
    client.begin().await;
    client.run("COMMIT").await;
    client
}

#[derive(Clone, Copy)]
enum Protocol {
    Simple,
    Extended,
    /// BEGIN and COMMIT are simple, and the pool checks a connection that returns.
    LikeSqlx,
}

impl Protocol {
    async fn run(self, client: &mut Client, text: &str) -> String {
        let answers = match (self, text) {
            (Self::Simple, _) | (Self::LikeSqlx, "BEGIN") => client.ask(text).await,
            (Self::LikeSqlx, "COMMIT") => {
                client.run(text).await;
                client.exchange(&[sync()]).await
            }
            _ => client.exchange(&[extended(text), message(b'C', b"P\0"), sync()]).await,
        };
        answers.iter().find_map(|answer| answer.strip_prefix("D ")).unwrap_or_default().to_owned()
    }

    async fn transfer(self, a: &mut Client, b: &mut Client, id: usize) {
        let insert = format!("INSERT INTO items VALUES ({id})");
        self.run(a, "BEGIN").await;
        let context = self.run(a, "SELECT pactum.begin(600)").await;
        self.run(a, &insert).await;
        self.run(b, "BEGIN").await;
        let branch = self.run(b, &format!("SELECT pactum.join('{context}')")).await;
        self.run(b, &insert).await;
        self.run(b, "COMMIT").await;
        self.run(a, &format!("SELECT pactum.include('{branch}')")).await;
        self.run(a, "COMMIT").await;
    }
}

/// Each branch has four round trips, and the log has one more that is not counted here:
/// 1. BEGIN, and the query that marks the branch;
/// 2. the client's INSERT;
/// 3. the check, PREPARE TRANSACTION, and the WAL position;
/// 4. COMMIT PREPARED.
///
/// In the extended protocol, the server also gets the Parse and Bind of each call and COMMIT. `include` and BEGIN then have round
/// trips of their own.
#[tokio::test]
async fn a_transfer_takes_these_round_trips_and_statements() {
    let (stand, wire, _proxy) = watched().await;
    let (mut a, mut b) = stand.both().await;
    let take_counts = || std::mem::take(&mut wire.lock().unwrap().counts);
    // The first transfer asks which server each session has, and finds no pooler. After the second, all statements are prepared.
    for id in 1..=2 {
        Protocol::Simple.transfer(&mut a, &mut b, id).await;
        stand.items().await;
    }
    take_counts();
    let cases = [
        (Protocol::Simple, Counts { round_trips: 8, statements: 14, parsed: 8 }),
        (Protocol::LikeSqlx, Counts { round_trips: 9, statements: 14, parsed: 11 }),
        (Protocol::Extended, Counts { round_trips: 11, statements: 14, parsed: 13 }),
    ];
    for (id, (protocol, expected)) in (3..).zip(cases) {
        protocol.transfer(&mut a, &mut b, id).await;
        assert_eq!(stand.items().await.map(|items| items.len()), [id; 2]);
        assert_eq!(take_counts(), expected);
    }
    assert_eq!(a.exchange(&[sync()]).await, ["Z I"]);
    assert_eq!(take_counts().round_trips, 1, "a later check of the connection reaches the server");
}

#[tokio::test]
async fn a_prepared_turn_or_finish_does_not_reach_the_server() {
    let (stand, wire, _proxy) = watched().await;
    let mut client = stand.client("a").await;
    client.run("BEGIN").await;
    client.run("SELECT pactum.enter('')").await;
    client
        .exchange(&[parse("t", "SELECT pactum.turn()"), parse("f", "SELECT pactum.finish($1)"), sync()])
        .await;
    let bound = |body: &[u8]| [message(b'B', body), message(b'E', &[0; 5]), message(b'C', b"P\0"), sync()];
    let round_trips = || std::mem::take(&mut wire.lock().unwrap().counts).round_trips;

    round_trips();
    let unprepared = client.exchange(&[extended("SELECT pactum.turn()"), sync()]).await;
    assert!(unprepared.contains(&String::from("D ok")), "{unprepared:?}");
    assert_eq!(round_trips(), 1);
    assert_eq!(client.exchange(&bound(b"\0t\0\0\0\0\0\0\0")).await, ["2", "D ok", "C SELECT 1", "3", "Z T"]);
    assert_eq!(
        client.exchange(&bound(b"\0f\0\0\0\0\x01\0\0\0\0\0\0")).await[2..],
        ["C SELECT 1", "3", "Z T"]
    );
    assert_eq!(round_trips(), 0);

    let without_value = client.exchange(&bound(b"\0f\0\0\0\0\0\0\0")).await;
    assert!(without_value[0].starts_with("E 08P01"), "{without_value:?}");
}

#[tokio::test]
async fn nothing_runs_after_a_delayed_begin_that_fails() {
    let (stand, wire, _proxy) = watched().await;
    let insert = "INSERT INTO items VALUES (1)";
    let call = "SELECT pactum.begin()";
    let starts = [
        vec![],
        sync(),
        extended(insert),
        query(call),
        extended(call),
        query("SELECT pactum.begin(0)"),
        query("SAVEPOINT s"),
        query("COMMIT"),
    ];
    for database in ["b", "b_strict"] {
        for start in &starts {
            let mut client = after_a_branch(&stand, database).await;
            wire.lock().unwrap().breaks_begin = true;
            assert_eq!(client.ask("BEGIN").await, ["C BEGIN", "Z T"]);
            let answers = client.exchange(&[start.clone(), query(insert), sync(), query(insert)]).await;
            assert!(
                matches!(&answers[..], [only] if only.starts_with("F ")),
                "{}: {answers:?}",
                start.escape_ascii()
            );
            wire.lock().unwrap().breaks_begin = false;
        }
    }
    assert_eq!(stand.items().await, NONE);
}

#[tokio::test]
async fn a_statement_that_travels_with_its_begin_can_be_cancelled() {
    let (stand, mut holder) = Stand::with_client("b").await;
    holder.run("SELECT pg_advisory_lock(1)").await;
    let mut client = after_a_branch(&stand, "b").await;
    client.run("BEGIN").await;
    client.send(&query("SELECT pg_advisory_lock(1)")).await;
    stand.waiting(1, 1).await;
    Client::cancel(stand.port, &client.key).await;
    assert_eq!(client.answers().await[1..], ["E 57014", "Z E"]);
}

#[tokio::test]
async fn a_level_that_travels_with_its_begin_does_not_count_as_work() {
    let (stand, mut a) = Stand::with_client("a").await;
    let context = a.begin().await;
    let mut b = after_a_branch(&stand, "b").await;
    b.run("BEGIN").await;
    b.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await;
    b.run(&format!("SELECT pactum.join('{context}')")).await;
    stand.send(1, "INSERT INTO items VALUES (1)").await;
    assert_eq!(b.run("SELECT count(*) FROM items").await, "1");
}

#[tokio::test]
async fn after_a_failed_bind_the_rest_is_skipped_as_by_the_server() {
    let (stand, mut a) = Stand::with_client("a").await;
    for (is_branch, text) in
        [(false, "SELECT pactum.begin()"), (true, "SELECT pactum.include('x')"), (true, "COMMIT")]
    {
        a.run("BEGIN").await;
        if is_branch {
            a.run("SELECT pactum.begin()").await;
        }
        a.insert(1).await;
        let later = extended("INSERT INTO items VALUES (2)");
        let answers = a.exchange(&[parse("", text), prepared("", Some("too many")), later, sync()]).await;
        assert_eq!(answers[..2], ["1", "E 08P01"], "{text}: {answers:?}");
        assert_eq!(answers.len(), 3, "{text}: {answers:?}");
        a.ask("ROLLBACK").await;
    }
    a.commit_item(3).await;
    assert_eq!(stand.items().await, [vec![3], vec![]]);
}
