//! `pactum check`: shows the problems of a cluster for monitoring, and exits with the severity of the worst.
//!
//! Unlike other commands, it always exits with 0 ok, 1 warning, 2 critical or 3 unknown. Only problems of the command
//! itself go to stderr.

mod form;

use std::time::Duration;

use clap::{Args, ValueEnum};
use pactum_coordinator::Expectations;
use pactum_proto::v1;

use self::form::{MonitorState, Report};
use crate::admin::{Admin, Effect, Look};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global, duration};
use crate::output::Output;
use crate::output::view::ProblemView;

/// Arguments of `pactum check`.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes of this command:\n  0  ok    1  warning    2  critical    3  unknown \
                  (not allowed, no usable answer, wrong usage)\n\
                  A coordinator that does not answer is critical.")]
pub(crate) struct Check {
    /// Format of the result [default: text, or json with -o json]
    #[arg(long, env = "PACTUM_CHECK_FORMAT", value_name = "FORM")]
    format: Option<Form>,
    /// Only check whether new transactions are accepted, as `/health/ready` says; needs no token. For health probes of
    /// containers
    #[arg(long, conflicts_with = "Thresholds")]
    ready: bool,
    #[command(flatten)]
    thresholds: Thresholds,
}

/// What the operator expects of the cluster.
#[derive(Clone, Debug, Args)]
struct Thresholds {
    /// Warning: a transaction in doubt for this long
    #[arg(long, value_name = "TIME", value_parser = duration)]
    warn_age: Option<Duration>,
    /// Critical: a transaction in doubt for this long. After a minute, it is critical in any case
    #[arg(long, value_name = "TIME", value_parser = duration)]
    max_age: Option<Duration>,
    /// Warning: more transactions in doubt than this; 0: any number [default: any number]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    warn_in_doubt: u64,
    /// Critical: more transactions in doubt than this; 0: any number [default: any number]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    max_in_doubt: u64,
    /// Critical: this resource has no attached participant; may be repeated
    #[arg(long, value_name = "RESOURCE")]
    expect: Vec<String>,
    /// Critical: fewer running coordinators on the log than this
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    min_coordinators: usize,
    /// Warning: commits in a PostgreSQL log wait for fewer synchronous standbys than this
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    min_standbys: u32,
}

impl From<Thresholds> for Expectations {
    fn from(given: Thresholds) -> Self {
        Self {
            resources: given.expect,
            coordinators_min: given.min_coordinators,
            standbys_min: given.min_standbys,
            age_max: [given.warn_age, given.max_age],
            in_doubt_max: [given.warn_in_doubt, given.max_in_doubt].map(|max| (max > 0).then_some(max)),
        }
    }
}

/// The format of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Form {
    /// A paragraph for each problem, and a line with the result.
    Text,
    /// One document.
    Json,
    /// Gauges in Prometheus's text format, for a textfile collector.
    Prometheus,
    /// One line with performance data, for Nagios and compatible monitors.
    Nagios,
}

/// The exit code for wrong usage of `check`: unknown.
pub(crate) const WRONG_USAGE: u8 = 3;

impl Check {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let form = self.format.unwrap_or(match output.format {
            Format::Table => Form::Text,
            Format::Json | Format::Jsonl => Form::Json,
        });
        let report = self.ask(global).await.unwrap_or_else(|failure| {
            let is_silent = matches!(failure.exit(), Exit::CannotConnect | Exit::Deadline);
            Report::only(
                if is_silent { MonitorState::Critical } else { MonitorState::Unknown },
                failure.sentence(),
            )
        });
        let mut level = report.status;
        // The usual code of a failure would turn a critical result into a warning.
        if let Err(failure) = form::print(form, &report, output) {
            output.failure(&failure);
            level = level.max(MonitorState::Unknown);
        }
        Ok(level.exit())
    }

    async fn ask(self, global: &Global) -> Result<Report, Failure> {
        let admin = Admin::connect(global).await?;
        if self.ready {
            let health = admin.health().await?;
            return Ok(match health.status.as_str() {
                "ready" => Report::only(MonitorState::Ok, "new transactions are accepted"),
                _ => Report::only(MonitorState::Critical, &health.reasons.join("; ")),
            });
        }
        let info = admin
            .call(Effect::None, admin.client.clone().get_server_info(v1::GetServerInfoRequest {}))
            .await?;
        let overview = admin.overview(Look::WithTrialCommit).await?;
        Ok(Report::of(ProblemView::all(Expectations::from(self.thresholds).problems(&info, &overview))))
    }
}
