//! Reads and writes the notes in the log, through which coordinators share what they see. The notes are cached, so that
//! operators still see them while the log is down.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::decision_log::notes::{Note, NoteChanges, Notes, REMOVED_KEPT};
use crate::decision_log::{DecisionLog, DecisionLogError};
use crate::status::note::NODE;

#[derive(Debug)]
pub(crate) struct Board {
    log: Arc<dyn DecisionLog>,
    /// The name of this coordinator's own note. It does not change when the coordinator registers in the log under a
    /// new id (incarnation).
    pub(crate) own_name: String,
    known: Mutex<KnownNotes>,
    /// This lock is held during each read or write of the notes in the log, so that a slow read cannot overwrite a
    /// newer write in `known`.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct KnownNotes {
    /// The cached notes. If the log cannot store notes, this is their only copy.
    notes: Notes,
    /// When the ages of the cached notes were last brought up to date.
    aged_at: Instant,
    read_at: Option<Instant>,
    /// Whether the last read found that the log cannot store notes.
    is_only_here: bool,
}

impl Board {
    pub(crate) fn new(log: Arc<dyn DecisionLog>) -> Self {
        let known =
            KnownNotes { notes: Notes::new(), aged_at: Instant::now(), read_at: None, is_only_here: false };
        let own_name = format!("{NODE}{}", uuid::Uuid::now_v7().simple());
        Self { log, own_name, known: Mutex::new(known), turn: tokio::sync::Mutex::default() }
    }

    /// The notes as last read or written.
    pub(crate) fn notes(&self) -> Notes {
        self.known().notes.clone()
    }

    /// Whether the log cannot store notes, so that other coordinators do not see ours.
    pub(crate) fn is_only_here(&self) -> bool {
        self.known().is_only_here
    }

    /// Whether the notes were last read less than `age` ago.
    pub(crate) fn is_newer_than(&self, age: Duration) -> bool {
        self.known().read_at.is_some_and(|at| at.elapsed() < age)
    }

    /// Reads the notes from the log. If our own note is missing there, the log has lost its notes, and we write the
    /// cached ones back. We skip the notes that describe a coordinator, because each running coordinator rewrites its
    /// own.
    pub(crate) async fn read(&self) -> Result<(), DecisionLogError> {
        let _turn = self.turn.lock().await;
        let stored = self.log.notes().await?;
        self.known().is_only_here = stored.is_none();
        if let Some(mut stored) = stored {
            let mut lost = self.notes();
            if lost.contains_key(&self.own_name) && !stored.contains_key(&self.own_name) {
                lost.retain(|name, _| !name.starts_with(NODE) && !stored.contains_key(name));
                let changes = lost.iter().map(|(name, note)| (name.clone(), note.content.clone())).collect();
                self.log.write_notes(&changes).await?;
                stored.extend(lost);
            }
            self.known().notes = stored;
        }
        self.known().read_at = Some(Instant::now());
        Ok(())
    }

    pub(crate) async fn write(&self, changes: NoteChanges) -> Result<(), DecisionLogError> {
        if changes.is_empty() {
            return Ok(());
        }

        let _turn = self.turn.lock().await;
        self.log.write_notes(&changes).await?;

        let notes = &mut self.known().notes;
        notes.retain(|_, note| !note.content.is_empty() || note.age < REMOVED_KEPT);
        notes
            .extend(changes.into_iter().map(|(name, content)| (name, Note { content, age: Duration::ZERO })));
        Ok(())
    }

    /// Locks the cached notes, and brings their ages up to date.
    fn known(&self) -> MutexGuard<'_, KnownNotes> {
        let mut known = self.known.lock();
        let now = Instant::now();
        let passed = now - std::mem::replace(&mut known.aged_at, now);
        for note in known.notes.values_mut() {
            note.age += passed;
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decision_log::memory::MemoryLog;

    #[tokio::test]
    async fn marks_are_written_back_to_a_log_that_has_lost_them() {
        let mut board = Board::new(Arc::new(MemoryLog::new()));
        let names = [board.own_name.as_str(), "node/other", "mark/a"];
        board.write(names.map(|name| (name.to_owned(), vec![1])).into()).await.unwrap();

        board.log = Arc::new(MemoryLog::new());
        board.read().await.unwrap();
        let stored = board.log.notes().await.unwrap().unwrap();
        assert_eq!(stored.keys().collect::<Vec<_>>(), ["mark/a"]);
        assert_eq!(board.notes().keys().collect::<Vec<_>>(), ["mark/a"]);
    }
}
