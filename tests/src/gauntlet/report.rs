//! The report of a run, as JSON or as a table, and its counters for `tests/gate.txt`.

use std::io::Write;

use serde::Serialize;

use super::arguments::Format;
use super::audit::Audit;
use super::recovery::Recoveries;
use super::tally::Counts;
use super::targets::{Counters, layer};

/// The result. Scripts read these names.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    /// `gauntlet`, `rolling-kill` or `majority-gauntlet`.
    pub(crate) mode: &'static str,
    pub(crate) seed: u64,
    /// How long faults were injected.
    pub(crate) seconds: u64,
    /// Transfers that an application began.
    pub(crate) transactions: usize,
    pub(crate) committed: usize,
    pub(crate) aborted: usize,
    /// Transfers that were refused for their flaw, by the sort of application, the way and the flaw.
    pub(crate) refusals: std::collections::BTreeMap<String, u64>,
    /// SIGKILLs of coordinators, banks and applications.
    pub(crate) kills: u64,
    /// Kills of processes with a transaction between its first Prepare and its last acknowledgement, by crash point.
    pub(crate) kills_mid_commit: std::collections::BTreeMap<String, u64>,
    /// All kills by crash point.
    pub(crate) kills_at: std::collections::BTreeMap<String, u64>,
    /// SIGKILLs of whole PostgreSQL servers.
    pub(crate) postgres_kills: u64,
    /// The same of MariaDB.
    pub(crate) mariadb_kills: u64,
    /// Kills of the banks' servers, by server and by the step at which a process of the bank was stopped.
    pub(crate) server_kills_at: std::collections::BTreeMap<String, u64>,
    /// Faults of one of the log's servers, if it has three, by kind.
    pub(crate) log_server_faults: std::collections::BTreeMap<&'static str, u64>,
    /// The longest time without a commit of any application during such a fault, or before the server voted again, if
    /// nothing else had failed.
    pub(crate) longest_pause_ms: u64,
    /// The same at all other times.
    pub(crate) longest_other_pause_ms: u64,
    /// From the return of such a server until it voted on the transactions of all coordinators.
    pub(crate) longest_return_ms: u64,
    /// SIGSTOPs longer than the lease.
    pub(crate) pauses: u64,
    pub(crate) network_faults: u64,
    /// Wrong addresses of a bank's server at which a process has connected.
    pub(crate) wrong_bank_addresses: u64,
    /// The same for the log's servers.
    pub(crate) wrong_log_addresses: u64,
    /// Commits and submits without a definite answer.
    pub(crate) unknown_answers: usize,
    /// Transfers whose application was killed before it was answered.
    pub(crate) unheard: usize,
    /// Errors which say that nothing happened.
    pub(crate) refused: usize,
    pub(crate) violations: usize,
    pub(crate) left_in_doubt: usize,
    /// From the kill of a coordinator, or the end of the last outage after it, to the end of its last branch.
    pub(crate) worst_recovery_ms: u128,
    /// The same for kills without an outage of a database or link.
    pub(crate) worst_undisturbed_recovery_ms: u128,
    /// Kills of coordinators that left a branch prepared.
    pub(crate) recoveries: u64,
    pub(crate) undisturbed_recoveries: u64,
    /// Lines of level ERROR in the processes' logs.
    pub(crate) errors_logged: usize,
}

impl Report {
    pub(crate) fn new(
        mode: &'static str,
        (seed, seconds): (u64, u64),
        audit: &Audit,
        counts: &Counts,
        recoveries: &Recoveries,
        errors_logged: usize,
    ) -> Self {
        Self {
            mode,
            seed,
            seconds,
            transactions: audit.transfers,
            committed: audit.committed,
            aborted: audit.aborted,
            refusals: counts.refusals.clone(),
            kills: counts.kills,
            kills_mid_commit: counts.kills_mid_commit.clone(),
            kills_at: counts.kills_at.clone(),
            postgres_kills: counts.postgres_kills,
            mariadb_kills: counts.mariadb_kills,
            server_kills_at: counts.server_kills_at.clone(),
            log_server_faults: audit.pauses.faults.clone(),
            longest_pause_ms: audit.pauses.longest,
            longest_other_pause_ms: audit.pauses.longest_other,
            longest_return_ms: audit.pauses.longest_return,
            pauses: counts.pauses,
            network_faults: counts.network_faults,
            wrong_bank_addresses: counts.wrong_bank_addresses,
            wrong_log_addresses: counts.wrong_log_addresses,
            unknown_answers: audit.unknown_answers,
            unheard: audit.unheard,
            refused: audit.refused,
            violations: audit.violations.len(),
            left_in_doubt: audit.left_in_doubt,
            worst_recovery_ms: recoveries.worst.as_millis(),
            worst_undisturbed_recovery_ms: recoveries.worst_undisturbed.as_millis(),
            recoveries: recoveries.measured,
            undisturbed_recoveries: recoveries.undisturbed,
            errors_logged,
        }
    }

    pub(crate) fn is_good(&self) -> bool {
        self.violations == 0 && self.left_in_doubt == 0
    }

    /// Prints the report, which must be the last output.
    pub(crate) fn print(&self, format: Format) -> anyhow::Result<()> {
        match format {
            Format::Json => print(&serde_json::to_string(self)?),
            Format::Table => print(&self.table()?),
        }
    }

    fn table(&self) -> anyhow::Result<String> {
        let value = serde_json::to_value(self)?;
        let mut lines = Vec::new();
        for (name, value) in value.as_object().into_iter().flatten() {
            if let Some(points) = value.as_object() {
                lines.push(name.clone());
                lines.extend(points.iter().map(|(point, count)| format!("    {point:<40} {count:>8}")));
            } else {
                lines.push(format!("{name:<44} {:>8}", value.to_string().trim_matches('"')));
            }
        }
        Ok(lines.join("\n"))
    }
}

/// Prints the counters above zero and appends them to the file in [`EVIDENCE`], if that is set.
pub(super) fn tell_evidence(mode: &str, counters: &Counters) -> anyhow::Result<()> {
    let layer = layer(mode);
    if std::env::var_os("PACTUM_EVIDENCE").is_none() {
        return Ok(());
    }
    for (name, value) in counters.iter().filter(|(_, value)| **value > 0) {
        crate::evidence::count(&layer, name, usize::try_from(*value)?);
        print(&format!("{layer} {name} {value}"))?;
    }
    Ok(())
}

/// Prints to standard output, which is for results only.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{text}")?)
}

/// Prints to standard error, which is for people. Failures are ignored.
pub(crate) fn say(text: &str) {
    drop(writeln!(std::io::stderr().lock(), "{text}"));
}
