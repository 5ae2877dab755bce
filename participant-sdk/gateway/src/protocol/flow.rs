//! Matches the server's answers to the messages that it was sent.
//!
//! Most messages are answered in turn. There are two exceptions:
//!
//! * After an error in the extended protocol, the server skips all messages up to the next Sync.
//! * During `COPY … FROM STDIN` it ignores Sync. If the COPY fails, it is not known whether the server had read those. So
//!   they are not counted, and a ReadyForQuery that nothing waits for is the client's.
//!
//! Any other answer that does not fit ends the connection.

use std::collections::VecDeque;

use super::names::{Names, Undo};
use super::wire::{Fault, Report};

/// The most unanswered messages. The answers to so many fill the server's buffer, so it sends them without being asked.
const DUE_MAX: usize = 4096;

/// Who gets the answer to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Client,
    Gateway,
    /// It precedes a message of the client, who gets only an error.
    Nobody,
    /// It fails on purpose. The client gets this error instead of the server's.
    Refused(Box<Report>),
}

/// A message that is not answered yet.
#[derive(Debug)]
struct Due {
    kind: u8,
    owner: Owner,
    undo: Option<Box<Undo>>,
    /// Whether a statement of a Query has ended.
    has_result: bool,
}

/// What the server owes.
#[derive(Debug, Default)]
pub(super) struct Flow {
    due: VecDeque<Due>,
    /// The server will skip what is sent now, up to a Sync.
    is_skipping: bool,
    /// The server will take what is sent now as a part of a COPY.
    is_copying: bool,
    /// The server may be keeping answers back.
    needs_flush: bool,
}

impl Flow {
    /// Whether everything is answered.
    pub(super) fn is_quiet(&self) -> bool {
        self.due.is_empty() && !self.is_deaf()
    }

    /// Whether a statement that is sent now would not run.
    pub(super) fn is_deaf(&self) -> bool {
        self.is_skipping || self.is_copying
    }

    /// Whether the server may be working.
    pub(super) fn is_busy(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.due.len() >= DUE_MAX && !self.is_deaf()
    }

    /// Whether only a Flush would bring all answers.
    pub(super) fn needs_flush(&self) -> bool {
        self.needs_flush && self.is_busy()
    }

    /// A message of this type is sent.
    pub(super) fn sent(&mut self, kind: u8, owner: Owner, undo: Option<Box<Undo>>, statements: &mut Names) {
        let is_counted = match kind {
            b'd' | b'X' => false,
            b'H' => {
                self.needs_flush = false;
                false
            }
            // It marks where a COPY ends of which the server has not told yet.
            b'c' | b'f' => {
                self.needs_flush = true;
                !std::mem::take(&mut self.is_copying) && !self.is_skipping && self.is_busy()
            }
            b'S' if self.is_copying => false,
            b'S' => {
                self.is_skipping = false;
                true
            }
            _ => !self.is_deaf(),
        };
        if is_counted {
            self.needs_flush = !matches!(kind, b'S' | b'Q' | b'F');
            self.due.push_back(Due { kind, owner, undo, has_result: false });
        } else if let Some(undo) = undo {
            statements.undo(*undo);
        }
    }

    /// Whether the next answer is the client's.
    pub(super) fn is_for_client(&self) -> bool {
        self.due.front().is_none_or(|due| due.owner == Owner::Client)
    }

    /// A message of this type has arrived. Returns whose answer it is.
    pub(super) fn received(&mut self, kind: u8, statements: &mut Names) -> Result<Owner, Fault> {
        let Some(due) = self.due.front_mut() else {
            self.is_skipping &= kind != b'Z';
            return if b"ANSEZ".contains(&kind) { Ok(Owner::Client) } else { Err(unexpected(kind)) };
        };
        let owner = due.owner.clone();
        let is_last = match (due.kind, kind) {
            (b'Q' | b'F', b'C' | b'I' | b'E' | b'V') => {
                (due.has_result, self.is_copying) = (true, false);
                false
            }
            (b'Q' | b'F', b'Z') if due.has_result => true,
            (b'P', b'1')
            | (b'B', b'2')
            | (b'C', b'3')
            | (b'D', b'T' | b'n')
            | (b'E', b'C' | b'I' | b's')
            | (b'S', b'Z') => true,
            (_, b'A' | b'S' | b'Z') => return Ok(Owner::Client),
            (b'Q' | b'E', b'G') => {
                self.copy_begins();
                false
            }
            (_, b'N')
            | (b'S', b'E')
            | (b'D', b't')
            | (b'Q' | b'E', b'T' | b'D' | b'H' | b'W' | b'd' | b'c') => false,
            (_, b'E') => {
                self.skip(statements);
                false
            }
            _ => return Err(unexpected(kind)),
        };
        if is_last {
            self.due.pop_front();
            while self.due.pop_front_if(|due| matches!(due.kind, b'c' | b'f')).is_some() {}
        }
        Ok(owner)
    }

    fn copy_begins(&mut self) {
        while let Some(next) = self.due.get(1).map(|due| due.kind).filter(|kind| b"Scf".contains(kind)) {
            self.due.remove(1);
            if next != b'S' {
                return;
            }
        }
        // Any other message makes the server end the connection.
        self.is_copying = true;
    }

    fn skip(&mut self, statements: &mut Names) {
        let sync = self.due.iter().position(|due| due.kind == b'S');
        for undo in self.due.drain(..sync.unwrap_or(self.due.len())).rev().filter_map(|due| due.undo) {
            statements.undo(*undo);
        }
        (self.is_skipping, self.is_copying) = (sync.is_none(), false);
    }
}

fn unexpected(kind: u8) -> Fault {
    Fault(format!("the server's message of type {} answers nothing that was sent", kind.escape_ascii()))
}
