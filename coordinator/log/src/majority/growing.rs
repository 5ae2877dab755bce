//! Turns a log on one server into a log on several: copies it to the others, which must be empty.
//!
//! ```text
//!  1. the others are usable, and its coordinators have ended    2. one of several from now on    3. copies    4. admitted
//! ```
//!
//! If step 1 fails, the log can be used as before. After step 2 no coordinator can use the server alone. If this is
//! interrupted, a coordinator that reaches the first server does not start until it was repeated. Each copy is written
//! completely or not at all.

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, Incarnation};
use pactum_proto::audit::CHAIN_STEP;
use pactum_timers::majority::SILENT_BEFORE_GROWING;

use super::founding::{self, at};
use super::server::Servers;
use super::{MajorityLog, healing};
use crate::postgres::member::seat::{Seat, given_twice, not_admitted_by_a_reader};
use crate::postgres::{Inspected, PostgresLog, PostgresLogOptions, inspect, make_member};
use crate::{Access, DecisionLog as _, DecisionLogError};

/// Makes one log of these servers. The first one has the log, and the others are empty. Repeatable.
///
/// # Errors
/// A coordinator is running on it, one of the others is not empty, or a server does not answer.
pub async fn found(servers: Vec<PostgresLogOptions>) -> Result<Cluster, DecisionLogError> {
    found_boxed(servers).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn found_boxed(servers: Vec<PostgresLogOptions>) -> BoxFuture<'static, Result<Cluster, DecisionLogError>> {
    Box::pin(copy_and_admit(servers))
}

async fn copy_and_admit(servers: Vec<PostgresLogOptions>) -> Result<Cluster, DecisionLogError> {
    // Checks their number.
    Servers::new(servers.clone())?;
    let is_member = inspect_all(&servers).await?;
    let seats = Seat::for_each(&servers);
    let first = servers[0].clone().with_access(Access::Change);
    let open_as_member = async || PostgresLog::open(first.clone().for_member(&seats[0])).await;
    let mut log = if is_member { open_as_member().await? } else { PostgresLog::open(first.clone()).await? };
    let cluster = log.cluster().clone();
    if is_member && log.membership().await?.servers.is_some() {
        return confirm(&servers, &cluster).await.map(|()| cluster);
    }
    let (mut copies, mut is_copied) = (Vec::new(), false);
    for (other, seat) in servers.iter().zip(&seats).skip(1) {
        let opened = open_empty(other.clone().for_member(seat), &cluster).await;
        let (copy, is_admitted) = opened.map_err(|error| at(&other.to_string(), error))?;
        is_copied |= is_admitted;
        copies.push(copy);
    }
    if !is_member {
        if let Some(address) = running(&log).await? {
            let found = format!("in use by the coordinator at {address}");
            let remedy = "stop all coordinators of this log, and run this again";
            return Err(DecisionLogError::Refused { setting: "the log", found, remedy });
        }
        make_member(&first).await.map_err(|error| at(&first.to_string(), error))?;
        log = open_as_member().await?;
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
    // If this is interrupted, the first coordinator does it.
    healing::copy_records(&MajorityLog::open(servers).await?.servers).await?;
    Ok(cluster)
}

/// Checks that every address leads to a database of its own, with safe settings. Changes nothing. Returns whether the
/// first one is one of several servers already.
async fn inspect_all(servers: &[PostgresLogOptions]) -> Result<bool, DecisionLogError> {
    let mut found: Vec<Inspected> = Vec::new();
    for server in servers {
        let inspected = inspect(server).await.map_err(|error| at(&server.to_string(), error))?;
        if let Some(other) = found.iter().position(|other| other.database == inspected.database) {
            return Err(given_twice(&server.to_string(), &servers[other].to_string()));
        }
        found.push(inspected);
    }
    Ok(found[0].is_member)
}

/// Opens a database that has no other log than `cluster`, and can be written. Returns whether it was admitted already.
async fn open_empty(
    options: PostgresLogOptions,
    cluster: &Cluster,
) -> Result<(PostgresLog, bool), DecisionLogError> {
    let log = PostgresLog::open(options).await?;
    let member = log.membership().await?;
    if (member.is_used || member.servers.is_some()) && member.cluster != *cluster {
        let found = format!("one of the log {}", member.cluster);
        return Err(DecisionLogError::Refused {
            setting: "a new server",
            found,
            remedy: "give an empty database",
        });
    }
    log.open_voter().await?;
    Ok((log, member.servers.is_some()))
}

/// Checks that these are the servers of a log that was founded before. Changes nothing.
async fn confirm(servers: &[PostgresLogOptions], cluster: &Cluster) -> Result<(), DecisionLogError> {
    for (server, seat) in servers.iter().zip(Seat::for_each(servers)) {
        let belongs = async {
            let log = PostgresLog::open(server.clone().with_access(Access::Read).for_member(&seat)).await?;
            let member = log.membership().await?;
            member.servers.ok_or_else(not_admitted_by_a_reader)?;
            founding::belongs(&member, cluster, servers.len())
        };
        belongs.await.map_err(|error| at(&server.to_string(), error))?;
    }
    Ok(())
}

/// Ends the incarnations of coordinators that were killed. Returns the address of one that is running.
async fn running(log: &PostgresLog) -> Result<Option<String>, DecisionLogError> {
    let before = log.heartbeat(Incarnation::NIL).await?.incarnations;
    if before.is_empty() {
        return Ok(None);
    }
    tokio::time::sleep(SILENT_BEFORE_GROWING.get()).await;
    let now = log.heartbeat(Incarnation::NIL).await?.incarnations;
    if let Some(running) = now.iter().find(|seen| !before.contains(seen)) {
        return Ok(Some(running.address.clone()));
    }
    for dead in now {
        log.end_incarnation(dead.incarnation).await?;
    }
    Ok(None)
}
