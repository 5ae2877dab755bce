//! Finds the server's error in that of a service.

use std::error::Error;

use sqlx::error::DatabaseError;

use super::error::SqlError;

impl SqlError {
    /// The server's error, if `error` or one of its sources has one. Knows the errors of all drivers of this crate. That
    /// of another driver must have a [`SqlError`] among its sources.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(Self::recognise)
    }

    fn recognise(error: &(dyn Error + 'static)) -> Option<Self> {
        let found = error.downcast_ref::<Box<dyn DatabaseError>>().map(|error| Self::like(&**error));
        let found = found.or_else(|| {
            let error = error.downcast_ref::<Self>()?;
            Some(Self::refused(error.sqlstate()?, &error.to_string(), None, error.constraint()))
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
