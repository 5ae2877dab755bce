//! What databases have in common that report lock waits between branches, and cancel them.
//!
//! * PostgreSQL's sessions are matched to branches by [the locks that name them](pactum_guards::marks). Asking for a process id would cost a round trip.
//!   Statements that are sent with the vote have the name in a comment.
//! * Embedded coordinators hear only from their own process. So a process shows its full pool to the others, in the text of a query.
//! * A waiting statement is cancelled when its transaction aborts. The service may hold other branches of the circle, and notices
//!   the abort only by an error.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::hash::Hash;

use pactum_core::deadlock::{LockHolder, LockWait};
use pactum_core::id::{BranchId, Gid, PreparedName};
use tokio::sync::{RwLock, RwLockWriteGuard};

use super::text::Splice;

/// The name that the server has for a branch's session: `pactum`, the gid and the branch. This is short enough for a
/// lock of MySQL.
pub(crate) struct SessionName(pub(crate) Named);

/// A branch, as [`SessionName`] has it.
pub(crate) type Named = (Gid, BranchId);

impl SessionName {
    pub(crate) fn new(name: &PreparedName) -> Self {
        Self((name.id.gid, name.branch))
    }

    /// Reads what stands behind `pactum`.
    pub(crate) fn read(text: &str) -> Option<Named> {
        let (gid, branch) = text.split_once(' ')?;
        Some((gid.parse().ok()?, branch.parse().ok()?))
    }
}

impl fmt::Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (gid, branch) = &self.0;
        write!(f, "pactum {} {branch}", gid.as_uuid().simple())
    }
}

/// Only letters, digits and spaces.
impl Splice for SessionName {}

/// Keeps a session out of other hands while a statement on it may be cancelled. Otherwise the cancellation could arrive
/// when the session already serves another user.
#[derive(Debug, Default)]
pub(crate) struct Cancelling(RwLock<()>);

impl Cancelling {
    /// Cancellations are under way until the guard is dropped.
    pub(crate) async fn begin(&self) -> RwLockWriteGuard<'_, ()> {
        self.0.write().await
    }

    /// Waits until no cancellation is under way. Call this after the last statement of a branch that can wait for a lock,
    /// and before its session is used for something else.
    pub(crate) async fn over(&self) {
        drop(self.0.read().await);
    }

    /// Whether no cancellation is under way.
    pub(crate) fn is_over(&self) -> bool {
        self.0.try_read().is_ok()
    }
}

/// A session waits for another one, or for a prepared transaction. `S` is the server's number of a session.
pub(crate) struct Edge<S> {
    pub(crate) session: S,
    pub(crate) branch: Option<Named>,
    /// `None` if it is prepared.
    pub(crate) holder_session: Option<S>,
    pub(crate) holder: Option<Named>,
    /// Describes the holder's session to people.
    pub(crate) holder_text: String,
}

/// For each branch that waits: the branches and other sessions that it waits for. If it waits for a session that is no
/// branch, it also waits for those that this session waits for.
pub(crate) fn by_branch<S: Copy + Eq + Hash>(edges: &[Edge<S>]) -> Vec<LockWait> {
    let mut of_session: HashMap<S, Vec<&Edge<S>>> = HashMap::new();
    for edge in edges {
        of_session.entry(edge.session).or_default().push(edge);
    }
    let mut waits = BTreeSet::new();
    for edge in edges {
        let Some((gid, branch)) = edge.branch else { continue };
        let own_session = edge.session;
        let (mut ahead, mut seen) = (vec![edge], HashSet::new());
        while let Some(edge) = ahead.pop() {
            let holder = match (edge.holder, edge.holder_session) {
                // The database sees a circle of its own sessions, and ends it as an ordinary deadlock.
                (_, Some(session)) if session == own_session => continue,
                (Some((gid, _)), _) => LockHolder::Transaction(gid),
                (None, Some(session)) => {
                    if seen.insert(session) {
                        ahead.extend(of_session.get(&session).into_iter().flatten());
                    }
                    LockHolder::Session(edge.holder_text.as_str().into())
                }
                // A prepared transaction of another program.
                (None, None) => continue,
            };
            waits.insert(LockWait { gid, branch, holder });
        }
    }
    waits.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gid(number: u128) -> Gid {
        Gid::from_uuid(uuid::Uuid::from_u128(number))
    }

    fn edge(
        session: i32,
        branch: Option<Gid>,
        holder_session: Option<i32>,
        holder: Option<Gid>,
    ) -> Edge<i32> {
        let named = |gid| (gid, BranchId::new(1));
        let holder_text = format!("process {}", holder_session.unwrap_or_default());
        Edge { session, branch: branch.map(named), holder_session, holder: holder.map(named), holder_text }
    }

    #[test]
    fn a_branch_also_waits_for_those_that_a_plain_session_waits_for() {
        // 1 waits for a plain session, which waits for a prepared branch of 3, and for itself by way of another one.
        let edges = [
            edge(1, Some(gid(1)), Some(2), None),
            edge(2, None, None, Some(gid(3))),
            edge(2, None, Some(4), None),
            edge(4, None, Some(2), None),
        ];
        let waits = by_branch(&edges);
        assert!(waits.iter().all(|wait| wait.gid == gid(1)));
        let holders: Vec<String> = waits.iter().map(|wait| wait.holder.to_string()).collect();
        assert_eq!(holders, ["transaction 00000000000000000000000000000003", "process 2", "process 4"]);
    }

    #[test]
    fn a_deadlock_with_a_plain_session_is_none_with_itself() {
        let waits_for_itself = |holder_session| {
            let edges = [edge(1, Some(gid(1)), Some(2), None), edge(2, None, holder_session, Some(gid(1)))];
            by_branch(&edges).iter().any(|wait| wait.holder == LockHolder::Transaction(gid(1)))
        };
        assert!(!waits_for_itself(Some(1)));
        assert!(waits_for_itself(Some(3)), "the database cannot see that two sessions belong together");
    }

    #[test]
    fn the_name_of_a_session_reads_back_as_its_branch() {
        let named = (gid(0x1f), BranchId::new(7));
        let text = SessionName(named).to_string();
        assert!(text.len() < 64, "{text}");
        assert_eq!(text.strip_prefix("pactum ").and_then(SessionName::read), Some(named));
        assert_eq!(SessionName::read("shop"), None);
    }
}
