//! Which servers belong to a log, and how a new one joins.
//!
//! A server without a log is used for one. If all of them are new, they become one log: then all must answer, and the
//! name of the log follows from theirs, so that coordinators that start at the same time agree. If some belong to a log
//! already, a new one joins them, for example after a disk was replaced. At first it has no vote on the incarnations before
//! it.

use std::sync::Arc;

use pactum_core::id::Cluster;

use pactum_proto::audit::CHAIN_STEP;

use super::server::{Connected, Servers};
use crate::decision_log::postgres::member::{Membership, REPLACED};
use crate::decision_log::postgres::seat::{Seat, of_another_log, refused};
use crate::decision_log::postgres::{PostgresLog, PostgresLogOptions};
use crate::decision_log::{Access, DecisionLogError};

/// The most chains of audit entries. So their numbers stay below 2^53, and JSON can hold them.
const CHAINS: u64 = 9000;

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
    for Connected { server, log, member } in &found {
        let from = if founded.is_none() { server.place() as u64 * CHAIN_STEP } else { another_audit() };
        admit(log, member, &cluster, servers.count(), from, is_used).await?;
    }
    servers.belong_to(cluster.clone());
    Ok(cluster)
}

/// Admits a server that answers only now, or that was replaced.
pub(super) async fn join(
    log: &PostgresLog,
    cluster: &Cluster,
    servers: usize,
) -> Result<(), DecisionLogError> {
    let member = log.membership().await?;
    admit(log, &member, cluster, servers, another_audit(), true).await
}

fn another_audit() -> u64 {
    rand::random_range(10..CHAINS) * CHAIN_STEP
}

async fn admit(
    log: &PostgresLog,
    member: &Membership,
    cluster: &Cluster,
    servers: usize,
    audit_from: u64,
    is_old: bool,
) -> Result<(), DecisionLogError> {
    match member.servers {
        None if member.is_used => Err(refused(
            "not ready: the log was not copied to all of them".into(),
            "run pactum log found again with all servers, the old one first",
        )),
        None => {
            log.admit(cluster, servers, audit_from, is_old).await?;
            // Another coordinator may have admitted it at the same time.
            let now = log.membership().await?;
            belongs(&now, cluster, servers)
        }
        Some(_) => belongs(member, cluster, servers),
    }
}

fn belongs(member: &Membership, cluster: &Cluster, servers: usize) -> Result<(), DecisionLogError> {
    if member.cluster != *cluster {
        return Err(of_another_log(&member.cluster.to_string(), cluster));
    }
    if member.servers != Some(servers) {
        return Err(refused(
            format!("one of {} servers, and {servers} are given", member.servers.unwrap_or(0)),
            "give all servers of the log; docs/majority.md says how to add some",
        ));
    }
    Ok(())
}

/// Checks that no database is given twice, also under another address or as a copy. Changes nothing, and leaves out servers
/// that cannot be read.
///
/// # Errors
/// One is given twice.
pub async fn check_independent(servers: Vec<PostgresLogOptions>) -> Result<(), DecisionLogError> {
    let each =
        Seat::for_each(&servers).into_iter().zip(servers).map(
            async |(seat, options)| match PostgresLog::open(
                options.with_access(Access::Read).for_member(&seat),
            )
            .await
            {
                Err(error) if seat.is_refused() => Err(error),
                Ok(_) | Err(_) => Ok(()),
            },
        );
    futures::future::try_join_all(each).await.map(drop)
}

/// The error of a server that took the place of another, and whose admission was interrupted. It is repeated then.
pub(super) fn not_admitted() -> DecisionLogError {
    let found = "an empty one that was not admitted yet".into();
    DecisionLogError::Refused { setting: REPLACED, found, remedy: "it is admitted again" }
}
