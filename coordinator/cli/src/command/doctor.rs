//! `pactum doctor`: shows the problems of the cluster, and checks the configuration of the coordinator, the participants'
//! databases, certificates, and the log itself if its URL is given. It changes nothing.
//!
//! Each finding says what was found, what to do, and where to read more. The exit code is 1 if something is bad, or
//! with `--strict` also if there is a warning. Otherwise it is 0.

mod certificates;
mod coordinator;
mod finding;
mod log;
mod participants;
mod problems;
mod storage;

use std::path::PathBuf;

use clap::Args;
use pactum_coordinator::config::LogUrl;

use self::finding::{Finding, Level};
use crate::address;
use crate::admin::{Admin, Look};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global};
use crate::output::Output;
use crate::output::table::aligned;
use crate::output::view::ProblemView;

/// Arguments of `pactum doctor`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 nothing is bad, 1 something is bad (with --strict: or there is a warning).\n\
                        Without --log, the log is checked only through the coordinator."
)]
pub(crate) struct Doctor {
    /// Also check the decision log directly
    #[arg(long, env = "PACTUM_LOG", value_name = "URL", hide_env_values = true)]
    log: Vec<String>,
    /// File that contains the log's URL
    #[arg(long, env = "PACTUM_LOG_FILE", value_name = "FILE", conflicts_with = "log")]
    log_file: Option<PathBuf>,
    /// Do not ask a coordinator, because none is running
    #[arg(long)]
    no_coordinator: bool,
    /// Exit with 1 also for warnings
    #[arg(long)]
    strict: bool,
    /// Show only problems
    #[arg(long)]
    problems: bool,
}

impl Doctor {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let url = address::of_log(&self.log, self.log_file.as_deref())?;
        if self.no_coordinator && url.is_none() {
            return Err(Failure::usage("there is nothing to check")
                .next("give --log URL, or leave out --no-coordinator"));
        }
        let asked = if self.no_coordinator { Vec::new() } else { asked(global).await };
        let findings = beside(asked, global, url.as_ref()).await;
        let (bad, warned) = (count(&findings, Level::Bad), count(&findings, Level::Warn));
        let shown: Vec<&Finding> =
            findings.iter().filter(|finding| !self.problems || finding.level != Level::Ok).collect();
        match output.format {
            Format::Table => {
                output.text(page(&shown))?;
                output
                    .hint(format_args!("{bad} bad, {warned} warnings, {} ok", findings.len() - bad - warned));
            }
            Format::Json => output.document(&serde_json::json!({
                "bad": bad, "warnings": warned, "findings": shown,
            }))?,
            Format::Jsonl => shown.iter().try_for_each(|finding| output.line(finding))?,
        }
        Ok(if bad > 0 || self.strict && warned > 0 { Exit::Failed } else { Exit::Ok })
    }
}

/// All findings.
pub(crate) async fn all(global: &Global, log: Option<&LogUrl>) -> Vec<Finding> {
    beside(asked(global).await, global, log).await
}

/// Adds the findings that need no coordinator, and sorts all of them, worst first.
async fn beside(mut findings: Vec<Finding>, global: &Global, log: Option<&LogUrl>) -> Vec<Finding> {
    if let Some(url) = log {
        findings.extend(log::look(url, global.timeout).await);
    }
    findings.extend(certificates::look(global));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}

/// Findings from a coordinator: about itself, its log and its participants. If it does not answer, that is a finding.
async fn asked(global: &Global) -> Vec<Finding> {
    match Admin::connect(global).await {
        Ok(admin) => {
            let mut findings = of_cluster(&admin).await;
            findings.extend(coordinator::look(&admin).await);
            findings.extend(participants::look(&admin).await);
            findings.extend(certificates::of_coordinator(&admin).await);
            findings
        }
        Err(failure) => vec![
            Finding::bad("coordinator", "answers", failure.line())
                .next(failure.tls_remedy().unwrap_or(
                    "start it, or give its address with --server; if none can run: \
                    pactum branch list --database URL --log URL",
                ))
                .more("pactum explain CANNOT_CONNECT"),
        ],
    }
}

/// The problems of the cluster.
async fn of_cluster(admin: &Admin) -> Vec<Finding> {
    match admin.overview(Look::WithTrialCommit).await {
        Ok(overview) => problems::findings(&ProblemView::all(overview.problems)),
        Err(failure) => vec![
            Finding::warn("cluster", "problems", format!("not known: {}", failure.sentence()))
                .next(failure.remedy().unwrap_or("use the command of the coordinator's version")),
        ],
    }
}

fn count(findings: &[Finding], level: Level) -> usize {
    findings.iter().filter(|finding| finding.level == level).count()
}

/// The findings as a table. Below each problem it says what to do.
fn page(findings: &[&Finding]) -> String {
    let mut rows = Vec::new();
    for finding in findings {
        rows.push(vec![
            finding.level.name().to_uppercase(),
            finding.about.clone(),
            finding.what.clone(),
            finding.found.clone(),
        ]);
        if finding.level != Level::Ok {
            let under = |text: String| vec![String::new(), String::new(), String::new(), text];
            rows.extend(finding.next.iter().map(|next| under(format!("-> {next}"))));
            rows.extend(finding.more.iter().map(|more| under(format!("   {more}"))));
        }
    }
    aligned(rows)
}
