//! What is known of the resource's own sessions that run statements (`execute.rs`).

use std::time::{Duration, Instant};

use super::plans::{CommandBatch, Plans};
use crate::participant::resource::BranchContext;
use crate::postgres::branch::deciders::parsed_at;
use crate::postgres::branch::marks::idle_limit;
use crate::postgres::branch::settings::{Limits, milliseconds, rounded, session_limits, shorter};
use crate::postgres::driver::Answer;
use crate::postgres::sessions::sql::synchronous;
use crate::sql::options::BeginOptions;

/// What a session needs to know to run statements. Set when it is connected.
#[derive(Debug, Default)]
pub(crate) struct StatementFacts {
    /// The server's system identifier and timeline, which cannot change while a session can write.
    pub(crate) server: (String, String),
    /// The OID of its database.
    pub(crate) database: u32,
    /// Whether its default isolation level is above READ COMMITTED.
    pub(crate) keeps_snapshot: bool,
    /// The service's time limits.
    usual: Limits,
    /// The time limits that the session has now.
    pub(crate) limits: Option<Limits>,
    pub(crate) plans: Plans,
}

/// The error of `pactum_look` quotes this. The statement reads no table, whose lock the prepared transaction would keep.
macro_rules! has_prepared {
    () => {
        "pactum: harmless, these statements first wait for other commits"
    };
}

pub(crate) const HAS_PREPARED: &str = has_prepared!();

/// Leaves only our own statements prepared.
macro_rules! own_statements {
    () => {
        concat!(
            "DEALLOCATE ALL; \
            PREPARE pactum_promise AS SELECT pg_current_xact_id()::text, set_config('statement_timeout', '0', true), \
                   set_config('client_min_messages', 'warning', true), ",
            synchronous!(),
            "; PREPARE pactum_last AS SELECT ",
            pactum_guards::work_fits_record!(),
            "::text, current_user::text, ",
            parsed_at!(),
            "::text, EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgdeferrable)::text",
            "; PREPARE pactum_look (oid) AS SELECT WHERE CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() \
             WHERE starts_with(gid, 'pactum:') AND dbid = $1) THEN set_config('",
            has_prepared!(),
            "', '', true) IS NULL END; PREPARE pactum_position AS SELECT pg_catalog.pg_current_wal_flush_lsn()"
        )
    };
}

/// The same as a constant.
pub(crate) const OWN_STATEMENTS: &str = own_statements!();

/// In one phase a transaction takes two messages. This limit, in milliseconds, ends it if this process is stopped between them.
const IDLE_MAX: u32 = 10_000;

/// Makes a new session ready. Its own statements may remain from another client of a pooler.
pub(crate) const SET_UP: &str = concat!(
    own_statements!(),
    "; SELECT (pg_control_system()).system_identifier::text, substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), \
              current_setting('client_encoding'), current_setting('default_transaction_isolation'), \
              (SELECT oid::text FROM pg_catalog.pg_database WHERE datname = current_database()), ",
    session_limits!()
);

/// Ends a failed transaction. It is not known which of its statements were prepared.
pub(crate) const RESET: &str = concat!("ROLLBACK; ", own_statements!());

impl StatementFacts {
    /// Reads the answer to [`SET_UP`].
    pub(crate) fn read(answer: &Answer) -> Result<Self, sqlx::Error> {
        let row = answer.last_row()?;
        // In some other encodings, text could leave its quotes.
        let encoding: String = row.get(2)?;
        if encoding != "UTF8" {
            return Err(sqlx::Error::Configuration(
                format!("client_encoding is {encoding}, not UTF8").into(),
            ));
        }
        let server = (row.get(0)?, row.get(1)?);
        let (keeps_snapshot, database) = (!row.is(3, "read committed"), row.get(4)?);
        Ok(Self { server, database, keeps_snapshot, usual: Limits::read(row, 5)?, ..Self::default() })
    }

    /// Whether the session should not be used again.
    pub(crate) fn is_full(&self) -> bool {
        self.plans.is_full()
    }

    /// Begins a message, with the branch's time limits if the session has others.
    pub(crate) fn message(&mut self, branch: &BranchContext) -> CommandBatch {
        let left = rounded(milliseconds(branch.deadline.saturating_duration_since(Instant::now())));
        let time_left = Duration::from_millis(left.into());
        let limits = Limits {
            lock: shorter(self.usual.lock, milliseconds(BeginOptions::new().lock_time_max(time_left))),
            statement: shorter(self.usual.statement, left),
            idle: idle_limit(time_left, shorter(self.usual.idle, IDLE_MAX)),
        };
        let message = CommandBatch::new(&branch.name);
        if self.limits.replace(limits) == Some(limits) {
            return message;
        }
        // The statement timeout is last, because the server would start a timer for each command after it.
        let settings = [
            ("lock_timeout", limits.lock),
            ("idle_in_transaction_session_timeout", limits.idle),
            ("statement_timeout", limits.statement),
        ];
        settings.into_iter().fold(message, |message, (name, value)| {
            message.command(|sql| sql.text("SET ").text(name).text(" = ").splice(&value))
        })
    }
}
