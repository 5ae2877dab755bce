//! What this process remembers about the log's history: the state of the server before a copy replaced it, and the
//! writes that were acknowledged to this process. The log itself cannot tell this.
//!
//! The history is divided into *eras*. A new era begins with another server (system identifier, timeline), or when the
//! log is found to have gone back in time (`switches`). Every connection belongs to one era. When a newer era is known,
//! answers from older connections count as lost. So at that moment this process knows everything that was acknowledged
//! to it in the old era.
//!
//! ```text
//!  era 1 ── Won, Lost: witnesses ──┐ era 2 entered: era 1 is closed
//!                                  └─▶ vouch: does each witness of era 1 still exist? ─▶ doubt lifted, or not
//! ```
//!
//! **A few witnesses are enough.** Only the newest records can be lost, so a record that still exists proves that all
//! earlier ones do. If a write began after another one was acknowledged, only the later one is kept. So there are at
//! most as many witnesses as concurrent writes.
//!
//! **Writes without an answer.** Another coordinator may have read such a record and told a participant after a
//! barrier. With synchronous standbys, the barrier made sure that the record is safe. Without them the write is treated
//! as acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pactum_core::id::{Gid, Incarnation};
use pactum_guards::survey::Survey;
use parking_lot::{Mutex, MutexGuard};

use super::moving::Place;
use crate::postgres::member::seat::Seat;
use crate::{DecisionLogError, ServerIdentity, copy};

/// How many replaced servers are remembered, to refuse them if they come back.
const LEFT_MAX: usize = 64;

/// The setting that is named if another server answers than the one that is bound.
pub(crate) const REPLACED: &str = "one of the log's servers";

/// A part of a log's history; see the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Era {
    pub(crate) server: ServerIdentity,
    pub(crate) switches: u64,
}

/// The state of the log as read over a connection.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(crate) server: ServerIdentity,
    /// The position up to which the write-ahead log is flushed.
    pub(crate) position: u64,
    /// The server that is stored in the log.
    pub(crate) stored: Option<ServerIdentity>,
    pub(crate) switches: u64,
    /// The object ids of the log's tables.
    pub(crate) objects: String,
    /// The object ids that are stored in the log.
    pub(crate) stored_objects: Option<String>,
    pub(crate) place: Place,
}

/// The result of comparing an observation with what is known.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It is the known log, or a newer state of it. The connection belongs to this era.
    Fits(Era),
    /// The log is used here for the first time.
    Introduce,
    /// The log has gone back in time, or may have. `why` is for people; `switches` is the least number of switches to
    /// store.
    WentBack { why: String, switches: u64 },
    /// The server was replaced by a newer one.
    LeftBehind(DecisionLogError),
}

/// A running write. Without a call of [`Ledger::end`] it counts as unanswered.
#[derive(Debug)]
#[must_use]
pub(crate) struct Ticket {
    era: Era,
    id: u64,
}

/// The results of a write.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// One of the records that it wrote.
    pub(crate) won: Option<Gid>,
    /// Records that existed already.
    pub(crate) found: Vec<Gid>,
    /// Commits with an unknown result.
    pub(crate) unknown: Vec<Gid>,
    /// All gids of the write, if an earlier attempt at any of them may have been unanswered.
    pub(crate) settled: Vec<Gid>,
}

/// The memory of one process; see the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    state: Mutex<LedgerState>,
    /// Set if this is one of several servers.
    pub(crate) seat: Option<Arc<Seat>>,
}

#[derive(Debug, Default)]
struct LedgerState {
    current: Option<Era>,
    /// The highest position seen in the current era.
    position: u64,
    left: Vec<ServerIdentity>,
    /// Knows the latest timeline of any host, even one that was not used.
    survey: Option<Arc<Survey>>,
    /// Counts the starts and ends of writes.
    clock: u64,
    /// The eras that are still needed to vouch for an incarnation; the current one is last.
    chapters: Vec<Chapter>,
    own: BTreeMap<Incarnation, Own>,
    unrecorded: Option<String>,
    /// The only server that may answer; see [`Ledger::bind`].
    bound: Option<u64>,
}

/// What is remembered of an era.
#[derive(Debug)]
struct Chapter {
    era: Era,
    /// Whether every commit has waited for a standby.
    synchronous: bool,
    /// One record of each write that is kept as a witness, by the time of its acknowledgement.
    witnesses: BTreeMap<u64, Gid>,
    /// Running writes: their start, and their commits.
    running: BTreeMap<u64, Vec<Gid>>,
    unknown: BTreeSet<Gid>,
}

/// An incarnation that this process started.
#[derive(Debug)]
struct Own {
    since: Era,
    /// Whether some of its records are known to be lost.
    lost: bool,
}

impl Ledger {
    pub(crate) fn new(seat: Option<Arc<Seat>>, survey: Option<Arc<Survey>>) -> Self {
        Self { state: Mutex::new(LedgerState { survey, ..LedgerState::default() }), seat }
    }

    fn state(&self) -> MutexGuard<'_, LedgerState> {
        self.state.lock()
    }

    /// The current era and position. Call this before asking a connection for its position.
    pub(crate) fn position(&self) -> Option<(Era, u64)> {
        let state = self.state();
        state.current.map(|era| (era, state.position))
    }

    /// Compares an observation with what is known, and enters its era if it fits.
    pub(crate) fn judge(&self, seen: &Observation, before: Option<(Era, u64)>) -> Verdict {
        let mut state = self.state();
        if let Some(refused) = state.left_behind(seen.server) {
            return Verdict::LeftBehind(refused);
        }
        let went_back = |why: String| {
            let known = state.current.map_or(0, |era| era.switches);
            Verdict::WentBack { why, switches: seen.switches.max(known) + 1 }
        };
        // A restored log may be a copy as well, which only its address shows.
        let restored = |why: String| match &seen.place {
            Place::Moved(moved) => went_back(format!("{why}; {moved}")),
            Place::Unchecked | Place::Listed | Place::New => went_back(why),
        };
        let Some(stored) = seen.stored else { return Verdict::Introduce };
        if stored != seen.server {
            let ServerIdentity { system, timeline } = stored;
            let now = seen.server;
            return restored(format!(
                "it was last used on timeline {timeline} of system {system}, and is on timeline {} of system {} now",
                now.timeline, now.system
            ));
        }
        match &seen.stored_objects {
            None => return Verdict::Introduce,
            Some(stored) if *stored != seen.objects => {
                let found = &seen.objects;
                return restored(format!(
                    "its tables were created again since it was last used, for example by a restore from a dump \
                     (object ids {found}, and {stored} before)"
                ));
            }
            Some(_) => {}
        }
        if let Place::Moved(moved) = &seen.place {
            return went_back(copy::only_moved(moved));
        }
        let era = Era { server: seen.server, switches: seen.switches };
        if let Some(known) = state.current.filter(|known| known.server == era.server) {
            if era.switches < known.switches {
                return went_back(format!(
                    "it counts {} switches, and had {} before",
                    era.switches, known.switches
                ));
            }
            if let Some((before, position)) = before
                && before == era
                && seen.position < position
            {
                return went_back(format!(
                    "its write-ahead log ends at {:X}, and had reached {position:X} before",
                    seen.position
                ));
            }
        }
        state.enter(era, seen.position);
        Verdict::Fits(era)
    }

    /// Enters the era of a log that is opened for reading only, whatever its history is. `why` is set if the log went
    /// back in time and this is not recorded in it yet.
    pub(crate) fn read_only(&self, seen: &Observation, why: Option<String>) -> Era {
        let mut state = self.state();
        let era = Era { server: seen.server, switches: seen.switches };
        state.enter(era, seen.position);
        state.unrecorded = why;
        era
    }

    /// Why the log is in doubt, if this is not recorded in it.
    pub(crate) fn unrecorded(&self) -> Option<String> {
        self.state().unrecorded.clone()
    }

    /// From now on only a server with this system identifier is used, or any if it is `None`. One of several servers is
    /// bound, because another one at its address has to be admitted first.
    pub(crate) fn bind(&self, system: Option<u64>) {
        self.state().bound = system;
    }

    /// Checks that the server was not replaced by a newer one.
    ///
    /// # Errors
    /// It was replaced.
    pub(crate) fn check(&self, server: ServerIdentity) -> Result<(), DecisionLogError> {
        self.state().left_behind(server).map_or(Ok(()), Err)
    }

    /// Remembers the position that the log has reached.
    pub(crate) fn reached(&self, era: Era, position: u64) {
        let mut state = self.state();
        if state.current == Some(era) {
            state.position = state.position.max(position);
        }
    }

    /// Whether this is the current era. Connections of earlier eras must not be used, nor any to a refused address.
    pub(crate) fn is_current(&self, era: Era) -> bool {
        self.state().is_usable(era) && !self.seat.as_deref().is_some_and(Seat::is_refused)
    }

    /// Remembers how many standbys a commit waits for in this era.
    pub(crate) fn saw_standbys(&self, era: Era, required: u32) {
        if let Some(chapter) = self.state().chapter(era) {
            chapter.synchronous &= required > 0;
        }
    }

    /// Remembers an incarnation of this process. Returns whether its row was written in the current era.
    pub(crate) fn started(&self, incarnation: Incarnation, since: Era) -> bool {
        let mut state = self.state();
        state.own.insert(incarnation, Own { since, lost: false });
        state.current == Some(since)
    }

    /// The era in which an incarnation of this process started. It is live in no other.
    pub(crate) fn era_of(&self, incarnation: Incarnation) -> Option<Era> {
        self.state().own.get(&incarnation).map(|own| own.since)
    }

    /// Registers the start of a write. Returns `None` if the connection belongs to an earlier era and must not be used.
    pub(crate) fn begin(&self, era: Era, commits: Vec<Gid>) -> Option<Ticket> {
        let mut state = self.state();
        if !state.is_usable(era) {
            return None;
        }
        state.clock += 1;
        let id = state.clock;
        state.chapter(era)?.running.insert(id, commits);
        Some(Ticket { era, id })
    }

    /// Registers the end of a write. If this returns `false`, a newer era has begun, and the answers count as lost.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "a write ends once")]
    pub(crate) fn end(&self, ticket: Ticket, written: Written) -> bool {
        let mut state = self.state();
        let is_current = state.current == Some(ticket.era);
        state.clock += 1;
        let now = state.clock;
        let Some(chapter) = state.chapter(ticket.era) else { return is_current };
        let running = chapter.running.remove(&ticket.id);
        if !is_current {
            chapter.unknown.extend(running.into_iter().flatten());
            return false;
        }
        chapter.unknown.extend(written.unknown);
        if let Some(won) = written.won {
            // Writes that were acknowledged before this one began are no longer needed as witnesses.
            chapter.witnesses = chapter.witnesses.split_off(&ticket.id);
            chapter.witnesses.insert(now, won);
        }
        for found in written.found {
            state.clock += 1;
            let now = state.clock;
            state.witness(ticket.era, now, found);
        }
        for chapter in &mut state.chapters {
            if !chapter.unknown.is_empty() {
                for gid in &written.settled {
                    chapter.unknown.remove(gid);
                }
            }
        }
        true
    }

    /// Registers records that were read and will be acted on. Only those of this process's incarnations matter.
    pub(crate) fn read(&self, era: Era, found: impl IntoIterator<Item = (Incarnation, Gid)>) {
        let mut state = self.state();
        for (owner, gid) in found {
            if state.own.contains_key(&owner) {
                state.clock += 1;
                let now = state.clock;
                state.witness(era, now, gid);
            }
        }
    }

    /// The records that must exist if `incarnation` lost nothing before the era `now`. `None` if this process cannot
    /// vouch for it: another process started it, or records are known to be lost.
    pub(crate) fn witnesses(&self, incarnation: Incarnation, now: Era) -> Option<BTreeSet<Gid>> {
        let state = self.state();
        let own = state.own.get(&incarnation).filter(|own| !own.lost)?;
        let first = state.chapters.iter().position(|chapter| chapter.era == own.since)?;
        let before = state.chapters[first..].iter().take_while(|chapter| chapter.era != now);
        let mut witnesses = BTreeSet::new();
        for chapter in before {
            witnesses.extend(chapter.witnesses.values().copied());
            if !chapter.synchronous {
                witnesses.extend(chapter.running.values().flatten().copied());
                witnesses.extend(chapter.unknown.iter().copied());
            }
        }
        Some(witnesses)
    }

    /// Remembers that records of this incarnation are lost. Returns whether this was unknown before.
    pub(crate) fn lost(&self, incarnation: Incarnation) -> bool {
        let mut state = self.state();
        state.own.get_mut(&incarnation).is_some_and(|own| !std::mem::replace(&mut own.lost, true))
    }

    /// Forgets an incarnation that has ended and needs no vouching any more.
    pub(crate) fn done(&self, incarnation: Incarnation) {
        let mut state = self.state();
        state.own.remove(&incarnation);
        let needed = |state: &LedgerState, era: Era| {
            state.current == Some(era) || state.own.values().any(|own| !own.lost && own.since == era)
        };
        let first = state.chapters.iter().position(|chapter| needed(&state, chapter.era));
        state.chapters.drain(..first.unwrap_or(0));
    }
}

impl LedgerState {
    fn latest(&self, server: ServerIdentity) -> Option<ServerIdentity> {
        Some(ServerIdentity { timeline: self.survey.as_ref()?.latest(server.system)?, ..server })
    }

    /// A former primary goes on answering, so its connections must be given up.
    fn is_usable(&self, era: Era) -> bool {
        self.current == Some(era)
            && self.latest(era.server).is_none_or(|latest| latest.timeline <= era.server.timeline)
    }

    fn chapter(&mut self, era: Era) -> Option<&mut Chapter> {
        self.chapters.iter_mut().rev().find(|chapter| chapter.era == era)
    }

    fn witness(&mut self, era: Era, now: u64, gid: Gid) {
        if let Some(chapter) = self.chapter(era) {
            chapter.witnesses.insert(now, gid);
        }
    }

    fn left_behind(&self, server: ServerIdentity) -> Option<DecisionLogError> {
        if self.bound.is_some_and(|bound| bound != server.system) {
            return Some(DecisionLogError::Refused {
                setting: REPLACED,
                found: format!("another one than before (system {})", server.system),
                remedy: "it is admitted again unless it belongs to another log",
            });
        }
        let current = self.current.map(|era| era.server);
        let is_newer =
            |known: &ServerIdentity| server.system == known.system && server.timeline < known.timeline;
        let newer = [current, self.latest(server)].into_iter().flatten().find(is_newer);
        let replaced = current.filter(|known| server != *known && self.left.contains(&server));
        let known = newer.or(replaced)?;
        Some(DecisionLogError::Refused {
            setting: "timeline",
            found: format!(
                "{} of system {}, but this log continued on timeline {} of system {}",
                server.timeline, server.system, known.timeline, known.system
            ),
            remedy: "stop this old primary; if it should become the log again, restart every coordinator",
        })
    }

    fn enter(&mut self, era: Era, position: u64) {
        if self.current == Some(era) {
            self.position = self.position.max(position);
            return;
        }
        if let Some(old) = self.current.filter(|old| old.server != era.server) {
            self.left.push(old.server);
            let excess = self.left.len().saturating_sub(LEFT_MAX);
            self.left.drain(..excess);
        }
        (self.current, self.position) = (Some(era), position);
        let (witnesses, running) = (BTreeMap::new(), BTreeMap::new());
        self.chapters.push(Chapter { era, synchronous: true, witnesses, running, unknown: BTreeSet::new() });
    }
}

#[cfg(test)]
mod tests;
