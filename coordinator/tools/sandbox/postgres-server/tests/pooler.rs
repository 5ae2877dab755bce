//! PgBouncer in front of a throw-away server, on the real binaries of this machine.

use std::process::Command;

use pactum_postgres_server::{PgBouncer, PoolMode, PostgresServer};

#[test]
fn a_setting_stays_behind_for_the_next_client_in_transaction_mode_only() {
    let server = PostgresServer::start().unwrap();
    for (mode, left) in [(PoolMode::Session, ""), (PoolMode::Transaction, "here")] {
        let pooler = PgBouncer::start(&server, mode, &[("default_pool_size", "1")]).unwrap();
        let psql = |sql: &str| {
            let mut command = Command::new(server.bin().join("psql"));
            let output =
                command.args(["-X", "-A", "-t", "-c", sql, &pooler.url("postgres")]).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        psql("set pactum.mark = 'here'");
        assert_eq!(psql("select current_setting('pactum.mark', true)"), left, "{mode:?}");
    }
}
