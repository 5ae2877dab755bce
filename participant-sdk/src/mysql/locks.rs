//! MariaDB releases a branch's shared locks at `XA PREPARE`, except under SERIALIZABLE. So a branch that has asked for one votes no.
//!
//! Others could wait for all undecided branches instead. But then each sale would queue behind every service's prepared branch,
//! although few have such a lock.

use pactum_core::vote::{AbortKind, AbortReason};

pub(crate) fn shared_lock_refusal() -> AbortReason {
    AbortReason::new(
        AbortKind::LocalFailure,
        "MariaDB would release the lock of LOCK IN SHARE MODE before the commit: use FOR UPDATE, or a plain read under SERIALIZABLE",
    )
}

/// Whether a statement has `IN SHARE MODE` outside of its quotes and comments. No part of the SDK's interface.
pub fn takes_shared_lock(text: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let (mut rest, mut words): (_, [&[u8]; 3]) = (text, [b""; 3]);
    while let Some(first) = rest.first() {
        let up_to = |end: &[u8]| {
            rest.windows(end.len()).position(|it| it == end).map_or(rest.len(), |at| at + end.len())
        };
        let length = match rest {
            [b'\'' | b'"' | b'`', ..] => quoted_length(rest),
            [b'#', ..] | [b'-', b'-', ..=b' ', ..] => up_to(b"\n"),
            // The server runs the text of `/*! … */` and `/*M! … */`.
            [b'/', b'*', third, ..] if !matches!(third, b'!' | b'M') => up_to(b"*/"),
            _ => rest.iter().take_while(|byte| is_letter(byte)).count().max(1),
        };
        if is_letter(first) {
            words = [words[1], words[2], &rest[..length]];
            if words
                .iter()
                .zip(["in", "share", "mode"])
                .all(|(word, it)| word.eq_ignore_ascii_case(it.as_bytes()))
            {
                return true;
            }
        }
        rest = &rest[length..];
    }
    false
}

/// The length of the quoted part with which `text` begins.
fn quoted_length(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() && text[at] != text[0] {
        at += if text[at] == b'\\' && text[0] != b'`' { 2 } else { 1 };
    }
    text.len().min(at + 1)
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom as _;
    use rand::{SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn only_the_clause_itself_counts() {
        for text in [
            "SELECT 1 FROM t LOCK IN SHARE MODE",
            "select 'it\\'s', `a\\` from t lock in\n share /* c */ mode nowait",
            "SELECT 1--1 FROM t /*!50000 LOCK IN SHARE MODE*/",
        ] {
            assert!(takes_shared_lock(text.as_bytes()), "{text}");
        }
        for text in [
            "INSERT INTO t VALUES ('lock in share mode', \"it\\\" in share mode\")",
            "SELECT 1 -- in share mode\n# in share mode\n/* in share mode */",
            "SELECT plugin share mode",
        ] {
            assert!(!takes_shared_lock(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn a_clause_at_the_start_is_found_in_any_text() {
        let pieces = ["'", "\"", "`", "\\", "/*", "*/", "!", "--", "#", "\n", " ", "é", "in", "share"];
        let mut random = StdRng::seed_from_u64(1);
        for length in (0..5000).map(|round| round % 12) {
            let text: String = (0..length).filter_map(|_| pieces.choose(&mut random).copied()).collect();
            assert!(!takes_shared_lock(text.as_bytes()), "{text}");
            assert!(takes_shared_lock(format!("in share mode {text}").as_bytes()), "{text}");
        }
    }
}
