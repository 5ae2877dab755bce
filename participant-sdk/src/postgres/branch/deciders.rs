//! Remembers which sessions can insert a commit record (`last.rs`), so that they are not asked at every commit.
//!
//! A session that has inserted one has the rights to the log, and has prepared the statement. If either is no longer true, the
//! insert fails before the COMMIT, and the transaction aborts. All sessions are then asked again.
//!
//! A lent session is asked each time, but its program could have prepared anything under the statement's name. So the statement is
//! replaced unless it has inserted a record in this session. The gateway parses its check anew once the program frees a statement of
//! Pactum, which makes that a new session here.

use std::sync::Arc;
use std::time::Instant;

use foldhash::HashMap;
use pactum_guards::{knows_insert, may_write_log};
use pactum_timers::sdk::SETTINGS_TRUSTED;
use parking_lot::Mutex;

use crate::postgres::driver::Session;
use crate::postgres::sessions::sql::{Sql, run};

/// A column for [`Decider::parsed_at`]. The server replaces `'now'` by a constant when it parses the statement.
macro_rules! parsed_at {
    () => {
        "'now'::time::text"
    };
}
pub(crate) use parsed_at;

const ASK: &str = concat!("SELECT ", may_write_log!(), "::text, ", knows_insert!(), "::text");

/// Nothing tells when a session has ended, so all are forgotten at this number. It only limits the memory.
const REMEMBERED_MAX: usize = 4096;

/// A session in one of its roles.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Decider {
    pub(crate) pid: i32,
    pub(crate) role: String,
    /// When it prepared the statement that checks its work. So it counts as a new session after `DEALLOCATE ALL` or
    /// `DISCARD ALL`, which some pools send.
    pub(crate) parsed_at: String,
}

/// Whether a session can insert a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ability {
    LacksRights,
    /// This is never remembered, since another resource with the same pool may prepare the statement.
    MustPrepare,
    KnowsInsert,
}

/// The sessions of one resource, each with the time of its answer. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deciders(Arc<Mutex<HashMap<Decider, (Ability, Instant)>>>);

impl Deciders {
    /// Asks the session, unless the answer is remembered.
    pub(crate) async fn ability(
        &self,
        decider: &Decider,
        session: &mut dyn Session,
    ) -> Result<Ability, sqlx::Error> {
        let remembered = self.0.lock().get(decider).copied();
        // No failure shows that a right was granted, so a lack of rights expires.
        if let Some((ability, seen)) = remembered
            && (ability == Ability::KnowsInsert || seen.elapsed() < SETTINGS_TRUSTED.get())
        {
            return Ok(ability);
        }
        let answer = run(session, Sql::default().ask(ASK)).await?;
        let row = answer.last_row()?;
        if !row.is(0, "true") {
            self.remember(decider.clone(), Ability::LacksRights);
            return Ok(Ability::LacksRights);
        }
        Ok(if row.is(1, "true") { Ability::KnowsInsert } else { Ability::MustPrepare })
    }

    /// Whether the session has inserted a record.
    pub(crate) fn has_inserted(&self, decider: &Decider) -> bool {
        self.0.lock().get(decider).is_some_and(|(ability, _)| *ability == Ability::KnowsInsert)
    }

    /// Notes the result of a commit with a record.
    pub(crate) fn note(&self, decider: Decider, has_committed: bool) {
        if has_committed {
            self.remember(decider, Ability::KnowsInsert);
        } else {
            self.0.lock().clear();
        }
    }

    fn remember(&self, decider: Decider, ability: Ability) {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert(decider, (ability, Instant::now()));
    }
}
