//! Checks what a coordinator reports about itself and its log.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_proto::v1;

use super::finding::Finding;
use super::log::{clock, latency, standbys};
use super::storage;
use crate::admin::{Admin, Effect};

const ABOUT: &str = "coordinator";

/// Asks the coordinator, and returns the findings.
pub(super) async fn look(admin: &Admin) -> Vec<Finding> {
    let mut client = admin.client.clone();
    let info = match admin.call(Effect::None, client.get_server_info(v1::GetServerInfoRequest {})).await {
        Ok(info) => info,
        Err(failure) => {
            return vec![
                Finding::bad(ABOUT, "answers", failure.sentence())
                    .next(failure.remedy().unwrap_or("pactum status")),
            ];
        }
    };
    let mut findings = of_info(&info);
    let settings = crate::command::config::running_settings(admin).await.unwrap_or_default();
    let setting = |key: &str| settings.iter().find(|setting| setting.key == key);
    if let Some(databases) = setting("gateway.databases") {
        findings.push(Finding::ok("gateway", "databases", &*databases.value));
        if setting("gateway.peer_listen").is_none() {
            findings.retain(|finding| finding.what != "addresses");
            findings.push(Finding::ok(
                "gateway",
                "peers",
                "only on this machine, since --peer-listen is not given",
            ));
        }
    }
    match admin.call(Effect::None, client.get_log_status(v1::GetLogStatusRequest {})).await {
        Ok(status) => findings.extend(of_log(&status)),
        Err(failure) => findings.push(
            Finding::bad("log", "answers", failure.sentence())
                .next("check the log's database; use --log URL to check it from here"),
        ),
    }
    findings
}

/// Findings about the coordinator.
fn of_info(info: &v1::GetServerInfoResponse) -> Vec<Finding> {
    let own = env!("CARGO_PKG_VERSION");
    let mut findings = vec![
        Finding::warn(ABOUT, "version", format!("{}, this command is {own}", info.version))
            .next("use the command of the coordinator's version")
            .unless(info.version == own),
    ];
    let living = info.coordinators.len();
    if info.log == "postgres" {
        let noun = if living == 1 { "coordinator" } else { "coordinators" };
        findings.push(
            Finding::warn(ABOUT, "others alive", format!("{living} {noun} on this log"))
                .next("run a second coordinator or gateway, which can take over transactions at once")
                .unless(living > 1),
        );
        let unnamed = info.coordinators.iter().filter(|one| one.address.is_empty()).count();
        findings.push(
            Finding::warn(
                ABOUT,
                "addresses",
                format!("{unnamed} of {living} coordinators advertise no address"),
            )
            .next("set advertise = \"host:port\" where a coordinator listens on 0.0.0.0. Gateways need --peer-listen only on several machines")
            .unless(unnamed == 0),
        );
    } else {
        findings.push(
            Finding::warn(
                "log",
                "kind",
                format!("{}: only one coordinator, and no replica of its decisions", info.log),
            )
            .next("for production use PostgreSQL, with a quorum of synchronous standbys"),
        );
    }
    findings
}

/// Findings about the log, as the coordinator sees it.
fn of_log(status: &v1::GetLogStatusResponse) -> Vec<Finding> {
    let facts: BTreeMap<&str, &str> =
        status.facts.iter().map(|fact| (fact.name.as_str(), fact.value.as_str())).collect();
    let number = |name: &str| facts.get(name).and_then(|value| value.parse::<u32>().ok());
    let mut findings = Vec::new();
    if let Some(required) = number("standbys_required") {
        let visible = facts.get("standbys_visible") == Some(&"true");
        findings.push(standbys(required, number("standbys_confirmed").filter(|_| visible)));
    }
    if facts.contains_key("durable_storage") {
        findings.push(storage::declared("log"));
    }
    if let Some(took) = status.write_latency.and_then(|took| Duration::try_from(took).ok()) {
        findings.push(latency("write latency, from the coordinator", took));
    }
    if let Some(difference) = status.clock_difference {
        findings.push(clock("clock, against the coordinator's", seconds(difference)));
    }
    findings
}

/// Converts a difference that may be negative, which `Duration` does not allow.
#[expect(clippy::cast_precision_loss, reason = "a difference of clocks, to the millisecond")]
fn seconds(difference: prost_types::Duration) -> f64 {
    difference.seconds as f64 + f64::from(difference.nanos) / 1e9
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn well() -> v1::GetServerInfoResponse {
        let other = || v1::Coordinator { address: "a:1".into(), ..v1::Coordinator::default() };
        v1::GetServerInfoResponse {
            version: env!("CARGO_PKG_VERSION").into(),
            incarnation: vec![1; 16],
            log: "postgres".into(),
            log_available: true,
            coordinators: vec![other(), other()],
            ..v1::GetServerInfoResponse::default()
        }
    }

    fn problems(findings: Vec<Finding>) -> Vec<(Level, String)> {
        let bad = findings.into_iter().filter(|finding| finding.level != Level::Ok);
        bad.inspect(|finding| assert!(finding.next.is_some(), "{finding:?} says nothing to do"))
            .map(|finding| (finding.level, finding.what))
            .collect()
    }

    #[test]
    fn a_coordinator_that_is_well_has_no_problem_and_each_problem_says_what_to_do() {
        assert_eq!(problems(of_info(&well())), []);
        let cases = [
            (v1::GetServerInfoResponse { version: "9".into(), ..well() }, Level::Warn, "version"),
            (v1::GetServerInfoResponse { log: "sqlite".into(), ..well() }, Level::Warn, "kind"),
        ];
        for (info, level, what) in cases {
            assert_eq!(problems(of_info(&info)), [(level, what.to_owned())]);
        }
        let alone = v1::GetServerInfoResponse { coordinators: vec![v1::Coordinator::default()], ..well() };
        let both = [(Level::Warn, "others alive".to_owned()), (Level::Warn, "addresses".to_owned())];
        assert_eq!(problems(of_info(&alone)), both);
    }

    #[test]
    fn what_the_log_told_is_judged() {
        let fact = |name: &str, value: &str| v1::Fact { name: name.into(), value: value.into() };
        let status = v1::GetLogStatusResponse {
            facts: vec![
                fact("standbys_required", "1"),
                fact("standbys_confirmed", "0"),
                fact("standbys_visible", "true"),
            ],
            write_latency: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
            clock_difference: Some(prost_types::Duration { seconds: -7, nanos: 0 }),
            incarnations: Vec::new(),
            servers: Vec::new(),
        };
        let found: Vec<String> = problems(of_log(&status)).into_iter().map(|(_, what)| what).collect();
        let expected = [
            "synchronous standbys",
            "write latency, from the coordinator",
            "clock, against the coordinator's",
        ];
        assert_eq!(found, expected);
        assert_eq!(problems(of_log(&v1::GetLogStatusResponse::default())), []);
    }
}
