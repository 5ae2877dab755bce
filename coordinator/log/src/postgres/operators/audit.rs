//! The audit in PostgreSQL. Entries are added one at a time, so that each gets the next number.
//!
//! Writers exclude each other by an advisory lock, which ends with the transaction. A table lock would need the right
//! to change rows, which the serving role should not have. If someone inserts an entry by hand without the lock, the
//! key and the table's trigger protect the chain. Neither the log's state nor an incarnation is locked, so the audit
//! and batches of decisions never wait for each other.
//!
//! One of several servers also has copies of the entries of the others (`majority/auditing.rs`).

use std::collections::BTreeMap;

use sqlx::postgres::PgRow;

use crate::audit::{UNENDED_MAX, texts};
use crate::postgres::PostgresLog;
use crate::postgres::connections::session::{Session, Statement};
use crate::postgres::rows::get;
use crate::row::Row;
use crate::{AuditDraft, AuditEntry, AuditHash, AuditPage, DecisionLogError};

/// Waits until no other transaction adds entries to the audit.
const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended('pactum-audit', 0))";

/// The last entry, if there is one, and the time. This is a separate statement, so that its snapshot is taken after the
/// wait for the lock.
const LAST: &str = "\
SELECT a.number, a.hash, (extract(epoch FROM clock_timestamp()) * 1000000)::int8 AS micros
FROM (SELECT) AS always LEFT JOIN LATERAL (
    SELECT number, hash FROM pactum.audit ORDER BY number DESC LIMIT 1
) a ON true";

/// Reads the number after which this server's own entries start, if it is one of several servers.
const FROM: &str = "SELECT audit_from FROM pactum.log_state";

/// `$1` holds the numbers of entries that begin acts. Returns those for which this server also has the act's end.
const ENDED: &str = "\
SELECT begun FROM pactum.audit WHERE begun = ANY ($1) UNION SELECT begun FROM pactum.audit_copies WHERE begun = ANY ($1)";

/// The columns of a new entry, and their values. `$2` is exact: a double can hold whole microseconds for another two
/// centuries.
macro_rules! new_entry {
    () => {
        " (number, at, kind, begun, who, origin, act, target, reason, plan, state_before, state_after, result, incarnation,
   previous, hash)
SELECT $1, timestamptz 'epoch' + $2::int8 * interval '1 microsecond', $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14,
       $15, $16"
    };
}

const ADD: &str = concat!("INSERT INTO pactum.audit", new_entry!());

const ADD_COPY: &str = concat!(
    "INSERT INTO pactum.audit_copies",
    new_entry!(),
    " WHERE NOT EXISTS (SELECT FROM pactum.audit a WHERE a.number = $1 AND a.hash = $16) ON CONFLICT DO NOTHING"
);

/// The table of entries, for a log on one server.
macro_rules! own {
    () => {
        "pactum.audit"
    };
}

/// The server's own entries and its copies of the others' entries, for a log on several servers.
macro_rules! with_copies {
    () => {
        "(SELECT * FROM pactum.audit UNION ALL SELECT * FROM pactum.audit_copies)"
    };
}

macro_rules! select {
    ($entries:ident, $($rest:expr),+) => {
        concat!(
            "SELECT a.number, (extract(epoch FROM a.at) * 1000000)::int8 AS at, a.kind, a.begun, a.who,
       a.origin, a.act, a.target, a.reason, a.plan, a.state_before, a.state_after, a.result, a.incarnation,
       a.previous, a.hash
FROM ",
            $entries!(),
            " a ",
            $($rest),+
        )
    };
}

/// Makes two versions of a SELECT: one reads only the server's own entries, the other also reads the copies.
macro_rules! both {
    ($rest:literal) => {
        [select!(own, $rest), select!(with_copies, $rest)]
    };
}

/// Reads at most `$2` entries whose number is above `$1`, oldest first.
const AFTER: [&str; 2] = both!("WHERE a.number > $1 ORDER BY a.number LIMIT $2");

/// Reads at most `$2` entries whose number is below `$1`, newest first.
const BEFORE: [&str; 2] = both!("WHERE a.number < $1 ORDER BY a.number DESC LIMIT $2");

macro_rules! unended {
    ($entries:ident, $is_later:literal) => {
        select!(
            $entries,
            "WHERE a.kind = 'begun' AND a.incarnation IS NOT NULL AND NOT EXISTS (SELECT FROM ",
            $entries!(),
            " e WHERE e.begun = a.number AND ",
            $is_later,
            ")
  AND NOT EXISTS (SELECT FROM pactum.incarnations i WHERE i.id = a.incarnation AND i.ended_at IS NULL)
ORDER BY a.number LIMIT $1"
        )
    };
}

/// Reads at most `$1` entries that begin an act which has no end. On one server, only an end with a higher number
/// counts: an earlier one means that the log went back in time and assigned the number again. On several servers, the
/// end may be in another server's chain, whose numbers are lower.
const UNENDED: [&str; 2] = [unended!(own, "e.number > a.number"), unended!(with_copies, "true")];

const HAS_COPIES: &str = "SELECT to_regclass('pactum.audit_copies') IS NOT NULL";

/// A *part* of the audit is a range of this many entry numbers. Servers compare their audits part by part.
const PART: i64 = 100;

/// Computes a digest of each part. `$1` is the size of a part.
const DIGESTS: &str = "\
SELECT a.number / $1 AS part, sha256(string_agg(a.hash, ''::bytea ORDER BY a.number, a.hash)) AS digest
FROM (SELECT number, hash FROM pactum.audit UNION SELECT number, hash FROM pactum.audit_copies) a GROUP BY 1";

/// Reads the entries of one part. `$1` is its first number, and `$2` its size.
const OF_PART: &str = select!(with_copies, "WHERE a.number >= $1 AND a.number < $1 + $2 ORDER BY a.number");

impl Session {
    /// Adds an entry; see [`DecisionLog::append_audit`](crate::DecisionLog::append_audit).
    pub(crate) async fn append_audit(&mut self, draft: AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        self.begin_forced().await?;
        let entry = self.append_in_transaction(draft).await?;
        self.execute("COMMIT").await?;
        Ok(entry)
    }

    /// Adds an entry inside a transaction that the caller has begun and will commit.
    pub(crate) async fn append_in_transaction(
        &mut self,
        draft: AuditDraft,
    ) -> Result<AuditEntry, DecisionLogError> {
        let (last, now) = self.lock_audit().await?;
        let entry = AuditEntry::after(last, now, draft);
        self.add_entry(ADD, &entry).await?;
        Ok(entry)
    }

    /// Stores the entries that this server lacks; `entries` must be sorted by number. An entry that continues the
    /// server's own chain was lost from that chain and goes back into it, so that its number is not assigned again. All
    /// others become copies.
    pub(crate) async fn keep_audit(&mut self, entries: &[AuditEntry]) -> Result<(), DecisionLogError> {
        self.begin_forced().await?;
        let (mut last, _) = self.lock_audit().await?;
        for entry in entries {
            if last.is_some_and(|(number, hash)| (number + 1, hash) == (entry.number, entry.previous)) {
                self.add_entry(ADD, entry).await?;
                last = Some((entry.number, entry.hash));
            } else {
                self.add_entry(ADD_COPY, entry).await?;
            }
        }
        Ok(self.execute("COMMIT").await?)
    }

    /// Takes the audit's lock. Returns the number and hash that the next entry follows, and the server's time.
    async fn lock_audit(&mut self) -> Result<(Option<(u64, AuditHash)>, i64), DecisionLogError> {
        self.execute(LOCK).await?;
        let row = self.row(sqlx::query(LAST)).await?;
        let last = match get::<Option<i64>>(&row, "number")? {
            Some(number) => Some((number.unsigned_abs(), hash_of(get(&row, "hash")?)?)),
            None if self.is_member => {
                let from = self.value::<i64>(sqlx::query(FROM)).await?;
                Some((from.unsigned_abs(), AuditHash::default()))
            }
            None => None,
        };
        Ok((last, get(&row, "micros")?))
    }

    async fn add_entry(&mut self, sql: &'static str, entry: &AuditEntry) -> Result<(), DecisionLogError> {
        let draft = &entry.draft;
        let statement = sqlx::query(sql)
            .bind(entry.number.cast_signed())
            .bind(entry.at_microseconds)
            .bind(draft.kind.name())
            .bind(draft.begun.map(u64::cast_signed));
        let statement = texts(draft)
            .into_iter()
            .fold(statement, Statement::bind)
            .bind(draft.incarnation.map(|incarnation| *incarnation.as_uuid()))
            .bind(&entry.previous.0[..])
            .bind(&entry.hash.0[..]);
        self.run(statement).await?;
        Ok(())
    }

    /// Chooses the statement that also reads the copies, if this server is one of several. A log that was opened only
    /// for reading may be too old to have the table of copies.
    async fn over_all(
        &mut self,
        [own, with_copies]: [&'static str; 2],
    ) -> Result<&'static str, DecisionLogError> {
        let mut has_copies = self.is_member;
        if self.is_member && self.reads_only {
            has_copies = self.value(sqlx::query(HAS_COPIES)).await?;
        }
        Ok(if has_copies { with_copies } else { own })
    }

    /// Reads a page of the audit.
    pub(crate) async fn audit(
        &mut self,
        page: AuditPage,
        limit: u32,
    ) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let (sql, number) = page.choose(AFTER, BEFORE);
        let sql = self.over_all(sql).await?;
        let statement = sqlx::query(sql).bind(number).bind(i64::from(limit));
        self.rows(statement).await?.iter().map(Row::audit_entry).collect()
    }

    /// Reads acts without an end whose coordinator has ended.
    pub(crate) async fn unended_audits(&mut self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let sql = self.over_all(UNENDED).await?;
        let found = self.rows(sqlx::query(sql).bind(i64::from(UNENDED_MAX))).await?;
        if !found.is_empty() {
            self.make_known_durable().await?;
        }
        found.iter().map(Row::audit_entry).collect()
    }
}

/// What a log on several servers reads from each server, to compare their audits.
impl PostgresLog {
    /// A digest of each part of the audit, by the part's number.
    pub(crate) async fn audit_digests(&self) -> Result<BTreeMap<i64, Vec<u8>>, DecisionLogError> {
        let digest = |row: &PgRow| Ok((get(row, "part")?, get(row, "digest")?));
        Ok(self.listings.read(sqlx::query(DIGESTS).bind(PART), digest).await?.into_iter().collect())
    }

    /// The entries in one part of the audit.
    pub(crate) async fn audit_part(&self, part: i64) -> Result<Vec<AuditEntry>, DecisionLogError> {
        self.listings.read(sqlx::query(OF_PART).bind(part * PART).bind(PART), Row::audit_entry).await
    }

    /// Takes the numbers of entries that begin acts, and returns those for which this server has the act's end.
    pub(crate) async fn ended_audits(&self, numbers: Vec<u64>) -> Result<Vec<u64>, DecisionLogError> {
        let numbers: Vec<i64> = numbers.into_iter().map(u64::cast_signed).collect();
        let ended = self.listings.values(sqlx::query(ENDED).bind(numbers)).await?;
        Ok(ended.into_iter().map(i64::unsigned_abs).collect())
    }
}

fn hash_of(bytes: Vec<u8>) -> Result<AuditHash, DecisionLogError> {
    let length = bytes.len();
    let unreadable = |_| DecisionLogError::Corrupt {
        gid: "the last entry of the audit".into(),
        problem: format!("its hash has {length} bytes"),
    };
    bytes.try_into().map(AuditHash).map_err(unreadable)
}
