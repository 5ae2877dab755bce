//! Messages whose answer the gateway knows without a round trip to the server.
//!
//! * **A Sync** directly after a statement that the gateway has answered. The server has just answered the gateway's own Sync.
//! * **The Bind of a prepared `turn` or `finish`,** if its Execute follows at once. The server would never run that portal.
//! * **A plain BEGIN**, once the session has had a branch, and the BEGIN of `pactum.begin_local`. The server gets it together with
//!   the next message.
//!
//! Even a BEGIN can fail, for example if it is cancelled. The client's next statements must not commit by themselves then. So the
//! BEGIN is sent in the extended protocol, where an error makes the server skip everything up to the next Sync. Whatever follows
//! that Sync waits for the answer to the BEGIN, and an error ends the session.

use bytes::Buf as _;

use super::Proxy;
use crate::protocol::flow::Owner;
use crate::protocol::message::{Backend, Frontend, Object, Status};
use crate::protocol::names::{Meaning, Value};
use crate::protocol::scan::Function;
use crate::protocol::wire::{Reader, put};

/// The beginning of an Execute of the unnamed portal.
const EXECUTE: &[u8] = b"E\0\0\0\x09\0";

/// What is done with a plain BEGIN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Begin {
    #[default]
    Passes,
    MayBeDelayed,
    /// The client has its answer, and the server knows nothing yet.
    IsDelayed,
}

impl Proxy {
    /// Answers a message of the client without the server, if that is possible. Returns whether it did.
    pub(super) fn take_shortcut(&mut self, kind: Frontend, body: &[u8]) -> bool {
        let has_answered = std::mem::take(&mut self.has_answered);
        if !self.flow.is_synced() || self.down.bytes > 0 {
            return false;
        }
        match (kind, body) {
            (Frontend::Sync, []) if has_answered => {
                put(&mut self.to_client, Backend::ReadyForQuery, &[self.block.status.body()]);
            }
            // Some drivers close the unnamed portal before their Sync.
            (Frontend::Close, b"P\0") if has_answered => {
                put(&mut self.to_client, Backend::CloseComplete, &[]);
                self.has_answered = true;
            }
            (Frontend::Query, _) if self.begin == Begin::MayBeDelayed && !self.is_in_transaction() => {
                let Some(tag) = tag_of_plain_begin(body) else { return false };
                self.begin = Begin::IsDelayed;
                self.block.status = Status::Open;
                put(&mut self.to_client, Backend::CommandComplete, &[tag]);
                put(&mut self.to_client, Backend::ReadyForQuery, &[Status::Open.body()]);
            }
            _ => return false,
        }
        self.up.is_hidden = true;
        true
    }

    /// After [`commit_later`](Self::commit_later), answers the Close and the Sync with which drivers end a statement. Returns whether
    /// the client has sent anything else.
    pub(crate) fn is_needed(&mut self) -> bool {
        let shortcuts: [(&[u8], _, &[u8]); 2] = [
            (b"C\0\0\0\x06P\0", Backend::CloseComplete, &[]),
            (b"S\0\0\0\x04", Backend::ReadyForQuery, Status::Idle.body()),
        ];
        for (message, answer, body) in shortcuts {
            if self.from_client.starts_with(message) {
                self.from_client.advance(message.len());
                put(&mut self.to_client, answer, &[body]);
            }
        }
        !self.from_client.is_empty()
    }

    /// Answers a Bind without the server, if that is possible. A malformed one is left to the server, which refuses it.
    pub(super) fn bind_call(&mut self, body: &[u8], following: &[u8]) -> Option<()> {
        let is_open =
            self.block.managed.is_some() && self.block.status == Status::Open && self.block.doom.is_none();
        (is_open && following.starts_with(EXECUTE) && self.flow.is_synced() && self.down.bytes == 0)
            .then_some(())?;

        let mut bind = Reader(body.strip_prefix(b"\0")?);
        let meaning = self.statements.get(bind.text()?)?;
        let Meaning::Call(Function::Turn | Function::Finish, value, _) = &meaning else { return None };
        check_values(bind, u16::from(*value == Value::Parameter))?;

        self.portals.set(b"", Some(meaning.bound(bind)));
        put(&mut self.to_client, Backend::BindComplete, &[]);
        (self.up.is_hidden, self.has_answered) = (true, false);
        Some(())
    }

    /// Call this before each message of the client is taken.
    pub(super) fn send_delayed_begin(&mut self) {
        if self.begin != Begin::IsDelayed {
            return;
        }
        self.begin = Begin::MayBeDelayed;
        self.run_once("BEGIN", &[], &Owner::Begin);
        // As a Query, it would have ended the unnamed statement.
        self.close(Object::Statement, b"\0", &Owner::Begin);
        self.statements.set(b"", None);
    }
}

/// Checks that the rest of a Bind fits a statement with one column and this many parameters, which is at most one.
fn check_values(mut bind: Reader<'_>, parameters: u16) -> Option<()> {
    let skip_formats = |bind: &mut Reader<'_>| match bind.count()? {
        0 => Some(()),
        1 => (bind.count()? <= 1).then_some(()),
        _ => None,
    };
    skip_formats(&mut bind)?;
    for _ in 0..bind.count().filter(|count| *count == parameters)? {
        bind.value()?;
    }
    skip_formats(&mut bind).filter(|()| bind.0.is_empty())
}

/// A BEGIN with options is left to the server, which may refuse them.
fn tag_of_plain_begin(query: &[u8]) -> Option<&'static [u8]> {
    ["BEGIN\0", "START TRANSACTION\0"]
        .map(str::as_bytes)
        .into_iter()
        .find(|tag| query.eq_ignore_ascii_case(tag))
}
