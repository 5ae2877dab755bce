//! What the sessions of both protocols have in common, and what the shell needs of them.

use bytes::{Buf as _, BytesMut};

use super::block::Block;
use super::scan::Function;
use super::wire::{Fault, HEAD, Report};

/// So much of a message is looked at. The rest is streamed, and a longer statement is not scanned.
pub(super) const LOOK_MAX: usize = 64 * 1024;

/// The same for a call. All branches of a transaction fit into one `pactum.include`.
pub(super) const CALL_MAX: usize = 512 * 1024;

/// Nothing more is added to a buffer of this size, except for a long call.
pub const BUFFER_MAX: usize = HEAD + LOOK_MAX;

pub(super) fn too_long(function: Function) -> Report {
    Report::error("54000", &format!("a call of pactum.{} may have at most {CALL_MAX} bytes", function.name()))
}

/// The part of a message that has not arrived yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rest {
    pub(super) bytes: usize,
    pub(super) is_hidden: bool,
}

impl Rest {
    /// Moves what has arrived. Returns whether the message is complete.
    pub(super) fn pass(&mut self, from: &mut BytesMut, to: &mut BytesMut) -> bool {
        let bytes = self.bytes.min(from.len());
        if !self.is_hidden {
            to.extend_from_slice(&from[..bytes]);
        }
        from.advance(bytes);
        self.bytes -= bytes;
        self.bytes == 0
    }
}

/// The shell fills the two buffers `from_…`, calls [`Protocol::advance`], and empties the two others.
#[derive(Debug)]
pub struct Buffers<'a> {
    /// What the client has sent.
    pub from_client: &'a mut BytesMut,
    /// What the server must get.
    pub to_server: &'a mut BytesMut,
    /// What the server has sent.
    pub from_server: &'a mut BytesMut,
    /// What the client must get.
    pub to_client: &'a mut BytesMut,
}

/// One session as a pure state machine.
pub trait Protocol: Send + Sync {
    /// What the shell must deal with.
    type Event: Send;

    /// Handles what has arrived, up to the next event.
    ///
    /// # Errors
    /// One side has broken the protocol.
    fn advance(&mut self) -> Result<Option<Self::Event>, Fault>;

    /// The bytes of both directions.
    fn buffers(&mut self) -> Buffers<'_>;

    /// The state of the session's transaction.
    fn block(&mut self) -> &mut Block;

    /// The first error of a branch's statement since the shell has taken one. Later ones may only follow from it.
    fn server_failure(&mut self) -> &mut Option<Report>;

    /// The session should end at a good moment.
    fn leave(&mut self);

    /// Gives the held call its result, which must be ASCII. The server must have answered everything.
    fn answer(&mut self, value: &str);

    /// Makes the held message fail.
    fn refuse(&mut self, error: Report);

    /// Sends the client its last message, unless that would land inside another.
    fn end_with(&mut self, error: &Report);

    /// Whether more should be added to [`Buffers::from_client`].
    fn has_room_for_client(&self) -> bool;

    /// Whether the server may be running a statement. One about a savepoint does not count: it ends by itself.
    fn is_busy(&self) -> bool;

    /// Whether the server owes an answer.
    fn awaits_server(&self) -> bool;

    /// Whether the client may have work at the server that is no part of a global transaction.
    fn has_plain_work(&self) -> bool;

    /// Whether the session could end now without losing anything.
    fn is_idle(&self) -> bool;

    /// Whether the client has said goodbye, so that the server's end is no failure.
    fn has_client_left(&self) -> bool;

    /// Whether a message of the client has arrived that must wait for the server.
    fn has_waiting_input(&self) -> bool;
}
