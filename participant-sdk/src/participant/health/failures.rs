//! Keeps failures of work at one resource until the next report. The coordinators count them.

use pactum_core::id::ResourceName;
use pactum_core::vote::AbortReason;
use pactum_proto::failure::is_urgent;
use pactum_proto::v1::{self, FailureKind};
use parking_lot::Mutex;

type Kept = [Option<(FailureKind, AbortReason)>; 2];

/// One failure that would warn, and one that would page, so that frequent ones of the first kind cannot hide the second.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<Kept>);

impl Failures {
    pub(crate) fn add(&self, kind: FailureKind, reason: &AbortReason) {
        self.0.lock()[usize::from(is_urgent(kind, reason))].get_or_insert_with(|| (kind, reason.clone()));
    }

    /// Returns the reports of the failures since the last call.
    pub(in crate::participant) fn take(&self, resource: &ResourceName) -> Vec<v1::Waiting> {
        let report = |(kind, reason): (FailureKind, AbortReason)| v1::Waiting {
            kind: kind.into(),
            resources: vec![resource.to_string()],
            text: reason.message.to_string(),
            ..v1::Waiting::default()
        };
        std::mem::take(&mut *self.0.lock()).into_iter().flatten().map(report).collect()
    }
}
