//! Reads the rows of the log's tables, for PostgreSQL and SQLite alike.
//!
//! Both databases have the same columns, but store ids and times in different types. Each database implements the required
//! methods of [`Row`] for these types. The provided methods build the log's records.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use pactum_core::id::{
    Branch, Cluster, Gid, Incarnation, InstanceId, NameError, ResourceName, TransactionId,
};
use pactum_core::outcome::{DecisionRecord, LookUpResult};
use sqlx::{Decode, Postgres, Type};
use uuid::Uuid;

use crate::codec::{self, DecisionColumns};
use crate::{
    AuditDraft, AuditEntry, AuditHash, AuditKind, DecisionLogError, HeuristicRecord, IncarnationStatus,
    LogEvent, LogStatus, NumberedCommit, StoredHeuristic, StoredState, StoredTransaction, UndecidedRecord,
};

type Result<T> = std::result::Result<T, DecisionLogError>;

/// The records that a statement has found, by gid. `None` stands for a record that cannot be read.
pub(crate) type Records = BTreeMap<Gid, Option<DecisionRecord>>;

/// A type that can be read from a column of the database `DB`.
pub(crate) trait Value<DB: sqlx::Database>: for<'r> Decode<'r, DB> + Type<DB> {}
impl<DB: sqlx::Database, T: for<'r> Decode<'r, DB> + Type<DB>> Value<DB> for T {}

/// The other database type that the log supports besides PostgreSQL. Without the feature `sqlite` there is none, so
/// this alias repeats PostgreSQL to keep the trait bounds valid.
#[cfg(feature = "sqlite")]
type Second = sqlx::Sqlite;
#[cfg(not(feature = "sqlite"))]
type Second = Postgres;

/// A row that a statement of the log has returned.
pub(crate) trait Row {
    /// Reads a column that has the same type in both databases.
    fn value<T: Value<Postgres> + Value<Second>>(&self, column: &'static str) -> Result<T>;

    /// Reads an id. PostgreSQL stores a UUID, and SQLite a text.
    fn id<T: FromStr<Err = NameError>>(&self, column: &'static str, from_uuid: fn(Uuid) -> T) -> Result<T>;

    /// Reads a time. PostgreSQL's statements return microseconds since 1970, and SQLite's milliseconds.
    fn time(&self, column: &'static str) -> Result<SystemTime>;

    /// How many milliseconds ago the transaction in a row of `undecided` began.
    fn age_millis(&self) -> Result<i64>;

    fn is_null(&self, column: &'static str) -> Result<bool>;

    /// Reads a column that may be NULL.
    fn optional<T>(
        &self,
        column: &'static str,
        read: fn(&Self, &'static str) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.is_null(column)? { Ok(None) } else { read(self, column).map(Some) }
    }

    fn gid(&self, column: &'static str) -> Result<Gid> {
        self.id(column, Gid::from_uuid)
    }

    fn incarnation(&self, column: &'static str) -> Result<Incarnation> {
        self.id(column, Incarnation::from_uuid)
    }

    fn transaction(&self) -> Result<TransactionId> {
        Ok(TransactionId { incarnation: self.incarnation("incarnation")?, gid: self.gid("gid")? })
    }

    /// Reads a row of `decisions` without checking its content.
    fn decision_columns(&self) -> Result<DecisionColumns> {
        Ok(DecisionColumns {
            number: self.value("number")?,
            decision: self.value::<String>("decision")?.into(),
            reason_kind: self.value::<Option<String>>("reason_kind")?.map(Into::into),
            reason_message: self.value("reason_message")?,
            branches: self.value("branches")?,
            details: self.value("details")?,
            format: self.value("format")?,
        })
    }

    /// Reads a row of `decisions`.
    fn decision(&self) -> Result<DecisionRecord> {
        self.decision_columns()?.record(self.transaction()?)
    }

    /// Reads a row of `decisions` that is a commit.
    fn commit(&self) -> Result<NumberedCommit> {
        let record = self.decision()?;
        match u64::try_from(self.value::<i64>("number")?) {
            Ok(number) => Ok(NumberedCommit { number, record }),
            Err(error) => Err(codec::corrupt(record.id.gid, format!("its number: {error}"))),
        }
    }

    /// Reads a row of `decisions` as an entry for a list of transactions.
    fn decided(&self) -> Result<StoredTransaction> {
        let (id, record) = (self.transaction()?, self.decision()?);
        let state = StoredState::Decided {
            record,
            decided_at: self.time("decided_at")?,
            finished: self.value("finished")?,
        };
        Ok(StoredTransaction { id, state, heuristics: Vec::new() })
    }

    /// Reads a row of `undecided` as an entry for a list of transactions.
    fn undecided(&self) -> Result<StoredTransaction> {
        let id = self.transaction()?;
        let corrupt = |problem: String| codec::corrupt(id.gid, problem);
        codec::check_format(self.value("format")?).map_err(corrupt)?;
        let branches = codec::read_branches(&self.value::<String>("branches")?).map_err(corrupt)?;
        let branches = branches.into_iter().map(|decided| decided.branch).collect();
        let details = codec::read_details(&self.value::<String>("details")?).map_err(corrupt)?;

        // If the clock was set back, the age must not become negative.
        let age = Duration::from_millis(u64::try_from(self.age_millis()?).unwrap_or(0));
        let record = UndecidedRecord { id, branches, details, age };
        Ok(StoredTransaction { id, state: StoredState::Undecided { record }, heuristics: Vec::new() })
    }

    /// Reads a row of `heuristics`.
    fn heuristic(&self) -> Result<HeuristicRecord> {
        let id = self.transaction()?;
        let corrupt = |problem: String| codec::corrupt(id.gid, problem);
        let resource: String = self.value("resource")?;
        let branch = Branch {
            id: codec::read_branch_number(self.value("branch")?),
            resource: ResourceName::new(&resource).map_err(|error| corrupt(error.to_string()))?,
            instance: self.id("instance", InstanceId::from_uuid)?,
            marker: self.value("marker")?,
        };
        let outcome = codec::read_outcome(&self.value::<String>("outcome")?).map_err(corrupt)?;
        Ok(HeuristicRecord { id, branch, outcome })
    }

    /// Reads a row of `heuristics` with its time and the transaction's decision.
    fn stored_heuristic(&self) -> Result<StoredHeuristic> {
        let record = self.heuristic()?;
        let decision =
            codec::read_decision(record.id.gid, self.value::<Option<String>>("decision")?.as_deref())?;
        Ok(StoredHeuristic { record, recorded_at: self.time("recorded_at")?, decision })
    }

    /// Reads a row of `events`.
    fn event(&self) -> Result<LogEvent> {
        Ok(LogEvent {
            at: self.time("at")?,
            kind: codec::read_event_kind(&self.value::<String>("kind")?)?,
            incarnation: self.optional("incarnation", Self::incarnation)?,
            who: self.value("who")?,
            detail: self.value("detail")?,
        })
    }

    /// Reads a row of `audit`. The entry's hash is not checked.
    fn audit_entry(&self) -> Result<AuditEntry> {
        let number: i64 = self.value("number")?;
        let corrupt = |problem: &str| DecisionLogError::Corrupt {
            gid: format!("entry {number} of the audit"),
            problem: problem.to_owned(),
        };
        let unsigned = |number: i64| u64::try_from(number).map_err(|_negative| corrupt("a negative number"));
        let hash = |bytes: Vec<u8>| bytes.try_into().map_err(|_bytes| corrupt("a hash of another length"));

        Ok(AuditEntry {
            number: unsigned(number)?,
            at_microseconds: self.value("at")?,
            draft: AuditDraft {
                kind: AuditKind::from_name(&self.value::<String>("kind")?)
                    .ok_or_else(|| corrupt("of an unknown kind"))?,
                begun: self.value::<Option<i64>>("begun")?.map(unsigned).transpose()?,
                who: self.value("who")?,
                origin: self.value("origin")?,
                act: self.value("act")?,
                target: self.value("target")?,
                reason: self.value("reason")?,
                plan: self.value("plan")?,
                before: self.value("state_before")?,
                after: self.value("state_after")?,
                result: self.value("result")?,
                incarnation: self.optional("incarnation", Self::incarnation)?,
            },
            previous: AuditHash(hash(self.value("previous")?)?),
            hash: AuditHash(hash(self.value("hash")?)?),
        })
    }
}

/// Reads the decisions among `rows`. A statement that finds no decision returns one row without a gid.
pub(crate) fn records(rows: &[impl Row]) -> Result<Records> {
    let mut records = Records::new();
    for row in rows {
        if let Some(gid) = row.optional("gid", Row::gid)? {
            records.insert(gid, codec::or_unknown(gid, row.decision()));
        }
    }
    Ok(records)
}

/// Looks up the decision of the transaction `gid` in `records`. The log may delete all records with ids up to `floor`,
/// so the answer for these ids is *forgotten*, even if the row still exists.
pub(crate) fn look_up(records: &Records, floor: Gid, gid: Gid) -> LookUpResult {
    match records.get(&gid) {
        _ if gid <= floor => LookUpResult::Forgotten,
        Some(Some(record)) => LookUpResult::Stands(Box::new(record.clone())),
        Some(None) => LookUpResult::Unknown,
        None => LookUpResult::NoRecord,
    }
}

/// Builds the log's status. `state` is the row of the table `log_state`. Each of `rows` describes one incarnation (a
/// run of a coordinator), unless its id is NULL. The caller adds the events, the server and the replication.
pub(crate) fn status<R: Row>(
    kind: &'static str,
    cluster: Cluster,
    state: &R,
    rows: &[R],
) -> Result<LogStatus> {
    let mut incarnations = Vec::new();
    for row in rows {
        let Some(incarnation) = row.optional("id", R::incarnation)? else { continue };
        incarnations.push(IncarnationStatus {
            incarnation,
            address: row.value("address")?,
            started_at: row.time("started_at")?,
            ended_at: row.optional("run_ended_at", R::time)?,
            live: row.value("live")?,
            recovered: row.value("recovered")?,
            doubted: row.value("doubted")?,
        });
    }

    Ok(LogStatus {
        kind,
        cluster,
        floor: state.gid("floor")?,
        server: None,
        switches: state.value::<i64>("switches")?.unsigned_abs(),
        absent_doubted: state.value("absent_doubted")?,
        replication: None,
        incarnations,
        events: Vec::new(),
    })
}
