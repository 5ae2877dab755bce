//! Pactum's tables in a database that has a subscriber. The tests do exactly what the messages say.

mod shop;

use std::process::Stdio;

use pactum::{Lease, PostgresResource, journal};
use pactum_test_kit::Psql as _;
use rustix::process::Signal;
use sqlx::PgPool;

use self::shop::Shop;
use crate::support::page::blocks;
use crate::support::{Folder, Ran, Run as _, first_line, pactum, path_with, read, run, send, step};

const MESSAGE: &str = "SELECT pactum_participant.publish('hook', 'sold', 'lamp', 'key', '{\"a\": \"b\"}')";

const REQUEST: &str = "SELECT pactum_participant.claim_key('ada', 'one', 'buy'); \
                       SELECT pactum_participant.store_result('ada', 'one', 'bought')";

fn command(arguments: &[&str]) -> Result<(), String> {
    let output = run(arguments);
    if output.status.success() { Ok(()) } else { Err(output.stderr) }
}

/// Starts a gateway that has its log in the database, and ends it when it is ready.
fn gateway(url: &str) -> Result<(), String> {
    // Without `-o json`, since the tests follow the lines of the error message.
    let mut command = pactum(&["gateway", "--log", url, "--database", &format!("shop={url}")]);
    for option in ["--listen", "--monitor-listen", "--admin-listen"] {
        command.args([option, "127.0.0.1:0"]);
    }

    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let is_ready = first_line(&mut child).is_some();
    send(&child, Signal::TERM);
    let output = Ran::wait_for(child);
    if is_ready { Ok(()) } else { Err(output.stderr) }
}

fn in_rust<E: ToString>(url: &str, install: impl AsyncFn(&PgPool) -> Result<(), E>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let installed = runtime.block_on(async move { install(&PgPool::connect(url).await.unwrap()).await });
    installed.map_err(|error| error.to_string())
}

fn drop_a_message_and_forget_it(shop: &Shop) {
    let id = shop.sql(MESSAGE);
    shop.sql("UPDATE pactum_participant.outbox SET retry_at = 'infinity'");
    command(&["outbox", "drop", &id, "--reason", "a test", "--yes", "--database", &shop.url]).unwrap();
    shop.sql("UPDATE pactum_participant.outbox_dropped SET body = ''");
    assert_eq!(shop.sql("DELETE FROM pactum_participant.outbox_dropped RETURNING id"), id);
}

#[test]
fn no_table_or_column_is_created_before_the_subscriber_has_it() {
    let shop = Shop::new();
    shop.publish("ALL TABLES");
    shop.stops_and_goes_on(|| gateway(&shop.url));
    shop.stops_and_goes_on(|| in_rust(&shop.url, PostgresResource::install));
    shop.stops_and_goes_on(|| in_rust(&shop.url, Lease::install));
    shop.stops_and_goes_on(|| in_rust(&shop.url, journal::install));
    shop.stops_and_goes_on(|| command(&["outbox", "install", "--database", &shop.url]));
    shop.refresh();

    // This is what a migration of Django or any other tool runs. It only adds columns.
    let migration = run(&["outbox", "install", "--keys", "--print"]).stdout;
    assert!(!migration.contains(['%', '?']));
    shop.stops_and_goes_on(|| {
        shop.server.psql("shop", &migration).map(drop).map_err(|error| error.to_string())
    });

    shop.sql(REQUEST);
    drop_a_message_and_forget_it(&shop);
    gateway(&shop.url).unwrap();
    shop.assert_replicated();
}

#[test]
fn only_publications_that_get_something_new_count_and_no_superuser_is_needed() {
    let shop = Shop::new();
    shop.sql("CREATE ROLE service LOGIN PASSWORD 'secret'; GRANT CREATE ON DATABASE shop TO service");
    let url = format!("postgres://service:secret@127.0.0.1:{}/shop", shop.server.port());
    shop.publish("TABLE orders");
    command(&["outbox", "install", "--database", &url]).unwrap();
    command(&["log", "migrate", "--log", &url]).unwrap();

    shop.sql("COMMENT ON SCHEMA pactum_participant IS 'Ada''s'");
    shop.sql("CREATE PUBLICATION handled FOR TABLE pactum_participant.inbox");
    let keys = || command(&["outbox", "install", "--keys", "--database", &url]);
    shop.sql(&format!("SET ROLE service; {}", step(&keys().unwrap_err(), "2. State")));
    keys().unwrap();
    assert_eq!(
        shop.sql("SELECT obj_description('pactum_participant'::regnamespace)"),
        "Ada's replicated/inbox/6"
    );

    if shop.sql("SELECT current_setting('server_version_num')::int >= 150000") == "t" {
        shop.sql("DROP SCHEMA pactum CASCADE; CREATE SCHEMA pactum AUTHORIZATION service");
        shop.sql("ALTER PUBLICATION sales ADD TABLES IN SCHEMA pactum");
        in_rust(&url, journal::install).unwrap();
        shop.stops_and_goes_on(|| command(&["log", "migrate", "--log", &url]));
    }
}

#[test]
fn an_existing_installation_starts_is_mended_and_grows_to_three_servers() {
    let shop = Shop::new();
    let install = || command(&["outbox", "install", "--keys", "--database", &shop.url]);
    install().unwrap();
    gateway(&shop.url).unwrap();
    // As older versions have left them.
    shop.sql(
        "ALTER TABLE pactum_participant.outbox_dropped REPLICA IDENTITY DEFAULT; DROP TABLE pactum.addresses",
    );
    shop.shell(&format!("pg_dump --schema-only --schema 'pactum*' '{}' | psql -X \"$SUBSCRIBER\"", shop.url));
    shop.publish("ALL TABLES");

    shop.sql("BEGIN; SELECT FROM pactum_participant.outbox_dropped; PREPARE TRANSACTION 'a backup'");
    install().unwrap();
    shop.sql("ROLLBACK PREPARED 'a backup'");
    install().unwrap();
    drop_a_message_and_forget_it(&shop);

    gateway(&shop.url).unwrap();
    assert_eq!(shop.sql("SELECT to_regclass('pactum.addresses')"), "");
    shop.stops_and_goes_on(|| command(&["log", "migrate", "--log", &shop.url]));

    let [second, third] = ["second", "third"].map(|name| shop.server.create_database(name).unwrap());
    shop.stops_and_goes_on(|| {
        command(&["log", "found", "--log", &shop.url, "--log", &second, "--log", &third])
    });
    shop.refresh();
}

#[test]
fn a_log_that_is_moved_restored_or_on_several_servers_waits_for_the_subscriber() {
    let shop = Shop::new();
    let folder = Folder::new();
    let remove_the_log = || {
        shop.sql("DROP SCHEMA pactum CASCADE");
        shop.at_subscriber("DROP SCHEMA pactum CASCADE");
    };
    shop.publish("ALL TABLES");

    let [second, third] = ["second", "third"].map(|name| shop.server.create_database(name).unwrap());
    shop.stops_and_goes_on(|| {
        command(&["log", "migrate", "--log", &second, "--log", &shop.url, "--log", &third])
    });
    shop.refresh();
    shop.assert_replicated();
    remove_the_log();

    let file = folder.log();
    command(&["log", "migrate", "--log", &file]).unwrap();
    shop.stops_and_goes_on(|| command(&["log", "move", "--log", &file, "--to", &shop.url]));

    let dump = folder.file("Ada's dump");
    let backup = |arguments: &[&str], stock: &str| {
        let mut backup = pactum(&["backup"]);
        backup.args(arguments).args(["--log", &shop.url, "--database", &format!("stock={stock}")]);
        backup.env("PATH", path_with(&[shop.server.bin()])).run()
    };
    let [stock, copy] = ["stock", "stock_copy"].map(|name| shop.server.create_database(name).unwrap());
    shop.server.sql("stock", "CREATE TABLE items (name text PRIMARY KEY)");
    shop.server.sql("stock_copy", "CREATE PUBLICATION shelves FOR ALL TABLES");
    backup(&["dump", "--to", &dump], &stock).exits(0);
    shop.orders_arrive();
    remove_the_log();
    let refused = backup(&["restore", "--from", &dump, "--as", "copy"], &copy).exits(6);
    shop.shell(&step(&refused.stderr, "(by shelves)"));
    shop.shell(&step(&refused.stderr, "(by sales)"));
    backup(&["restore", "--from", &dump, "--as", "copy", "--subscribers-ready"], &copy).exits(0);
    shop.refresh();
    shop.assert_replicated();
}

#[test]
fn a_subscriber_with_a_log_of_its_own_keeps_it_as_the_manual_says() {
    let shop = Shop::new();
    gateway(&shop.server.url("reports")).unwrap();
    let own = "TABLE pactum.log_state; TABLE pactum.incarnations";
    let before = shop.at_subscriber(own);
    shop.publish("ALL TABLES");
    let message = gateway(&shop.url).unwrap_err();
    let collision = shop.server.psql("reports", &step(&message, "1. Run")).unwrap_err();
    assert!(collision.to_string().contains("already exists"), "{collision}");

    shop.at_subscriber(&blocks(&read("docs/databases/replication.md"), "sql"));
    shop.sql(&step(&message, "2. State"));
    command(&["log", "migrate", "--log", &shop.url]).unwrap();
    shop.refresh();
    gateway(&shop.url).unwrap();
    shop.orders_arrive();
    assert_eq!(shop.at_subscriber(own), before);
}
