//! Tells coordinators of problems that operators should see, and hears whether they take transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::id::{InstanceId, ResourceName, TransactionId};
use pactum_core::participant::SessionId;
use pactum_proto::limits::MESSAGE_BYTES_MAX;
use pactum_proto::v1;
use pactum_proto::v1::reports_service_client::ReportsServiceClient;
use pactum_timers::sdk::REPORT_ANSWER;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;

use crate::transport::here::Connection;

/// The connection of each open stream, unless its coordinator knows no reports.
#[derive(Debug, Default)]
pub(crate) struct ReportConnections(Mutex<BTreeMap<SessionId, Connection>>);

impl ReportConnections {
    pub(in crate::participant) fn lock(&self) -> MutexGuard<'_, BTreeMap<SessionId, Connection>> {
        self.0.lock()
    }

    pub(in crate::participant) fn all(&self) -> Vec<Connection> {
        self.lock().values().cloned().collect()
    }

    /// Why no attached coordinator takes transactions. If one runs in this process, only that one counts.
    pub(crate) async fn not_ready(&self, instance: InstanceId) -> Vec<String> {
        let (here, others): (Vec<_>, Vec<_>) =
            self.lock().clone().into_iter().partition(|(_, it)| matches!(it, Connection::Here(_)));
        let asked = if here.is_empty() { others } else { here }.into_iter().map(|(session, it)| async move {
            let answer = report(it, instance, Vec::new()).await;
            if answer.is_none() {
                self.lock().remove(&session);
            }
            answer.unwrap_or_default()
        });
        futures::future::join_all(asked).await.into_iter().min_by_key(Vec::len).unwrap_or_default()
    }

    /// Tells all attached coordinators.
    pub(crate) async fn report(&self, instance: InstanceId, problems: Vec<v1::Waiting>) {
        if !problems.is_empty() {
            let all = self.all().into_iter();
            futures::future::join_all(all.map(|it| report(it, instance, problems.clone()))).await;
        }
    }
}

/// A client has committed its branch alone, so long ago.
pub(crate) fn escaped(resource: &ResourceName, id: TransactionId, age: Duration) -> v1::Waiting {
    let text = format!(
        "a branch of transaction {} has escaped: a client has committed {resource} alone, so the databases may differ",
        id.gid
    );
    let next = "compare the databases and correct the data; the gateway's log names each such transaction";
    v1::Waiting { id: Some(id.into()), age: age.try_into().ok(), ..of_database(resource, text, next) }
}

/// A problem of a resource's database that needs an operator now.
pub(crate) fn of_database(resource: &ResourceName, text: String, next: &str) -> v1::Waiting {
    v1::Waiting {
        kind: v1::ReportKind::Database.into(),
        concern: v1::Concern::Critical.into(),
        resources: vec![resource.to_string()],
        count: 1,
        text,
        next: next.to_owned(),
        ..v1::Waiting::default()
    }
}

/// Returns why the coordinator is not ready. `None` if it does not know the call.
pub(in crate::participant) async fn report(
    connection: Connection,
    instance: InstanceId,
    mut problems: Vec<v1::Waiting>,
) -> Option<Vec<String>> {
    for v1::Waiting { text, .. } in &mut problems {
        text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    }
    let request = v1::ReportRequest { instance: instance.as_uuid().as_bytes().to_vec(), problems };
    match timeout(REPORT_ANSWER.get(), Box::pin(ReportsServiceClient::new(connection).report(request))).await
    {
        Ok(Ok(answer)) => Some(answer.into_inner().not_ready),
        Ok(Err(status)) => {
            tracing::debug!(%status, "a report was refused");
            (status.code() != tonic::Code::Unimplemented).then(Vec::new)
        }
        Err(_elapsed) => Some(vec![String::from("it does not answer")]),
    }
}
