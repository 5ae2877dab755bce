//! Which servers belong to a log, and how a new one joins.
//!
//! A server without a log is used for one. If all of them are new, they become one log: then all must answer, and the
//! name of the log follows from theirs, so that coordinators that start at the same time agree. If some belong to a log
//! already, a new one joins them, for example after a disk was replaced. At first it has no vote on the incarnations before
//! it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Incarnation};
use pactum_proto::audit::CHAIN_STEP;
use pactum_timers::majority::{REPLACEMENT_NOTICED, STRANGER_SILENT};
use tokio::time::Instant;

use super::merging;
use super::server::{Connected, Servers};
use crate::postgres::member::seat::{Seat, not_admitted_by_a_reader, of_another_log, refused};
use crate::postgres::member::{Membership, REPLACED};
use crate::postgres::{PostgresLog, PostgresLogOptions};
use crate::{Access, AuditPage, DecisionLog as _, DecisionLogError, IncarnationView};

/// The time between looks at the heartbeats.
const LOOK: Duration = Duration::from_millis(200);

/// Connects to the servers, admits new ones, and returns the name of the log.
pub(super) async fn open(servers: &Arc<Servers>) -> Result<Cluster, DecisionLogError> {
    let (found, failure) = servers.connect().await?;
    let founded = found.iter().find(|found| found.member.servers.is_some());
    let is_used = found.iter().any(|found| found.member.is_used);
    let cluster = match (founded, failure) {
        (Some(founded), _) => Some(founded.member.cluster.clone()),
        (None, Some(DecisionLogError::Database(_))) => {
            return Err(refused(
                format!("{} of {} answering", found.len(), servers.count()),
                "start all of them: the first coordinator of a new log needs every server",
            ));
        }
        (None, Some(failure)) => return Err(failure),
        (None, None) => found.iter().map(|found| &found.member.cluster).min().cloned(),
    };
    let cluster = cluster.ok_or_else(|| refused("none".into(), "give three"))?;
    let reads_only = servers.access() == Access::Read;
    if founded.is_some() && !reads_only {
        refuse_strangers(servers.count(), &found, &cluster).await?;
        // The audit may have chains of servers that are gone.
        for Connected { server, log, .. } in &found {
            for newest in log.audit(AuditPage::Before(None), 1).await.unwrap_or_default() {
                server.seat.saw_audit(newest.number);
            }
        }
    }
    for Connected { server, log, member } in &found {
        if reads_only && member.servers.is_none() && !member.is_used {
            if founded.is_some() {
                server.close().await;
            }
            continue;
        }
        let from = founded.is_none().then(|| server.place() as u64 * CHAIN_STEP);
        admit(log, member, &cluster, &server.seat, from, is_used).await?;
    }
    servers.belong_to(cluster.clone());
    Ok(cluster)
}

/// Refuses these servers if a running coordinator uses some of them, but no majority: it has A, B and C, and we have A, D
/// and E. Each would take the other's transactions for lost.
async fn refuse_strangers(
    servers: usize,
    found: &[Connected],
    cluster: &Cluster,
) -> Result<(), DecisionLogError> {
    // Servers of another log are refused with a better reason.
    let found: Vec<_> = found
        .iter()
        .filter(|found| found.member.servers.is_none() || found.member.cluster == *cluster)
        .collect();
    let mut before = strangers(servers, &found).await;
    let (began, mut moved_at) = (Instant::now(), Instant::now());
    while !before.is_empty() && moved_at.elapsed() < STRANGER_SILENT.get() {
        tokio::time::sleep(LOOK).await;
        let now = strangers(servers, &found).await;
        let has_moved =
            |seen: &&IncarnationView| before.get(&seen.incarnation).is_some_and(|old| old.beats < seen.beats);
        if let Some(running) = now.values().find(has_moved) {
            if began.elapsed() > REPLACEMENT_NOTICED.get() {
                let at = if running.address.is_empty() { "a service" } else { &running.address };
                return Err(refused(
                    format!(
                        "another set than that of the running coordinator at {at}, and they share no majority"
                    ),
                    "give all coordinators the same servers; if the others are lost, stop that coordinator first",
                ));
            }
            moved_at = Instant::now();
        }
        before = now;
    }
    Ok(())
}

/// The incarnations that are live on one of these servers, and on which no majority votes. Servers that fail are left out.
async fn strangers(servers: usize, found: &[&Connected]) -> BTreeMap<Incarnation, IncarnationView> {
    // With the nil incarnation, this counts no heartbeat.
    let views =
        futures::future::join_all(found.iter().map(|found| found.log.heartbeat(Incarnation::NIL))).await;
    let mut live: Vec<IncarnationView> =
        views.into_iter().flatten().flat_map(|view| view.incarnations).collect();
    live.sort_by_key(|seen| seen.beats);
    let mut live: BTreeMap<_, _> = live.into_iter().map(|seen| (seen.incarnation, seen)).collect();
    let asked: Vec<Incarnation> = live.keys().copied().collect();
    let doubted = futures::future::join_all(found.iter().map(|found| found.log.doubted_of(&asked))).await;
    let doubted = merging::by_too_many(servers, doubted.into_iter().flatten().map(Vec::from_iter));
    live.retain(|incarnation, _| doubted.contains(incarnation));
    live
}

/// Admits a server that answers only now, or that was replaced.
pub(super) async fn join(
    log: &PostgresLog,
    cluster: &Cluster,
    seat: &Seat,
    access: Access,
) -> Result<(), DecisionLogError> {
    let member = log.membership().await?;
    if access == Access::Read && member.servers.is_none() && !member.is_used {
        return Err(not_admitted_by_a_reader());
    }
    admit(log, &member, cluster, seat, None, true).await
}

/// Without `audit_from` it gets a new chain.
async fn admit(
    log: &PostgresLog,
    member: &Membership,
    cluster: &Cluster,
    seat: &Seat,
    audit_from: Option<u64>,
    is_old: bool,
) -> Result<(), DecisionLogError> {
    let servers = seat.count();
    match member.servers {
        None if member.is_used => Err(refused(
            "not ready: the log was not copied to all of them".into(),
            "run pactum log found again with all servers, the old one first",
        )),
        None => {
            log.admit(cluster, servers, audit_from.unwrap_or_else(|| seat.new_audit()), is_old).await?;
            // Another coordinator may have admitted it at the same time.
            let now = log.membership().await?;
            belongs(&now, cluster, servers)
        }
        Some(_) => belongs(member, cluster, servers),
    }
}

pub(super) fn belongs(
    member: &Membership,
    cluster: &Cluster,
    servers: usize,
) -> Result<(), DecisionLogError> {
    if member.cluster != *cluster {
        return Err(of_another_log(&member.cluster.to_string(), cluster));
    }
    if member.servers != Some(servers) {
        return Err(refused(
            format!("one of {} servers, and {servers} are given", member.servers.unwrap_or(0)),
            "give all servers of the log; docs/databases/majority.md says how to add some",
        ));
    }
    Ok(())
}

/// The addresses that share one PostgreSQL server with another. Changes nothing, and leaves out servers that cannot be read.
///
/// # Errors
/// A database is given twice, also under another address or as a copy.
pub async fn servers_together(servers: Vec<PostgresLogOptions>) -> Result<Vec<String>, DecisionLogError> {
    servers_together_boxed(servers).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn servers_together_boxed(
    servers: Vec<PostgresLogOptions>,
) -> BoxFuture<'static, Result<Vec<String>, DecisionLogError>> {
    Box::pin(async move {
        let seats = Seat::for_each(&servers);
        let each = seats.iter().zip(&servers).map(|(seat, options)| async move {
            match PostgresLog::open(options.clone().with_access(Access::Read).for_member(seat)).await {
                Err(error) if seat.is_refused() => Err(error),
                Ok(_) | Err(_) => Ok(()),
            }
        });
        futures::future::try_join_all(each).await?;
        let together = seats.iter().zip(&servers).filter(|(seat, _)| seat.shares_its_server());
        Ok(together.map(|(_, options)| options.to_string()).collect())
    })
}

/// Names the server in one of its errors.
pub(super) fn at(server: &str, error: DecisionLogError) -> DecisionLogError {
    match error {
        DecisionLogError::Database(cause) => {
            DecisionLogError::Database(format!("{server}: {}", crate::causes::chain(&*cause)).into())
        }
        DecisionLogError::Refused { setting, found, remedy } => {
            DecisionLogError::Refused { setting, found: format!("{found} ({server})"), remedy }
        }
        DecisionLogError::SchemaNotReady { problem } => {
            DecisionLogError::SchemaNotReady { problem: format!("at {server}, {problem}") }
        }
        error @ (DecisionLogError::InUse { .. } | DecisionLogError::Corrupt { .. }) => error,
    }
}

/// The error of a server that took the place of another, and whose admission was interrupted. It is repeated then.
pub(super) fn not_admitted() -> DecisionLogError {
    let found = "an empty one that was not admitted yet".into();
    DecisionLogError::Refused { setting: REPLACED, found, remedy: "it is admitted again" }
}
