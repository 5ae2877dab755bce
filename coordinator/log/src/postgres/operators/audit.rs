//! The audit in PostgreSQL. Entries are added one at a time, so that each gets the next number.
//!
//! Writers exclude each other by an advisory lock, which ends with the transaction. A table lock would need the right
//! to change rows, which the serving role should not have. If someone inserts an entry by hand without the lock, the
//! key and the table's trigger protect the chain. Neither the log's state nor an incarnation is locked, so the audit
//! and batches of decisions never wait for each other.
//!
//! One of several servers also has copies of the entries of the others (`majority/auditing.rs`).

use std::collections::BTreeMap;

use pactum_core::id::Incarnation;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use crate::audit::{AuditColumns, UNENDED_MAX};
use crate::postgres::connections::answer::watch;
use crate::postgres::connections::session::Session;
use crate::postgres::rows::get;
use crate::{AuditDraft, AuditEntry, AuditHash, AuditPage, DecisionLogError};

/// Waits for other writers.
const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended('pactum-audit', 0))";

/// The lock of version 0.2.0, whose writers should not lose a race. An application may use this small number too.
const TRY_RELEASED_LOCK: &str = "SELECT pg_try_advisory_xact_lock('pactum.audit'::regclass::oid::int8)";

/// The last entry, if there is one, and the time. This is a separate statement, so that its snapshot is taken after the
/// wait for the lock.
const LAST: &str = "\
SELECT a.number, a.hash, (extract(epoch FROM clock_timestamp()) * 1000000)::int8 AS micros
FROM (SELECT) AS always LEFT JOIN LATERAL (
    SELECT number, hash FROM pactum.audit ORDER BY number DESC LIMIT 1
) a ON true";

/// The number before the first entry on this server, if it is one of several.
const FROM: &str = "SELECT audit_from FROM pactum.log_state";

/// `$1` numbers of beginnings. Returns those of which this server, one of several, has the end.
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

/// The entries of a log on one server.
macro_rules! own {
    () => {
        "pactum.audit"
    };
}

/// The entries on one of several servers.
macro_rules! with_copies {
    () => {
        "(SELECT * FROM pactum.audit UNION ALL SELECT * FROM pactum.audit_copies)"
    };
}

macro_rules! select {
    ($entries:ident, $($rest:expr),+) => {
        concat!(
            "SELECT a.number, (extract(epoch FROM a.at) * 1000000)::int8 AS micros, a.kind, a.begun, a.who,
       a.origin, a.act, a.target, a.reason, a.plan, a.state_before, a.state_after, a.result, a.incarnation,
       a.previous, a.hash
FROM ",
            $entries!(),
            " a ",
            $($rest),+
        )
    };
}

/// A statement without and with the copies.
macro_rules! both {
    ($rest:literal) => {
        [select!(own, $rest), select!(with_copies, $rest)]
    };
}

/// `$1` after this number, `$2` limit.
const AFTER: [&str; 2] = both!("WHERE a.number > $1 ORDER BY a.number LIMIT $2");

/// `$1` before this number, `$2` limit.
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

/// `$1` limit. An end has a higher number than its beginning. If an earlier entry refers to this number, the log went
/// back in time and assigned the number again. Among several servers, the end may be in a chain with lower numbers.
const UNENDED: [&str; 2] = [unended!(own, "e.number > a.number"), unended!(with_copies, "true")];

const HAS_COPIES: &str = "SELECT to_regclass('pactum.audit_copies') IS NOT NULL";

/// So many numbers are one *part* of the audit. Servers are compared part by part.
const PART: i64 = 100;

/// `$1` the size of a part. A digest of each part.
const DIGESTS: &str = "\
SELECT a.number / $1, sha256(string_agg(a.hash, ''::bytea ORDER BY a.number, a.hash))
FROM (SELECT number, hash FROM pactum.audit UNION SELECT number, hash FROM pactum.audit_copies) a GROUP BY 1";

/// `$1` the first number of a part, `$2` its size.
const OF_PART: &str = select!(with_copies, "WHERE a.number >= $1 AND a.number < $1 + $2 ORDER BY a.number");

impl Session {
    /// Adds an entry; see [`DecisionLog::append_audit`](crate::DecisionLog::append_audit).
    pub(crate) async fn append_audit(&mut self, draft: AuditDraft) -> Result<AuditEntry, DecisionLogError> {
        self.begin_forced().await?;
        let entry = self.append_in_transaction(draft).await?;
        self.execute("COMMIT").await?;
        Ok(entry)
    }

    /// The same as a part of the caller's transaction.
    pub(crate) async fn append_in_transaction(
        &mut self,
        draft: AuditDraft,
    ) -> Result<AuditEntry, DecisionLogError> {
        let (last, now) = self.lock_audit().await?;
        let entry = AuditEntry::after(last, now, draft);
        self.add_entry(ADD, &entry).await?;
        Ok(entry)
    }

    /// Stores those of these entries that one of several servers lacks. They are sorted by their numbers. Entries that it
    /// has lost from its own chain go back there, so that it does not give their numbers again.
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

    /// Lets this transaction add entries. Returns the number and hash that the next one follows, and the time.
    async fn lock_audit(&mut self) -> Result<(Option<(u64, AuditHash)>, i64), DecisionLogError> {
        self.execute(LOCK).await?;
        self.lock_if_possible(TRY_RELEASED_LOCK).await?;
        let statement = sqlx::query(LAST).fetch_one(&mut self.connection);
        let row = watch(self.limit, statement).await?;
        let last = match get::<Option<i64>>(&row, "number")? {
            Some(number) => Some((number.unsigned_abs(), hash_of(get(&row, "hash")?)?)),
            None if self.is_member => {
                let statement = sqlx::query_scalar::<_, i64>(FROM).fetch_one(&mut self.connection);
                let from = watch(self.limit, statement).await?;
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
            .bind(draft.begun.map(u64::cast_signed))
            .bind(&draft.who)
            .bind(&draft.origin)
            .bind(&draft.act)
            .bind(&draft.target)
            .bind(&draft.reason)
            .bind(&draft.plan)
            .bind(&draft.before)
            .bind(&draft.after)
            .bind(&draft.result)
            .bind(draft.incarnation.map(|incarnation| *incarnation.as_uuid()))
            .bind(&entry.previous.0[..])
            .bind(&entry.hash.0[..])
            .execute(&mut self.connection);
        watch(self.limit, statement).await?;
        Ok(())
    }

    /// Chooses the statement that includes the copies, if there are any. A log that is only read may lack their table.
    async fn over_all(
        &mut self,
        [own, with_copies]: [&'static str; 2],
    ) -> Result<&'static str, DecisionLogError> {
        let mut has_copies = self.is_member;
        if self.is_member && self.reads_only {
            let statement = sqlx::query_scalar(HAS_COPIES).fetch_one(&mut self.connection);
            has_copies = watch(self.limit, statement).await?;
        }
        Ok(if has_copies { with_copies } else { own })
    }

    /// A digest of each part of the audit, by the part's number.
    pub(crate) async fn audit_digests(&mut self) -> Result<BTreeMap<i64, Vec<u8>>, DecisionLogError> {
        let statement =
            sqlx::query_as::<_, (i64, Vec<u8>)>(DIGESTS).bind(PART).fetch_all(&mut self.connection);
        Ok(watch(self.limit, statement).await?.into_iter().collect())
    }

    pub(crate) async fn audit_part(&mut self, part: i64) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let statement = sqlx::query(OF_PART).bind(part * PART).bind(PART).fetch_all(&mut self.connection);
        watch(self.limit, statement).await?.iter().map(entry).collect()
    }

    /// Reads a page of the audit.
    pub(crate) async fn audit(
        &mut self,
        page: AuditPage,
        limit: u32,
    ) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let (sql, number) = match page {
            AuditPage::After(number) => (AFTER, number),
            AuditPage::Before(number) => (BEFORE, number.unwrap_or(u64::MAX)),
        };
        // The column cannot hold greater numbers, so no entry has one.
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        let sql = self.over_all(sql).await?;
        let statement = sqlx::query(sql).bind(number).bind(i64::from(limit)).fetch_all(&mut self.connection);
        watch(self.limit, statement).await?.iter().map(entry).collect()
    }

    /// Which of these beginnings have an end here.
    pub(crate) async fn ended_audits(&mut self, numbers: Vec<u64>) -> Result<Vec<u64>, DecisionLogError> {
        let numbers: Vec<i64> = numbers.into_iter().map(u64::cast_signed).collect();
        let statement = sqlx::query_scalar::<_, i64>(ENDED).bind(numbers).fetch_all(&mut self.connection);
        let ended = watch(self.limit, statement).await?;
        Ok(ended.into_iter().map(i64::unsigned_abs).collect())
    }

    /// Reads acts without an end whose coordinator has ended.
    pub(crate) async fn unended_audits(&mut self) -> Result<Vec<AuditEntry>, DecisionLogError> {
        let sql = self.over_all(UNENDED).await?;
        let statement = sqlx::query(sql).bind(i64::from(UNENDED_MAX)).fetch_all(&mut self.connection);
        let found = watch(self.limit, statement).await?;
        if !found.is_empty() {
            self.make_known_durable().await?;
        }
        found.iter().map(entry).collect()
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

/// A row of `pactum.audit`.
fn entry(row: &PgRow) -> Result<AuditEntry, DecisionLogError> {
    let text = |name| get::<String>(row, name);
    AuditColumns {
        number: get(row, "number")?,
        at_microseconds: get(row, "micros")?,
        kind: text("kind")?,
        begun: get(row, "begun")?,
        texts: [
            text("who")?,
            text("origin")?,
            text("act")?,
            text("target")?,
            text("reason")?,
            text("plan")?,
            text("state_before")?,
            text("state_after")?,
            text("result")?,
        ],
        incarnation: get::<Option<Uuid>>(row, "incarnation")?.map(Incarnation::from_uuid),
        previous: get(row, "previous")?,
        hash: get(row, "hash")?,
    }
    .entry()
}
