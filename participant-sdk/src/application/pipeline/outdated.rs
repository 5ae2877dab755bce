//! Warns of a coordinator that is older than the commit order.
//!
//! Its Welcome looks like that of version 0.2.0, which has the order. But it lacks the service for reports, which came with
//! the same release. A coordinator that has the service refuses an empty report, so the question changes nothing.

use pactum_proto::v1::reports_service_client::ReportsServiceClient;
use pactum_proto::{features, v1};
use pactum_timers::sdk::REPORT_ANSWER;
use tokio::time::timeout;
use tonic::Code;

use crate::transport::here::Connection;

/// Asks in the background, so that no transaction waits for the answer.
pub(super) fn warn_if_without_order(address: &str, welcome: &v1::Welcome, connection: &Connection) {
    if features::has(&welcome.features, v1::Capability::CommitOrder) {
        return;
    }
    let address = address.to_owned();
    let mut client = ReportsServiceClient::new(connection.clone());
    tokio::spawn(async move {
        let answer =
            timeout(REPORT_ANSWER.get(), Box::pin(client.report(v1::ReportRequest::default()))).await;
        if matches!(answer, Ok(Err(status)) if status.code() == Code::Unimplemented) {
            tracing::warn!(
                address,
                "the coordinator is older than 0.2.0 and has no commit order, so updates can be lost: upgrade it, or the \
                 gateway or service that it runs in"
            );
        }
    });
}
