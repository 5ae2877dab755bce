//! A commit record that a branch in the log's database inserts in its own transaction.
//!
//! It reads the fence and the floor without a row lock, since many transactions that share one make multixacts. Whoever
//! changes either first locks its table in EXCLUSIVE mode, in all versions. So a ROW SHARE lock on both tables is enough. It is
//! taken by a statement of its own, so that the insert sees what it has waited for. `proto/core/checks/tests/fence` models this.
//!
//! The ledger knows of the insert, as in `writer.rs`. But the branch must not commit without its record, so whatever keeps the row
//! out is an error: a missing fence or a passed floor gives a NULL, and an existing record a duplicate key.
//!
//! The row exists only together with the work. So an unknown result is settled by an abort, never by the same write again. The row
//! names the branch like any other, since a mixed outcome would otherwise look like an abort.

use std::fmt::{self, Write as _};
use std::sync::atomic::Ordering;

use pactum_core::id::TransactionId;
use pactum_core::outcome::ProposalResult;
use pactum_guards::last_branch::{Arguments, Insert, LastBranch, LastBranches};

use super::connections::session::SharedState;
use super::writer::written;
use crate::Proposal;
use crate::codec::DecisionColumns;

/// See [`DecisionLog::write_in_branch`](crate::DecisionLog::write_in_branch).
pub(super) async fn write(
    server: &SharedState,
    branches: &LastBranches,
    proposal: &Proposal,
) -> ProposalResult {
    let id = proposal.record.id;
    let branch = proposal.record.last_branch().and_then(|last| branches.take(id, last.branch.id));
    let (Some(branch), Ok(columns)) = (branch, DecisionColumns::of(proposal)) else {
        return ProposalResult::Unknown;
    };
    if server.is_short.load(Ordering::Relaxed) {
        return ProposalResult::Unknown;
    }
    // A new era has ended the incarnation, although the branch's server may not know that.
    let era = server.ledger.era_of(id.incarnation);
    let Some(ticket) = era.and_then(|era| server.ledger.begin(era, vec![id.gid])) else {
        return ProposalResult::Fenced;
    };
    let results = [commit(server, id, branch, insert(id, &columns)).await];
    let is_current = server.ledger.end(ticket, written(&[(proposal, columns)], &results));
    let [result] = results;
    if is_current { result } else { ProposalResult::Unknown }
}

async fn commit(
    server: &SharedState,
    id: TransactionId,
    branch: Box<dyn LastBranch>,
    insert: Insert,
) -> ProposalResult {
    let mut committing = branch.commit(insert);
    let error = match tokio::time::timeout(server.limit, &mut committing).await {
        Ok(Ok(())) => return ProposalResult::Won,
        Ok(Err(error)) => error,
        Err(_elapsed) => {
            // It may wait for a standby, and still has its session to return.
            tokio::spawn(committing);
            sqlx::Error::Io(std::io::ErrorKind::TimedOut.into())
        }
    };
    // The message names the column in every language.
    match error.as_database_error().filter(|error| error.code().as_deref() == Some(NOT_NULL)) {
        Some(null) if null.message().contains("incarnation") => ProposalResult::Fenced,
        Some(null) if null.message().contains("gid") && null.message().contains("decisions") => {
            ProposalResult::Forgotten
        }
        Some(_) | None => {
            tracing::warn!(gid = %id.gid, %error, "a branch may not have committed with its decision; asking the log");
            ProposalResult::Unknown
        }
    }
}

const NOT_NULL: &str = "23502";

/// `$1` the incarnation, `$2` the gid, `$3` to `$6` the columns. `now()` would be the begin of the branch.
const PREPARE: &str = "\
PREPARE pactum_decide (uuid, uuid, int8, text, text, int2) AS
INSERT INTO pactum.decisions (incarnation, gid, number, decision, branches, details, format, decided_at)
VALUES ((SELECT id FROM pactum.incarnations WHERE id = $1 AND ended_at IS NULL),
        (SELECT $2 FROM pactum.log_state WHERE floor < $2),
        $3, 'commit', $4, $5, $6, pg_catalog.statement_timestamp())";

fn insert(id: TransactionId, columns: &DecisionColumns) -> Insert {
    let (gid, owner) = (id.gid.as_uuid(), id.incarnation.as_uuid());
    let DecisionColumns { number, format, .. } = columns;
    let (branches, details) = (Json(columns.branches.as_deref().unwrap_or_default()), Json(&columns.details));
    let arguments = Arguments(format!("('{owner}', '{gid}', '{number}', {branches}, {details}, '{format}')"));
    Insert { prepare: PREPARE, arguments }
}

/// JSON as a literal that means the same with all settings and encodings of a service's session. So it has only ASCII.
struct Json<'a>(&'a str);

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Usually nothing needs quoting. Without an early exit, the compiler checks many bytes at once.
        let is_plain = |byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'\'' | b'\\');
        if self.0.bytes().fold(true, |all, byte| all & is_plain(byte)) {
            return write!(f, "E'{}'", self.0);
        }

        f.write_str("E'")?;
        for unit in self.0.encode_utf16() {
            match u8::try_from(unit) {
                Ok(b'\'') => f.write_str("''")?,
                Ok(b'\\') => f.write_str(r"\\")?,
                Ok(plain @ b' '..=b'~') => f.write_char(plain.into())?,
                // JSON has these only inside of strings.
                _ => write!(f, r"\\u{unit:04x}")?,
            }
        }
        f.write_str("'")
    }
}

#[cfg(test)]
mod tests {
    use super::Json;

    #[test]
    fn json_becomes_ascii_and_cannot_leave_its_quotes() {
        for (json, literal) in [
            ("", "E''"),
            (r#"{"a":1}"#, r#"E'{"a":1}'"#),
            (r#""'\"""#, r#"E'"''\\""'"#),
            ("\"\u{e9}x\u{1f600}\u{7f}\"", r#"E'"\\u00e9x\\ud83d\\ude00\\u007f"'"#),
        ] {
            assert_eq!(Json(json).to_string(), literal);
        }
    }
}
