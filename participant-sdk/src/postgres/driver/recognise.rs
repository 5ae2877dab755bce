//! Finds the server's error in that of a service.

use std::error::Error;

use sqlx::error::DatabaseError;

use super::error::SqlError;
use crate::error::TransactionError;

/// The server's words for conflicts. The errors of Diesel and SeaORM have no source, so a wrapper can hide all else.
const CONFLICTS: [(&str, &str); 3] = [
    ("40001", "could not serialize access due to"),
    ("40P01", "deadlock detected"),
    ("55P03", "canceling statement due to lock timeout"),
];

impl SqlError {
    /// The server's error, if `error` or one of its sources has one. Knows the errors of all drivers of this crate. That
    /// of another driver must have a [`SqlError`] among its sources. Conflicts are also known by their English text.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        let sources = || std::iter::successors(Some(error), |error| (*error).source());
        sources().find_map(Self::recognise).or_else(|| {
            let text = sources().last()?.to_string();
            let (sqlstate, _) = CONFLICTS.iter().find(|(_, words)| text.contains(words))?;
            Some(Self::refused(sqlstate, &text, None, None))
        })
    }

    fn recognise(error: &(dyn Error + 'static)) -> Option<Self> {
        let found = error.downcast_ref::<Box<dyn DatabaseError>>().map(|error| Self::like(&**error));
        let found = found.or_else(|| {
            let error = error.downcast_ref::<Self>()?;
            Some(Self::refused(error.sqlstate()?, &error.to_string(), None, error.constraint()))
        });
        let found = found.or_else(|| {
            let TransactionError::Aborted { reason, .. } = error.downcast_ref()? else { return None };
            Self::of(reason)
        });
        let found = found.or_else(|| {
            let crate::sql::errors::BranchError::Ended(reason) = error.downcast_ref()? else { return None };
            Self::of(reason)
        });
        #[cfg(feature = "tokio-postgres")]
        let found = found.or_else(|| error.downcast_ref().map(super::with_tokio_postgres::refusal));
        #[cfg(feature = "sea-orm")]
        let found = found.or_else(|| super::with_sea_orm::recognise(error));
        #[cfg(feature = "diesel")]
        let found = found.or_else(|| super::with_diesel::refusal(error.downcast_ref()?));
        found
    }
}

impl TransactionError {
    /// The error of PostgreSQL that has ended the transaction, with its SQLSTATE and constraint: that of a statement of
    /// `at_commit`, of a deferred constraint, or the one that the closure has returned.
    ///
    /// ```
    /// fn is_sold_out(error: &pactum::TransactionError) -> bool {
    ///     error.sql_error().is_some_and(|error| error.constraint() == Some("items_pieces_check"))
    /// }
    /// ```
    pub fn sql_error(&self) -> Option<SqlError> {
        match self {
            Self::Aborted { reason, .. } => SqlError::of(reason),
            Self::Begin(_) | Self::Commit(_) | Self::Heuristic { .. } => None,
        }
    }
}
