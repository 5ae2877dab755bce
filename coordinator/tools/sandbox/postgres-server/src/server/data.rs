//! The data directory of a new PostgreSQL server.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use super::{PostgresServer, SUPERUSER};
use crate::daemon::{command, random_bytes, run};
use crate::error::ServerError;
use crate::template::{Origin, copy_or_make, has_templates};

/// What makes servers cheaper for tests in memory. The caller's settings win over these.
///
/// Autovacuum would start a process every minute for each database, also for those of tests that have ended. Most
/// sessions would load the language of Pactum's functions by themselves.
const THRIFTY: &str = "autovacuum_naptime = '1d'\nshared_preload_libraries = 'plpgsql'\n";

impl PostgresServer {
    /// Makes the data of an empty server, with a system identifier of its own.
    pub(super) fn initialise(&self) -> Result<Origin, ServerError> {
        let program = self.bin.join("postgres");
        let options = self.initdb_options();
        let origin = copy_or_make(&program, &options, &self.data, &self.password, || self.initdb(&options))?;
        if matches!(origin, Origin::Copied { .. }) {
            self.renew_system_identifier()?;
        }
        Ok(origin)
    }

    /// Each copy of a template, each backup and each promotion writes whole segments of the write-ahead log. So tests in
    /// memory get the smallest ones. Other servers may be measured, and keep the usual 16 MB.
    fn initdb_options(&self) -> Vec<String> {
        if self.is_thrifty() { vec!["--wal-segsize=1".to_owned()] } else { Vec::new() }
    }

    fn is_thrifty(&self) -> bool {
        has_templates() && self.is_in_memory()
    }

    fn is_in_memory(&self) -> bool {
        self.data.starts_with("/dev/shm")
    }

    /// `initdb`, with the password handed over in a file that only the server's user may read.
    fn initdb(&self, options: &[String]) -> Result<(), ServerError> {
        let password_file = self.lock().daemon.write("password", &scram_secret(&self.password)?)?;
        let mut command = self.on_data("initdb");
        command
            .args(["--auth=scram-sha-256", "--encoding=UTF8", "--locale=C", "--no-instructions", "--no-sync"])
            .args(["--username", SUPERUSER])
            .args(options)
            .arg("--pwfile")
            .arg(&password_file)
            // Spares it the search for this machine's time zone.
            .env("TZ", "UTC");
        run("initdb", &mut command)?;
        fs::remove_file(&password_file).map_err(ServerError::io("cannot remove the password file"))?;
        let thrifty = if self.is_thrifty() { THRIFTY } else { "" };
        let configuration = OpenOptions::new().append(true).open(self.data.join("postgresql.conf"));
        configuration
            .and_then(|mut file| writeln!(file, "\n{thrifty}include = 'pactum.conf'"))
            .map_err(ServerError::io("cannot write postgresql.conf"))
    }

    /// Pactum takes servers with one system identifier for the same server. No program of PostgreSQL changes it, but it
    /// is the first field of the control file. `pg_resetwal` then repairs that file's checksum, and starts a write-ahead
    /// log with the new identifier. That loses nothing, because the template was shut down in good order.
    fn renew_system_identifier(&self) -> Result<(), ServerError> {
        // Positive also as a `bigint`, like those of `initdb`.
        let identifier = u64::from_ne_bytes(random_bytes()?) >> 2 | 1 << 62;
        let control = OpenOptions::new().write(true).open(self.data.join("global/pg_control"));
        control
            .and_then(|mut file| file.write_all(&identifier.to_ne_bytes()))
            .map_err(ServerError::io("cannot write pg_control"))?;
        run("pg_resetwal", self.on_data("pg_resetwal").arg("--force")).map(drop)
    }

    /// The cheapest way to create a database, as an option of `CREATE DATABASE`. To copy the files takes half the
    /// processor time, but forces each of them to disk, so it pays only in memory. Before version 15 there is no choice.
    pub(super) fn creation_strategy(&self) -> &'static str {
        let version = fs::read_to_string(self.data.join("PG_VERSION")).unwrap_or_default();
        let has_choice = version.trim().parse::<u32>().is_ok_and(|version| version >= 15);
        if has_choice && self.is_in_memory() { "strategy file_copy" } else { "" }
    }

    /// A program that works on the data directory, as the server's user.
    fn on_data(&self, program: &str) -> Command {
        let mut command = command(&self.bin.join(program));
        command.arg("--pgdata").arg(&self.data);
        if let Some(account) = &self.account {
            account.apply(&mut command);
        }
        command
    }
}

/// The password as PostgreSQL stores it (RFC 5803), with one iteration instead of 4096, which each client would compute
/// for each connection. Iterations protect passwords that can be guessed, and ours have 128 random bits.
fn scram_secret(password: &str) -> Result<String, ServerError> {
    let hmac = |key: &[u8], text: &[u8]| {
        let hmac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        hmac.chain_update(text).finalize().into_bytes()
    };
    let salt: [u8; 16] = random_bytes()?;
    let salted = hmac(password.as_bytes(), &[&salt[..], &1_u32.to_be_bytes()].concat());
    let stored_key = BASE64_STANDARD.encode(Sha256::digest(hmac(&salted, b"Client Key")));
    let server_key = BASE64_STANDARD.encode(hmac(&salted, b"Server Key"));
    Ok(format!("SCRAM-SHA-256$1:{}${stored_key}:{server_key}", BASE64_STANDARD.encode(salt)))
}
