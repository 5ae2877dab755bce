//! Makes the open transaction of a lent session a branch, and checks that the resource could end it. That takes one round trip.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use pactum_core::commit_order::CommitOrder;
use pactum_timers::sdk::ABANDONED_GRACE;

use crate::resource::errors::{BranchError, describe};
use crate::resource::lent::{JoinError, SECOND_BRANCH};
use crate::resource::limits::limited;
use crate::resource::options::{BeginOptions, Isolation};
use crate::resource::postgres::branch::guard::forbid_commit;
use crate::resource::postgres::branch::marks::set_all;
use crate::resource::postgres::branch::same_database;
use crate::resource::postgres::branch::settings::{Limits, session_settings};
use crate::resource::postgres::driver::{Message, Row, Session};
use crate::resource::postgres::sessions::backend::{Backend, kept_backend};
use crate::resource::postgres::sessions::hex::{Hex, to_hex};
use crate::resource::postgres::sessions::sql::Sql;
use crate::resource::postgres::state::Inner;
use crate::resource::waits::SessionName;
use crate::session::resource::{BranchContext, HookError};

/// Reads the session's login, whether that may act as the role `$1`, and its settings.
const READ: &str = concat!(
    "SELECT ",
    to_hex!("quote_ident(session_user)"),
    ", pg_has_role(session_user, convert_from(decode($1, 'hex'), 'UTF8')::name, 'MEMBER')::text, ",
    session_settings!(),
    ", nullif(current_setting('pactum.commit_order', true), ''), current_setting('transaction_isolation'), \
     current_setting('transaction_read_only'), ",
    kept_backend!(),
    ", current_setting('application_name'), ",
    to_hex!("coalesce(current_setting('pactum.name', true), '')"),
);

/// The column [`Admitted::may_claim`].
const MAY_CLAIM: &str = "CASE WHEN pg_current_xact_id_if_assigned() IS NOT NULL AND to_regnamespace('pactum_participant') IS NOT NULL \
     THEN (SELECT has_table_privilege(relation, 'SELECT') AND has_column_privilege(relation, 'branch', 'UPDATE') \
         FROM pg_catalog.pg_lock_status() WHERE CASE WHEN pid = pg_backend_pid() AND mode = 'RowExclusiveLock' \
         THEN (pg_identify_object('pg_catalog.pg_class'::regclass, relation, 0)).identity = 'pactum_participant.outbox' END LIMIT 1)::text END";

/// Reads the session, and gives the transaction its names and time limits. The session's own limits are not known in advance, so
/// the server compares them.
static MARK: LazyLock<String> = LazyLock::new(|| {
    let marks = set_all(2, |name, limit| {
        format!(
            "least(nullif((date_part('epoch', current_setting('{name}')::interval) * 1000)::int, 0), {limit}::text::int)::text"
        )
    });
    format!("{READ}, concat({marks}), {MAY_CLAIM}")
});

/// [`MARK`] with one more column: whether the branch has got the advisory lock that `$7` names. The lock survives a PREPARE and
/// ends with a rollback, so every gateway sees whether a transaction has work here. A READ ONLY branch takes no lock, because a
/// branch with a lock must be prepared.
static MARK_SOLE: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{}, CASE current_setting('transaction_read_only') WHEN 'on' THEN 'true' \
         ELSE pg_try_advisory_xact_lock(hashtextextended($7, 0))::text END",
        *MARK
    )
});

/// A session, as it was when it joined.
pub(super) struct Admitted {
    /// The hash of its settings.
    pub(super) settings: i64,
    pub(super) commit_order: Option<CommitOrder>,
    pub(super) isolation: Isolation,
    pub(super) is_read_only: bool,
    /// If it has already written to the outbox: whether it has the rights to claim these messages.
    pub(super) may_claim: Option<bool>,
    pub(super) backend: Backend,
    /// Its `application_name`, before the branch has replaced that.
    pub(super) application: String,
    /// Its setting `pactum.name`.
    pub(super) name: String,
    /// The name of the lock that keeps a second branch of the transaction out of this database.
    pub(super) sole_lock: Option<String>,
}

/// Marks a branch whose local transaction has lost its marks in a rollback.
pub(super) async fn restore_marks(
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
) -> Result<(), sqlx::Error> {
    let marked = mark(session, branch, None, admitted.sole_lock.as_deref()).await?;
    marked.map(drop).ok_or_else(|| sqlx::Error::InvalidArgument(SECOND_BRANCH.into()))
}

/// Gives the transaction its name, time limits and guard. Returns `None` if another branch has the `sole_lock`.
async fn mark(
    session: &mut dyn Session,
    branch: &BranchContext,
    owner: Option<&str>,
    sole_lock: Option<&str>,
) -> Result<Option<Row>, sqlx::Error> {
    let left = branch.deadline.saturating_duration_since(Instant::now());
    let limits =
        Limits::of_branch(BeginOptions::new(), left, Limits::default()).values().map(|it| it.to_string());
    let names = [branch.name.to_string(), SessionName::new(&branch.name).to_string()];
    let owner = owner.map(|name| Hex(name.to_owned()).to_string());
    let values: Vec<_> = [owner.as_deref()]
        .into_iter()
        .chain(names.iter().chain(&limits).map(|it| Some(it.as_str())))
        .chain(sole_lock.map(Some))
        .collect();
    let guard = Sql::default().text(forbid_commit!("send COMMIT as a statement of its own"));
    let query = if sole_lock.is_some() { MARK_SOLE.as_str() } else { MARK.as_str() };
    let mut answer = session.query_and_run(query, &values, Message::new(&guard, false)).await?;
    let row = answer.rows.pop().ok_or(sqlx::Error::RowNotFound)?;
    Ok((sole_lock.is_none() || row.is(11, "true")).then_some(row))
}

pub(super) async fn admit(
    inner: &Inner,
    session: &mut dyn Session,
    branch: &BranchContext,
    is_sole: bool,
) -> Result<Admitted, JoinError> {
    let phase_two = &inner.phase_two().connections;
    let no_connection = |error: HookError| BranchError::NoConnection { message: error.to_string().into() };
    let owner = phase_two.role().await.map_err(no_connection)?;
    let sole_lock = is_sole.then(|| format!("pactum-branch:{}:{}", branch.name.id.gid, inner.name));
    let marking = mark(session, branch, Some(owner.name()), sole_lock.as_deref());
    let row = in_time(branch, marking).await?.ok_or(JoinError::SecondBranch)?;
    let asked = async {
        let level: String = row.get(4)?;
        let admitted = Admitted {
            settings: row.get(2)?,
            commit_order: None,
            isolation: [Isolation::RepeatableRead, Isolation::Serializable]
                .into_iter()
                .find(|it| it.is(&level))
                .unwrap_or(Isolation::ReadCommitted),
            is_read_only: row.is(5, "on"),
            may_claim: row.optional(10)?,
            application: row.get(7)?,
            name: row.get::<Hex>(8)?.0,
            sole_lock,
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
    let commit_order = order
        .map_err(|error| BranchError::NotBegun { message: format!("pactum.commit_order: {error}").into() })?;
    Ok(Admitted { commit_order, ..admitted })
}

pub(super) async fn in_time<T>(
    branch: &BranchContext,
    statements: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, BranchError> {
    limited(time_max(branch), statements)
        .await
        .map_err(|error| BranchError::NotBegun { message: describe(&error).into() })
}

/// How long a statement can take. The server ends it at the deadline, so a longer silence means a dead connection.
pub(super) fn time_max(branch: &BranchContext) -> Duration {
    branch.deadline.saturating_duration_since(Instant::now()).saturating_add(ABANDONED_GRACE.get())
}
