//! The coordinators with open streams: which transactions each owns, and where to send messages.

use std::collections::BTreeMap;

use pactum_core::id::Incarnation;
use pactum_core::participant::SessionId;
use tokio::sync::mpsc;

use super::batch::Outgoing;

/// An open stream.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) place: usize,
    pub(super) incarnation: Option<Incarnation>,
    pub(super) outbox: mpsc::Sender<Outgoing>,
}

/// All open streams.
#[derive(Debug, Default)]
pub(super) struct Peers {
    attached: BTreeMap<SessionId, Peer>,
    /// The incarnation that each address last led to.
    served: BTreeMap<usize, Incarnation>,
    /// Chooses a coordinator if the owner is not available.
    turn: u64,
}

impl Peers {
    pub(super) fn insert(&mut self, session: SessionId, peer: Peer) {
        self.attached.insert(session, peer);
    }

    pub(super) fn remove(&mut self, session: SessionId) -> Option<Peer> {
        self.attached.remove(&session)
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&Peer> {
        self.attached.get(&session)
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.attached.contains_key(&session)
    }

    /// All sessions, oldest first.
    pub(super) fn sessions(&self) -> Vec<SessionId> {
        self.attached.keys().copied().collect()
    }

    /// Sets the incarnation of a stream's coordinator. Returns the place of its address.
    pub(super) fn renamed(&mut self, session: SessionId, incarnation: Option<Incarnation>) -> Option<usize> {
        let peer = self.attached.get_mut(&session)?;
        peer.incarnation = incarnation;
        Some(peer.place)
    }

    /// Sets the incarnation at an address. Returns the previous one if it was different.
    pub(super) fn served(&mut self, place: usize, incarnation: Incarnation) -> Option<Incarnation> {
        self.served.insert(place, incarnation).filter(|before| *before != incarnation)
    }

    /// Whether any stream leads to this incarnation.
    pub(super) fn lead_to(&self, incarnation: Incarnation) -> bool {
        self.owner(incarnation).is_some()
    }

    /// The newest session with the owner of this incarnation's transactions.
    pub(super) fn owner(&self, incarnation: Incarnation) -> Option<SessionId> {
        let mut owners = self.attached.iter().filter(|(_, peer)| peer.incarnation == Some(incarnation));
        owners.next_back().map(|(session, _)| *session)
    }

    /// A session with another coordinator than the owner. The choice is random and not in turn, since an even
    /// number of branches in a fixed order would then always ask the same of two coordinators.
    pub(super) fn other_than(&mut self, owner: Incarnation) -> Option<SessionId> {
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
