//! Tells which commands of a client ask for a shared lock, also by a statement that was prepared earlier.

use std::collections::{BTreeSet, VecDeque};

use pactum::__private::takes_shared_lock;

use super::packet::{Command, OK};

type StatementId = [u8; 4];

/// With this id, MariaDB's drivers run the statement that they have just sent for preparing.
const LATEST: StatementId = [0xff; 4];

#[derive(Debug, Default)]
pub(super) struct SharedLocks {
    /// The prepared statements that take one.
    statements: BTreeSet<StatementId>,
    /// For each statement whose id the server still owes, whether it takes one.
    preparing: VecDeque<bool>,
}

impl SharedLocks {
    /// Notes a command that goes to the server. Returns whether it takes a shared lock in a branch.
    pub(super) fn note_command(&mut self, command: Command, body: &[u8], is_in_branch: bool) -> bool {
        let id = body.first_chunk().unwrap_or(&LATEST);
        match command {
            Command::QUERY => return is_in_branch && takes_shared_lock(body),
            Command::EXECUTE | Command::EXECUTE_MANY => return is_in_branch && self.statements.contains(id),
            Command::CLOSE_STATEMENT => self.set(*id, false),
            Command::RESET_CONNECTION | Command::CHANGE_USER => self.statements.clear(),
            Command::PREPARE => {
                let takes_one = takes_shared_lock(body);
                self.preparing.push_back(takes_one);
                self.set(LATEST, takes_one);
            }
            _ => {}
        }
        false
    }

    /// Takes the first packet of the answer to a PREPARE.
    pub(super) fn note_prepared(&mut self, packet: &[u8]) {
        if let (Some(takes_one), &[OK, a, b, c, d, ..]) = (self.preparing.pop_front(), packet) {
            self.set([a, b, c, d], takes_one);
        }
    }

    fn set(&mut self, id: StatementId, takes_one: bool) {
        if takes_one {
            self.statements.insert(id);
        } else {
            self.statements.remove(&id);
        }
    }
}
