//! Makes the open transaction of a lent session a branch, and checks that the resource could end it. That takes one round trip.

use std::time::{Duration, Instant};

use pactum_core::commit_order::CommitOrder;
use pactum_timers::sdk::ABANDONED_GRACE;

use crate::participant::hook_error::HookError;
use crate::participant::resource::BranchContext;
use crate::postgres::backlog::any_prepared;
use crate::postgres::branch::marks::{idle_limit, keys};
use crate::postgres::branch::same_database;
use crate::postgres::driver::{Row, Session};
use crate::postgres::sessions::backend::{Backend, kept_backend};
use crate::postgres::sessions::hex::{Hex, to_hex};
use crate::postgres::sessions::sql::one_row;
use crate::postgres::state::PostgresDatabase;
use crate::proxy::{JoinError, Joining, SECOND_BRANCH};
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::limits::limited;
use crate::sql::lock_waits::SessionName;
use crate::sql::options::Isolation;

/// Reads the session's login, whether that may act as the role `$1`, and its settings. Then makes the [marks](crate::postgres::branch::marks)
/// from the parameters `$2` to `$7`. The session's own idle limit is not known in advance, so the server compares it.
///
/// If `$8` is not NULL, the branch takes the advisory lock of that name. The lock survives a PREPARE and ends with a rollback, so
/// every gateway sees whether a transaction has work here. A READ ONLY branch takes no lock, because a branch with a lock must be
/// prepared. `$9` is the `traceparent` that messages of the outbox carry.
macro_rules! mark {
    ($may_claim:expr) => {
        concat!(
            "SELECT ",
            to_hex!("quote_ident(session_user)"),
            ", pg_has_role(session_user, convert_from(decode($1, 'hex'), 'UTF8')::name, 'MEMBER')::text, (",
            to_hex!("session_user::text"),
            " = $1 AND current_user = session_user)::text, \
             nullif(current_setting('pactum.commit_order', true), ''), current_setting('transaction_isolation'), \
             current_setting('transaction_read_only'), ",
            kept_backend!(),
            ", current_setting('application_name'), ",
            to_hex!("coalesce(current_setting('pactum.name', true), '')"),
            ", (date_part('epoch', set_config('idle_in_transaction_session_timeout', least($3::text::int, nullif((date_part(\
                 'epoch', current_setting('idle_in_transaction_session_timeout')::interval) * 1000)::int, 0))::text, true)\
                 ::interval) * 1000)::int::text, ",
            $may_claim,
            ", CASE WHEN $8::text IS NULL OR current_setting('transaction_read_only')::bool THEN 'true' \
               ELSE pg_try_advisory_xact_lock(hashtextextended($8, 0))::text END, \
             concat(set_config('pactum.branch', $2, true), \
             CASE WHEN $9::text IS NOT NULL THEN set_config('pactum.traceparent', $9, true) END, \
             pg_advisory_xact_lock_shared($4::text::int8), pg_advisory_xact_lock_shared($5::text::int8), \
             pg_advisory_xact_lock_shared($6::text::int8), pg_advisory_xact_lock_shared($7::text::int8))"
        )
    };
}

/// The column [`Admitted::may_claim`].
macro_rules! may_claim {
    () => {
        "CASE WHEN pg_current_xact_id_if_assigned() IS NOT NULL AND to_regnamespace('pactum_participant') IS NOT NULL \
         THEN (SELECT has_table_privilege(relation, 'SELECT') AND has_column_privilege(relation, 'branch', 'UPDATE') \
         FROM pg_catalog.pg_lock_status() WHERE CASE WHEN pid = pg_backend_pid() AND mode = 'RowExclusiveLock' \
         THEN (pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity = 'pactum_participant.outbox' END LIMIT 1)::text END"
    };
}

/// The server sets up each subquery in each run, even if it never evaluates it. So a join gets only those that it needs.
fn mark_query(joining: Joining) -> &'static str {
    if joining.has_worked {
        mark!(may_claim!())
    } else if joining.looks_for_prepared {
        // The path of each file names its database. Reading `pg_database` would leave a lock in the prepared transaction.
        concat!(
            mark!("NULL"),
            ", ",
            any_prepared!(),
            "split_part(pg_relation_filepath('pg_catalog.pg_class'), '/', -2)::oid)"
        )
    } else {
        mark!("NULL")
    }
}

/// The query for a branch that has lost its marks. If its `application_name` is still the stand-in `$10`, it gets `$11` back.
const MARK_AGAIN: &str = concat!(
    mark!("NULL"),
    ", CASE current_setting('application_name') WHEN $10 THEN set_config('application_name', $11, true) END"
);

/// A session, as it was when it joined.
pub(super) struct Admitted {
    /// Whether it ran as its login, and that is the role which ends branches.
    pub(super) is_owner: bool,
    /// Its limit for idle sessions as a branch, in milliseconds.
    pub(super) idle_limit: u32,
    pub(super) commit_order: Option<CommitOrder>,
    pub(super) isolation: Isolation,
    pub(super) is_read_only: bool,
    /// If it has already written to the outbox: whether it has the rights to claim these messages.
    pub(super) may_claim: Option<bool>,
    pub(super) found_none_prepared: bool,
    pub(super) backend: Backend,
    /// Its `application_name`.
    pub(super) application: String,
    /// Its setting `pactum.name`.
    pub(super) name: String,
    /// The name of the lock that keeps a second branch of the transaction out of this database.
    pub(super) sole_lock: Option<String>,
    traceparent: Option<String>,
}

/// Marks a branch whose local transaction has lost its marks in a rollback.
pub(super) async fn restore_marks(
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
) -> Result<(), sqlx::Error> {
    let names = [SessionName::new(&branch.name).to_string(), admitted.application.clone()];
    let optional = [admitted.sole_lock.as_deref(), admitted.traceparent.as_deref()];
    let marked = mark(session, MARK_AGAIN, branch, None, optional, &names).await?;
    marked.map(drop).ok_or_else(|| sqlx::Error::InvalidArgument(SECOND_BRANCH.into()))
}

/// Gives the transaction its marks. Returns `None` if another branch has the `sole_lock`.
async fn mark(
    session: &mut dyn Session,
    query: &str,
    branch: &BranchContext,
    owner: Option<&str>,
    [sole_lock, traceparent]: [Option<&str>; 2],
    more: &[String],
) -> Result<Option<Row>, sqlx::Error> {
    let left = branch.deadline.saturating_duration_since(Instant::now());
    let (name, idle) = (branch.name.to_string(), idle_limit(left, 0).to_string());
    let (owner, keys) =
        (owner.map(|name| Hex(name.to_owned()).to_string()), keys(&branch.name).map(|key| key.to_string()));
    let [a, b, c, d] = keys.each_ref().map(|key| Some(key.as_str()));
    let values = [owner.as_deref(), Some(&name), Some(&idle), a, b, c, d, sole_lock, traceparent];
    let values: Vec<_> = values.into_iter().chain(more.iter().map(|value| Some(value.as_str()))).collect();
    let row = one_row(session, query, &values).await?;
    Ok(row.is(11, "true").then_some(row))
}

pub(super) async fn admit(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    traceparent: Option<&str>,
    joining: Joining,
) -> Result<Admitted, JoinError> {
    let phase_two = &inner.phase_two().connections;
    let no_connection = |error: HookError| BranchError::NoConnection(error.reason());
    let owner = phase_two.role().await.map_err(no_connection)?;
    let gid = branch.name.id.gid;
    let sole_lock = (!gid.has_separate_branches()).then(|| format!("pactum-branch:{gid}:{}", inner.name));
    let optional = [sole_lock.as_deref(), traceparent];
    let marking = mark(session, mark_query(joining), branch, Some(owner.name()), optional, &[]);
    let row = in_time(branch, marking).await?.ok_or(JoinError::SecondBranch)?;
    let asked = async {
        let level: String = row.get(4)?;
        let admitted = Admitted {
            is_owner: row.get(2)?,
            idle_limit: row.get(9)?,
            commit_order: None,
            isolation: [Isolation::RepeatableRead, Isolation::Serializable]
                .into_iter()
                .find(|it| it.is(&level))
                .unwrap_or(Isolation::ReadCommitted),
            is_read_only: row.is(5, "on"),
            may_claim: row.optional(10)?,
            found_none_prepared: row.is(13, "f"),
            application: row.get(7)?,
            name: row.get::<Hex>(8)?.0,
            sole_lock,
            traceparent: traceparent.map(str::to_owned),
            backend: Backend::of(session, row.optional(6)?).await?,
        };
        Ok((admitted, row.get::<Hex>(0)?.0, row.is(1, "true"), row.optional::<String>(3)?))
    };
    let (admitted, login, is_member, order) = in_time(branch, asked).await?;
    same_database::check(inner.phase_two(), &admitted.backend.place)
        .await
        .map_err(|error| JoinError::Elsewhere(error.to_string()))?;
    if !is_member && !phase_two.purpose().is_superuser() {
        return Err(JoinError::OtherLogin(format!(
            "branches of {} are ended as role {owner}, but login {login} may not prepare them as that role",
            inner.name
        )));
    }
    let order = order.map(|order| order.parse()).transpose();
    let commit_order =
        order.map_err(|error| BranchError::not_begun(&format!("pactum.commit_order: {error}")))?;
    Ok(Admitted { commit_order, ..admitted })
}

pub(super) async fn in_time<T>(
    branch: &BranchContext,
    statements: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, BranchError> {
    limited(time_max(branch), statements).await.map_err(|error| BranchError::NotBegun(local_failure(&error)))
}

/// How long a statement can take. It is cancelled at the deadline, so a longer silence means a dead connection.
pub(super) fn time_max(branch: &BranchContext) -> Duration {
    branch.deadline.saturating_duration_since(Instant::now()).saturating_add(ABANDONED_GRACE.get())
}
