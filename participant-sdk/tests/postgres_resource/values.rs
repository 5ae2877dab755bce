//! The values that are bound to declared statements.

use std::sync::{Arc, Mutex};

use pactum::{PostgresResource, Resource as _, Statement};
use pactum_core::vote::AbortReason;
use pactum_test_kit::Sql as _;
use sqlx::AssertSqlSafe;
use uuid::Uuid;

use crate::postgres_resource::bank::{Bank, operation, yes};

/// Runs each statement in a branch of its own, and all on the same session.
struct OneSession {
    bank: Bank,
    resource: PostgresResource,
    next: Arc<Mutex<Vec<Statement>>>,
}

impl OneSession {
    async fn open() -> Self {
        Self::on(Bank::open().await)
    }

    fn on(bank: Bank) -> Self {
        let next = Arc::new(Mutex::new(Vec::new()));
        let given = Arc::clone(&next);
        let resource = bank.restarted().statement_connections(1);
        let resource = resource.statements("run", move |_| Ok(given.lock().unwrap().clone()));
        Self { bank, resource, next }
    }

    async fn commit(&self, statement: Statement) -> Result<(), AbortReason> {
        *self.next.lock().unwrap() = vec![statement];
        let (branch, run) = (self.bank.branch(), operation("run"));
        let evidence = yes(Ok(self.resource.prepare(&branch, Some(&run)).await?));
        self.resource.commit(&branch, &evidence, Some(&evidence)).await.unwrap();
        Ok(())
    }

    async fn stored(&self) -> Vec<Option<String>> {
        self.bank.outside.column("SELECT value::text FROM t").await
    }
}

fn insert() -> Statement {
    Statement::new("INSERT INTO t VALUES ($1) -- the end")
}

#[tokio::test]
async fn a_value_is_stored_as_it_was_bound_after_its_column_has_changed() {
    let mut session = OneSession::open().await;
    let (noon, id) = ("2031-05-06 12:34:56+00", "00000000-0000-0000-0000-000000000007");
    for (before, after, first, second, stored) in [
        ("real", "numeric(12, 2)", insert().bind(1.5), insert().bind(1_234_567.89), "1234567.89"),
        ("real", "numeric(12, 2)", insert().bind("1.5"), insert().bind("1234567.89"), "1234567.89"),
        ("date", "timestamptz", insert().bind("2031-05-06"), insert().bind(noon), noon),
        ("int", "bigint", insert().bind(1_i64), insert().bind(5_000_000_000_i64), "5000000000"),
        ("int", "bigint", insert().bind("1"), insert().bind("5000000000"), "5000000000"),
        ("int", "numeric", insert().bind(1.0), insert().bind(1.5), "1.5"),
        ("text", "uuid", insert().bind(id), insert().bind(id), id),
        ("text", "jsonb", insert().bind(1), insert().bind(2), "2"),
        ("real[]", "numeric[]", insert().bind([1.5]), insert().bind([1_234_567.89]), "{1234567.89}"),
    ] {
        // The session must not know the statement from the last round.
        session = OneSession::on(session.bank);
        session.bank.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (value {before})")).await;
        session.commit(first).await.unwrap();
        session.bank.run(&format!("TRUNCATE t; ALTER TABLE t ALTER value TYPE {after} USING NULL")).await;
        session.commit(second).await.unwrap_or_else(|reason| panic!("{before} to {after}: {reason}"));
        assert_eq!(session.stored().await, [Some(stored.to_owned())], "{before} to {after}");
    }
}

#[tokio::test]
async fn values_have_the_types_that_sqlx_gives_them() {
    let session = OneSession::open().await;
    let holds = |condition: &str| Statement::new(AssertSqlSafe(format!("SELECT WHERE {condition}"))).rows(1);
    for statement in [
        holds("$1 > $2").bind(100).bind(20),
        holds("$1 > $2").bind(100_u64).bind(Some(20_u8)),
        holds("$1 > $2").bind(u64::MAX).bind(9_u64),
        holds("$1 > $2").bind(100.5).bind(20.5_f32),
        holds("$1 < $2").bind("100").bind("20"),
        holds("$1 * $2 = 42").bind(6).bind(7),
        holds("$1 * $2 = 3").bind(1.5).bind(2.0),
        holds("2 * $1 = 3").bind(1.5),
        holds("$1 > 1").bind(5_000_000_000_i64),
        holds("'[7, 8]'::jsonb ->> $1 = '8'").bind(1),
        holds("$1 IS NULL AND $2 IS NULL").bind(None::<i32>).bind(None::<&str>),
        holds("jsonb_build_array($1, $2, $3) = '[1, \"1\", true]'").bind(1).bind("1").bind(true),
        holds("(SELECT sum(n) FROM unnest($1) AS n) = 3").bind(vec![1, 2]),
        holds("'b' = ANY ($1)").bind(["a", "b"]),
        // sqlx refuses these. Their text is converted.
        holds("'5'::text = $1 AND $2 > $3").bind(5).bind(100).bind(20),
        holds("$1::interval = '5 s'").bind(5),
        holds("repeat('a', $1) = 'aa'").bind(2_usize),
        holds("'2031-05-06'::date = $1").bind("2031-05-06"),
    ] {
        let text = format!("{statement:?}");
        // Once more, when the session knows it.
        for _ in 0..2 {
            session.commit(statement.clone()).await.unwrap_or_else(|reason| panic!("{text}: {reason}"));
        }
    }
}

#[tokio::test]
async fn options_bytes_and_arrays_are_stored() {
    let session = OneSession::open().await;
    let (id, note) = (Uuid::from_u128(7), Some(String::from("it's")));
    let words = vec![Some("a\"b\\"), None, Some("NULL"), Some(""), Some("{,}'")];
    for (column, statement, stored) in [
        ("bigint", insert().bind(Some(5)), Some("5")),
        ("bigint", insert().bind(None::<i64>), None),
        ("text", insert().bind(&note), Some("it's")),
        ("text", insert().bind(id), Some("00000000-0000-0000-0000-000000000007")),
        ("bytea", insert().bind(b"\0'\\\xff"), Some(r"\x00275cff")),
        ("bytea", insert().bind(Vec::<u8>::new()), Some(r"\x")),
        ("bytea", insert().bind(None::<&[u8]>), None),
        ("bigint[]", insert().bind(vec![1, -2]), Some("{1,-2}")),
        ("int[]", insert().bind(Vec::<i32>::new()), Some("{}")),
        ("numeric[]", insert().bind([1, u64::MAX]), Some("{1,18446744073709551615}")),
        ("text[]", insert().bind(&words), Some(r#"{"a\"b\\",NULL,"NULL","","{,}'"}"#)),
        ("bytea[]", insert().bind(vec![vec![1_u8], vec![]]), Some(r#"{"\\x01","\\x"}"#)),
        ("uuid[]", insert().bind(Some([id])), Some("{00000000-0000-0000-0000-000000000007}")),
        ("date[]", insert().bind(["2031-05-06"]), Some("{2031-05-06}")),
        // As a double precision it would lose its last digits.
        ("numeric", insert().bind(99_999_999_999_999.98), Some("99999999999999.98")),
    ] {
        session.bank.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (value {column})")).await;
        session.commit(statement).await.unwrap_or_else(|reason| panic!("{column}: {reason}"));
        assert_eq!(session.stored().await, [stored.map(str::to_owned)], "{column}");
    }
}
