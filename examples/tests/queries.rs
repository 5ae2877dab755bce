//! Builds and tests the project in `examples/queries`, and checks what the compiler says to the usual mistakes.

use std::fs::{copy, read_to_string, write};
use std::path::Path;
use std::process::Command;

use pactum_postgres_server::PostgresServer;

/// A file, the code that is appended to it, and the words that the compiler must then print.
const MISTAKES: [(&str, &str, &str); 3] = [
    (
        "orders/src/lib.rs",
        r#"pub fn wrong() { let _ = sqlx::query!("SELECT name FROM items"); }"#,
        r#"relation "items" does not exist"#,
    ),
    (
        "src/lib.rs",
        r#"pub async fn wrong(shop: &Shop) -> sqlx::Result<()> {
            shop.pactum.atomic(async |tx| orders::add(shop.orders.on(&tx), "lamp").await).await
        }"#,
        "let the closure return `Result<_, pactum::BoxError>`",
    ),
    (
        "src/lib.rs",
        "pub enum Refusal { SoldOut }
        pub async fn wrong(shop: &Shop) -> Result<(), Refusal> { shop.pactum.atomic(async |_| Err(Refusal::SoldOut)).await }",
        "pactum::errors_into!(Refusal::Pactum);",
    ),
];

#[test]
fn the_page_quotes_the_project() {
    let sources =
        concat!(include_str!("../queries/src/lib.rs"), include_str!("../queries/orders/src/lib.rs"));
    crate::assert_quotes(include_str!("../../docs/rust/sqlx.md"), sources);
}

#[test]
#[ignore = "tests/full queries"]
fn the_project_passes_its_test_and_mistakes_do_not_compile() {
    let (examples, folder) = (Path::new(env!("CARGO_MANIFEST_DIR")), tempfile::tempdir().unwrap());
    let project = folder.path().join("examples/queries");
    std::fs::create_dir(folder.path().join("examples")).unwrap();
    assert!(
        Command::new("cp").arg("-R").args([&examples.join("queries"), &project]).status().unwrap().success()
    );
    let (manifest, sdk) = (project.join("Cargo.toml"), examples.join("../participant-sdk"));
    write(
        &manifest,
        read_to_string(&manifest).unwrap().replace("../../participant-sdk", sdk.to_str().unwrap()),
    )
    .unwrap();
    copy(examples.join("../Cargo.lock"), project.join("Cargo.lock")).unwrap();

    let server = PostgresServer::start_with(&[("fsync", "off")]).unwrap();
    let url = |name: &str, migration: &str| {
        let url = server.create_database(name).unwrap();
        server.psql(name, migration).unwrap();
        url
    };
    let variables = [
        ("ORDERS_URL", url("orders", include_str!("../queries/orders/migrations/1_orders.sql"))),
        ("STOCK_URL", url("stock", include_str!("../queries/stock/migrations/1_items.sql"))),
        ("DATABASE_URL", server.superuser_url()),
        ("CARGO_TARGET_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/queries").to_owned()),
    ];
    let cargo_test = || {
        let output = Command::new("cargo").arg("test").current_dir(&project).envs(variables.clone()).output();
        let output = output.unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };

    let (has_passed, said) = cargo_test();
    assert!(has_passed && said.contains(" 1 passed") && !said.contains("warning"), "{said}");
    let left = server.psql("postgres", "SELECT datname FROM pg_database").unwrap();
    assert!(!left.contains("_sqlx_test"), "{left}");

    for (file, mistake, cure) in MISTAKES {
        let right = read_to_string(project.join(file)).unwrap();
        write(project.join(file), format!("{right}{mistake}")).unwrap();
        let (has_passed, said) = cargo_test();
        assert!(!has_passed && said.contains(cure), "{said}");
        write(project.join(file), right).unwrap();
    }
}
