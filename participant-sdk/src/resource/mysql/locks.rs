//! The locks that these servers drop before a branch's outcome. A branch that may have relied on one votes no.
//!
//! * MariaDB releases shared locks at `XA PREPARE`, except under SERIALIZABLE. Others could wait for all undecided branches instead,
//!   but then each sale would queue behind every service's prepared branch, although few have such a lock.
//! * After a restart, a prepared branch has only the locks of the rows that it has changed.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};

use super::sql::{Sql, column, send};
use super::state::Inner;
use crate::resource::limits::prompt;
use crate::session::resource::HookError;

/// No server stops, starts and recovers in less time. So the usual branch needs no question.
const RESTART_TIME_MIN: Duration = Duration::from_millis(100);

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

/// An expression that changes with each start of the server. `UUID_SHORT()` has the second of that start above its counter.
pub(super) const RUN: &str = "CAST(UUID_SHORT() >> 24 AS BINARY)";

/// The branches that are prepared before their vote. Each has the time of its PREPARE, and the server's [`RUN`] then.
#[derive(Debug, Default)]
pub(super) struct Unvoted(Mutex<BTreeMap<PreparedName, (Instant, String)>>);

impl Unvoted {
    pub(super) fn add(&self, name: &PreparedName, run: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), (Instant::now(), run));
    }

    pub(super) fn take(&self, name: &PreparedName) -> Option<(Instant, String)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(name)
    }
}

/// Fails if the server has restarted since the PREPARE of a branch that is about to vote.
pub(super) async fn check_no_restart(inner: &Inner, name: &PreparedName) -> Result<(), AbortReason> {
    let Some((_, then)) = inner.unvoted.take(name).filter(|(at, _)| at.elapsed() >= RESTART_TIME_MIN) else {
        return Ok(());
    };
    // The first connection may be one from before a restart or a failover.
    let now = match run(inner).await {
        Err(_) => run(inner).await,
        now => now,
    };
    let problem = match now {
        Ok(now) if now == then => return Ok(()),
        Ok(_) => String::from("has restarted or was replaced"),
        Err(error) => format!("may have restarted ({error})"),
    };
    let message = format!(
        "the server of {} {problem}, which frees the rows that its prepared branch has only locked",
        inner.name
    );
    Err(AbortReason::new(AbortKind::LocalFailure, &message))
}

async fn run(inner: &Inner) -> Result<String, HookError> {
    let mut control = inner.control().await?;
    let rows = prompt(send(control.session(), Sql::default().text("SELECT ").text(RUN))).await;
    let run = rows.and_then(|rows| column(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0));
    Ok(control.conclude(run, "asking when the server has started")?.unwrap_or_default())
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
