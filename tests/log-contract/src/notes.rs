//! The part of the contract suite that tests notes, the small values that coordinators share through the log.

use super::Log;
use pactum_log::notes::NoteChanges;

/// Checks that a later write replaces a note, and that a removed note is listed with empty content. Notes are optional, so a
/// log that does not keep them passes.
///
/// # Panics
/// If the log lists other notes than those that were written last.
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
