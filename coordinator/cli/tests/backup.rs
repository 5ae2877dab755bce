//! Dumps beside migrations, and the sessions of a backup. `tests/runbooks/test_backup.py` has backups under load.

use std::path::Path;
use std::process::Command;

use pactum_postgres_server::{PgBouncer, PoolMode};

use crate::certificates::{certificates, serve_tls};
use crate::support::{Ran, Run as _, Site, first, pactum, run};

const SHOP: &str = "
CREATE SCHEMA a; CREATE SCHEMA b;
CREATE TYPE state AS ENUM ('new', 'sold'); CREATE TYPE size AS (width int);
CREATE TABLE items (id serial PRIMARY KEY, price int, cost int, state state, size size, note text, counter regclass);
INSERT INTO items VALUES (DEFAULT, 10, 7, 'new', ROW(1), '€', 'items_id_seq');
CREATE TABLE a.sales AS SELECT 1 AS id; CREATE TABLE b.sales AS SELECT 2 AS id;
CREATE TABLE days (id int) PARTITION BY LIST (id); CREATE TABLE monday PARTITION OF days FOR VALUES IN (1);
CREATE VIEW prices AS SELECT 1 AS id; CREATE MATERIALIZED VIEW notes AS SELECT note FROM items";

const SWAP_SCHEMAS: &str =
    "ALTER SCHEMA a RENAME TO c; ALTER SCHEMA b RENAME TO a; ALTER SCHEMA c RENAME TO b";

const REPEATED: &str = "beginning again";

/// Lines for the scripts that stand in for `pg_dump`.
const DUMP: &str = r#""$BIN/pg_dump" "$@""#;
const MIGRATE: &str = r#""$BIN/psql" -Xq -v ON_ERROR_STOP=1 -f migration.sql"#;

/// Starts a server with a log and the database `shop`.
fn start() -> Site {
    let site = Site::start(&[]);
    run(&["log", "migrate", "--log", &site.server.superuser_url()]).exits(0);
    site.server.create_database("shop").unwrap();
    site.sql("shop", SHOP);
    site
}

/// Runs `backup dump`, which must succeed. The script stands in for the first `pg_dump` of `shop`.
fn dump(site: &Site, url: &str, script: &str) -> Ran {
    for folder in ["backup", "once"] {
        std::fs::remove_dir_all(site.home.file(folder)).ok();
    }
    let text = format!("#!/bin/sh -e\n[ $PGDATABASE = shop ] && mkdir once || exec {DUMP}\n{script}\n");
    site.home.write_with(0o755, "pg_dump", text);

    let mut dump =
        site.at_home(pactum(&["backup", "dump", "--to=backup", "--log", &site.server.superuser_url()]));
    dump.arg(format!("--database=shop={url}")).env("BIN", site.server.bin()).run().exits(0)
}

/// The dump must then have the database as it is after the migration.
fn assert_repeated(site: &Site, migration: &str, script: &str) {
    assert!(is_repeated(site, migration, script), "{migration}");
    assert_eq!(dumped(site), current(site), "{migration}");
}

/// The dump must then have the database as it was before the migration.
fn assert_not_repeated(site: &Site, migration: &str, script: &str) {
    let before = current(site);
    assert!(!is_repeated(site, migration, script), "{migration}");
    assert_eq!(dumped(site), before, "{migration}");
}

fn is_repeated(site: &Site, migration: &str, script: &str) -> bool {
    site.home.write("migration.sql", migration);
    dump(site, &site.server.url("shop"), script).stderr.contains(REPEATED)
}

fn current(site: &Site) -> Vec<String> {
    statements(site.program("pg_dump").arg(site.server.url("shop")))
}

fn dumped(site: &Site) -> Vec<String> {
    statements(site.program("pg_restore").args(["--file=-", "backup/shop.dump"]))
}

/// The SQL that a program prints, without comments, and without the commands for `psql`, which have a random key.
fn statements(program: &mut Command) -> Vec<String> {
    let sql = program.run().exits(0).stdout;
    sql.lines().filter(|line| !line.is_empty() && !line.starts_with(['-', '\\'])).map(str::to_owned).collect()
}

#[test]
fn a_migration_after_the_snapshot_repeats_the_dump() {
    let site = start();
    let migrations = [
        "ALTER TABLE a.sales RENAME TO old; CREATE TABLE a.sales AS TABLE a.old",
        "ALTER TABLE items ADD new int8; UPDATE items SET new = price; ALTER TABLE items DROP price; \
         ALTER TABLE items RENAME new TO price",
        "ALTER TABLE items RENAME price TO x; ALTER TABLE items RENAME cost TO price; ALTER TABLE items RENAME x TO cost",
        "ALTER TABLE days DETACH PARTITION monday",
        "ALTER SEQUENCE items_id_seq RESTART",
        "CREATE OR REPLACE VIEW prices AS SELECT 2 AS id",
        "DROP TABLE a.old",
    ];
    for migration in first(2, migrations) {
        assert_repeated(&site, migration, &format!("{MIGRATE}; {DUMP}"));
    }
    // The names are the old ones again before the command hears of the first table.
    assert_repeated(&site, SWAP_SCHEMAS, &format!("{MIGRATE}; {DUMP} 2>/dev/null; {MIGRATE}"));
}

#[test]
fn amid_the_rows_only_what_no_lock_keeps_out_repeats_the_dump() {
    let site = start();
    // The command reads no messages during its first comparison. So that has ended when more than a pipe holds was written.
    let script = format!("{DUMP}; head -c 2000000 /dev/zero >&2; {MIGRATE}");
    let migrations = [
        SWAP_SCHEMAS,
        "ALTER TYPE state RENAME VALUE 'new' TO 'fresh'",
        "ALTER TYPE size ADD ATTRIBUTE height int",
        "ALTER SEQUENCE items_id_seq RENAME TO numbers",
    ];
    for migration in first(2, migrations) {
        assert_repeated(&site, migration, &script);
    }
    let harmless = "TRUNCATE items; ALTER TABLE items DROP price; DROP TABLE a.sales; \
        SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'shop' AND pid <> pg_backend_pid()";
    assert_not_repeated(&site, harmless, &script);
}

#[tokio::test]
async fn daily_work_does_not_repeat_the_dump() {
    use sqlx::{Connection as _, Executor as _};

    let site = start();
    let mut other = sqlx::PgConnection::connect(&site.server.url("shop")).await.unwrap();
    let earlier = "SET application_name = other; ANALYZE items; SELECT lo_from_bytea(7, 'a'); \
        CREATE TYPE pg_temp.kind AS ENUM ('a'); CREATE TEMP TABLE basket (id serial PRIMARY KEY, note text CHECK (note > '')); \
        CREATE TEMP VIEW baskets AS TABLE basket";
    other.execute(earlier).await.unwrap();
    let work = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'other'; \
        UPDATE items SET price = 11; VACUUM (FREEZE, ANALYZE); REINDEX TABLE items; REFRESH MATERIALIZED VIEW notes; \
        SELECT lo_put(7, 0, 'b'); CREATE TEMP TABLE more (); CREATE TABLE later (); CREATE INDEX ON a.sales (id); \
        CREATE TABLE tuesday PARTITION OF days FOR VALUES IN (2); ALTER TYPE state ADD VALUE 'lost'";
    assert_not_repeated(&site, work, &format!("{MIGRATE}; {DUMP}"));
}

#[test]
fn pg_dump_gets_the_protection_of_the_url() {
    let site = start();
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, other] = folders.each_ref().map(|folder| certificates(folder.path(), 2100));
    serve_tls(&site.server, Path::new(&own[1]), Path::new(&own[2]));
    let as_text = std::fs::read_to_string(&own[0]).unwrap().replace('\n', "%0A").replace(' ', "%20");
    let cases = [
        (format!("sslmode=require&sslrootcert={as_text}"), "verify-full"),
        (String::from("ssl=true"), "require"),
        (String::from("sslmode=disable&requiressl=1"), "require"),
        (String::from("sslnegotiation=direct"), "require"),
        (format!("ssl=true&ssl-ca={}", own[0]), "verify-full"),
        (format!("sslrootcert={}", other[0]), "prefer"),
    ];
    for (parameters, mode) in first(2, cases) {
        let ask = "SELECT '$PGSSLMODE', ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        let script = format!(r#""$BIN/psql" -XAtc "{ask}" > seen; {DUMP}"#);
        dump(&site, &format!("{}?{parameters}", site.server.url("shop")), &script);
        assert_eq!(site.home.read("seen"), format!("{mode}|t\n"), "{parameters}");
    }
}

#[test]
fn the_settings_of_a_database_end_no_session_of_a_dump() {
    let site = start();
    let presets = "SELECT format('ALTER DATABASE shop SET %s = 2000;', name) FROM pg_settings \
        WHERE name ~ '^(statement|lock|idle.*session|transaction)_timeout'";
    site.sql("postgres", &site.sql("postgres", presets));
    site.sql("postgres", "ALTER DATABASE shop SET client_encoding = LATIN1");
    let script = format!(r#""$BIN/psql" -Xc "SELECT pg_sleep(2.2)"; {DUMP}"#);
    dump(&site, &site.server.url("shop"), &script);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs PgBouncer: tests/run all")]
fn a_pooler_in_session_mode_gets_no_options_that_it_refuses() {
    let site = start();
    site.sql("postgres", "ALTER DATABASE shop SET statement_timeout = '1min'");
    let pooler = PgBouncer::start(&site.server, PoolMode::Session, &[]).unwrap();
    dump(&site, &pooler.url("shop"), DUMP);
}
