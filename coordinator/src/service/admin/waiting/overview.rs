//! Builds the overview of the cluster from the facts that were collected from the log, the participants and the
//! coordinators' status notes.

use std::time::Duration;

use pactum_proto::v1::{self, Concern, ReportKind, WaitingKind};

use super::super::Admin;
use super::{Facts, judge, words};
use crate::problems::kind::{self, LOG, plain_name};
use crate::problems::list::{Findings, causes, list};
use crate::problems::note::Driven;
use crate::problems::overview;

impl Admin {
    pub(super) fn overview_of(&self, facts: &Facts) -> v1::GetOverviewResponse {
        let (cluster, findings) = (&facts.cluster, self.findings(facts));
        let list = list(&findings, cluster);

        let has_note =
            |incarnation: &[u8]| cluster.nodes().iter().any(|note| note.incarnation == incarnation);
        let members = self.lifecycle.members().into_iter();
        let silent = members.filter(|member| !has_note(member.incarnation.as_uuid().as_bytes()));
        let waiting = findings.waiting.into_iter().map(|(one, _)| one);
        v1::GetOverviewResponse {
            nodes: overview::nodes(cluster, silent.map(|member| member.address.to_string())),
            resources: overview::resources(cluster, &list.of_resources),
            aborts: overview::aborts(cluster),
            outboxes: waiting.filter(|one| one.kind == ReportKind::Messages as i32).collect(),
            problems: list.problems,
            waiting: Some(judge::judge(facts)),
        }
    }

    fn findings(&self, facts: &Facts) -> Findings {
        let names = judge::names(facts);
        let with_name = |one: v1::Waiting| {
            let name = one.id.as_ref().and_then(|id| names.get(id.gid.as_slice())).cloned();
            (one, name.unwrap_or_default())
        };

        let listed = facts.in_doubt.listed.iter();
        let mut findings = Findings {
            waiting: judge::entries(facts).0.into_iter().map(with_name).collect(),
            transactions: listed
                .filter_map(|(it, _)| Some((it.id.as_ref()?.gid.clone(), it.clone())))
                .collect(),
            blocked: facts.in_doubt.blocked.keys().copied().collect(),
            undecided: facts.in_doubt.undecided(),
            problems: self.problems_found(facts),
            log_host: self.log.location(),
        };

        for driven in facts.cluster.others.iter().flat_map(|note| &note.driven) {
            add_unrecorded(&mut findings, driven);
        }

        // Sort the worst and oldest entries first, because a problem takes its texts from its first entry.
        findings.waiting.sort_by_key(|(one, _)| (-one.concern, one.id.as_ref().map(|id| id.gid.clone())));
        findings
    }

    /// Returns the problems of the log's servers, and the reasons why this coordinator is not ready or is overloaded.
    fn problems_found(&self, facts: &Facts) -> Vec<v1::Problem> {
        let servers = judge::log_servers(facts).filter(|(_, one)| one.concern() > Concern::None);
        let mut all: Vec<v1::Problem> = servers
            .map(|(address, one)| v1::Problem {
                host: plain_name(&address),
                ..causes::told(kind::LOG_SERVER, &address, &one)
            })
            .collect();

        let replication = self.lifecycle.log_facts().replication.map(crate::wire::replication);
        if let Some(v1::LogReplication { required, confirmed, .. }) =
            replication.filter(|it| it.visible && it.confirmed < it.required)
        {
            let cause = format!(
                "all commits are blocked: the log has {confirmed} of {required} synchronous standbys"
            );
            all.push(kind::LOG_STANDBY.at(LOG, &cause));
        }

        if !facts.not_ready.is_empty() && self.should_be_ready() {
            let cause = format!("takes no transactions: {}", facts.not_ready.join("; "));
            all.push(self.problem_here(kind::NODE_NOT_READY, &cause));
        }
        all.extend(facts.sheds.iter().map(|why| v1::Problem {
            concern: Concern::Warning.into(),
            next: words::SHEDS_NEXT.to_owned(),
            ..self.problem_here(kind::NODE_NOT_READY, &format!("is overloaded: {why}"))
        }));
        all
    }
}

/// Adds an in-doubt transaction from another coordinator's status note to `findings`, unless it was already found in
/// the log. For example, an aborted transaction whose branches cannot be rolled back has no record in the log.
fn add_unrecorded(findings: &mut Findings, Driven { transaction, in_doubt_seconds }: &Driven) {
    let Some(id) = &transaction.id else { return };
    findings.transactions.entry(id.gid.clone()).or_insert_with(|| transaction.clone());

    let is_listed = |one: &v1::Waiting| one.id.as_ref() == Some(id) && one.kind() != WaitingKind::Heuristic;
    if !findings.waiting.iter().any(|(one, _)| is_listed(one)) {
        let age = Duration::from_secs(*in_doubt_seconds);
        let one = v1::Waiting {
            kind: WaitingKind::Transaction.into(),
            concern: judge::by_age(Some(age)).into(),
            age: age.try_into().ok(),
            id: Some(id.clone()),
            resources: judge::resources(transaction, &[]),
            text: words::transaction(transaction, &[]),
            ..v1::Waiting::default()
        };
        let name = transaction.details.as_ref().map(|details| details.name.replace(char::is_control, ""));
        findings.waiting.push((one, name.unwrap_or_default()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_of_another_coordinator_waits_once_and_for_as_long_as_it_is_in_doubt() {
        let transaction = v1::Transaction {
            id: Some(v1::TransactionId { gid: vec![1; 16], incarnation: vec![2; 16] }),
            age: Duration::from_hours(1).try_into().ok(),
            ..v1::Transaction::default()
        };
        let (mut findings, driven) = (Findings::default(), Driven { transaction, in_doubt_seconds: 2 });
        add_unrecorded(&mut findings, &driven);
        add_unrecorded(&mut findings, &driven);

        let concerns: Vec<Concern> = findings.waiting.iter().map(|(one, _)| one.concern()).collect();
        assert_eq!(concerns, [Concern::None]);
    }
}
