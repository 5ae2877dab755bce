//! Checks on every new connection whether the log went back in time, and handles it if so (B4, B5).
//!
//! The log stores the identity of the server that it was last used on. Each new connection compares five things:
//! * the system identifier, which copies of a server share;
//! * the timeline, which changes with each promotion and each restore through the archive;
//! * the object ids of the log's tables, which change with a restore by `pg_dump`;
//! * the address, which differs for a copy that runs beside the original (`moving.rs`);
//! * what this process saw before (`ledger.rs`), which exposes a copy that kept all of the above.
//!
//! If something differs, the log is *adopted* before it is used. In one forced transaction every live incarnation is
//! ended and put in doubt, and the new identity is stored.
//!
//! **Why no statement can be missed.** The timeline of a running server does not change, and sessions to standbys are
//! refused. So each session was opened after the last promotion, and is checked before its first use. The adoption
//! takes both tables' EXCLUSIVE lock, and checks again under it, so that two concurrent sessions adopt only once. If an
//! operator starts the adoption while sessions are running, the lock waits for their batches, which hold `incarnations`
//! and `log_state` in ROW SHARE mode until they commit. Later batches wait for the adoption, and then see its changes
//! when they lock the rows. Both sides lock `incarnations` before `log_state`, so they do not deadlock.
//!
//! The timeline is read from the name of the current WAL file. `pg_control_checkpoint` would show the one of the last
//! checkpoint, which may be older than a promotion. Neither needs special rights.

use super::ledger::{Era, Ledger, Observation, Verdict};
use super::moving::{self, Place};
use crate::postgres::connections::answer::{SessionError, watch};
use crate::postgres::connections::session::Session;
use crate::postgres::rows::{self, get};
use crate::postgres::sql;
use crate::{DecisionLogError, LogEventKind, ServerIdentity};

/// How often the identity is checked. After each check but the last the log may be adopted, by this or another process.
const LOOKS_MAX: usize = 4;

impl Session {
    /// Finds out which era this connection belongs to. If the log went back in time, adopts it.
    ///
    /// # Errors
    /// The server was replaced by another one, or does not answer. The connection must not be used.
    pub(crate) async fn identify(&mut self, ledger: &Ledger) -> Result<Era, DecisionLogError> {
        self.era = None;
        if let Some(seat) = &ledger.seat {
            seat.check(self).await?;
        }
        for _ in 0..LOOKS_MAX {
            let before = ledger.position();
            let seen = self.observe().await?;
            match ledger.judge(&seen, before) {
                Verdict::Fits(era) => {
                    if seen.place == Place::New && !self.reads_only {
                        self.list_address().await?;
                    }
                    ledger.saw_standbys(era, self.required);
                    self.era = Some(era);
                    return Ok(era);
                }
                Verdict::LeftBehind(refused) => return Err(refused),
                Verdict::Introduce | Verdict::WentBack { .. } if !self.reads_only => {
                    self.adopt(ledger).await?;
                }
                verdict @ (Verdict::Introduce | Verdict::WentBack { .. }) => {
                    let why = if let Verdict::WentBack { why, .. } = verdict { Some(why) } else { None };
                    let era = ledger.read_only(&seen, why);
                    self.era = Some(era);
                    return Ok(era);
                }
            }
        }
        Err(SessionError::Outdated.into())
    }

    /// The server's identity. Works without the log's schema.
    pub(crate) async fn server(&mut self) -> Result<ServerIdentity, DecisionLogError> {
        let row = self.row(sqlx::query(sql::SERVER)).await?;
        identity(get(&row, "system")?, get(&row, "timeline")?)
    }

    pub(crate) async fn observe(&mut self) -> Result<Observation, DecisionLogError> {
        let statement = sqlx::query(sql::OBSERVE).bind(&self.mark).fetch_optional(&mut self.connection);
        let row = watch(self.limit, statement).await?.ok_or_else(rows::no_state)?;
        if !get::<bool>(&row, "own_session")? {
            return Err(SessionError::Replaced.into());
        }
        let stored: Option<i64> = get(&row, "stored_system")?;
        Ok(Observation {
            server: identity(get(&row, "system")?, get(&row, "timeline")?)?,
            position: get::<i64>(&row, "position")?.unsigned_abs(),
            stored: match stored {
                Some(system) => Some(identity(system, get(&row, "stored_timeline")?)?),
                None => None,
            },
            switches: get::<i64>(&row, "switches")?.unsigned_abs(),
            objects: get(&row, "objects")?,
            stored_objects: get(&row, "stored_objects")?,
            place: if get(&row, "has_addresses")? { self.place().await? } else { Place::Unchecked },
        })
    }

    async fn adopt(&mut self, ledger: &Ledger) -> Result<(), DecisionLogError> {
        self.refuse_unfinished_restore().await?;
        self.begin_doubting().await?;
        let before = ledger.position();
        let seen = self.observe().await?;
        match ledger.judge(&seen, before) {
            // Another process has adopted the log already.
            Verdict::Fits(_) => {}
            Verdict::LeftBehind(refused) => return Err(refused),
            Verdict::Introduce => self.introduce(&seen).await?,
            Verdict::WentBack { why, switches } => {
                let doubted = self.doubt(Some(&seen), switches, &why).await?;
                if seen.place != Place::Unchecked {
                    self.execute(moving::FORGET).await?;
                }
                tracing::warn!(
                    incarnations = doubted,
                    switches,
                    why,
                    "the decision log went back in time, or has a new primary: transactions without a record are in \
                     doubt until their coordinator or an operator clears them"
                );
            }
        }
        self.execute("COMMIT").await?;
        Ok(())
    }

    /// Stores the server's identity in a log that has none. Call it inside a transaction that holds the lock.
    pub(crate) async fn introduce(&mut self, seen: &Observation) -> Result<(), DecisionLogError> {
        let (system, timeline) = (seen.server.system.cast_signed(), i64::from(seen.server.timeline));
        self.run(sqlx::query(sql::INTRODUCE).bind(system).bind(timeline).bind(&seen.objects)).await?;
        Ok(())
    }

    /// Ends every live incarnation and puts it in doubt; on one of several servers, those that had ended as well. Call it inside a transaction that holds the lock.
    pub(crate) async fn doubt(
        &mut self,
        seen: Option<&Observation>,
        switches_min: u64,
        why: &str,
    ) -> Result<u64, DecisionLogError> {
        let statement = sqlx::query(sql::SWITCH)
            .bind(seen.map(|seen| seen.server.system.cast_signed()))
            .bind(seen.map(|seen| i64::from(seen.server.timeline)))
            .bind(switches_min.cast_signed())
            .bind(seen.map(|seen| seen.objects.as_str()));
        self.run(statement).await?;
        let statement = if self.is_member { sql::DOUBT_EVERYONE } else { sql::DOUBT };
        let doubted = self.run(sqlx::query(statement)).await?;
        let told = format!("{why}; {doubted} incarnations had not ended");
        self.note(LogEventKind::Doubted, None, &told).await?;
        Ok(doubted)
    }
}

fn identity(system: i64, timeline: i64) -> Result<ServerIdentity, DecisionLogError> {
    let timeline = u32::try_from(timeline).map_err(|error| DecisionLogError::Database(Box::new(error)))?;
    Ok(ServerIdentity { system: system.cast_unsigned(), timeline })
}
