//! Whatever needs no gateway passes it unchanged.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Client, bind, extended, message, parse, prepared, query, sync};
use crate::stand::{Stand, server};

const STATEMENTS: [&str; 14] = [
    "SELECT 1",
    "SELECT generate_series(1, 3)",
    "SELECT 1/0",
    "SELEC",
    "",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "INSERT INTO once VALUES (1), (1)",
    "COPY (SELECT 1) TO STDOUT",
    "DO 'BEGIN RAISE NOTICE ''x''; END'",
    "SELECT 1; SELECT 2",
];

fn step(dice: &mut StdRng) -> Vec<u8> {
    let (text, name) = (*STATEMENTS.choose(dice).unwrap(), *["", "", "n"].choose(dice).unwrap());
    match dice.random_range(0..14) {
        0 | 1 => query(text),
        2..=4 => extended(text),
        5 => parse(name, text),
        6 => bind(name, name, None),
        7 => message(b'E', format!("{name}\0\0\0\0\x01").as_bytes()),
        8 => message(
            *b"CD".choose(dice).unwrap(),
            format!("{}{name}\0", ["S", "P"].choose(dice).unwrap()).as_bytes(),
        ),
        9 => message(b'H', &[]),
        10 | 11 => sync(),
        _ => {
            // It fails before its first row, in it, at its end, or not at all.
            let copy =
                format!("COPY {} FROM STDIN", ["once", "once", "no_copy", "missing"].choose(dice).unwrap());
            let rows = *[&b""[..], b"", b"x\n"].choose(dice).unwrap();
            let end = if dice.random_bool(0.8) { message(b'c', &[]) } else { message(b'f', b"no\0") };
            let data = [message(b'd', rows), end].concat();
            if dice.random() {
                [query(&copy), data].concat()
            } else {
                // No later Bind may find the COPY.
                [extended(&copy), sync(), data, sync(), parse("", "SELECT 1")].concat()
            }
        }
    }
}

/// All answers to the messages, and to those that end what they have begun.
async fn transcript(client: &mut Client, messages: &[Vec<u8>], is_slow: bool) -> Vec<String> {
    let end = [sync(), query("ROLLBACK"), query("DEALLOCATE ALL"), query("SELECT 'end'")];
    for message in messages.iter().chain(&end) {
        client.send(message).await;
        if is_slow {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }
    let mut all = Vec::new();
    while !all.contains(&String::from("D end")) {
        let answers = client.answers().await;
        assert!(!answers.is_empty(), "closed after {all:?}: {}", client.report);
        all.extend(answers);
    }
    all
}

#[tokio::test]
async fn random_pipelines_get_the_servers_answers_and_a_transaction_can_follow() {
    let stand = Stand::start().await;
    stand.send(0, "CREATE VIEW no_copy AS SELECT 1 AS id; GRANT ALL ON no_copy TO PUBLIC").await;
    let mut direct = Client::log_in(server().port(), "app", &stand.shop.orders.name).await.unwrap();
    let mut through = stand.client("a").await;
    for seed in crate::seeds(200, 50_000) {
        let mut dice = StdRng::seed_from_u64(seed);
        let mut messages: Vec<_> = (0..dice.random_range(1..12)).map(|_| step(&mut dice)).collect();
        if dice.random() {
            // After a branch, the gateway answers the BEGIN itself.
            through.begin().await;
            through.run("COMMIT").await;
            messages.insert(0, query("BEGIN"));
        }
        let expected = transcript(&mut direct, &messages, false).await;
        assert_eq!(transcript(&mut through, &messages, seed % 4 == 0).await, expected, "seed {seed}");
    }
}

#[tokio::test]
async fn copy_and_a_long_pipeline_work_inside_a_branch() {
    let (stand, mut a) = Stand::with_client("a").await;
    a.begin().await;
    let copy = [extended("COPY items FROM STDIN"), sync(), message(b'd', b"1\n2\n"), message(b'c', &[])];
    a.send(&copy.concat()).await;
    let many = prepared("", None).repeat(5000);
    let answers = a.exchange(&[parse("", "SELECT"), many, extended("COMMIT"), sync()]).await;
    assert_eq!(answers[..4], ["1", "2", "G", "C COPY 2"]);
    assert_eq!(answers[5 + 15_000..], ["1", "2", "C COMMIT", "Z I"]);
    assert_eq!(stand.items().await[0], [1, 2]);
}

#[tokio::test]
async fn a_notification_reaches_an_idle_client() {
    let (stand, mut a) = Stand::with_client("a").await;
    a.run("LISTEN news").await;
    stand.send(0, "NOTIFY news").await;
    assert_eq!(a.next().await.unwrap(), "A");
}
