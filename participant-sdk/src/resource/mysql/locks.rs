//! The locks that these servers drop before a branch's outcome. A branch that may have relied on one votes no.
//!
//! * MariaDB releases shared locks at `XA PREPARE`, except under SERIALIZABLE. Others could wait for all undecided branches instead,
//!   but then each sale would queue behind every service's prepared branch, although few have such a lock.
//! * After a restart, a prepared branch has only the locks of the rows that it has changed.

use std::time::Duration;

use pactum_core::vote::{AbortKind, AbortReason};

use super::sql::{Sql, count, send};
use super::state::Inner;
use crate::resource::limits::prompt;
use crate::session::resource::HookError;

/// No server stops, starts and recovers in less time. So the usual branch needs no question.
const RESTART_TIME_MIN: Duration = Duration::from_millis(250);

pub(super) fn shared_lock_refusal() -> AbortReason {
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

/// Fails unless the server has run without a break for the `age` of a branch that was prepared before its vote.
pub(super) async fn check_no_restart(inner: &Inner, age: Duration) -> Result<(), AbortReason> {
    if age < RESTART_TIME_MIN {
        return Ok(());
    }
    let asked = std::time::Instant::now();
    // The first connection may be one from before a restart or a failover.
    let seconds = match uptime(inner).await {
        Ok(seconds) => Ok(seconds),
        Err(_) => uptime(inner).await,
    };
    let problem = match seconds {
        // The server counts whole seconds, and may say one too many.
        Ok(seconds) if Duration::from_secs(seconds.saturating_sub(1)) >= age + asked.elapsed() => {
            return Ok(());
        }
        Ok(_) => String::from("has restarted"),
        Err(error) => format!("may have restarted ({error})"),
    };
    let message = format!(
        "the server of {} {problem}, which frees the rows that its prepared branch has only locked",
        inner.name
    );
    Err(AbortReason::new(AbortKind::LocalFailure, &message))
}

async fn uptime(inner: &Inner) -> Result<u64, HookError> {
    let mut control = inner.control().await?;
    let rows = prompt(send(control.session(), Sql::default().text("SHOW GLOBAL STATUS LIKE 'Uptime'"))).await;
    let seconds = rows.and_then(|rows| count(rows.first().ok_or(sqlx::Error::RowNotFound)?, 1));
    Ok(control.conclude(seconds, "asking for the server's uptime")?)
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
