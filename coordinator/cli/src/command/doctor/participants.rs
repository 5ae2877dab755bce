//! Checks what participants report about their databases.

use std::collections::{BTreeMap, BTreeSet};

use pactum_guards::{durability, statistics};
use pactum_proto::v1;

use super::finding::Finding;
use super::storage;
use crate::admin::{Admin, Effect};
use crate::output::view::ParticipantView;

/// Asks the coordinator, and returns the findings.
pub(super) async fn look(admin: &Admin) -> Vec<Finding> {
    let mut client = admin.client.clone();
    let mut findings = Vec::new();
    match admin.call(Effect::None, client.list_participants(v1::ListParticipantsRequest {})).await {
        Ok(found) => {
            let participants: Vec<ParticipantView> = found.participants.into_iter().map(Into::into).collect();
            findings.extend(of_participants(&participants));
        }
        Err(failure) => findings.push(Finding::warn("participants", "attached", failure.sentence())),
    }
    findings
}

fn of_participants(participants: &[ParticipantView]) -> Vec<Finding> {
    let versions: BTreeSet<&str> = participants.iter().map(|one| one.version.as_str()).collect();
    let listed = versions.iter().copied().collect::<Vec<_>>().join(", ");
    let mut findings = vec![
        Finding::warn("participants", "attached", format!("{} participants", participants.len()))
            .next("start one: without participants no transaction can be prepared")
            .unless(!participants.is_empty()),
        Finding::warn("participants", "SDK versions", listed)
            .next("use one version of each SDK; the coordinator is tested with versions up to its own")
            .unless(versions.len() <= 1),
    ];
    // One participant per resource is enough, because its processes use the same database.
    let resources: BTreeMap<&str, &ParticipantView> =
        participants.iter().map(|one| (one.resource.as_str(), one)).collect();
    for (name, participant) in resources {
        findings.extend(of_settings(&format!("participant {name}"), &participant.settings));
        let identities: BTreeSet<&str> =
            participants.iter().filter(|one| one.resource == name).map(|one| one.identity.as_str()).collect();
        findings.push(
            Finding::bad(
                &format!("participant {name}"),
                "identity",
                identities.iter().copied().collect::<Vec<_>>().join(", "),
            )
            .next(
                "its processes use different databases under one name: give each database its own resource name",
            )
            .unless(identities.len() <= 1),
        );
    }
    findings
}

/// Checks the settings that a resource for PostgreSQL, MySQL or MariaDB reports. Others report other settings, or none.
fn of_settings(about: &str, settings: &BTreeMap<String, String>) -> Vec<Finding> {
    let text = |name: &str| settings.get(name).map(String::as_str);
    let number = |name: &str| text(name).and_then(|value| value.parse::<u64>().ok());
    let mut findings = Vec::new();
    if let (Some(room), Some(prepared)) =
        (number("max_prepared_transactions"), number("prepared_transactions"))
    {
        let told = format!("{prepared} transactions prepared when it attached, of at most {room}");
        findings.push(
            Finding::warn(about, "room to prepare", told)
                .next(
                    "raise max_prepared_transactions to max_connections or more, on the standbys first, each \
                    with a restart; or end prepared transactions that were left behind",
                )
                .more("PostgreSQL manual, Resource Consumption: max_prepared_transactions")
                .unless(prepared * 2 <= room),
        );
        if let Some(connections) = number("max_connections") {
            findings.push(
                Finding::warn(
                    about,
                    "max_prepared_transactions",
                    format!("{room}, with max_connections = {connections}"),
                )
                .next("raise it to max_connections or more, so that every session can prepare")
                .unless(room >= connections),
            );
        }
    }
    findings.extend(storage::of_settings(about, text, text(durability::SETTING).is_some()));
    if let Some(withheld) = text("withheld") {
        findings.push(Finding::warn(about, "withheld", withheld).next(
            "grant these to its role, as its log output says: without them, deadlocks last until a time limit passes",
        ));
    }
    if let Some(cure) = text(statistics::SETTING) {
        findings.push(
            Finding::warn(about, statistics::SETTING, statistics::PROBLEM)
                .next(format!("as a superuser, run: {cure}; then restart the participant"))
                .more("docs/reference/footprint.md"),
        );
    }
    if let Some(outbox) = text("outbox") {
        findings.push(Finding::warn(about, "outbox", outbox).next(
            "grant its login SELECT on pactum_participant.outbox and lease: otherwise waiting messages are not reported",
        ));
    }
    if let Some(commit) = text("synchronous_commit") {
        let names = text("synchronous_standby_names").unwrap_or_default();
        // Without standbys, a prepared branch is flushed with every value.
        findings.push(
            Finding::warn(about, "synchronous_commit", commit)
                .next("set it to on: after a failover, branches that voted yes could be missing")
                .unless(names.is_empty() || !matches!(commit, "off" | "local")),
        );
    }
    if let Some(standby) = text("in_recovery") {
        findings.push(
            Finding::bad(about, "in recovery", standby)
                .next("this is a standby: connect the participant to the primary")
                .unless(standby != "true"),
        );
    }
    if let Some(autovacuum) = text("autovacuum") {
        findings.push(
            Finding::warn(about, "autovacuum", autovacuum).next("turn it on").unless(autovacuum == "on"),
        );
    }
    findings.extend(of_mysql(about, settings));
    if let Some(version) = text("server_version") {
        let major =
            version.split(|c: char| !c.is_ascii_digit()).next().and_then(|major| major.parse::<u32>().ok());
        findings.push(
            Finding::warn(about, "server version", version)
                .next("use PostgreSQL 14 or later")
                .unless(major.is_none_or(|major| major >= 14)),
        );
    }
    findings
}

/// The same for the settings that only MySQL and MariaDB have.
fn of_mysql(about: &str, settings: &BTreeMap<String, String>) -> Vec<Finding> {
    let text = |name: &str| settings.get(name).map(String::as_str);
    let number = |name: &str| text(name).and_then(|value| value.parse::<u64>().ok());
    let mut findings = Vec::new();
    if let Some(flush) = text("innodb_flush_log_at_trx_commit") {
        findings.push(
            Finding::bad(about, "innodb_flush_log_at_trx_commit", flush)
                .next("set it to 1: a crash could lose prepared branches")
                .unless(matches!(flush, "1" | "3")),
        );
    }
    if let (Some("ON"), Some(sync)) = (text("log_bin"), text("sync_binlog")) {
        findings.push(
            Finding::bad(about, "sync_binlog", sync)
                .next("set it to 1: a crash could lose prepared branches")
                .unless(sync == "1"),
        );
    }
    if let Some(not_checked) = text("not_checked") {
        findings.push(
            Finding::warn(about, "not checked", not_checked)
                .next("grant the right, and restart the participant"),
        );
    }
    if let (Some(own), Some(all)) = (number("pool_connections"), number("max_connections"))
        && text("innodb_doublewrite").is_some()
    {
        let told = format!("{own} in one process, of {all} that the server allows");
        findings.push(
            Finding::warn(about, "connections", told)
                .next("raise max_connections: each process of the service opens as many, and some of the resource's own")
                .unless(own * 2 <= all),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn problems(findings: &[Finding]) -> Vec<&str> {
        findings
            .iter()
            .filter(|finding| finding.level != Level::Ok)
            .map(|finding| finding.what.as_str())
            .collect()
    }

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn each_setting_that_weakens_a_promise_is_found() {
        let well = [
            ("max_prepared_transactions", "100"),
            ("max_connections", "100"),
            ("prepared_transactions", "3"),
            ("fsync", "on"),
            ("full_page_writes", "on"),
            ("synchronous_commit", "on"),
            ("synchronous_standby_names", "ANY 1 (a, b)"),
            ("in_recovery", "false"),
            ("autovacuum", "on"),
            ("server_version", "15.4 (Debian)"),
        ];
        assert_eq!(problems(&of_settings("p", &settings(&well))), Vec::<&str>::new());
        for (name, value, what) in [
            ("prepared_transactions", "51", "room to prepare"),
            ("max_connections", "200", "max_prepared_transactions"),
            ("fsync", "off", "fsync"),
            ("full_page_writes", "off", "full_page_writes"),
            ("synchronous_commit", "local", "synchronous_commit"),
            ("in_recovery", "true", "in recovery"),
            ("pg_stat_statements", "ALTER ROLE shop", "pg_stat_statements"),
            ("autovacuum", "off", "autovacuum"),
            ("server_version", "13.2", "server version"),
        ] {
            let mut changed = settings(&well);
            changed.insert(name.to_owned(), value.to_owned());
            let findings = of_settings("p", &changed);
            assert_eq!(problems(&findings), [what]);
            assert!(findings.iter().all(|finding| finding.level == Level::Ok || finding.next.is_some()));
        }
        assert!(of_settings("p", &BTreeMap::new()).is_empty(), "a resource of another kind");
    }

    #[test]
    fn each_setting_of_mysql_that_weakens_a_promise_is_found() {
        let well = [
            ("innodb_flush_log_at_trx_commit", "1"),
            ("innodb_doublewrite", "ON"),
            ("log_bin", "ON"),
            ("sync_binlog", "1"),
            ("pool_connections", "10"),
            ("max_connections", "151"),
        ];
        assert_eq!(problems(&of_settings("p", &settings(&well))), Vec::<&str>::new());
        for (name, value, what) in [
            ("innodb_flush_log_at_trx_commit", "2", "innodb_flush_log_at_trx_commit"),
            ("sync_binlog", "0", "sync_binlog"),
            ("innodb_doublewrite", "OFF", "innodb_doublewrite"),
            ("max_connections", "15", "connections"),
            ("not_checked", "whether this server is a replica", "not checked"),
        ] {
            let mut changed = settings(&well);
            changed.insert(name.to_owned(), value.to_owned());
            assert_eq!(problems(&of_settings("p", &changed)), [what]);
        }
    }

    #[test]
    fn processes_of_one_resource_must_speak_for_one_database_and_one_version() {
        let one = |identity: &str, version: &str| {
            ParticipantView::from(v1::Participant {
                resource: "bank-a".into(),
                identity: identity.into(),
                version: version.into(),
                ..v1::Participant::default()
            })
        };
        assert_eq!(problems(&of_participants(&[one("x", "1"), one("x", "1")])), Vec::<&str>::new());
        assert_eq!(problems(&of_participants(&[one("x", "1"), one("y", "2")])), ["SDK versions", "identity"]);
        assert_eq!(problems(&of_participants(&[])), ["attached"]);
    }
}
