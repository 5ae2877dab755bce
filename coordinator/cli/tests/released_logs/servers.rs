//! Brings back the log on three servers and the bank of the second released version.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use super::second::sample;
use crate::support::Run as _;

const LOGS: [&str; 3] = ["log-a", "log-b", "log-c"];

/// The branch that is prepared in the data folder of the bank.
const PREPARE: &str = "BEGIN; UPDATE accounts SET balance = balance + 7 WHERE id = 99; PREPARE TRANSACTION \
    'pactum:031a10001c38:01a2aadad91b73bb80959dab4f494916:01a2aadb76b3708686ee7d0f99b3816f:7c38c3f9926c9a7d'";

/// Its evidence in the log, and a query for that of the branch which was prepared again.
const OLD_EVIDENCE: &str = r#""773","anchor":"7723049517802463866/00000001/0/65EF18""#;
const NEW_EVIDENCE: &str = r#"SELECT format('"%s","anchor":"%s/00000001/%s"',
    transaction, system_identifier, pg_current_wal_flush_lsn()) FROM pg_prepared_xacts, pg_control_system()"#;

/// A server's identity as that version stored it. These two must not follow changes of the coordinator.
const IDENTITY: &str =
    "SELECT concat_ws('/', system_identifier, timeline, objects, switches) FROM pactum.log_state";
const SET_IDENTITY: &str = "UPDATE pactum.log_state SET \
    system_identifier = (SELECT system_identifier FROM pg_control_system()), \
    objects = concat_ws('/', (SELECT oid FROM pg_database WHERE datname = 'pactum'), \
    'pactum.log_state'::regclass::oid, 'pactum.incarnations'::regclass::oid, 'pactum.decisions'::regclass::oid)";

pub(super) struct Servers {
    logs: [PostgresServer; 3],
    pub(super) bank: PostgresServer,
}

impl Servers {
    /// Restores the dumps as if they had been written on these servers, which would otherwise lose their votes.
    pub(super) fn from_dumps() -> Self {
        let bank = restored(&[("a", "bank-a"), ("b", "bank-b")]);
        let logs = LOGS.map(|name| restored(&[("pactum", name)]));
        let on_each = |sql: &str| logs.each_ref().map(|log| log.sql("pactum", sql));

        let before = on_each(IDENTITY);
        on_each(SET_IDENTITY);
        for (old, new) in before.iter().zip(on_each(IDENTITY)) {
            on_each(&format!(
                "UPDATE pactum.incarnations SET voters = array_replace(voters, '{old}', '{new}')"
            ));
        }
        bank.sql("b", PREPARE);
        let evidence = bank.sql("b", NEW_EVIDENCE);
        on_each(&format!(
            "UPDATE pactum.decisions SET branches = replace(branches, '{OLD_EVIDENCE}', '{evidence}')"
        ));
        Self { logs, bank }
    }

    /// The value for `--log`.
    pub(super) fn log(&self) -> String {
        self.logs.each_ref().map(|log| log.url("pactum")).join(" ")
    }

    /// PostgreSQL opens only data folders of its own major version and platform.
    pub(super) fn can_open_data_folders(&self) -> bool {
        cfg!(all(target_os = "linux", target_arch = "x86_64"))
            && self.bank.sql("postgres", "SHOW server_version_num").starts_with("15")
    }

    pub(super) fn switch_to_data_folders(&self) {
        for (server, folder) in self.logs.iter().zip(LOGS).chain([(&self.bank, "bank")]) {
            replace_data(server, folder);
        }
    }
}

/// A new server with these databases, each from its dump.
fn restored(dumps: &[(&str, &str)]) -> PostgresServer {
    let server = postgres::own(&[]);
    for (database, dump) in dumps {
        server.create_database(database).unwrap();
        server.run_script(database, &sample(&format!("majority-dumps/{dump}.sql"))).unwrap();
    }
    server
}

/// Restarts the server with a folder of the archive. It keeps its settings and its password.
fn replace_data(server: &PostgresServer, folder: &str) {
    let sql = |sql: &str| server.sql("postgres", sql);
    let data = PathBuf::from(sql("SHOW data_directory"));
    let password = sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'postgres'");
    server.stop().unwrap();
    let old = data.with_extension("old");
    fs::rename(&data, &old).unwrap();

    let succeed = |command: &mut Command| command.run().exits(0);
    let parent = data.parent().unwrap();
    succeed(Command::new("tar").arg("-xJf").arg(sample("majority.tar.xz")).arg(folder).current_dir(parent));
    fs::rename(parent.join(folder), &data).unwrap();
    let owner = fs::metadata(&old).unwrap().uid();
    succeed(Command::new("chown").args(["-R", &owner.to_string()]).arg(&data));
    let keep = |file| fs::rename(old.join(file), data.join(file)).unwrap();
    keep("postgresql.conf");
    server.restart().unwrap();

    // The archive's superuser has no password.
    sql(&format!("ALTER ROLE postgres PASSWORD '{password}'"));
    keep("pg_hba.conf");
    sql("SELECT pg_reload_conf()");
}
