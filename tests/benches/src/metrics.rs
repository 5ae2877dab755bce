//! Reads a coordinator's metrics from its admin address, like a monitoring system.

use std::time::Duration;

use axum::body::Body;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use pactum_bench::harness::process::Process;
use pactum_terminal::{Context as _, Failure};
use tokio::time::{Instant, sleep};

const UNREAD: &str = "cannot read the coordinator's metrics";

/// Metrics take some kilobytes. A larger answer is something else.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The polling interval: fine enough for what takes tenths of seconds, and cheap for the coordinator.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(10);

/// The metrics of one coordinator.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    http: Client<HttpConnector, Body>,
    url: http::Uri,
}

impl Metrics {
    /// Metrics of this coordinator. Connects at the first request.
    pub(crate) fn of(coordinator: &Process) -> Result<Self, Failure> {
        let url = format!("{}/metrics", coordinator.admin_url()?);
        let url = url.parse().context(UNREAD)?;
        Ok(Self { http: Client::builder(TokioExecutor::new()).build(HttpConnector::new()), url })
    }

    /// The value of a metric, summed over all labels. Zero if it is missing.
    pub(crate) async fn read(&self, name: &str) -> Result<f64, Failure> {
        let answer = self.http.get(self.url.clone()).await.context(UNREAD)?;
        let body = axum::body::to_bytes(Body::new(answer.into_body()), PAGE_BYTES_MAX).await;
        let body = body.context(UNREAD)?;
        Ok(sum(&String::from_utf8_lossy(&body), name))
    }

    /// Waits until a metric reaches this value.
    pub(crate) async fn reach(&self, name: &str, least: u64, within: Duration) -> Result<(), Failure> {
        let least = least as f64;
        let until = Instant::now() + within;
        loop {
            let now = self.read(name).await?;
            if now >= least {
                return Ok(());
            }
            if Instant::now() >= until {
                let waited = humantime::format_duration(within);
                let sentence = format!("the coordinator's {name} is {now} after {waited}; expected {least}");
                return Err(Failure::failed(sentence));
            }
            sleep(LOOK_AGAIN_AFTER).await;
        }
    }
}

/// The sum of a metric's lines: `name VALUE` and `name{labels} VALUE`.
fn sum(page: &str, name: &str) -> f64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        let is_whole = rest.starts_with(' ') || rest.starts_with('{');
        is_whole.then(|| rest.rsplit_once(' ')?.1.parse::<f64>().ok()).flatten()
    };
    page.lines().filter_map(value).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_the_sum_over_its_labels_and_of_no_other_name() {
        let page = "# HELP a text 7\na{x=\"1 2\"} 3\na{x=\"2\"} 4\nab 100\na_total 5\nb 9\n";
        assert_eq!(
            [sum(page, "a"), sum(page, "a_total"), sum(page, "b"), sum(page, "c")],
            [7.0, 5.0, 9.0, 0.0]
        );
    }
}
