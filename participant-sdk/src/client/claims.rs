//! Keeps a single stream to each coordinator when several of the given addresses lead to it.
//!
//! The incarnation in the Welcome shows that two addresses lead to one coordinator. The later address then
//! waits until the other's stream is lost. Learned addresses are not claimed: `members.rs` drops duplicates.

use std::collections::BTreeSet;

use pactum_core::id::Incarnation;
use tokio::sync::watch;

/// The coordinators that the given addresses lead to. Clones share the set.
#[derive(Clone, Debug)]
pub(super) struct Claims(watch::Sender<BTreeSet<Incarnation>>);

impl Default for Claims {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeSet::new()))
    }
}

impl Claims {
    /// Claims the coordinator. Returns `None` if another address has it.
    pub(super) fn take(&self, incarnation: Incarnation) -> Option<CoordinatorClaim> {
        let taken = self.0.send_if_modified(|taken| taken.insert(incarnation));
        taken.then(|| CoordinatorClaim { claims: self.clone(), incarnation })
    }

    /// Waits until no other address has the coordinator.
    pub(super) async fn free(&self, incarnation: Incarnation) {
        let mut taken = self.0.subscribe();
        if taken.wait_for(|taken| !taken.contains(&incarnation)).await.is_err() {
            // Cannot happen: `self` holds the sender.
            std::future::pending::<()>().await;
        }
    }
}

/// Keeps a coordinator claimed for one address until it is dropped.
#[derive(Debug)]
pub(super) struct CoordinatorClaim {
    claims: Claims,
    pub(super) incarnation: Incarnation,
}

impl Drop for CoordinatorClaim {
    fn drop(&mut self) {
        self.claims.0.send_if_modified(|taken| taken.remove(&self.incarnation));
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::Incarnation;
    use uuid::Uuid;

    use super::Claims;

    #[test]
    fn one_address_has_a_coordinator_until_its_claim_is_dropped() {
        let (one, two) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let (one, two) = (Incarnation::from_uuid(one), Incarnation::from_uuid(two));
        let claims = Claims::default();
        let claim = claims.take(one).unwrap();
        assert_eq!(claim.incarnation, one);
        assert!(claims.take(one).is_none());
        assert!(claims.take(two).is_some(), "another coordinator is free");
        drop(claim);
        assert!(claims.take(one).is_some());
    }
}
