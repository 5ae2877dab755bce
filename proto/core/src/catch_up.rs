//! The waiting rule: a program that has seen any part of a transaction, a row or a freed lock, sees all of it in its later
//! statements.
//!
//! Before it turns to another database, it lists the prepared branches there, and waits for those of which it may have seen a
//! part. One list is enough: a transaction shows nothing before its decision, and by then all of its branches are prepared. A
//! decided branch needs no further lock, so this wait is in no deadlock. Each answer must be younger than the program's last
//! statement.
//!
//! The rule does not rely on the commit order. An operator can commit an outer branch at any moment and without a coordinator,
//! so only that branch's database knows whether it is still hidden.
//!
//! `checks/tests/catch_up` explores the rule, and `catch_up.rs` in the SDK runs it.

use crate::coordinator::Phase;
use crate::snapshot::Standing;

/// What a coordinator knows of one of its open transactions without asking the log.
///
/// Only the owner proposes a commit (law 4), so there is none before it does. From then on the log may have the commit, and
/// others may act on it, before the owner has the log's answer.
pub fn standing_in(phase: Phase) -> Option<Standing> {
    match phase {
        Phase::Active | Phase::Preparing => Some(Standing::NotCommitted),
        Phase::Committing => Some(Standing::Committed),
        Phase::Deciding | Phase::Aborting => None,
    }
}

/// What a program can have seen of one branch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Sight {
    /// Nothing, because it has not used that database since it last caught up.
    NotUsed,
    /// Nothing, because the branch still has its locks and hides its rows.
    Hidden,
    /// Its rows, or a lock that it has freed.
    Possible,
}

/// Whether a program must wait for a prepared branch. `branches` are all of its transaction, if they are known.
///
/// While one database is down, decided branches wait in the others. They must not stop a program that has seen nothing of them.
pub fn must_wait(standing: Standing, branches: Option<&[Sight]>) -> bool {
    match standing {
        Standing::NotCommitted => false,
        Standing::Committed => branches.is_none_or(|branches| branches.contains(&Sight::Possible)),
        Standing::Unclear => true,
    }
}
