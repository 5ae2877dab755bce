//! The lexer against a real server, which says whether a text ends the transaction.

use pactum_guards::lexer::{Lexer, Syntax, read};
use pactum_test_kit::{Sql as _, postgres, scale};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use sqlx::{Connection as _, PgConnection};

/// A `#` stands for a blank, and a `?` for a value.
const STATEMENTS: [&str; 25] = [
    "",
    "SELECT#?",
    "SELECT#?,#?",
    "SELECT#?#AS#a$b$",
    "SELECT#1#AS#\"; COMMIT\"\"\"",
    "SELECT#CASE#WHEN#true#THEN#?#END",
    "SELECT#1#AS#begin#,#2#AS#atomic",
    "SELECT#begin#atomic#FROM#(SELECT#1#AS#begin)#it",
    "COMMIT",
    "eNd#WORK",
    "COMMIT#AND#CHAIN",
    "ROLLBACK",
    "ABORT#TRANSACTION#AND#CHAIN",
    "BEGIN",
    "SAVEPOINT#own;#ROLLBACK#TO#own",
    "SAVEPOINT#own;#ROLLBACK#WORK#TO#SAVEPOINT#own",
    "PREPARE#TRANSACTION#'so long a name is refused, and that ends the transaction as well, without leaving a prepared \
     one behind for the other tests that use this server, since the limit for such a name is two hundred bytes'",
    "PREPARE#transaction#AS#SELECT#?;#DEALLOCATE#transaction",
    "PREPARE#transaction#(int)#AS#SELECT#$1;#DEALLOCATE#transaction",
    "CREATE#OR#REPLACE#FUNCTION#one()#RETURNS#text#BEGIN#ATOMIC#SELECT#?;#END",
    "CREATE#OR#REPLACE#FUNCTION#one()#RETURNS#text#BEGIN#ATOMIC#SELECT#CASE#WHEN#true#THEN#?#END;#SELECT#?;#END",
    "CREATE#OR#REPLACE#PROCEDURE#nothing()#BEGIN#ATOMIC#END",
    "CREATE#OR#REPLACE#FUNCTION#two(begin#atomic)#RETURNS#text#RETURN#?",
    "DO#$$#BEGIN#PERFORM#1;#END#$$",
    "SET#LOCAL#standard_conforming_strings#=#off",
];

const BLANKS: [&str; 9] =
    [" ", " ", " ", "\n", "\t\x0c", "/**/", " /* /* ; */ ' */ ", " --'\r", "-- ; END\n"];

const QUOTES: [[&str; 2]; 7] =
    [["'", "'"], ["'", "'"], ["E'", "'"], ["e'", "'"], ["N'", "'"], ["$$", "$$"], ["$a1$", "$a1$"]];

/// In SJIS the backslash after `Ä` is a second byte, and in GBK that after `亜`.
const PIECES: [&str; 16] = [
    "a",
    "\\",
    "\\\\",
    "\\'",
    "''",
    "'",
    "'\n'",
    "' --\n '",
    "; COMMIT; ",
    "--",
    "/*",
    "$",
    "$a",
    "\"",
    "Ä\\",
    "亜\\",
];

fn text(dice: &mut StdRng) -> String {
    let count = dice.random_range(1..4);
    let statements: Vec<&str> = (0..count).map(|_| *STATEMENTS.choose(dice).unwrap()).collect();
    let fill = |sign| match sign {
        '#' => String::from(*BLANKS.choose(dice).unwrap()),
        '?' => {
            let ([open, close], length) = (QUOTES.choose(dice).unwrap(), dice.random_range(0..3));
            format!("{open}{}{close}", (0..length).map(|_| *PIECES.choose(dice).unwrap()).collect::<String>())
        }
        other => other.to_string(),
    };
    statements.join(";#").chars().map(fill).collect()
}

#[tokio::test]
async fn the_lexer_finds_exactly_the_texts_that_end_a_transaction() {
    let url = postgres::database(postgres::shared(), "lexer");
    let mut server = PgConnection::connect(&url).await.unwrap();
    server
        .run("CREATE DOMAIN atomic AS int; SET client_min_messages = error; SET backslash_quote = on")
        .await;
    let (mut endings, mut harmless) = (0, 0);
    for seed in 0..scale(4000, 200_000) {
        let mut dice = StdRng::seed_from_u64(seed);
        let (text, mut syntax) = (text(&mut dice), Syntax::default());
        let values =
            [["on", "off"].choose(&mut dice), ["UTF8", "SJIS", "GBK"].choose(&mut dice)].map(Option::unwrap);
        for (name, value) in Syntax::SETTINGS.into_iter().zip(values) {
            syntax.set(name.as_bytes(), value.as_bytes());
            server.run(&format!("SET {name} = '{value}'")).await;
        }
        server.run("BEGIN; SAVEPOINT before").await;
        let has_run = server.try_run(&text).await.is_ok();
        let has_ended = server.try_run("ROLLBACK TO before").await.is_err();
        server.run("ROLLBACK").await;

        let reading = read(text.as_bytes(), syntax);
        // A text that fails may have an ending that the server has not reached.
        if has_ended || has_run {
            assert_eq!(reading.ending.is_some(), has_ended, "seed {seed}, {values:?}: {text:?}");
            *(if has_ended { &mut endings } else { &mut harmless }) += 1;
        }
        let mut lexer = Lexer::new(syntax);
        text.as_bytes().chunks(dice.random_range(1..8)).for_each(|piece| lexer.feed(piece));
        assert_eq!(lexer.finish(), reading, "{text:?}");
    }
    assert!(
        endings > 500 && harmless > 500,
        "{endings} texts have ended a transaction, and {harmless} have not"
    );
}
