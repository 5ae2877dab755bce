//! One server: what it stores about the transaction, and the statements that change it.

use pactum_core_checked::majority::Answer;

use crate::faults::{Fault, Faults};
use crate::healing::Voters;

/// A coordinator that uses the gid. There is a second one only by a client's mistake.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Owner {
    First,
    Second,
}

/// What may be decided.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record {
    Commit(Owner),
    Abort,
}

/// A record, and the ballot at which a server accepted it. (A byte for the ballot, since states are copied often.)
pub type Vote = (u8, Record);

/// The same, as `majority.rs` has it.
pub fn wide((ballot, record): Vote) -> (u64, Record) {
    (ballot.into(), record)
}

/// The answer of a server that holds no record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Blank {
    votes: bool,
    forgotten: bool,
}

impl From<Blank> for Answer<Record> {
    fn from(Blank { votes, forgotten }: Blank) -> Self {
        Self { holds: None, votes, forgotten }
    }
}

/// What a server knows of an owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Standing {
    /// It was never introduced here, or that was lost.
    Absent,
    Live,
    Ended,
    /// Ended, and the server may have lost something of it.
    Doubted,
}

/// The row of the transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Row {
    /// Nothing is accepted at a lower ballot.
    promised: u8,
    /// `None` if there is only a promise.
    holds: Option<Vote>,
}

/// A promise, with what the server held then.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Promise(pub Option<Vote>);

/// All that a server stores, and loses if it is replaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Disk {
    owners: [Standing; 2],
    row: Option<Row>,
    /// The first owner's commits count as finished, except for stragglers.
    marked: bool,
    /// The transaction is listed as unfinished, whatever the mark says.
    straggler: bool,
    /// The floor has passed the transaction.
    forgotten: bool,
    /// The server went back in time, or replaced another one.
    lost_something: bool,
    /// It votes on the first owner only together with these servers.
    voters: Option<Voters>,
}

impl Disk {
    pub const fn new(owners: Standing) -> Self {
        Self {
            owners: [owners; 2],
            row: None,
            marked: false,
            straggler: false,
            forgotten: false,
            lost_something: false,
            voters: None,
        }
    }

    /// An empty server in the place of another one.
    pub const fn replacement() -> Self {
        Self { lost_something: true, ..Self::new(Standing::Absent) }
    }

    /// Whether it votes on the transactions of this owner: it was introduced, and has lost nothing since.
    pub fn votes(&self, owner: Owner, faults: Faults) -> bool {
        match self.owners[owner as usize] {
            Standing::Live | Standing::Ended => true,
            Standing::Doubted => faults.has(Fault::DoubtedVotes),
            Standing::Absent => faults.has(Fault::AbsentVotes) && !self.lost_something,
        }
    }

    pub fn has_ended(&self, owner: Owner) -> bool {
        matches!(self.owners[owner as usize], Standing::Ended | Standing::Doubted)
    }

    /// What it holds. A promise is no record.
    pub fn holds(&self) -> Option<Vote> {
        self.row?.holds
    }

    pub fn answer(&self, owner: Owner, faults: Faults) -> Answer<Record> {
        let votes = self.votes(owner, faults) || faults.has(Fault::OwnerNotNamed);
        Answer { holds: self.holds().map(wide), votes, forgotten: self.forgotten }
    }

    /// Its answer, if it holds no record.
    pub fn blank(&self, owner: Owner, faults: Faults) -> Option<Blank> {
        let Answer { holds, votes, forgotten } = self.answer(owner, faults);
        holds.is_none().then_some(Blank { votes, forgotten })
    }

    /// START: the owner introduces itself.
    pub fn start(&mut self, owner: Owner) {
        if self.owners[owner as usize] == Standing::Absent {
            self.owners[owner as usize] = Standing::Live;
        }
    }

    /// The owner's commit at ballot 0. Returns whether the server accepts it.
    pub fn insert(&mut self, owner: Owner, faults: Faults) -> bool {
        let open = !self.forgotten || faults.has(Fault::FloorNotTested);
        let accepts = open && self.owners[owner as usize] == Standing::Live && self.row.is_none();
        if accepts {
            self.row = Some(Row { promised: 0, holds: Some((0, Record::Commit(owner))) });
        }
        accepts
    }

    /// PROMISE: returns `None` if the server refuses.
    pub fn promise(&mut self, owner: Owner, ballot: u8, faults: Faults) -> Option<Promise> {
        let promised = self.row.map_or(0, |row| row.promised);
        let higher = ballot > promised || (ballot == promised && faults.has(Fault::EqualBallots));
        if !higher || !self.votes(owner, faults) || self.forgotten {
            return None;
        }
        let holds = self.holds();
        self.row = Some(Row { promised: ballot, holds });
        Some(Promise(holds))
    }

    /// ACCEPT: returns whether the server accepts the record.
    pub fn accept(&mut self, owner: Owner, (ballot, record): Vote, faults: Faults) -> bool {
        let promised = self.row.map_or(0, |row| row.promised);
        let allowed = ballot >= promised || faults.has(Fault::PromiseBroken);
        let open = !self.forgotten || faults.has(Fault::FloorNotTested);
        if !allowed || !open || !self.votes(owner, faults) {
            return false;
        }
        self.row = Some(Row { promised: ballot, holds: Some((ballot, record)) });
        // Recovery may be over already. Others must still find the commit.
        self.straggler = record != Record::Abort && !faults.has(Fault::AcceptedNotListed);
        true
    }

    /// The servers to which this one has bound its vote.
    pub fn voters(&self) -> Option<Voters> {
        self.voters
    }

    /// BIND: from now on it accepts only what these servers have promised.
    pub fn bind(&mut self, voters: Voters) {
        self.voters = Some(voters);
    }

    /// HEAL: takes over the decision from the others, and votes together with them.
    pub fn heal(&mut self, decision: Option<Vote>, unfinished: bool, voters: Voters) {
        self.copy(decision, unfinished);
        self.bind(voters);
        self.vote_again();
    }

    /// COPY: takes over a record, whatever it has promised.
    pub fn copy(&mut self, vote: Option<Vote>, unfinished: bool) {
        if let Some((ballot, record)) = vote {
            let promised = self.row.map_or(ballot, |row| row.promised.max(ballot));
            self.row = Some(Row { promised, holds: Some((ballot, record)) });
        }
        self.marked = true;
        self.straggler = unfinished;
    }

    /// VOTE: the first owner is no longer in doubt.
    pub fn vote_again(&mut self) {
        self.owners[Owner::First as usize] = Standing::Ended;
    }

    pub fn is_forgotten(&self) -> bool {
        self.forgotten
    }

    /// Whether a commit here is not known as finished.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.holds(), Some((_, Record::Commit(_)))) && (self.straggler || !self.marked)
    }

    /// END: from now on no commit of the owner is accepted at ballot 0. If the owner did not introduce itself here, the
    /// server has no vote, since an introduction that is under way must not give it one later.
    pub fn end(&mut self, owner: Owner, faults: Faults) {
        let votes =
            faults.has(Fault::EndGivesVote) || (faults.has(Fault::AbsentVotes) && !self.lost_something);
        match self.owners[owner as usize] {
            Standing::Absent if votes => self.owners[owner as usize] = Standing::Ended,
            Standing::Absent => self.owners[owner as usize] = Standing::Doubted,
            Standing::Live => self.owners[owner as usize] = Standing::Ended,
            Standing::Ended | Standing::Doubted => {}
        }
    }

    /// Every commit of the first owner is finished, or listed as a straggler.
    pub fn mark_recovered(&mut self) {
        self.marked = true;
    }

    /// Nothing is left to do for the transaction.
    pub fn mark_finished(&mut self) {
        self.marked = true;
        self.straggler = false;
    }

    /// Raises the floor over the transaction, unless it is an unfinished commit that is not listed as a straggler.
    pub fn raise_floor(&mut self, faults: Faults) {
        let commits = matches!(self.row, Some(Row { holds: Some((_, Record::Commit(_))), .. }));
        self.forgotten |= !commits || self.marked || self.straggler || faults.has(Fault::UnfinishedPassed);
    }

    /// Deletes the record below the floor, unless it is a straggler.
    pub fn delete_below_floor(&mut self, faults: Faults) {
        if self.forgotten && (!self.straggler || faults.has(Fault::StragglersDeleted)) {
            self.row = None;
        }
    }

    /// The server notices that it went back in time. It doubts all owners, also those that had ended.
    pub fn doubt_all(&mut self, faults: Faults) {
        self.lost_something = true;
        self.voters = None;
        for owner in &mut self.owners {
            match owner {
                Standing::Ended if faults.has(Fault::EndedNotDoubted) => {}
                Standing::Live | Standing::Ended => *owner = Standing::Doubted,
                Standing::Absent | Standing::Doubted => {}
            }
        }
    }
}
