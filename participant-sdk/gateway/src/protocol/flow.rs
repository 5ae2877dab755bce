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

use super::message::{Backend, Frontend};
use super::names::{Names, Undo};
use super::savepoints::Name;
use super::wire::{Fault, Report};

/// The most unanswered messages. The answers to so many fill the server's buffer, so it sends them without being asked.
const DUE_MAX: usize = 4096;

/// Who gets the answer to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Client,
    Gateway,
    /// It belongs to a delayed BEGIN, whose client has its answer already (`proxy/shortcuts.rs`).
    Begin,
    /// It precedes a message of the client, who gets only an error.
    Nobody,
    /// It fails on purpose. The client gets this error instead of the server's.
    Refused(Box<Report>),
}

/// A message that is not answered yet.
#[derive(Debug)]
struct Due {
    kind: Frontend,
    owner: Owner,
    undo: Option<Box<Undo>>,
    /// Whether a statement of a Query has ended.
    has_result: bool,
    savepoint: Option<Name>,
    deallocated: Option<Name>,
}

/// What the server owes.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub(super) struct Flow {
    due: VecDeque<Due>,
    /// The server will skip what is sent now, up to a Sync.
    is_skipping: bool,
    /// The server will take what is sent now as a part of a COPY.
    is_copying: bool,
    /// The server may be keeping answers back.
    needs_flush: bool,
    /// The last message that was counted.
    last: Option<Frontend>,
    /// The server was told to close the connection.
    pub(super) is_terminated: bool,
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

    /// Whether another Sync would change nothing.
    pub(super) fn is_synced(&self) -> bool {
        matches!(self.last, Some(Frontend::Sync | Frontend::Query)) && self.is_quiet()
    }

    /// Whether a statement that is sent now would run even if a delayed BEGIN fails. An error skips only up to a Sync.
    pub(super) fn awaits_begin(&self) -> bool {
        self.last == Some(Frontend::Sync) && self.due.front().is_some_and(|due| due.owner == Owner::Begin)
    }

    /// Whether nothing is under way but a delayed BEGIN.
    pub(super) fn only_begins(&self) -> bool {
        !self.is_deaf() && self.due.iter().all(|due| due.owner == Owner::Begin)
    }

    /// The same, but messages of the client that run no statement may be under way too.
    pub(super) fn only_prepares(&self) -> bool {
        use Frontend::{Bind, Close, Describe, Parse};
        let prepares =
            |due: &Due| due.owner == Owner::Client && matches!(due.kind, Parse | Bind | Describe | Close);
        !self.is_deaf() && self.due.iter().all(|due| due.owner == Owner::Begin || prepares(due))
    }

    pub(super) fn is_full(&self) -> bool {
        self.due.len() >= DUE_MAX && !self.is_deaf()
    }

    /// Whether only a Flush would bring all answers.
    pub(super) fn needs_flush(&self) -> bool {
        self.needs_flush && self.is_busy()
    }

    /// A message of this type is sent.
    pub(super) fn sent(
        &mut self,
        kind: Frontend,
        owner: Owner,
        undo: Option<Box<Undo>>,
        statements: &mut Names,
    ) {
        let is_counted = match kind {
            Frontend::CopyData => false,
            Frontend::Terminate => {
                self.is_terminated = true;
                false
            }
            Frontend::Flush => {
                self.needs_flush = false;
                false
            }
            // It marks where a COPY ends of which the server has not told yet.
            Frontend::CopyDone | Frontend::CopyFail => {
                self.needs_flush = true;
                !std::mem::take(&mut self.is_copying) && !self.is_skipping && self.is_busy()
            }
            Frontend::Sync if self.is_copying => false,
            Frontend::Sync => {
                self.is_skipping = false;
                true
            }
            _ => !self.is_deaf(),
        };
        if is_counted {
            self.last = Some(kind);
            self.needs_flush = !matches!(kind, Frontend::Sync | Frontend::Query | Frontend::FunctionCall);
            self.due.push_back(Due {
                kind,
                owner,
                undo,
                has_result: false,
                savepoint: None,
                deallocated: None,
            });
        } else if let Some(undo) = undo {
            statements.undo(*undo);
        }
    }

    /// The message that was counted last runs a statement about this savepoint.
    pub(super) fn is_about(&mut self, savepoint: Name) {
        if let Some(due) = self.due.back_mut() {
            due.savepoint = Some(savepoint);
        }
    }

    /// The savepoint that the next answer is about.
    pub(super) fn savepoint(&self) -> Option<&Name> {
        self.due.front()?.savepoint.as_ref()
    }

    /// The message that was counted last is a DEALLOCATE of this statement.
    pub(super) fn deallocates(&mut self, statement: Name) {
        if let Some(due) = self.due.back_mut() {
            due.deallocated = Some(statement);
        }
    }

    /// The statement whose DEALLOCATE is answered next.
    pub(super) fn deallocated(&self) -> Option<&Name> {
        self.due.front()?.deallocated.as_ref()
    }

    /// Whether a Parse is not answered yet.
    pub(super) fn is_parsing(&self) -> bool {
        self.due.iter().any(|due| due.kind == Frontend::Parse)
    }

    /// Whether the next answer is the client's.
    pub(super) fn is_for_client(&self) -> bool {
        self.due.front().is_none_or(|due| due.owner == Owner::Client)
    }

    /// A message of this type has arrived. Returns whose answer it is.
    pub(super) fn received(&mut self, kind: Backend, statements: &mut Names) -> Result<Owner, Fault> {
        let Some(due) = self.due.front_mut() else {
            self.is_skipping &= kind != Backend::ReadyForQuery;
            return if matches!(
                kind,
                Backend::Notification
                    | Backend::Notice
                    | Backend::ParameterStatus
                    | Backend::Error
                    | Backend::ReadyForQuery
            ) {
                Ok(Owner::Client)
            } else {
                Err(unexpected(kind))
            };
        };
        let owner = due.owner.clone();
        let is_last = match (due.kind, kind) {
            (
                Frontend::Query | Frontend::FunctionCall,
                Backend::CommandComplete | Backend::EmptyQuery | Backend::Error | Backend::FunctionResult,
            ) => {
                (due.has_result, self.is_copying) = (true, false);
                false
            }
            (Frontend::Query | Frontend::FunctionCall, Backend::ReadyForQuery) if due.has_result => true,
            (Frontend::Parse, Backend::ParseComplete)
            | (Frontend::Bind, Backend::BindComplete)
            | (Frontend::Close, Backend::CloseComplete)
            | (Frontend::Describe, Backend::RowDescription | Backend::NoData)
            | (
                Frontend::Execute,
                Backend::CommandComplete | Backend::EmptyQuery | Backend::PortalSuspended,
            )
            | (Frontend::Sync, Backend::ReadyForQuery) => true,
            (_, Backend::Notification | Backend::ParameterStatus | Backend::ReadyForQuery) => {
                return Ok(Owner::Client);
            }
            (Frontend::Query | Frontend::Execute, Backend::CopyIn) => {
                self.copy_begins();
                false
            }
            (_, Backend::Notice)
            | (Frontend::Sync, Backend::Error)
            | (Frontend::Describe, Backend::ParameterDescription)
            | (
                Frontend::Query | Frontend::Execute,
                Backend::RowDescription
                | Backend::DataRow
                | Backend::CopyOut
                | Backend::CopyBoth
                | Backend::CopyData
                | Backend::CopyDone,
            ) => false,
            (_, Backend::Error) => {
                self.skip(statements);
                false
            }
            _ => return Err(unexpected(kind)),
        };
        if is_last {
            self.due.pop_front();
            while self
                .due
                .pop_front_if(|due| matches!(due.kind, Frontend::CopyDone | Frontend::CopyFail))
                .is_some()
            {}
        }
        Ok(owner)
    }

    fn copy_begins(&mut self) {
        while let Some(next) = self
            .due
            .get(1)
            .map(|due| due.kind)
            .filter(|kind| matches!(kind, Frontend::Sync | Frontend::CopyDone | Frontend::CopyFail))
        {
            self.due.remove(1);
            if next != Frontend::Sync {
                return;
            }
        }
        // Any other message makes the server end the connection.
        self.is_copying = true;
    }

    fn skip(&mut self, statements: &mut Names) {
        let sync = self.due.iter().position(|due| due.kind == Frontend::Sync);
        for undo in self.due.drain(..sync.unwrap_or(self.due.len())).rev().filter_map(|due| due.undo) {
            statements.undo(*undo);
        }
        (self.is_skipping, self.is_copying) = (sync.is_none(), false);
    }
}

fn unexpected(kind: Backend) -> Fault {
    Fault(format!("the server's message {kind:?} answers nothing that was sent"))
}
