//! Evidence of how a branch ended: its xid, and an anchor that tells whether the xid is still valid.
//!
//! After a restore, or a failover that lost transactions, the server uses xids again. `pg_xact_status` then
//! reports on another transaction (`docs/evidence/failures.md`, H6, seen). So the vote also carries the server's
//! system identifier, its timeline, and a WAL position at or after the PREPARE. If the identifier or timeline
//! changed, or the position went back, the xid proves nothing. The exception is a promoted standby that had the PREPARE.
//!
//! The position was *flushed*, so a server's crash and restart does not set it back.
//!
//! `pactum branch` reads the same evidence with this file. It is no part of the SDK's interface.

use pactum_core::id::PreparedName;
use pactum_core::vote::Evidence;
use sqlx::{PgConnection, Row as _};

use crate::postgres::sessions::sql::{code, is_lost};

/// The flushed WAL position.
pub const ANCHOR_POSITION: &str = "pg_catalog.pg_current_wal_flush_lsn()";

/// A server's history and its WAL position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The system identifier, which `initdb` creates.
    pub system: String,
    /// Grows with each promotion and each point-in-time recovery.
    pub timeline: u32,
    /// A WAL position in bytes.
    pub position: u64,
}

impl Anchor {
    /// Parses a server's answer. `None` if it is not valid.
    pub fn from_columns(system: &str, timeline: &str, position: &str) -> Option<Self> {
        Some(Self {
            system: system.to_owned(),
            timeline: u32::from_str_radix(timeline, 16).ok()?,
            position: parse_position(position)?,
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '/');
        Self::from_columns(parts.next()?, parts.next()?, parts.next()?)
    }

    fn text(&self) -> String {
        let (high, low) = (self.position >> 32, self.position & 0xffff_ffff);
        format!("{}/{:08X}/{high:X}/{low:X}", self.system, self.timeline)
    }

    /// Whether an xid that was reported at `self` is still valid on a server that is now at `now`.
    pub fn still_holds(&self, now: &Self) -> bool {
        self.system == now.system && self.timeline == now.timeline && self.position <= now.position
    }

    /// Whether the session's server has replayed this position as a standby, and was then promoted to the next timeline. It
    /// knows that until it restarts. A standby that never followed the former primary must not be promoted.
    pub(crate) async fn was_streamed(
        &self,
        now: &Self,
        session: &mut PgConnection,
    ) -> Result<bool, sqlx::Error> {
        if self.system != now.system
            || self.timeline.checked_add(1) != Some(now.timeline)
            || self.position == 0
        {
            return Ok(false);
        }
        // After a crash, the replayed position is that of the recovery, and nothing was received.
        let fork = "SELECT pg_catalog.pg_last_wal_replay_lsn()::text WHERE pg_catalog.pg_last_wal_receive_lsn() IS NOT NULL";
        match sqlx::query_scalar::<_, String>(fork).fetch_optional(session).await {
            Err(error) if is_lost(&error) => Err(error),
            // The functions may be withheld.
            fork => Ok(fork
                .ok()
                .flatten()
                .as_deref()
                .and_then(parse_position)
                .is_some_and(|fork| self.position <= fork)),
        }
    }

    /// Whether `self` was reported by another server than `now`: one from another `initdb`, or a later primary.
    pub fn is_elsewhere(&self, now: &Self) -> bool {
        self.system != now.system || self.timeline > now.timeline
    }
}

/// Parses `X/X`, two hexadecimal halves.
pub(crate) fn parse_position(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let (high, low) = (u32::from_str_radix(high, 16).ok()?, u32::from_str_radix(low, 16).ok()?);
    Some(u64::from(high) << 32 | u64::from(low))
}

/// Makes the evidence that the vote carries.
pub fn evidence(xid: u64, anchor: &Anchor) -> Evidence {
    Evidence::new(xid.to_string(), anchor.text())
}

/// The same for a branch that commits together with the decision. Its anchor reads as the position zero.
pub(crate) fn of_last_branch(xid: u64, system: &str, timeline: &str) -> Evidence {
    Evidence::of_last_branch(xid.to_string(), &format!("{system}/{timeline}"))
}

/// Reads the xid and the anchor. `None` if another kind of resource, or a later version, wrote the evidence.
pub fn read(evidence: &Evidence) -> Option<(u64, Anchor)> {
    Some((evidence.execution.parse().ok()?, Anchor::parse(&evidence.anchor)?))
}

/// Computes the 64-bit xid of a running or prepared transaction, from its lower half and a recent snapshot's
/// xmax. The two are less than 2^31 apart, in either direction (PostgreSQL manual, section *Preventing
/// Transaction ID Wraparound Failures*).
fn full_xid(next: u64, low: u32) -> u64 {
    let next_low = u32::try_from(next & 0xffff_ffff).expect("masked to 32 bits");
    let distance = low.wrapping_sub(next_low).cast_signed();
    next.wrapping_add_signed(i64::from(distance))
}

/// The state of an xid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XidStatus {
    /// It committed.
    Committed,
    /// It was rolled back.
    Aborted,
    /// It is running or prepared.
    InProgress,
    /// It is too old to be known.
    TooOld,
    /// This server has not assigned it yet.
    NeverAssigned,
}

/// Asks for an xid's state and for the server's current anchor.
///
/// The anchor has the *insert* position, which is never behind the flushed one.
///
/// # Errors
/// The database did not answer.
pub async fn look_up(
    connection: &mut PgConnection,
    xid: u64,
) -> Result<(XidStatus, Option<Anchor>), sqlx::Error> {
    let status = sqlx::query_scalar::<_, Option<String>>("SELECT pg_xact_status($1::text::xid8)")
        .bind(xid.to_string())
        .fetch_one(&mut *connection)
        .await;
    let status = match status {
        Ok(status) => match status.as_deref() {
            Some("committed") => XidStatus::Committed,
            Some("aborted") => XidStatus::Aborted,
            Some("in progress") => XidStatus::InProgress,
            Some(_) | None => XidStatus::TooOld,
        },
        // "Transaction ID is in the future". There is no other way to find out without assigning an xid,
        // since a snapshot's xmax only shows the latest *ended* one, plus one.
        Err(error) if code(&error).as_deref() == Some("22023") => XidStatus::NeverAssigned,
        Err(error) => return Err(error),
    };
    // Ask for the state first. If the server is replaced in between, the anchor shows it.
    Ok((status, anchor_now(connection).await?))
}

/// The server's anchor, with the *insert* position.
pub(crate) async fn anchor_now(connection: &mut PgConnection) -> Result<Option<Anchor>, sqlx::Error> {
    let row = sqlx::query(
        "SELECT (SELECT system_identifier::text FROM pg_control_system()), \
                substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), \
                pg_current_wal_insert_lsn()::text",
    )
    .fetch_one(connection)
    .await?;
    Ok(Anchor::from_columns(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
}

/// The xid of the transaction that is prepared under this name in this database. If others may end it meanwhile, use
/// [`still_prepared_xid`].
///
/// # Errors
/// The database did not answer.
pub async fn prepared_xid(
    connection: &mut PgConnection,
    name: &PreparedName,
) -> Result<Option<u64>, sqlx::Error> {
    let row = sqlx::query(
        "SELECT transaction::text, pg_snapshot_xmax(pg_current_snapshot())::text \
           FROM pg_catalog.pg_prepared_xacts \
          WHERE gid = $1 AND database = current_database()",
    )
    .bind(name.to_string())
    .fetch_optional(connection)
    .await?;
    row.map(|row| xid_of(&row.try_get::<String, _>(0)?, &row.try_get::<String, _>(1)?)).transpose()
}

/// The same, if it is still prepared at a second look.
///
/// The server lists the names first, and reads each xid only when it returns the row. If the transaction has ended in
/// between, the row shows the xid of another one.
///
/// # Errors
/// The database did not answer.
pub async fn still_prepared_xid(
    connection: &mut PgConnection,
    name: &PreparedName,
) -> Result<Option<u64>, sqlx::Error> {
    let Some(xid) = prepared_xid(connection, name).await? else { return Ok(None) };
    Ok(prepared_xid(connection, name).await?.map(|_still| xid))
}

/// Computes a 64-bit xid from the server's text values.
///
/// # Errors
/// They are not numbers.
pub fn xid_of(low: &str, next: &str) -> Result<u64, sqlx::Error> {
    match (low.parse(), next.parse()) {
        (Ok(low), Ok(next)) => Ok(full_xid(next, low)),
        _ => Err(sqlx::Error::Protocol(format!("the server named the xids {low:?} and {next:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_without_writes_has_evidence_that_reads_the_same() {
        let anchor = Anchor { system: "7431902".into(), timeline: 26, position: 160 };
        for plain in [evidence(7, &anchor), of_last_branch(7, "7431902", "0000001A")] {
            let marked = plain.clone().without_writes();
            assert!(marked.is_without_writes() && !plain.is_without_writes());
            assert_eq!(
                (read(&marked), marked.is_of_last_branch()),
                (read(&plain), plain.is_of_last_branch())
            );
        }
    }

    #[test]
    fn a_live_xid_is_rebuilt_across_the_epoch_on_both_sides() {
        let epoch = 1_u64 << 32;
        assert_eq!(full_xid(1000, 990), 990);
        assert_eq!(full_xid(epoch * 7 + 5, 3), epoch * 7 + 3);
        // Prepared before the counter wrapped around.
        assert_eq!(full_xid(epoch * 7 + 5, u32::MAX), epoch * 7 - 1);
        // Assigned after the snapshot was taken, past the wraparound.
        assert_eq!(full_xid(epoch * 7 - 2, 4), epoch * 7 + 4);
        assert_eq!(full_xid(1000, 1003), 1003);
    }

    #[test]
    fn evidence_reads_back_as_itself() {
        let anchor = Anchor::from_columns("7431", "0000001A", "2F/A0").unwrap();
        let evidence = evidence(1 << 40, &anchor);
        assert_eq!(&*evidence.execution, "1099511627776");
        assert_eq!(&*evidence.anchor, "7431/0000001A/2F/A0");
        assert_eq!(read(&evidence), Some((1 << 40, anchor)));
        assert_eq!(read(&Evidence::new("x", "y")), None);
        let start = Anchor::from_columns("7431", "0000001A", "0/0").unwrap();
        assert_eq!(read(&of_last_branch(7, "7431", "0000001A")), Some((7, start)));
    }

    /// H6: an anchor that changed or went back makes the xid invalid.
    #[test]
    fn an_anchor_holds_only_on_the_same_history_and_not_behind_it() {
        let then = Anchor::from_columns("1", "00000002", "1/0").unwrap();
        let now = |system, timeline, position| {
            then.still_holds(&Anchor::from_columns(system, timeline, position).unwrap())
        };
        assert!(now("1", "00000002", "1/0"));
        assert!(now("1", "00000002", "2/0"));
        assert!(!now("1", "00000002", "0/FFFFFFFF"));
        assert!(!now("1", "00000003", "2/0"));
        assert!(!now("1", "00000001", "2/0"));
        assert!(!now("9", "00000002", "2/0"));
    }
}
