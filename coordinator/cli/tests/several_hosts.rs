//! The commands that connect to a database find its primary among several hosts.

use crate::support::{assert_exit, run, stderr, stdout};
use pactum_postgres_server::PostgresServer;

#[test]
fn commands_pass_over_a_standby_and_do_not_warn_of_the_parameter() {
    let primary = PostgresServer::start().unwrap();
    let standby = primary.standby("standby").unwrap();
    let hosts = format!("@127.0.0.1:{},127.0.0.1:", standby.port());
    let url = primary.url("postgres").replace("@127.0.0.1:", &hosts) + "?target_session_attrs=read-write";
    for command in
        [["log", "migrate", "--log"], ["outbox", "install", "--database"], ["branch", "list", "--database"]]
    {
        let output = run(&[&command[..], &[url.as_str()][..]].concat());
        assert_exit(&output, 0);
        assert!(!stderr(&output).contains("target_session_attrs"), "{}", stderr(&output));
    }
    let report = stdout(&run(&["doctor", "--no-coordinator", "--log", &url, "-o", "json"]));
    assert!(report.contains("write latency, from here"), "only a primary is written to: {report}");
}
