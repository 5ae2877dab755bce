//! The scanner sees a COMMIT or a call only where the server does.

use pactum_gateway::protocol::scan::{Argument, Statement, Verb, scan};
use pactum_test_kit::Psql as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::Client;
use crate::stand::server;

#[test]
fn what_drivers_send_is_recognised() {
    let commits = ["COMMIT", "commit;", "END TRANSACTION", "/* a /* b */ */ COMMIT WORK AND NO CHAIN -- c"];
    for text in commits {
        assert_eq!(scan(text.as_bytes()), Some(Statement::Commit), "{text}");
    }
    let calls = [
        ("SELECT pactum.begin() AS begin_1", Argument::None),
        ("select pactum.begin(('30'::int4))", Argument::Literal(b"30")),
        ("SELECT pactum.join($1::VARCHAR) AS join_1 /*controller='buy'*/", Argument::Parameter),
        ("select \"pactum\".\"join\"(cast($1 as text)) as \"Branch\";", Argument::Parameter),
        ("SELECT pactum.include( E'a:b' )::text", Argument::Literal(b"a:b")),
        ("SELECT pactum.outcome(NULL)", Argument::None),
    ];
    for (text, argument) in calls {
        assert!(
            matches!(scan(text.as_bytes()), Some(Statement::Call(call)) if call.argument == argument),
            "{text}"
        );
    }
}

const SHAPES: [&[&str]; 9] = [
    &["savepoint", "S1"],
    &["release", "savepoint", "\"S 1\""],
    &["rollback", "work", "to", "savepoint", "s"],
    &["rollback", "work", "and", "chain"],
    &["COMMIT"],
    &["end", "transaction", "and", "no", "chain", ";"],
    &["SELECT", "pactum", ".", "join", "(", "'a'", "::", "text", ")", "AS", "x", ";"],
    &["select", "\"pactum\"", ".", "include", "(", "cast", "(", "E'b'", "as", "varchar", ")", ")"],
    &["SELECT", "pactum", ".", "outcome", "(", "(", "NULL", ")", ")", "as", "\"Y z\""],
];

const BLANKS: [&str; 8] = [" ", " ", " ", "", "\n", "/**/", "/* /* ; */ */", "-- COMMIT\r"];

const NOISE: [&str; 28] = [
    "/*", "*/", "--", "'", "\"", ";", "\\", "\n", "\x0b", "\x0c", "é", "$", "$$", "/", "*", "chain", "work",
    " to s", "'c'", "''", "(", ")", "::", "(1)", "E", "U&", "1", "no",
];

fn text(dice: &mut StdRng) -> String {
    let mut words: Vec<&str> = Vec::new();
    for word in *SHAPES.choose(dice).unwrap() {
        words.extend([*BLANKS.choose(dice).unwrap(), word]);
    }
    for _ in 0..dice.random_range(0..4) {
        let place = dice.random_range(0..words.len());
        if dice.random_bool(0.3) && words.len() > 1 {
            words.remove(place);
        } else {
            words.insert(place + usize::from(dice.random::<bool>()), NOISE.choose(dice).unwrap());
        }
    }
    words.concat()
}

/// The server has functions of these names here, which return their name and their argument.
#[tokio::test]
async fn the_server_reads_each_recognised_text_in_the_same_way() {
    server().create_database("scanner").unwrap();
    let function =
        |name| format!("CREATE FUNCTION pactum.{name}(text) RETURNS text RETURN concat('{name} ', $1);");
    let without = |name| format!("CREATE FUNCTION pactum.{name}() RETURNS text RETURN '{name} ';");
    let functions = ["join", "include", "outcome"].map(|name| function(name) + &without(name)).concat();
    server()
        .sql("scanner", &format!("CREATE SCHEMA pactum; GRANT USAGE ON SCHEMA pactum TO app; {functions}"));
    let mut client = Client::log_in(server().port(), "app", "scanner").await.unwrap();
    let (mut commits, mut calls) = (0, 0);
    let all = crate::seeds(10_000, 3_000_000);
    let seeds = all.end - all.start;
    for seed in all {
        let text = text(&mut StdRng::seed_from_u64(seed));
        match scan(text.as_bytes()) {
            None => {}
            Some(Statement::Commit) => {
                client.run("BEGIN").await;
                assert_eq!(client.ask(&text).await, ["C COMMIT", "Z I"], "{text:?}");
                commits += 1;
            }
            Some(Statement::RollBack) => {
                client.run("BEGIN; SAVEPOINT s").await;
                assert_eq!(client.ask(&text).await[0], "C ROLLBACK", "{text:?}");
                assert!(client.ask("RELEASE s").await[0].starts_with('E'), "{text:?}");
                client.run("ROLLBACK").await;
            }
            Some(Statement::Savepoint(verb, name)) => {
                let name = String::from_utf8_lossy(name);
                // It may be a reserved word.
                if client.ask(&format!("BEGIN; SAVEPOINT {name}")).await[0] == "C BEGIN" {
                    let (tag, left) = match verb {
                        Verb::Define => ("C SAVEPOINT", 2),
                        Verb::RollBackTo => ("C ROLLBACK", 1),
                        Verb::Release => ("C RELEASE", 0),
                    };
                    assert_eq!(client.ask(&text).await, [tag, "Z T"], "{text:?}");
                    assert_eq!(
                        client.ask(&format!("RELEASE {name};").repeat(3)).await[left],
                        "E 3B001",
                        "{text:?}"
                    );
                    client.run("ROLLBACK").await;
                }
            }
            Some(Statement::Call(call)) => {
                let (name, shown) =
                    (call.function.name(), |bytes| String::from_utf8_lossy(bytes).into_owned());
                let argument =
                    if let Argument::Literal(bytes) = call.argument { shown(bytes) } else { String::new() };
                let alias = call.alias.map_or(name.into(), shown);
                let column = if alias.starts_with('"') {
                    alias.trim_matches('"').into()
                } else {
                    alias.to_lowercase()
                };
                let answers = client.ask(&text).await;
                // A parameter has no value here, and these functions take no number.
                if !matches!(&*answers[0], "E 42P02" | "E 42883") {
                    assert_eq!(
                        answers[..2],
                        [format!("T {column}"), format!("D {name} {argument}")],
                        "{text:?}"
                    );
                    calls += 1;
                }
            }
        }
    }
    assert!(commits > seeds / 20 && calls > seeds / 20, "{commits} commits, {calls} calls");
}
