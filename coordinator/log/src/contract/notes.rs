//! The claim about notes.

use super::Log;
use crate::notes::NoteChanges;

/// A log that keeps no notes passes.
///
/// # Panics
/// If the claim does not hold.
pub async fn the_last_write_of_a_note_wins_and_a_removal_is_listed(log: Log) {
    let write = async |changes: &[(&str, &str)]| {
        let changes: NoteChanges =
            changes.iter().map(|(name, content)| ((*name).to_owned(), content.as_bytes().to_vec())).collect();
        log.write_notes(&changes).await.expect("the notes are written");
    };
    write(&[("a", "first"), ("b", "kept"), ("c", "removed")]).await;
    write(&[("a", "second\0"), ("c", "")]).await;

    let Some(notes) = log.notes().await.expect("the notes are read") else { return };
    let found: Vec<_> = notes.iter().map(|(name, note)| (name.as_str(), note.content.as_slice())).collect();
    assert_eq!(found, [("a", &b"second\0"[..]), ("b", b"kept"), ("c", b"")]);
}
