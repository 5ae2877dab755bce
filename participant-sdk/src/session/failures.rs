//! Keeps failures of work at one resource until the next report. The coordinators count them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use pactum_core::id::ResourceName;
use pactum_core::vote::AbortReason;
use pactum_proto::failure::is_urgent;
use pactum_proto::v1::{self, FailureKind};

type Kept = [Option<(FailureKind, AbortReason)>; 2];

/// One failure that would warn, and one that would page, so that frequent ones of the first kind cannot hide the second.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<Kept>);

impl Failures {
    pub(crate) fn add(&self, kind: FailureKind, reason: &AbortReason) {
        self.kept()[usize::from(is_urgent(kind, reason))].get_or_insert_with(|| (kind, reason.clone()));
    }

    /// Returns the reports of the failures since the last call.
    pub(super) fn take(&self, resource: &ResourceName) -> Vec<v1::Waiting> {
        let report = |(kind, reason): (FailureKind, AbortReason)| v1::Waiting {
            kind: kind.into(),
            resources: vec![resource.to_string()],
            text: reason.message.to_string(),
            ..v1::Waiting::default()
        };
        std::mem::take(&mut *self.kept()).into_iter().flatten().map(report).collect()
    }

    /// Poisoning is ignored, because no code can panic while it holds this lock.
    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
