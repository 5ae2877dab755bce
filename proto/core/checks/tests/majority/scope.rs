//! What one exploration covers.

use std::ops::RangeInclusive;

use crate::faults::{Fault, Faults};
use crate::server::Owner;

/// One of two lists of servers. Coordinators have different ones while a server is replaced.
pub type List = usize;

/// Somebody closes the transaction. To try again at a higher ballot is another closing.
#[derive(Clone, Copy, Debug)]
pub struct Closing {
    pub ballot: u8,
    pub owner: Owner,
    pub list: List,
}

/// What may happen.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each switches on one kind of step")]
pub struct Scope {
    /// Which lists name each server. The owners use the first list.
    pub servers: Vec<[bool; 2]>,
    pub owners: Vec<Owner>,
    pub closings: Vec<Closing>,
    /// The owners introduce themselves while everything else goes on. Otherwise they have done so before.
    pub starts: bool,
    /// The first owner is ended and recovered.
    pub ends: bool,
    /// The servers raise their floors.
    pub floor: bool,
    /// How many servers lose data.
    pub losses: usize,
    /// They may go back to a backup. Otherwise each is replaced by an empty one.
    pub backups: bool,
    /// Servers without a vote get one: they copy what was decided.
    pub heals: bool,
    /// After the last loss, an operator releases the first owner if it is in doubt.
    pub releases: bool,
    /// No server loses data before the others have their votes.
    pub in_turn: bool,
    /// The answer to a promise may be lost.
    pub lost_answers: bool,
    pub faults: Faults,
}

/// Three servers that know the owner, and closings at these ballots.
pub fn three(ballots: &[u8]) -> Scope {
    Scope::new(3, ballots)
}

impl Scope {
    /// One owner that all servers know, and closings at these ballots.
    pub fn new(servers: usize, ballots: &[u8]) -> Self {
        let closing = |ballot: &u8| Closing { ballot: *ballot, owner: Owner::First, list: 0 };
        Self {
            servers: vec![[true; 2]; servers],
            owners: vec![Owner::First],
            closings: ballots.iter().map(closing).collect(),
            starts: false,
            ends: false,
            floor: false,
            losses: 0,
            backups: true,
            heals: false,
            releases: false,
            in_turn: false,
            lost_answers: false,
            faults: Faults::default(),
        }
    }

    /// The last closing and recovery use a second list, in which another server has replaced the first one.
    pub fn with_two_lists(mut self) -> Self {
        self.servers[0] = [true, false];
        self.servers.push([false, true]);
        if let Some(closing) = self.closings.last_mut() {
            closing.list = 1;
        }
        self
    }

    pub fn with(mut self, fault: Fault) -> Self {
        self.faults = Faults(Some(fault));
        self
    }

    /// The lists that differ.
    pub fn lists(&self) -> RangeInclusive<List> {
        0..=self.recovery_list()
    }

    /// The list that recovery uses.
    pub fn recovery_list(&self) -> List {
        self.servers.iter().any(|listed| listed[0] != listed[1]).into()
    }
}
