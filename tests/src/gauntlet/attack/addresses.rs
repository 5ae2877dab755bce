//! Addresses that lead to another running server for a while, as after a wrong change of a name or a proxy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Attack, Dice};
use crate::gauntlet::link::Link;

/// How long the address of a bank's database is wrong.
const WRONG_MILLISECONDS: std::ops::Range<u64> = 300..2_000;
/// So many faults of links come for each wrong address of a bank's database.
const RARER: u64 = 3;

impl Attack {
    /// Leads one process from a bank's server to that of another bank. A database of the same name is there, empty and
    /// read-only. So new work fails, and no prepared branch is found. That must never count as the end of a branch.
    pub(super) async fn bank_addresses(self: Arc<Self>, mut dice: Dice) {
        while self.pace(&mut dice, |phase| phase.links.map(|mean| mean * RARER)).await {
            let (link, other) = dice.pick(&self.stage.detours);
            let outage = self.stage.outages.begin();
            let is_met = self.mislead(link, *other, dice.time(WRONG_MILLISECONDS)).await;
            self.stage.tally.lock().wrong_bank_addresses += u64::from(is_met);
            drop(outage);
        }
    }

    /// Leads one coordinator from a server of the log to another one, while the third is `away`. It then reaches a single
    /// server at two addresses, which is no majority.
    ///
    /// A process ties a server to the address at which it has seen it first. So the server that was away `before`, which
    /// may be new to the process, is never the one at both addresses.
    pub(super) async fn log_address(
        &self,
        away: usize,
        before: Option<usize>,
        time: Duration,
        mut dice: Dice,
    ) {
        let stage = &self.stage;
        let mut others: Vec<usize> = (0..stage.servers.logs.len()).filter(|place| *place != away).collect();
        others.sort_by_key(|place| Some(*place) == before);
        let [twice, hidden] = others[..] else { return };
        let link = dice.pick(&stage.log_links[hidden]);
        let is_met = self.mislead(link, stage.servers.logs[twice].address(), time).await;
        stage.tally.lock().wrong_log_addresses += u64::from(is_met);
    }

    /// Returns whether the process has connected meanwhile.
    async fn mislead(&self, link: &Link, other: SocketAddr, time: Duration) -> bool {
        self.stage.tally.list(&format!("{} leads to {other} for {time:?}", link.name));
        let (own, connections) = (link.switch_to(Some(other)), link.connections());
        self.rest(time).await;
        let is_met = link.connections() > connections;
        link.switch_to(own);
        is_met
    }
}
