//! Periodically completes operators' acts whose coordinator died, and clears heuristic outcomes that agree with the
//! decision.
//!
//! Each act is assigned to one live coordinator by its number. While two coordinators see different sets of live ones,
//! both may complete it. Each looks for an end first, so two ends are written only if both looked before either wrote.
//! Both are then correct, and readers use the first.

use std::time::Duration;

use pactum_core::id::{Gid, Incarnation};
use pactum_core::rendezvous;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use uuid::Uuid;

use crate::admin::Admin;
use crate::decision_log::causes::chain;
use crate::recovery::Membership;

/// Does this while we have an incarnation.
pub(crate) async fn complete_for_ever(
    admin: Admin,
    members: watch::Receiver<Option<Membership>>,
    period: Duration,
) {
    let mut looks = interval(period);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failed = false;
    loop {
        looks.tick().await;
        let Some(Membership { own, live, .. }) = members.borrow().clone() else { continue };
        let falls_to_us = |number: u64| winner(number, live.iter().copied()) == Some(own);
        let mut done = admin.complete_acts(falls_to_us).await;
        if done.is_ok() && falls_to_us(0) {
            done = admin.clear_agreeing().await;
        }
        // Logged once; the next round tries again.
        if let (Err(error), false) = (&done, failed) {
            tracing::warn!(error = %chain(error), "acts that were begun elsewhere cannot be looked at yet");
        }
        failed = done.is_err();
    }
}

/// The coordinator that an audit entry is assigned to.
fn winner(number: u64, live: impl Iterator<Item = Incarnation>) -> Option<Incarnation> {
    rendezvous::winner(Gid::from_uuid(Uuid::from_u128(u128::from(number))), live)
}
