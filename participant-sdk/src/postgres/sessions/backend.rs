//! The server process behind a session: facts that cannot change while it takes writes.
//!
//! They are expensive to read. So a setting of the session keeps them, and they are read again if a rollback or a RESET has
//! removed it. On a standby they are not kept, since it may be promoted.

use std::str::FromStr;

use super::hex::{Hex, to_hex};
use super::sql::one_row;
use crate::postgres::driver::Session;

/// A column for [`Backend::of`].
macro_rules! kept_backend {
    () => {
        "current_setting('pactum.backend', true)"
    };
}
pub(crate) use kept_backend;

/// The timeline comes from the WAL file's name, since `pg_control_checkpoint` shows that of the last checkpoint.
const ASK: &str = concat!(
    "SELECT set_config('pactum.backend', concat_ws(' ', pg_backend_pid(), CASE WHEN standby THEN '-' ELSE \
         (pg_control_system()).system_identifier::text || '/' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) END, ",
    to_hex!(pactum_guards::place!()),
    "), standby) FROM pg_is_in_recovery() standby"
);

#[derive(Clone, Debug, Default)]
pub(crate) struct Backend {
    pub(crate) pid: i32,
    /// The system identifier and the timeline. `None` on a standby.
    pub(crate) server: Option<(String, String)>,
    /// See [`pactum_guards::place`].
    pub(crate) place: String,
}

impl Backend {
    /// From the column [`kept_backend`], or else by a query.
    pub(crate) async fn of(session: &mut dyn Session, kept: Option<String>) -> Result<Self, sqlx::Error> {
        match kept.and_then(|text| text.parse().ok()) {
            Some(backend) => Ok(backend),
            None => one_row(session, ASK, &[]).await?.get(0),
        }
    }
}

impl FromStr for Backend {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (pid, rest) = text.split_once(' ').ok_or(())?;
        let (server, place) = rest.split_once(' ').ok_or(())?;
        let server =
            server.split_once('/').map(|(system, timeline)| (system.to_owned(), timeline.to_owned()));
        Ok(Self { pid: pid.parse().or(Err(()))?, server, place: place.parse::<Hex>()?.0 })
    }
}
