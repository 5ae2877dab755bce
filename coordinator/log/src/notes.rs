//! Notes: small named values in which coordinators tell each other what operators should see.
//!
//! Coordinators that are embedded in services have no address, so the log is the only thing that all coordinators can reach.
//! No transaction's outcome depends on a note. So notes are written without waiting for the disk, and a crash of the log's
//! server may lose them. If two coordinators write a note with the same name, the later write wins.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long a removed note is still listed, with empty content.
///
/// If the log has several servers, one of them may miss a removal. The empty note is newer than that server's copy, and so
/// keeps the note from coming back. The time is also longer than the hour for which a gateway repeats its report of a branch
/// that was committed outside of Pactum, so that a dismissed report stays dismissed.
pub const REMOVED_KEPT: Duration = Duration::from_hours(2);

/// The new content of notes, by name. Empty content removes a note.
pub type NoteChanges = BTreeMap<String, Vec<u8>>;

/// All notes, by name.
pub type Notes = BTreeMap<String, Note>;

/// A stored note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The note's content. Empty if the note was removed.
    pub content: Vec<u8>,
    /// The time since the note was last written, by the log's clock.
    pub age: Duration,
}

/// The newest version of each note among the answers of several servers. `None` if no server keeps notes.
pub(crate) fn newest(answers: Vec<Option<Notes>>) -> Option<Notes> {
    answers.into_iter().flatten().reduce(|mut newest, notes| {
        for (name, note) in notes {
            if newest.get(&name).is_none_or(|other| note.age < other.age) {
                newest.insert(name, note);
            }
        }
        newest
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_missed_a_removal_does_not_bring_the_note_back() {
        let server = |content: &[u8], seconds| {
            let note = Note { content: content.to_vec(), age: Duration::from_secs(seconds) };
            Some(Notes::from([("a".to_owned(), note)]))
        };
        assert_eq!(newest(vec![server(b"old", 9), None, server(b"", 2), server(b"old", 9)]), server(b"", 2));
        assert_eq!(newest(vec![None, None]), None);
    }
}
