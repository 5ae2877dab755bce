//! Restores on a server as a provider gives it, and restores that stop half-way.

use std::process::Command;

use crate::support::{Ran, Run as _, Site, first, pactum};

const SHOP: &str = "SET ROLE dba;
CREATE TABLE items (id serial PRIMARY KEY, note text); INSERT INTO items (note) VALUES ('lamp'), ('\\.');
GRANT SELECT ON items TO web; SELECT lo_from_bytea(7, 'picture')";

/// `dba` gets the superuser's password, whose hash is cheap to check.
const ROLES: &str = "CREATE ROLE web; DO $$ BEGIN
EXECUTE format('CREATE ROLE dba LOGIN PASSWORD %L', (SELECT rolpassword FROM pg_authid WHERE rolname = user)); END $$";

const DUMP: &str = "backup dump --to=backup --log=@shop --database=shop=@shop";
const INTO_NEW: &str = "--from=backup --as=copy --log=@fresh --database=shop=@fresh";

/// The database `shop` has data, an outbox and the log. `fresh` and `other` are empty. Their owner is no superuser.
fn start(settings: &[(&str, &str)]) -> Site {
    let site = Site::start(settings);
    site.sql("postgres", ROLES);
    for name in ["shop", "fresh", "other"] {
        create(&site, name);
    }
    site.sql("shop", SHOP);
    expect(&site, "log migrate --log=@shop", 0, "");
    expect(&site, "outbox install --database=@shop", 0, "");
    site
}

fn create(site: &Site, name: &str) {
    site.server.create_database(name).unwrap();
    site.sql("postgres", &format!("ALTER DATABASE {name} OWNER TO dba"));
}

/// Runs a program with the words of this line, in which `@NAME` stands for the URL of a database.
fn run(site: &Site, program: Command, line: &str) -> Ran {
    let line = line.replace('@', &site.server.url("").replace("//postgres:", "//dba:"));
    site.at_home(program).args(line.split(' ')).run()
}

#[track_caller]
fn expect(site: &Site, line: &str, code: i32, words: &str) {
    let output = run(site, pactum(&[]), line).exits(code);
    assert!(output.text().contains(words), "{output:?}");
}

/// The script stands in for the program when that dumps or restores. It can call `real`.
fn wrap(site: &Site, program: &str, script: &str) {
    let real = site.server.bin().join(program).display().to_string();
    let text = format!(
        "#!/bin/sh\nreal() {{ '{real}' \"$@\"; }}\ncase \"$*\" in *--verbose*) {script};; *) real \"$@\";; esac\n"
    );
    site.home.write_with(0o755, program, text);
}

#[test]
fn what_belongs_to_the_provider_stops_no_restore() {
    let site = start(&[]);
    for database in ["shop", "fresh"] {
        site.sql(database, "CREATE EXTENSION pg_stat_statements; CREATE PUBLICATION sales");
        site.sql(database, "ALTER DEFAULT PRIVILEGES FOR ROLE dba GRANT ALL ON TABLES TO web");
    }
    site.sql(
        "shop",
        "ALTER DATABASE shop SET pactum.commit_order = 'none'; GRANT EXECUTE ON FUNCTION pg_switch_wal TO web;
         SET ROLE dba; GRANT SELECT ON pactum.decisions TO web;
         CREATE VIEW outcomes AS SELECT gid, decision FROM pactum.decisions GROUP BY gid",
    );
    expect(&site, DUMP, 0, "is complete");
    expect(&site, "backup verify --from=backup", 0, "with the log");
    expect(&site, &format!("backup restore {INTO_NEW} -- -cC"), 2, "--create");
    expect(&site, &format!("backup restore {INTO_NEW} -- --mistyped"), 1, "--mistyped");

    // As a proxy does with idle sessions.
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = user AND pid <> pg_backend_pid()";
    wrap(&site, "pg_restore", &format!("psql -Xc '{end}'; real \"$@\""));
    expect(&site, &format!("backup restore {INTO_NEW} --jobs=2"), 0, "must be owner of extension");
    let state = "TABLE outcomes; TABLE items; SELECT privilege_type, table_name FROM information_schema.table_privileges \
                 WHERE grantee = 'web' AND table_schema ~ '^pactum'";
    assert_eq!(site.sql("fresh", state), site.sql("shop", state));
    expect(&site, "log status --log=@fresh", 0, "");

    let url = site.server.url("other");
    let mut as_superuser = pactum(&["backup", "restore", "--log", &url]);
    as_superuser.arg(format!("--database=shop={url}"));
    run(&site, as_superuser, "--from=backup --as=copy").exits(0);
    let kept = "SELECT current_setting('pactum.commit_order'), has_function_privilege('web', 'pg_switch_wal()', 'EXECUTE')";
    assert_eq!(site.sql("other", kept), "none|t");
}

#[test]
fn nobody_takes_half_a_restore_for_a_whole_one() {
    let site = start(&[]);
    expect(&site, DUMP, 0, "");
    let restore = format!("backup restore {INTO_NEW}");
    let listen = "--listen=127.0.0.1:0 --admin-listen=127.0.0.1:0 --monitor-listen=127.0.0.1:0";
    let hook = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hook = hook.local_addr().unwrap();
    let users = [
        restore.clone(),
        format!("gateway --log=@fresh --database=shop=@other {listen}"),
        format!("gateway --log=@shop --database=shop=@fresh {listen}"),
        format!(
            "relay --destination=hook --database=@fresh --log=@shop --to=http://{hook} --monitor-listen=127.0.0.1:0"
        ),
        String::from("log migrate --log=@fresh"),
        String::from("backup dump --to=second --log=@shop --database=shop=@fresh"),
    ];
    for end in first(1, ["kill -9 $PPID", "exit 1", "kill -9 $$"]) {
        site.sql("postgres", "DROP DATABASE fresh (FORCE)");
        create(&site, "fresh");
        wrap(&site, "pg_restore", &format!("real --section=pre-data --section=data \"$@\"; {end}"));
        run(&site, pactum(&[]), &restore).fails();
        expect(&site, &format!("backup settle {INTO_NEW} --accept-missing"), 1, "decisions_pkey");
        for line in &users {
            run(&site, pactum(&[]), line).fails().says("is unfinished");
        }
    }
}

#[test]
fn a_restore_by_another_tool_is_compared_and_settled_once() {
    let site = start(&[]);
    site.sql("shop", "SET pactum.branch = 'old'; SELECT pactum_participant.publish('hook', 'sold', 'lamp')");
    expect(&site, DUMP, 0, "");
    run(&site, Command::new("pg_restore"), "--dbname=@fresh backup/shop.dump").exits(0);
    let settle = format!("backup settle {INTO_NEW}");

    site.sql("fresh", "DELETE FROM items WHERE id = 1; SELECT setval('items_id_seq', 1), lo_put(7, 7, 's')");
    site.sql("fresh", "REVOKE ALL ON items FROM web");
    expect(&site, &settle, 1, "differences: 4");
    site.sql(
        "fresh",
        "INSERT INTO items VALUES (1, 'lamp'); SELECT setval('items_id_seq', 2), lo_truncate(lo_open(7, 131072), 7)",
    );
    expect(&site, &settle, 1, "only owners and grants differ");
    expect(&site, &format!("{settle} --no-owner"), 0, "restored shop");
    assert_eq!(site.sql("fresh", "SELECT count(*), count(branch) FROM pactum_participant.outbox"), "1|0");
    expect(&site, &settle, 6, "settled already");

    expect(&site, &format!("backup prepare {}", INTO_NEW.replace("fresh", "other")), 0, "");
    expect(&site, "log migrate --log=@other", 1, "is unfinished");
}

#[test]
fn values_states_and_grants_are_compared_however_they_are_printed() {
    let site = start(&[]);
    site.sql("postgres", "DROP DATABASE fresh");
    site.sql("postgres", "CREATE DATABASE fresh OWNER dba TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'");
    site.sql("shop", r#"ALTER DATABASE shop SET timezone = 'Asia/Tokyo'; ALTER DATABASE shop SET bytea_output = escape;
        SET ROLE dba; CREATE TABLE sales (item int REFERENCES items); CREATE TABLE late ("a,(t" timestamptz) INHERITS (sales);
        ALTER TABLE sales ADD photo bytea, ADD tags jsonb; GRANT SELECT, INSERT ON sales TO web;
        INSERT INTO late VALUES (1, now(), 'a', '{"\u00e4\u00e4": 1, "abc": 2}'), (2, now(), 'b', NULL);
        CREATE MATERIALIZED VIEW luck AS SELECT random(); SELECT lo_from_bytea(8, repeat('ab', 30000)::bytea);
        CREATE TRIGGER same BEFORE UPDATE ON sales FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"#);
    expect(&site, DUMP, 0, "");
    run(&site, Command::new("pg_restore"), "--dbname=@fresh backup/shop.dump").exits(0);
    let settle = format!("backup settle {INTO_NEW}");
    site.sql("fresh", "UPDATE late SET item = 3 - item; SELECT lo_put(7, 0, 'm')");
    site.sql("fresh", "ALTER TABLE sales DISABLE TRIGGER ALL; REVOKE INSERT ON sales FROM web");
    expect(&site, &settle, 1, "differences: 5");
    site.sql("fresh", "UPDATE late SET item = 3 - item; SELECT lo_put(7, 0, 'p')");
    site.sql("fresh", "ALTER TABLE sales ENABLE TRIGGER ALL; GRANT ALL ON sales TO web");
    site.sql("fresh", "UPDATE items SET id = 1 WHERE id = 1");
    expect(&site, &settle, 0, "restored shop");
}

#[test]
fn only_restored_databases_are_settled_and_an_interrupted_run_is_repeated() {
    let site = start(&[]);
    site.sql("shop", "SET pactum.branch = 'old'; SELECT pactum_participant.publish('hook', 'sold', 'lamp')");
    expect(&site, DUMP, 0, "");
    expect(&site, &format!("backup restore {INTO_NEW} -- -x"), 1, "only owners and grants differ");
    let settle = format!("backup settle {INTO_NEW} --no-owner --accept-missing");
    site.sql("fresh", "UPDATE pactum_participant.outbox SET branch = 'new'");
    expect(&site, &settle, 1, "outbox in pactum_participant has other contents");
    site.sql("fresh", "UPDATE pactum_participant.outbox SET branch = 'old'");

    // The last step fails.
    site.sql("fresh", "CREATE DOMAIN pactum_unfinished_restore.obstacle int");
    expect(&site, &settle, 1, "cannot drop schema");
    site.sql("fresh", "DROP DOMAIN pactum_unfinished_restore.obstacle");
    expect(&site, &settle.replace("shop=@fresh", "shop=@shop"), 6, "is an original");
    expect(&site, &settle.replace("shop=@fresh", "shop=@other"), 6, "may be in use");
    assert_eq!(site.sql("shop", "SELECT branch FROM pactum_participant.outbox"), "old");
    expect(&site, &settle, 0, "restored shop");
}

#[test]
fn a_line_break_in_a_name_is_no_message() {
    let site = start(&[]);
    site.sql("shop", "ALTER SEQUENCE items_id_seq RENAME TO \"first\nsecond\"");
    expect(&site, DUMP, 0, "");
    run(&site, pactum(&[]), &format!("backup restore {INTO_NEW}")).exits(0).omits("shop: second");
}

#[test]
fn no_worker_outlives_a_restore() {
    let site = start(&[]);
    expect(&site, DUMP, 0, "");
    run(&site, Command::new("mkfifo"), "worker").exits(0);
    for (signal, database) in [("TERM", "fresh"), ("KILL", "other")] {
        wrap(&site, "pg_restore", &format!("(kill -s {signal} $PPID; sleep 30; echo alive) >worker & wait"));
        let pipe = site.home.path().join("worker");
        let said = std::thread::spawn(|| std::fs::read_to_string(pipe).unwrap());
        let restore = format!("backup restore {}", INTO_NEW.replace("fresh", database));
        run(&site, pactum(&[]), &restore).fails();
        assert_eq!(said.join().unwrap(), "");
    }
}

#[test]
fn an_option_that_leaves_rows_out_needs_consent() {
    let site = start(&[]);
    site.sql("shop", "SET ROLE dba; CREATE SCHEMA old; CREATE TABLE old.sales ()");
    expect(&site, DUMP, 0, "");
    let apart = INTO_NEW.replace("--log=@fresh", "--log=@other");
    let restore = format!("backup restore {apart} -- --exclude-schema=old");
    expect(&site, &restore, 1, "TABLE sales in old is missing");
    expect(&site, &format!("backup settle {apart} --accept-missing"), 0, "restored shop");
    assert_eq!(site.sql("fresh", "SELECT to_regnamespace('pactum')"), "");
    expect(&site, "log status --log=@other", 0, "");
}

#[test]
fn a_replacement_is_refused_beside_a_separate_old_log() {
    let site = start(&[]);
    expect(&site, "backup dump --to=backup --log=@shop --database=shop=@other", 0, "");
    site.sql("postgres", "DROP DATABASE other (FORCE)");
    let restore = format!("backup restore {}", INTO_NEW.replace("copy", "replacement"));
    expect(&site, &restore, 6, "the original log in shop");
    site.sql("shop", "DROP SCHEMA pactum CASCADE");
    expect(&site, &restore, 0, "");
}

#[test]
fn a_dump_notices_a_wrong_database_and_a_missing_one() {
    let site = start(&[]);
    site.sql("fresh", SHOP);
    let xid =
        site.sql("other", "SET ROLE dba; CREATE TABLE items AS SELECT 1 AS id; SELECT pg_current_xact_id()");
    let commit = format!(
        "INSERT INTO pactum.decisions (gid, incarnation, number, decision, branches)
         SELECT id, id, 1, 'commit', json_build_array(json_build_object(
             'branch', '6a7e3a5134eaf0d9', 'resource', 'stock', 'instance', id, 'marker', false,
             'execution', '{xid}', 'anchor', system_identifier || '/00000001/0/1'))
         FROM pg_control_system(), CAST('01a2c91c-0503-7768-84de-98580628cb13' AS uuid) id"
    );
    site.sql("shop", &commit);
    expect(&site, &format!("{DUMP} --database=stock=@fresh"), 6, "ran in the database other");
    expect(&site, DUMP, 6, "without stock");
    expect(&site, &format!("{DUMP} --except=stock"), 0, "is partial");
    expect(&site, "backup verify --from=backup", 0, "is partial");
    let elsewhere = DUMP.replace("--to=backup", "--to=second");
    expect(&site, &format!("{elsewhere} --require-all --database=stock=@other"), 0, "is complete");
}

#[test]
fn a_table_that_is_always_truncated_can_be_dumped_without_rows() {
    let site = start(&[]);
    let script = "psql -Xc 'TRUNCATE items RESTART IDENTITY'; echo pg_dump: warning: odd >&2; real \"$@\"";
    wrap(&site, "pg_dump", script);
    expect(&site, &format!("{DUMP} --without-rows=pactum.decisions"), 2, "pactum.decisions");
    expect(&site, &format!("{DUMP} --without-rows=public.items"), 0, "shop: pg_dump: warning: odd");
}

#[test]
fn a_dump_that_waits_for_a_lock_names_the_holder() {
    use std::io::{BufRead as _, BufReader};

    let site = start(&[]);
    site.sql("shop", "BEGIN; LOCK items; PREPARE TRANSACTION 'migration'");
    let mut dump = pactum(&[]);
    dump.args(DUMP.replace("@shop", &site.server.url("shop")).split(' '));
    dump.env("PATH", site.server.bin()).current_dir(&site.home).stderr(std::process::Stdio::piped());
    let mut dump = dump.spawn().unwrap();
    let is_named = BufReader::new(dump.stderr.as_mut().unwrap())
        .lines()
        .take(60)
        .any(|line| line.unwrap().contains("public.items, behind a prepared transaction"));
    site.sql("shop", "ROLLBACK PREPARED 'migration'");
    Ran::wait_for(dump).exits(0);
    assert!(is_named);
}

#[test]
fn a_restore_point_fails_unless_it_is_archived() {
    let site = start(&[("wal_level", "replica"), ("archive_mode", "on"), ("archive_command", "false")]);
    site.sql("shop", "GRANT EXECUTE ON FUNCTION pg_create_restore_point, pg_switch_wal TO dba");
    let point = "backup point monday --archive-timeout=3s --log=@shop --database=shop=@shop";
    expect(&site, point, 1, "has not archived");
}
