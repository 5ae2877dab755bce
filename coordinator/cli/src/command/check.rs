//! `pactum check`: checks one coordinator and lists the problems of its cluster, for monitoring and health probes.
//!
//! Unlike other commands, it always exits with 0 ok, 1 warning, 2 critical or 3 unknown. Only problems of the command
//! itself go to stderr.

mod facts;
mod form;
mod items;
mod problems;

use std::time::Duration;

use clap::{Args, ValueEnum};

use self::facts::Facts;
use self::items::{Item, Level, judge};
use self::problems::Judged;
use crate::admin::Admin;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::{Format, Global, duration};
use crate::output::Output;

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

/// Limits for warnings and critical results.
#[derive(Clone, Debug, Args)]
pub(super) struct Thresholds {
    /// Warning: a transaction in doubt for this long. With this or --max-age, what waits is rated by its age, and not by
    /// the severity of its problem [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) warn_age: Option<Duration>,
    /// Critical: a transaction in doubt for this long [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) max_age: Option<Duration>,
    /// Warning: more transactions in doubt than this; 0: any number [default: any number]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    pub(super) warn_in_doubt: u64,
    /// Critical: more transactions in doubt than this; 0: any number [default: any number]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    pub(super) max_in_doubt: u64,
    /// Critical: this resource has no attached participant; may be repeated
    #[arg(long, value_name = "RESOURCE")]
    pub(super) expect: Vec<String>,
    /// Critical: fewer running coordinators on the log than this
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    pub(super) min_coordinators: usize,
    /// Warning: commits in a PostgreSQL log wait for fewer synchronous standbys than this
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    pub(super) min_standbys: u32,
}

impl Thresholds {
    fn has_ages(&self) -> bool {
        self.warn_age.is_some() || self.max_age.is_some()
    }
}

/// The format of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Form {
    /// A paragraph for each problem, and a line for each item.
    Text,
    /// One document.
    Json,
    /// Gauges in Prometheus's text format, for a textfile collector.
    Prometheus,
    /// One line with performance data, for Nagios and compatible monitors.
    Nagios,
}

/// What a check has found.
#[derive(Debug)]
struct Report {
    items: Vec<Item>,
    /// `None` if the coordinator has not listed them.
    problems: Option<Vec<Judged>>,
}

impl Report {
    fn new(facts: Facts, limits: &Thresholds) -> Self {
        let mut items = judge(&facts, limits);
        let problems = facts.problems.map(|listed| problems::judge(listed, facts.has_vanished, limits));
        items.extend(problems.as_deref().map(problems::summary));
        Self { items, problems }
    }

    fn only(item: Item) -> Self {
        Self { items: vec![item], problems: None }
    }
}

/// The exit code for wrong usage of `check`: unknown.
pub(crate) const WRONG_USAGE: u8 = 3;

impl Check {
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let form = self.format.unwrap_or(match output.format {
            Format::Table => Form::Text,
            Format::Json | Format::Jsonl => Form::Json,
        });
        let asked = async {
            let admin = Admin::connect(global).await?;
            if self.ready {
                return Ok(Report::only(items::ready(&admin.health().await?)));
            }
            Ok(Report::new(Facts::ask(&admin).await?, &self.thresholds))
        };
        let report = asked.await.unwrap_or_else(|failure| Report::only(items::unanswered(&failure)));
        let mut level = Level::worst(&report.items);
        // The usual code of a failure would turn a critical result into a warning.
        if let Err(failure) = form::print(form, &report, output) {
            output.failure(&failure);
            level = level.max(Level::Unknown);
        }
        Ok(exit(level))
    }
}

/// The exit code. Monitoring systems expect these numbers, which differ from those of our other commands.
fn exit(level: Level) -> Exit {
    match level {
        Level::Ok => Exit::Ok,
        Level::Warning => Exit::Failed,
        Level::Critical => Exit::Usage,
        Level::Unknown => Exit::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_are_those_that_monitors_know() {
        let levels = [Level::Ok, Level::Warning, Level::Critical, Level::Unknown];
        assert_eq!(levels.map(|level| exit(level) as u8), [0, 1, 2, 3]);
    }
}
