//! The recognised caller of a request.
//!
//! A [`Caller`] answers the questions about objects: a participant speaks only for its own resources, and an
//! application does not use transactions whose gids end with the mark of another one.

use std::sync::Arc;

use pactum_access::identities::Admitted;
use pactum_core::id::{Gid, ResourceName};
use pactum_proto::error::ErrorCode;
use uuid::Uuid;

use super::usage::Place;
use crate::error::ServiceError;

/// The caller of a request, who was recognised. It is an extension of the request.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    admitted: Admitted,
    /// Counts a stream until it ends.
    _place: Option<Arc<Place>>,
}

impl Caller {
    pub(super) fn new(admitted: Admitted, place: Option<Arc<Place>>) -> Self {
        Self { admitted, _place: place }
    }

    /// The identity's name.
    pub(crate) fn name(&self) -> &str {
        &self.admitted.known().identity.name
    }

    /// Checks that a participant may answer for these resources.
    ///
    /// # Errors
    /// It may not for one of them.
    pub(crate) fn speaks_for<'a>(
        &self,
        resources: impl IntoIterator<Item = &'a ResourceName>,
    ) -> Result<(), ServiceError> {
        match resources.into_iter().find(|name| !self.admitted.known().identity.speaks_for(name.as_str())) {
            Some(other) => Err(ServiceError::Denied {
                code: ErrorCode::PermissionDenied,
                message: format!("{} may not speak for the resource {other}", self.name()),
            }),
            None => Ok(()),
        }
    }

    /// Checks that it may hold commits back.
    ///
    /// # Errors
    /// It may not.
    pub(crate) fn takes_snapshots(&self) -> Result<(), ServiceError> {
        if self.admitted.known().identity.takes_snapshots() {
            return Ok(());
        }
        let message =
            format!("{} may not take snapshots: set snapshots = true in the file of identities", self.name());
        Err(ServiceError::Denied { code: ErrorCode::PermissionDenied, message })
    }

    /// The mark of its transactions.
    pub(crate) fn mark(&self) -> [u8; 3] {
        self.admitted.known().identity.mark
    }

    /// Checks that a transaction is its own. Gids without a mark are those of older applications, or were made before
    /// there were identities. Any application may use them.
    ///
    /// # Errors
    /// It belongs to another application.
    pub(crate) fn owns(&self, gid: Gid) -> Result<(), ServiceError> {
        let [.., first, second, third] = *gid.as_uuid().as_bytes();
        let mark = [first, second, third];
        if mark == self.mark() || !self.admitted.identities().is_mark(mark) {
            return Ok(());
        }
        let message = format!("{gid} is a transaction of another application than {}", self.name());
        Err(ServiceError::Denied { code: ErrorCode::PermissionDenied, message })
    }

    /// Writes its mark into a new gid.
    pub(crate) fn marked(&self, gid: Gid) -> Gid {
        let mut bytes = *gid.as_uuid().as_bytes();
        bytes[13..].copy_from_slice(&self.mark());
        Gid::from_uuid(Uuid::from_bytes(bytes))
    }
}

/// Waits until the caller of a stream is no longer let in. Without identities, for ever.
pub(crate) async fn ended(caller: Option<&Caller>) -> ServiceError {
    match caller {
        Some(caller) => unknown(caller.admitted.ended().await),
        None => std::future::pending().await,
    }
}

/// The error for a caller who is not recognised, or no longer.
pub(crate) fn unknown(message: String) -> ServiceError {
    ServiceError::Denied { code: ErrorCode::Unauthenticated, message }
}
