//! What must hold in every state, by name. Sources: Bernstein, Hadzilacos and Goodman,
//! *Concurrency Control and Recovery in Database Systems* (1987), section 7.3, for AC1 to AC5;
//! the rest are Pactum's own laws.
//!
//! AC1 and I6 do not apply to a branch that a person ended by hand. D8 does: its outcome is kept
//! beside the decision and reported.

use pactum_core_checked::outcome::Decision;
use pactum_core_checked::participant::BranchKey;
use smallvec::SmallVec;

use super::database::Database;
use super::{Held, Reported, World};

/// The first invariant that the world breaks, in words.
pub fn broken(world: &World) -> Option<String> {
    if let Some(what) = &world.broken {
        return Some(what.clone());
    }
    (0..world.transactions.len()).find_map(|number| {
        let branches = &stored(world, number);
        let held = Ends::of(branches);
        ended_alike(held)
            .or_else(|| committed_once(branches))
            .or_else(|| refusals_hold(branches))
            .or_else(|| one_outcome_reported(world, number))
            .or_else(|| reported_truly(world, number, held))
            .or_else(|| decided_once(world, number))
            .or_else(|| logged_before_committed(world, number, held))
            .or_else(|| kept_until_finished(world, number, branches))
            .or_else(|| heuristics_are_kept(world, number, branches))
            .or_else(|| world.left_out_rightly(number, held.committed))
            .or_else(|| world.committed_in_order(number))
            .map(|what| format!("transaction {number}: {what}"))
    })
}

/// A branch, its database, and its state there.
type Stored<'a> = (BranchKey, &'a Database, Option<&'a Held>);

/// Looks up a transaction's branches once for all invariants.
fn stored(world: &World, number: usize) -> SmallVec<Stored<'_>, 4> {
    let transaction = &world.transactions[number];
    let found = transaction.branches.iter().filter_map(|branch| {
        let node = world.participants.iter().find(|node| node.resource() == &branch.resource)?;
        let key = BranchKey { id: transaction.id, branch: branch.id };
        Some((key, &*node.database, node.database.branches.get(&key)))
    });
    found.collect()
}

/// How the branches have ended in their databases, without those that a person ended.
#[derive(Clone, Copy, Debug, Default)]
struct Ends {
    committed: bool,
    /// A branch is rolled back, or open and not even prepared.
    lost: bool,
}

impl Ends {
    fn of(branches: &[Stored<'_>]) -> Self {
        let mut ends = Self::default();
        for &(key, database, held) in branches {
            match held {
                Some(Held::Prepared(_)) | None => {}
                Some(_) if database.by_hand.contains(&key) => {}
                Some(Held::Committed(_)) => ends.committed = true,
                Some(Held::Aborted | Held::Open) => ends.lost = true,
            }
        }
        ends
    }
}

/// AC1, AC3: if one branch is committed, every other one is committed or prepared, or has voted
/// read-only.
fn ended_alike(ends: Ends) -> Option<String> {
    (ends.committed && ends.lost).then(|| "AC1: branches ended differently".into())
}

/// H3, law 1: only one execution of a branch is ever committed.
fn committed_once(branches: &[Stored<'_>]) -> Option<String> {
    let twice = branches.iter().any(|&(key, database, held)| {
        let again = matches!(held, Some(Held::Committed(_)));
        again && database.earlier.contains_key(&key) && !database.by_hand.contains(&key)
    });
    twice.then(|| "H3: two executions of one branch are committed".into())
}

/// AC3, C11: an execution that its resource refused is never committed.
fn refusals_hold(branches: &[Stored<'_>]) -> Option<String> {
    let committed = branches.iter().any(|&(key, database, held)| {
        matches!(held, Some(Held::Committed(work)) if database.refused.contains(work))
            && !database.by_hand.contains(&key)
    });
    committed.then(|| "AC3: a branch that voted no is committed".into())
}

/// AC2, I6: committed and aborted are never both reported.
fn one_outcome_reported(world: &World, number: usize) -> Option<String> {
    let transaction = &world.transactions[number];
    (transaction.was_reported(Reported::Committed) && transaction.was_reported(Reported::Aborted))
        .then(|| "AC2: both outcomes were reported".into())
}

/// I6: the reported outcome is true.
fn reported_truly(world: &World, number: usize, ends: Ends) -> Option<String> {
    let transaction = &world.transactions[number];
    if transaction.was_reported(Reported::Committed) {
        if !world.logged_commit(number) && !has_register(world, number) {
            return Some("I6: committed was reported, and the log never had a record of it".into());
        }
        if ends.lost {
            return Some("I6: committed was reported, and a branch has no effect".into());
        }
    }
    if transaction.was_reported(Reported::Aborted) && (ends.committed || world.logged_commit(number)) {
        return Some("I6: aborted was reported, and it is committed".into());
    }
    None
}

/// Whether the transaction has one branch, whose database is its register (H5).
fn has_register(world: &World, number: usize) -> bool {
    world.transactions[number].branches.len() == 1 && world.scope.marker
}

/// Law 1: a commit in the log never becomes an abort, whatever people do to its branches.
fn decided_once(world: &World, number: usize) -> Option<String> {
    let id = world.transactions[number].id;
    let aborted = world.log.rows.get(&id.gid).is_some_and(|row| row.decision == Decision::Abort);
    (aborted && world.log.committed.contains(&id) && !world.log.lost.contains(&id))
        .then(|| "law 1: a commit in the log has become an abort".into())
}

/// I1: no branch is committed before the decision is in the register.
fn logged_before_committed(world: &World, number: usize, ends: Ends) -> Option<String> {
    (ends.committed && !has_register(world, number) && !world.logged_commit(number))
        .then(|| "I1: committed without a record".into())
}

/// I2: a commit that counts as finished, or is forgotten, has no prepared branch, except for branches that
/// reappeared (D5).
fn kept_until_finished(world: &World, number: usize, branches: &[Stored<'_>]) -> Option<String> {
    let gid = world.transactions[number].id.gid;
    let over = || world.log.finished.contains(&gid) || gid <= world.log.floor;
    let prepared = branches.iter().any(|&(key, database, held)| {
        // Only the decided execution counts (H3).
        let decided = !database.earlier.contains_key(&key)
            && !database.reappeared.contains(&key)
            && !database.by_hand.contains(&key);
        decided && matches!(held, Some(Held::Prepared(_)))
    });
    (prepared && over() && world.logged_commit(number))
        .then(|| "I2: counted as finished while a branch is prepared".into())
}

/// D8, law 11: what a person did against a commit is still known when the commit is finished.
fn heuristics_are_kept(world: &World, number: usize, branches: &[Stored<'_>]) -> Option<String> {
    let gid = world.transactions[number].id.gid;
    let hidden = branches.iter().any(|&(key, database, held)| {
        database.by_hand.contains(&key)
            && held == Some(&Held::Aborted)
            && !database.earlier.contains_key(&key)
            && !world.log.heuristics.contains_key(&(gid, key.branch))
    });
    (hidden && world.log.finished.contains(&gid) && world.logged_commit(number))
        .then(|| "D8: a branch rolled back by hand is hidden".into())
}
