//! The kinds of message that this version knows and the first release did not, for Hello and Welcome.
//!
//! `pactum/v1/types.proto` has the rule for messages that a receiver does not know.

use crate::v1::{Capability, Feature};

/// The features of this version, for Hello and Welcome.
pub fn known() -> Vec<i32> {
    vec![
        Feature::Refused.into(),
        Feature::LockWaits.into(),
        Capability::CommitOrder.into(),
        Capability::OldestFirst.into(),
    ]
}

/// Whether a peer listed this feature.
pub fn names(said: &[i32], feature: Feature) -> bool {
    said.contains(&feature.into())
}

/// Whether a peer listed this capability among its features.
pub fn has(said: &[i32], capability: Capability) -> bool {
    said.contains(&capability.into())
}
