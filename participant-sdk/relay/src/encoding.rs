//! For databases in another encoding than UTF-8. There, one text that cannot be converted fails a whole statement.

/// The stored reason of a message that cannot be read, as SQL. Released relays have written the same, so it must not change.
macro_rules! unreadable {
    () => {
        "'its key or a header is not valid as UTF-8'"
    };
}
pub(crate) use unreadable;

/// Rejects the messages that cannot be read.
pub(crate) const REJECT_UNREADABLE: &str = concat!(
    "\
DO $$ DECLARE it record; BEGIN
    FOR it IN SELECT destination, position, concat(branch, ' ', topic, ' ', key, ' ', headers) AS texts
                FROM pactum_participant.outbox LOOP
        CONTINUE WHEN it.texts COLLATE \"C\" !~ '[^ -~]';
        BEGIN
            PERFORM pg_catalog.convert_to(it.texts, 'UTF8');
        EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
            UPDATE pactum_participant.outbox SET retry_at = 'infinity', error = ",
    unreadable!(),
    "
             WHERE destination = it.destination AND position = it.position;
        END;
    END LOOP;
END $$"
);

/// Whether a statement has failed for such a text.
pub(crate) fn is_cause_of(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("22021" | "22P05"))
}

/// A text that each encoding can store.
pub(crate) fn ascii(text: &str) -> String {
    text.chars()
        .map(
            |letter| if letter.is_ascii() { letter.to_string() } else { letter.escape_unicode().to_string() },
        )
        .collect()
}
