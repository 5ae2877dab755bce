//! What cargo-semver-checks reports although it breaks no program: items that are now re-exported from `pactum-proto`,
//! and the type parameter of `Statement::bind`.

use std::time::Duration;

use pactum::context::{BRANCHES_MAX, CONTEXT_HEADER, ENLISTED_HEADER, HeaderError, TIME_LEFT_MAX};

#[test]
fn the_names_and_limits_of_the_headers_keep_their_paths() {
    assert_eq!((CONTEXT_HEADER, ENLISTED_HEADER), ("pactum-context", "pactum-enlisted"));
    assert_eq!((BRANCHES_MAX, TIME_LEFT_MAX), (64_usize, Duration::from_hours(1)));
    let error: &dyn std::error::Error = &HeaderError { header: CONTEXT_HEADER, rule: "too long" };
    assert_eq!(error.to_string(), "header pactum-context is malformed: too long");
}

/// The second release took an `impl ToString`.
#[test]
fn bind_takes_what_it_took() {
    use pactum::Statement;

    fn generic(statement: Statement, value: impl ToString) -> Statement {
        statement.bind(value)
    }
    let pointer: fn(Statement, u8) -> Statement = Statement::bind;
    let statement =
        Statement::new("SELECT 1").bind(1).bind(2.5).bind('c').bind(std::net::Ipv4Addr::LOCALHOST);
    let statement = pointer(generic(statement, "text"), 4);
    let statement = [5, 6].iter().fold(statement, Statement::bind);
    drop((7..9).fold(statement, |statement, value| statement.bind(value + 1)));
}
