//! Pings one resource, and declares an [outage](pactum_core::outage) to the requests of this process and to all
//! coordinators.
//!
//! An outage begins when pings have failed for the *patience*, the time for which requests wait out a short
//! interruption.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use pactum_proto::v1;
use pactum_proto::v1::outages_service_client::OutagesServiceClient;
use pactum_timers::sdk::{PING_INTERVAL, PING_TIME_MAX, PING_USUAL, REPORT_ANSWER};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::availability::Availability;
use super::checks::cannot_take_part;
use crate::participant::erased::DynResource;
use crate::participant::hook_error::HookError;
use crate::participant::hooks::caught;
use crate::participant::state::ParticipantState;

/// The shortest pause after a failed ping. Each waiting request asks for a fresh ping, and without this pause they
/// would flood a server that is just starting.
const RETRY_MIN: Duration = Duration::from_millis(20);

/// How often coordinators are reminded of an outage.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

const NO_ANSWER: &str = "it does not answer";

struct Pinger<'a> {
    resource: &'a dyn DynResource,
    shared: &'a ParticipantState,
    availability: Arc<Availability>,
}

/// Runs until the participant stops.
pub(crate) async fn run(resource: Arc<dyn DynResource>, shared: Arc<ParticipantState>) {
    let availability = shared.availabilities.of(resource.name());
    let probe = || async { caught(resource.why_unfit()).await?.map_err(|error| error.to_string()) };
    let watching = join(watch_over(&*resource, &shared), availability.health_probes.keep_probing(probe));
    shared.stop.run_until_cancelled(watching).await;
    // The participant has stopped. Clear any declared outage, because no further ping would ever end it.
    availability.state.send_modify(|state| state.outage = None);
}

async fn watch_over(resource: &dyn DynResource, shared: &ParticipantState) {
    let pinger = Pinger { resource, shared, availability: shared.availabilities.of(resource.name()) };
    loop {
        sleep(PING_INTERVAL.get()).await;
        // Coordinators ask only one copy of a service for its problems, so the others speak up.
        let mut reports = pinger.availability.failures.take(resource.name());
        reports.extend(pinger.availability.health_probes.problem().map(|it| cannot_take_part(resource, &it)));
        timeout(PING_USUAL.get(), shared.connections.report(shared.instance, reports)).await.ok();

        let problem = watch::Sender::new(HookError::new(NO_ANSWER));
        tokio::select! {
            biased;
            () = pinger.ping_until_answered(&problem) => pinger.end_outage().await,
            never = pinger.declare_outage(&problem) => match never {},
        }
    }
}

impl Pinger<'_> {
    async fn ping_until_answered(&self, problem: &watch::Sender<HookError>) {
        let state = &self.availability.state;
        loop {
            let mut ping = pin!(timeout(PING_TIME_MAX.get(), caught(self.resource.check_reachable())));
            let prompt = timeout(PING_USUAL.get(), &mut ping).await.ok();
            let is_silent = prompt.is_none();
            state.send_if_modified(|state| std::mem::replace(&mut state.is_silent, is_silent) != is_silent);

            let answer = match prompt {
                Some(answer) => answer,
                None => ping.await,
            };
            problem.send_replace(match answer {
                // The resource has answered, or the ping's own code has panicked. A panic does not show that the
                // resource is down.
                Ok(Ok(Ok(())) | Err(_)) => return,
                Ok(Ok(Err(error))) => error,
                Err(_elapsed) => HookError::new(NO_ANSWER),
            });
            state.send_modify(|state| state.failed_pings += 1);

            if !is_silent {
                sleep(RETRY_MIN).await;
                timeout(PING_INTERVAL.get() / 4, self.availability.ping_wanted.notified()).await.ok();
            }
        }
    }

    /// Waits until the patience is over. Then declares the outage, and repeats the report until this future is dropped.
    async fn declare_outage(&self, problem: &watch::Sender<HookError>) -> ! {
        let resource = self.resource.name();
        self.shared.availabilities.patience.run_out().await;
        tracing::warn!(%resource, problem = problem.borrow().to_string(), "a resource is down: requests that need it fail at once. The setting `patience` lets them wait longer");

        loop {
            let problem = problem.borrow().clone();
            let outage = problem.within(&format!("{resource} is down"));
            self.availability.state.send_modify(|state| state.outage = Some(outage.clone()));
            self.report(&problem.to_string()).await;
            // Interrupt the transactions only after the report. When they abort, the coordinator then knows that it
            // need not wait for this resource.
            self.availability.interrupt_users(&outage.to_string());
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn end_outage(&self) {
        let state = &self.availability.state;
        if state.borrow().outage.is_some() {
            // Keep new requests waiting until the coordinators know that the resource is back. A coordinator that still
            // thinks it is down would abort their branches.
            state.send_modify(|state| state.is_silent = false);
            self.availability.health_probes.trust();
            self.report("").await;
            state.send_modify(|state| state.outage = None);
            tracing::info!(resource = %self.resource.name(), "a resource is back");
        }
    }

    /// Tells all coordinators why the resource is down. An empty `problem` means that the outage is over. A lost report
    /// does no harm: that coordinator keeps waiting for the resource, or forgets the outage when the reminders stop.
    async fn report(&self, problem: &str) {
        let request = v1::ReportOutageRequest {
            instance: self.shared.instance.as_uuid().as_bytes().to_vec(),
            resource: self.resource.name().to_string(),
            problem: problem.to_owned(),
        };
        let reports = self.shared.connections.all().into_iter().map(|connection| {
            let request = request.clone();
            let sending = async move { OutagesServiceClient::new(connection).report_outage(request).await };
            tokio::spawn(timeout(REPORT_ANSWER.get(), sending))
        });
        // Wait only briefly for the answers, because the service's requests may be waiting for this report. The report
        // to a slow coordinator goes on in its own task.
        timeout(PING_USUAL.get(), join_all(reports)).await.ok();
    }
}
