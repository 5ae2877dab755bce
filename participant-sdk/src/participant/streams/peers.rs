//! The coordinators with open streams: which transactions each owns, and where to send messages.

use std::collections::BTreeMap;

use pactum_core::id::Incarnation;
use pactum_core::participant::SessionId;
use tokio::sync::mpsc;

use super::batch::Outgoing;

/// An open stream.
#[derive(Debug)]
pub(in crate::participant) struct Peer {
    pub(in crate::participant) place: usize,
    pub(in crate::participant) incarnation: Option<Incarnation>,
    pub(in crate::participant) outbox: mpsc::Sender<Outgoing>,
}

/// All open streams.
#[derive(Debug, Default)]
pub(in crate::participant) struct Peers {
    attached: BTreeMap<SessionId, Peer>,
    /// The incarnation that each address last led to.
    served: BTreeMap<usize, Incarnation>,
    /// Chooses a coordinator if the owner is not available.
    turn: u64,
}

impl Peers {
    pub(in crate::participant) fn insert(&mut self, session: SessionId, peer: Peer) {
        self.attached.insert(session, peer);
    }

    pub(in crate::participant) fn remove(&mut self, session: SessionId) -> Option<Peer> {
        self.attached.remove(&session)
    }

    pub(in crate::participant) fn get(&self, session: SessionId) -> Option<&Peer> {
        self.attached.get(&session)
    }

    pub(in crate::participant) fn contains(&self, session: SessionId) -> bool {
        self.attached.contains_key(&session)
    }

    /// All sessions, oldest first.
    pub(in crate::participant) fn sessions(&self) -> Vec<SessionId> {
        self.attached.keys().copied().collect()
    }

    /// Sets the incarnation of a stream's coordinator. Returns the place of its address.
    pub(in crate::participant) fn renamed(
        &mut self,
        session: SessionId,
        incarnation: Option<Incarnation>,
    ) -> Option<usize> {
        let peer = self.attached.get_mut(&session)?;
        peer.incarnation = incarnation;
        Some(peer.place)
    }

    /// Sets the incarnation at an address. Returns the previous one if it was different.
    pub(in crate::participant) fn served(
        &mut self,
        place: usize,
        incarnation: Incarnation,
    ) -> Option<Incarnation> {
        self.served.insert(place, incarnation).filter(|before| *before != incarnation)
    }

    /// Whether any stream leads to this incarnation.
    pub(in crate::participant) fn lead_to(&self, incarnation: Incarnation) -> bool {
        self.owner(incarnation).is_some()
    }

    /// The newest session with the owner of this incarnation's transactions.
    pub(in crate::participant) fn owner(&self, incarnation: Incarnation) -> Option<SessionId> {
        let mut owners = self.attached.iter().filter(|(_, peer)| peer.incarnation == Some(incarnation));
        owners.next_back().map(|(session, _)| *session)
    }

    /// A session with another coordinator than the owner. The choice is random and not in turn, since an even
    /// number of branches in a fixed order would then always ask the same of two coordinators.
    pub(in crate::participant) fn other_than(&mut self, owner: Incarnation) -> Option<SessionId> {
        // The constants of MurmurHash3's finalizer.
        self.turn = self.turn.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = (self.turn ^ (self.turn >> 33)).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
        mixed = (mixed ^ (mixed >> 33)).wrapping_mul(0xC4CE_B9FE_1A85_EC53);
        let others = self.attached.iter().filter(|(_, peer)| peer.incarnation != Some(owner));
        let others: Vec<SessionId> = others.map(|(session, _)| *session).collect();
        let count = u64::try_from(others.len()).unwrap_or(u64::MAX).max(1);
        others.get(usize::try_from((mixed >> 32) % count).unwrap_or_default()).copied()
    }
}
