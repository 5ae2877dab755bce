//! The commands that connect to a database find its primary among several hosts.

use pactum_test_kit::postgres;

use crate::support::run;

#[test]
fn commands_pass_over_a_standby_and_do_not_warn_of_the_parameter() {
    let primary = postgres::own(&[]);
    let standby = primary.standby("standby").unwrap();
    let hosts = format!("@127.0.0.1:{},127.0.0.1:", standby.port());
    let url = primary.url("postgres").replace("@127.0.0.1:", &hosts) + "?target_session_attrs=read-write";
    for command in
        [["log", "migrate", "--log"], ["outbox", "install", "--database"], ["branch", "list", "--database"]]
    {
        run(&[&command[..], &[url.as_str()][..]].concat()).exits(0).omits("target_session_attrs");
    }
    let report = run(&["doctor", "--no-coordinator", "--log", &url, "-o", "json"]).stdout;
    assert!(report.contains("write latency, from here"), "only a primary is written to: {report}");
}
