//! Turns a log on one server into a log on several: copies it to the others, which must be empty.
//!
//! ```text
//!  1. its coordinators have ended    2. one of several from now on    3. copies    4. all are admitted
//! ```
//!
//! After step 2 no coordinator can use the server alone. If this is interrupted, a coordinator that reaches the first server
//! does not start until it was repeated. Each copy is written completely or not at all.

use std::time::Duration;

use pactum_core::id::{Cluster, Incarnation};
use pactum_proto::audit::CHAIN_STEP;

use crate::decision_log::postgres::seat::Seat;
use crate::decision_log::postgres::{PostgresLog, PostgresLogOptions, is_member, make_member};
use crate::decision_log::{Access, DecisionLog as _, DecisionLogError};

/// How long a coordinator must be silent to count as stopped. Longer than the usual lease.
const SILENT: Duration = Duration::from_secs(4);

/// Makes one log of these servers. The first one has the log, and the others are empty. Repeatable.
///
/// # Errors
/// A coordinator is running on it, one of the others is not empty, or a server does not answer.
pub async fn found(servers: Vec<PostgresLogOptions>) -> Result<Cluster, DecisionLogError> {
    // Checks their number.
    super::server::Servers::new(servers.clone())?;
    let refused =
        |found: String, remedy| Err(DecisionLogError::Refused { setting: "the log", found, remedy });
    let Some((first, others)) = servers.split_first() else {
        return refused("none".into(), "give its servers");
    };
    let first = first.clone().with_access(Access::Change);
    if !is_member(&first).await? {
        let log = PostgresLog::open(first.clone()).await?;
        if let Some(address) = running(&log).await? {
            return refused(
                format!("in use by the coordinator at {address}"),
                "stop all coordinators of this log, and run this again",
            );
        }
        make_member(&first).await?;
    }
    let seats = Seat::for_each(&servers);
    let log = PostgresLog::open(first.for_member(&seats[0])).await?;
    let membership = log.membership().await?;
    let cluster = membership.cluster;
    if membership.servers.is_some() {
        return Ok(cluster);
    }
    let (mut copies, mut is_copied) = (Vec::new(), false);
    for (other, seat) in others.iter().zip(&seats[1..]) {
        let copy = PostgresLog::open(other.clone().for_member(seat)).await?;
        let member = copy.membership().await?;
        if (member.is_used || member.servers.is_some()) && member.cluster != cluster {
            return refused(format!("on {other}, too, and another one"), "give an empty database");
        }
        is_copied |= member.servers.is_some();
        copies.push(copy);
    }
    // None is admitted before all have their copy. Afterwards a majority may have been in use without the first server,
    // and what it has decided must not be replaced by an older copy.
    if !is_copied {
        for copy in &copies {
            copy.copy_from(&log).await?;
        }
    }
    for (place, copy) in (1..).zip(&copies) {
        copy.admit(&cluster, servers.len(), place * CHAIN_STEP, is_copied).await?;
    }
    log.admit(&cluster, servers.len(), 0, is_copied).await?;
    Ok(cluster)
}

/// Ends the incarnations of coordinators that were killed. Returns the address of one that is running.
async fn running(log: &PostgresLog) -> Result<Option<String>, DecisionLogError> {
    let before = log.heartbeat(Incarnation::NIL).await?.incarnations;
    if before.is_empty() {
        return Ok(None);
    }
    tokio::time::sleep(SILENT).await;
    let now = log.heartbeat(Incarnation::NIL).await?.incarnations;
    if let Some(running) = now.iter().find(|seen| !before.contains(seen)) {
        return Ok(Some(running.address.clone()));
    }
    for dead in now {
        log.end_incarnation(dead.incarnation).await?;
    }
    Ok(None)
}
