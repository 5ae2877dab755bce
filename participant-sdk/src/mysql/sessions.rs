//! Which branches are prepared, and whether their own sessions still hold them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_core::id::{Cluster, PreparedName};
use parking_lot::Mutex;
use sqlx::MySqlConnection;

use super::marker::{self, Anchor, MarkerKey, evidence};
use super::names;
use super::server::{MysqlServer, ServerKind};
use super::sql::{DENIED, NO_SUCH_TABLE, ServerError, Sql, XA_FAILED, column, count, number, send};
use super::state::MysqlDatabase;
use crate::participant::hook_error::HookError;
use crate::participant::resource::PreparedBranch;
use crate::sql::limits::{bounded, prompt};
use crate::sql::lookup;

/// Questions for a prepared branch.
pub(super) type Listings = lookup::LookUps<PreparedName, Option<RecoveredBranch>>;
/// Questions whether a session still holds its branch.
pub(super) type Owners = lookup::LookUps<RecoveredBranch, bool>;

/// How many markers one query reads.
pub(super) const MARKERS_MAX: usize = 500;

/// InnoDB renews its list of transactions only when nobody has read it for 100 ms.
pub(super) const RENEWED_AFTER: Duration = Duration::from_millis(150);

/// A session that needs a new list holds this lock, and readers in all processes wait for it. Otherwise those who watch
/// a branch, or wait for its rows, would keep it from being ended. After a second they go on without the lock.
const RENEWING: &str = "DO GET_LOCK('pactum:innodb_trx', 1)";

/// The connection of each transaction (0 if it has none), its age in seconds, and the number of its locked rows. The owner of a
/// prepared branch waits for no lock.
pub(super) const OPEN: &str = "SELECT trx_mysql_thread_id, \
     GREATEST(TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(NOW(), @@SESSION.time_zone, 'SYSTEM')), 0), trx_rows_locked \
     FROM information_schema.innodb_trx WHERE trx_state <> 'LOCK WAIT'";

/// Both ages are in whole seconds, and are read one after the other.
const CLOCK_SLACK: u64 = 2;

/// How often to read the list until it is new.
const READINGS_MAX: u32 = 20;

/// A prepared branch, as the server lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredBranch {
    pub(super) execution: u64,
    /// The connection that prepared it. Numbers begin again when the server restarts.
    pub(super) owner: u64,
    pub(super) prepared_for: Duration,
}

impl RecoveredBranch {
    /// Whether the owner's transaction of this age can be the branch. A younger one is the next work of a lent session, or that of
    /// a connection with the same number after the server's restart.
    pub(super) fn has_age(&self, seconds: u64) -> bool {
        seconds + CLOCK_SLACK >= self.prepared_for.as_secs()
    }
}

/// The branches that this process has prepared at MariaDB, and that their sessions are known to have let go of.
#[derive(Debug, Default)]
pub(crate) struct Detached(Mutex<BTreeSet<PreparedName>>);

impl Detached {
    pub(crate) fn add(&self, name: &PreparedName, kind: ServerKind) {
        if kind == ServerKind::MariaDb {
            self.0.lock().insert(name.clone());
        }
    }

    /// Forgets the branch, and returns whether it was one of them.
    pub(super) fn take(&self, name: &PreparedName) -> bool {
        self.0.lock().remove(name)
    }
}

impl MysqlDatabase {
    /// The branch, if it is prepared.
    pub(crate) async fn listed(&self, name: &PreparedName) -> Result<Option<RecoveredBranch>, HookError> {
        self.listings.ask(name, |names| self.look_for(names)).await
    }

    async fn look_for(&self, names: Vec<PreparedName>) -> Result<Vec<Option<RecoveredBranch>>, HookError> {
        let asked: BTreeSet<&PreparedName> = names.iter().collect();
        let server = self.server().await?;
        let mut control = self.control().await?;
        let found = prompt(list(control.session(), &server, |name| asked.contains(name))).await;
        let found: BTreeMap<_, _> =
            control.conclude(found, "looking for the prepared branch")?.into_iter().collect();
        Ok(names.iter().map(|name| found.get(name).cloned()).collect())
    }

    /// The hook `recover`.
    pub(super) async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let server = self.server().await?;
        let mut control = self.control().await?;
        let scan = async {
            let found = list(control.session(), &server, |name| name.cluster == *cluster).await?;
            let anchor = anchor(control.session(), &server).await?;
            let branch = |(name, listed): (_, RecoveredBranch)| PreparedBranch {
                name,
                evidence: evidence(listed.execution, &anchor),
            };
            Ok(found.into_iter().map(branch).collect())
        };
        let found = bounded(scan).await;
        control.conclude(found, "scanning for prepared branches").map_err(HookError::from)
    }

    /// Whether InnoDB still counts a branch as the work of the connection that prepared it.
    pub(super) async fn is_attached(&self, branch: &RecoveredBranch) -> Result<bool, HookError> {
        self.owners.ask(branch, |branches| self.look_at(branches)).await
    }

    /// Reads the list on a new connection. It is new if that connection's own transaction is in it.
    async fn look_at(&self, branches: Vec<RecoveredBranch>) -> Result<Vec<bool>, HookError> {
        let mut control = self.phase_two().one_more().await?;
        let own = control.known().id;
        // Before the first reading, so that whatever renews the list from now on adds it.
        let snapshot = Sql::default().text("START TRANSACTION WITH CONSISTENT SNAPSHOT; ").text(RENEWING);
        let begun = prompt(send(control.session(), snapshot)).await;
        control.conclude(begun, "reading innodb_trx")?;
        for _ in 0..READINGS_MAX {
            let read = prompt(send(control.session(), Sql::default().text(OPEN))).await.and_then(|rows| {
                let open = |row| Ok((count(row, 0)?, count(row, 1)?));
                rows.iter().map(open).collect::<Result<BTreeMap<u64, u64>, sqlx::Error>>()
            });
            let open = control.conclude(read, "reading innodb_trx")?;
            if open.contains_key(&own) {
                let is_open = |branch: &RecoveredBranch| {
                    open.get(&branch.owner).is_some_and(|age| branch.has_age(*age))
                };
                return Ok(branches.iter().map(is_open).collect());
            }
            // Some more, since another process may read it at the same pace.
            tokio::time::sleep(RENEWED_AFTER.mul_f32(rand::random_range(1.0..2.0))).await;
        }
        Err(HookError::new(
            "information_schema.innodb_trx is never renewed: something reads it more often than every 100 ms",
        ))
    }
}

/// The beginning of a message that reads InnoDB's list of transactions, and can do with an old one.
pub(super) fn after_renewal() -> Sql {
    Sql::default().text(RENEWING).text(", RELEASE_LOCK('pactum:innodb_trx'); ")
}

/// Reads which database a session leads to.
pub(super) async fn anchor(
    session: &mut MySqlConnection,
    server: &MysqlServer,
) -> Result<Anchor, sqlx::Error> {
    let rows = send(session, marker::anchor(Sql::default().text("SELECT "), server)).await;
    match rows {
        Err(error) if number(&error) == Some(NO_SUCH_TABLE) => Anchor::required(None),
        rows => Anchor::read(rows?.last().ok_or(sqlx::Error::RowNotFound)?, 0),
    }
}

/// The names of the prepared branches of this database.
pub(super) async fn prepared(
    session: &mut MySqlConnection,
    server: &MysqlServer,
) -> Result<Vec<PreparedName>, sqlx::Error> {
    let mut found = Vec::new();
    for row in &send(session, Sql::default().text("XA RECOVER")).await.map_err(name_missing_right)? {
        let joined: Vec<u8> = sqlx::Row::try_get_unchecked(row, 3)?;
        let length = usize::try_from(count(row, 1)?).unwrap_or(usize::MAX);
        found.extend(names::read(&joined, length, &server.tag.0));
    }
    Ok(found)
}

/// MySQL's own text for that right speaks of a fatal error, and of checking the data.
fn name_missing_right(error: sqlx::Error) -> sqlx::Error {
    let Some(number @ XA_FAILED) = number(&error) else { return error };
    ServerError { number, message: String::from("XA RECOVER has failed: the login needs XA_RECOVER_ADMIN") }
        .into()
}

/// The prepared branches of this database that are `wanted`, in the order of their keys.
pub(super) async fn list(
    session: &mut MySqlConnection,
    server: &MysqlServer,
    wanted: impl Fn(&PreparedName) -> bool,
) -> Result<Vec<(PreparedName, RecoveredBranch)>, sqlx::Error> {
    let names = prepared(session, server).await?.into_iter().filter(wanted);
    let mut names: BTreeMap<_, _> = names.map(|name| (MarkerKey::from(&name), name)).collect();
    let keys: Vec<MarkerKey> = names.keys().copied().collect();
    let mut found = Vec::with_capacity(names.len());
    for keys in keys.chunks(MARKERS_MAX) {
        for row in send(session, marker::select_uncommitted(server, keys)).await? {
            // A branch without a row has ended in the meantime.
            if let Some(name) = names.remove(&MarkerKey::read(&row)?) {
                let seconds = column(&row, 5)?.and_then(|text| text.parse().ok()).unwrap_or(0);
                let prepared_for = Duration::from_secs(seconds);
                found.push((
                    name,
                    RecoveredBranch { execution: count(&row, 3)?, owner: count(&row, 4)?, prepared_for },
                ));
            }
        }
    }
    Ok(found)
}

/// Whether the error means that a right is missing.
pub(super) fn is_denied(error: &sqlx::Error) -> bool {
    number(error).is_some_and(|number| DENIED.contains(&number))
}
