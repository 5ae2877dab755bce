//! Runs the example with one service, and checks its output.

use std::process::Command;

#[test]
fn both_databases_are_changed() {
    let page = include_str!("../../README.md").split_once("\n## One service, two databases").unwrap().1;
    runs_as_on_its_page(env!("CARGO_BIN_EXE_shop"), include_str!("../src/shop/main.rs"), page);
}

/// A program of the manual runs as it stands: only the addresses differ. `page` is the text from its section on.
fn runs_as_on_its_page(program: &str, source: &str, page: &str) {
    assert_eq!(crate::output_of(program), "orders: 1\nlamps in stock: 9\n");

    // Without layout, which differs.
    let plain = |text: &str| text.split_whitespace().collect::<String>();
    let program = page.split("```").nth(1).unwrap();
    let work = plain(program.split_once("let pactum").unwrap().1.rsplit_once("Ok(())").unwrap().0);
    assert!(plain(source).contains(&work), "the page has another program");
}

#[test]
fn a_database_in_mariadb_is_changed_together_with_one_in_postgresql() {
    let (source, page) = (include_str!("../src/shop/mariadb.rs"), include_str!("../../docs/rust/mysql.md"));
    runs_as_on_its_page(env!("CARGO_BIN_EXE_shop_mariadb"), source, page);
}

macro_rules! with_driver {
    ($($test:ident: $feature:literal, $title:literal;)*) => {$(
        #[cfg(feature = $feature)]
        #[test]
        fn $test() {
            let source = include_str!(concat!("../src/shop/with_", stringify!($test), ".rs"));
            let page = include_str!("../../docs/rust/drivers.md").split_once(concat!("\n## ", $title)).unwrap().1;
            runs_as_on_its_page(env!(concat!("CARGO_BIN_EXE_shop_", stringify!($test))), source, page);
        }
    )*};
}

with_driver! {
    tokio_postgres: "tokio-postgres", "tokio-postgres";
    sea_orm: "sea-orm", "SeaORM";
    diesel: "diesel", "diesel-async";
}

#[test]
fn without_postgresql_it_says_what_is_missing_and_what_runs_without() {
    let empty = tempfile::tempdir().unwrap();
    let output =
        Command::new(env!("CARGO_BIN_EXE_shop")).env("PACTUM_POSTGRES_BIN", empty.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(error.contains("there is no postgres"), "{error}");
    assert!(error.contains("cargo run -- demo transfer"), "{error}");
}

#[test]
fn a_single_url_is_refused() {
    let output =
        Command::new(env!("CARGO_BIN_EXE_shop")).arg("postgres://localhost/orders").output().unwrap();
    assert!(!output.status.success());
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(error.contains("give the URLs of two databases, or none"), "{error}");
}
