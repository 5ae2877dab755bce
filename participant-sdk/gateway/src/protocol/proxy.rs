//! Passes the messages of one session on, and holds those that need Pactum.
//!
//! Such a message waits until all earlier statements have ended, and then becomes an [`Event`]. Nothing more of the client is
//! taken until that is answered. Meanwhile the gateway may run statements of its own. They follow the client's Parse and Bind
//! without a wait.
//!
//! The server parses and describes a stand-in for a call, and the gateway adds the row. The server also gets a statement that fails
//! whenever the client gets an error. So both agree on the state of the transaction, and on what is skipped.

mod helping;
mod own;
mod reading;
mod shortcuts;
mod statements;

use std::sync::Arc;

use bytes::BytesMut;
use pactum_guards::lexer::Syntax;

use self::own::Prepared;
pub use self::own::Reply;
use self::reading::LongQuery;
use self::shortcuts::Begin;
use self::statements::{Taken, begins_call};
use super::block::{Block, End, ManagedBranch, Role};
use super::common::{BUFFER_MAX, Buffers, CALL_MAX, LOOK_MAX, Protocol, Rest};
use super::flow::{Flow, Owner};
use super::helpers::Chore;
use super::message::{Backend, Field, Frontend, Status};
use super::names::{ENDINGS_MAX, Names};
use super::savepoints::Name;
use super::scan::{Function, Statement, scan};
use super::settings::Settings;
use super::snapshot::Replay;
use super::wire::{self, Fault, HEAD, Reader, Report, put};

/// The server's limits for the body of a message that carries data, and of any other.
const LARGE_MAX: usize = 0x3fff_fffe - 4;
const SMALL_MAX: usize = 10_000 - 4;

/// The advice for a write in a strict session.
pub(crate) const ONLY_BRANCHES_WRITE: &str =
    "Under a name that ends in _strict, the gateway allows writes only after pactum.begin or pactum.join.";

/// Comes before the first query of a branch in a strict session.
pub(crate) const ALLOW_WRITES: &str = "SET TRANSACTION READ WRITE";

/// The advice if the server refuses that.
pub(crate) const CALL_FIRST: &str = "Under a name that ends in _strict, call pactum.begin or pactum.join before the first query and \
    savepoint. A driver may set savepoints by itself: use autosave=never in pgjdbc, and ON_ERROR_ROLLBACK=off in psql.";

/// The body of an Execute that fails. The server then skips all up to the next Sync.
const NO_PORTAL: &[u8] = b"pactum: refused\0\0\0\0\0";

/// What follows its name in the description of a column: no table, the type `text` without length or modifier, in text format.
const TEXT_COLUMN: [u8; 18] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 25, 255, 255, 255, 255, 255, 255, 0, 0];

/// What the shell must deal with.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// Needs [`Proxy::answer`] or [`Proxy::refuse`]. `None` is a missing argument, or NULL.
    Call(Function, Option<Arc<str>>),
    /// The COMMIT of a branch. Needs [`Proxy::committed`], or a rollback and [`Proxy::refuse`]. If the branch cannot
    /// commit, this says why.
    Commit(Option<&'static str>),
    /// The local transaction of a branch was rolled back.
    RolledBack,
    /// The server has committed a branch alone. The client was not told yet, and the session must end.
    Escaped,
    /// After [`Block::doom`]: the local transaction can now be replaced by a failed one.
    Clear,
    /// The gateway's own message is answered.
    Replied(Reply),
    /// The branch must roll back, and run these statements in a new local transaction.
    BeginAgain(Replay),
    /// The settings of a helper's transaction need this before the client's next statement.
    Chore(Chore),
    /// A rollback may have undone the settings and locks that mark the branch.
    Unmarked,
    /// The COMMIT of a transaction that is no branch and must not write, because it is [strict](Proxy::is_strict) or
    /// could not catch up. It needs the same as a branch's.
    LocalCommit,
    /// With [`Proxy::is_leaving`]: a pool checks this idle connection. If it ends now, the pool opens another one.
    Ping,
    /// The server has refused a BEGIN that the gateway had answered. Nothing has run since, and the session must end.
    NotBegun(Report),
    /// The application has sent this statement in a [managed](Block::manage) branch. The session must end, since later
    /// statements could commit alone.
    ByHand(&'static str),
}

/// The client's message that waits for an answer to its event.
#[derive(Debug)]
enum Held {
    /// The body of a Query.
    Query(Vec<u8>),
    Execute,
    /// An Execute whose Parse or Bind has failed. The client has that error, and expects no other answer.
    Skipped,
    /// A Query that has its answer already. See [`Proxy::commit_later`].
    Answered,
}

/// One session. The shell fills the two buffers `from_…`, calls [`advance`](Self::advance), and empties the two others.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Proxy {
    /// What the client has sent.
    pub from_client: BytesMut,
    /// What the server must get.
    pub to_server: BytesMut,
    /// What the server has sent.
    pub from_server: BytesMut,
    /// What the client must get.
    pub to_client: BytesMut,
    /// Why the gateway has cancelled the running statement. The client gets this instead of the server's error.
    pub(crate) cancel_reason: Option<Report>,
    server_failure: Option<Report>,
    /// Whether the client's last message only checks an idle connection, or begins a transaction on it.
    is_no_work: bool,
    /// Whether only its branches may write.
    pub is_strict: bool,
    /// Whether it should end at a good moment.
    pub is_leaving: bool,
    /// Whether a pooler may give the server's session to other clients. No statement of the gateway stays prepared then.
    pub(crate) may_be_shared: bool,
    /// Whether the next message of the client is a long call that has arrived in part.
    awaits_long_call: bool,
    /// What the server has reported last.
    pub(crate) syntax: Syntax,
    /// Whether statements of the client run again, whose notices it has had.
    pub(crate) is_replaying: bool,
    pub(crate) settings: Settings,
    long_query: Option<LongQuery>,
    /// What the client gets instead of the server's error about a long Query.
    long_refusal: Option<Report>,
    up: Rest,
    down: Rest,
    flow: Flow,
    block: Block,
    statements: Names,
    portals: Names,
    prepared: Prepared,
    held: Option<Held>,
    /// The gateway has answered the last Execute or COMMIT, and can answer a Sync after it too.
    has_answered: bool,
    begin: Begin,
    /// The name of the last call.
    called: &'static str,
    /// The `traceparent` in the comment of the last call.
    pub(crate) traceparent: Option<Arc<str>>,
    /// What has arrived of the answer to the gateway's own message.
    reply: Option<Reply>,
}

impl Proxy {
    /// How many bytes of the client's next message are looked at. `None` until they have arrived.
    fn arrived(&mut self, kind: Frontend, length: usize) -> Result<Option<usize>, Fault> {
        let mut needed = looked_at(kind, length)?;
        let Some(start) = self.from_client.get(HEAD..HEAD + needed) else { return Ok(None) };
        if needed < length && begins_call(kind, start, &mut self.statements) {
            needed = length.min(CALL_MAX);
        }
        self.awaits_long_call = self.from_client.len() < HEAD + needed;
        Ok((!self.awaits_long_call).then_some(needed))
    }

    fn look_max(&self) -> usize {
        if self.awaits_long_call { CALL_MAX } else { LOOK_MAX }
    }

    fn take_of_server(&mut self, kind: Backend, length: usize, body: &[u8]) -> Result<Option<Event>, Fault> {
        if kind == Backend::CommandComplete && self.flow.is_for_client() {
            self.note_freed(body);
        }
        let savepoint = self.flow.savepoint().cloned();
        let owner = self.flow.received(kind, &mut self.statements)?;
        let is_shown = match (&owner, kind) {
            // A deferred trigger runs in the gateway's PREPARE.
            (_, Backend::Notice) => !self.is_replaying,
            (Owner::Client, _)
            | (Owner::Nobody, Backend::Error)
            | (Owner::Refused(_), Backend::ReadyForQuery) => true,
            (Owner::Gateway | Owner::Begin | Owner::Nobody | Owner::Refused(_), _) => false,
        };
        self.down = Rest { bytes: HEAD + length, is_hidden: !is_shown };
        if owner == Owner::Begin {
            return Ok((kind == Backend::Error).then(|| Event::NotBegun(Report::read(body))));
        }
        if kind == Backend::CopyIn {
            // A COPY may leave a ReadyForQuery that nothing waits for (`flow.rs`). The answer to a BEGIN must not overtake it.
            self.begin = Begin::Passes;
        }
        if let (Backend::Error, Owner::Client, Some(held @ Held::Execute)) = (kind, &owner, &mut self.held) {
            *held = Held::Skipped;
            self.reply.iter_mut().for_each(|reply| reply.add(kind, body));
        }
        if kind == Backend::Error && (owner != Owner::Client || self.held.is_some()) {
            self.prepared.forget();
        }
        if let (Owner::Gateway, Some(reply)) = (&owner, &mut self.reply) {
            reply.add(kind, body);
            return Ok(self.reply.take_if(|_| kind == Backend::ReadyForQuery).map(|reply| {
                self.block.ready(Status::read(body));
                Event::Replied(reply)
            }));
        }
        if owner == Owner::Client
            && matches!(kind, Backend::CommandComplete | Backend::PortalSuspended | Backend::FunctionResult)
        {
            self.block.snapshot.ran(body);
        }
        let end = match kind {
            Backend::CommandComplete => self.block.completed(body, savepoint),
            Backend::ReadyForQuery => {
                if Status::read(body) == Status::Idle && !self.flow.is_busy() {
                    self.portals.clear();
                    self.settings.take();
                }
                self.cancel_reason = None;
                self.block.ready(Status::read(body))
            }
            Backend::ParameterStatus => {
                let mut setting = Reader(body);
                let name = setting.text().unwrap_or_default();
                self.syntax.set(name, setting.text().unwrap_or_default());
                self.block.has_reported_setting |= self.is_in_transaction() && name != b"application_name";
                None
            }
            Backend::Error => {
                self.note_server_failure(&owner, body);
                self.replace_error(&owner, body);
                None
            }
            _ => None,
        };
        self.down.is_hidden |= end.is_some_and(|end| end != End::RolledBack);
        Ok(end.map(|end| match end {
            End::RolledBack => Event::RolledBack,
            End::Escaped => Event::Escaped,
            End::BegunByHand => Event::ByHand("BEGIN"),
        }))
    }

    /// Coordinators never hear of a local transaction's commit, so its failures alone would look as if nothing worked.
    fn note_server_failure(&mut self, owner: &Owner, body: &[u8]) {
        if *owner == Owner::Client && self.block.role.is_some() && !self.block.is_local() {
            self.server_failure.get_or_insert_with(|| Report::read(body).without_values());
        }
    }

    fn replace_error(&mut self, owner: &Owner, body: &[u8]) {
        self.block.failed();
        if *owner == Owner::Gateway {
            return;
        }
        let own = if let Owner::Refused(own) = owner { Some(&**own) } else { self.block.doom.as_ref() };
        let is_cancelled = |_: &Report| Report::read(body).field(Field::Sqlstate).as_deref() == Some("57014");
        let cancel_reason = self.cancel_reason.take().filter(is_cancelled).or(self.long_refusal.take());
        if let Some(own) = own.or(cancel_reason.as_ref()) {
            self.down.is_hidden = Report::read(body).is("ERROR");
            if self.down.is_hidden {
                own.put(&mut self.to_client);
            }
        } else if self.is_strict && self.block.role.is_none() {
            let error = Report::read(body);
            let hint = match error.field(Field::Sqlstate).as_deref() {
                Some("25006") => ONLY_BRANCHES_WRITE,
                Some("25001") if *owner == Owner::Nobody => CALL_FIRST,
                _ => return,
            };
            self.down.is_hidden = true;
            error.hint(hint).put(&mut self.to_client);
        }
    }

    /// Returns whether everything is answered, and asks for the answers otherwise.
    fn settle(&mut self) -> bool {
        if self.flow.needs_flush() {
            self.send(Frontend::Flush, &[], &Owner::Client);
        }
        self.flow.is_quiet() && self.down.bytes == 0
    }

    fn send(&mut self, kind: Frontend, parts: &[&[u8]], owner: &Owner) {
        put(&mut self.to_server, kind, parts);
        self.flow.sent(kind, owner.clone(), None, &mut self.statements);
    }

    /// The open transaction has become a branch.
    pub fn joined(&mut self, role: Role) {
        self.block.joined(role);
        self.begin = Begin::MayBeDelayed;
    }

    /// The transaction has become a managed root that is still local. If none is open, the server gets its BEGIN with the next message.
    pub(crate) fn began_local(&mut self, savepoint_prefix: String) {
        self.begin = if self.is_in_transaction() { Begin::MayBeDelayed } else { Begin::IsDelayed };
        self.block.joined(Role::Root);
        self.block.managed = Some(ManagedBranch { savepoint_prefix, is_finished: false, is_local: true });
    }

    /// The gateway's query has taken the transaction's snapshot. `is_kept`: whether its level is above READ COMMITTED.
    pub fn took_snapshot(&mut self, is_kept: bool) {
        (self.block.snapshot.is_taken, self.block.snapshot.is_kept) = (true, is_kept);
    }

    /// The body of the held message, if that is a Query.
    pub(crate) fn held_query(&self) -> Option<&[u8]> {
        if let Some(Held::Query(body)) = &self.held { Some(body) } else { None }
    }

    /// Answers the held COMMIT. The gateway's own statements have ended the transaction.
    pub fn committed(&mut self, warning: Option<&Report>) {
        warning.inspect(|warning| warning.put(&mut self.to_client));
        self.complete(b"COMMIT\0");
        // Also after a Query: sqlx sends a Sync when the connection returns to its pool.
        self.has_answered = true;
    }

    /// Answers the held COMMIT, although the server still has the transaction. The shell must end that with statements of its own, and
    /// then call [`resume`](Self::resume). Until then it may advance only while such a statement runs.
    pub(crate) fn commit_later(&mut self) {
        let was_query = self.held_query().is_some();
        self.block.ready(Status::Idle);
        self.committed(None);
        (self.held, self.block.status) = (was_query.then_some(Held::Answered), Status::Open);
    }

    /// The transaction of [`commit_later`](Self::commit_later) has ended at the server too.
    pub(crate) fn resume(&mut self) {
        self.held = None;
    }

    /// Answers the held message without the server.
    fn complete(&mut self, tag: &[u8]) {
        put(&mut self.to_client, Backend::CommandComplete, &[tag]);
        if let Some(Held::Query(_)) = self.held.take() {
            put(&mut self.to_client, Backend::ReadyForQuery, &[self.block.status.body()]);
        } else {
            self.has_answered = self.flow.is_synced();
        }
    }

    /// Whether a transaction is open at the server.
    pub fn is_in_transaction(&self) -> bool {
        self.block.status != Status::Idle
    }
}

impl Protocol for Proxy {
    type Event = Event;

    fn advance(&mut self) -> Result<Option<Event>, Fault> {
        while self.to_client.len() < BUFFER_MAX && self.down.pass(&mut self.from_server, &mut self.to_client)
        {
            let Some((kind, length)) = wire::head(&self.from_server)? else { break };
            let needed = if matches!(
                kind,
                Backend::CommandComplete
                    | Backend::ReadyForQuery
                    | Backend::Error
                    | Backend::Notice
                    | Backend::ParameterStatus
            ) || !self.flow.is_for_client()
            {
                length.min(LOOK_MAX)
            } else {
                0
            };
            if self.from_server.len() < HEAD + needed {
                break;
            }
            let input = std::mem::take(&mut self.from_server);
            let event = self.take_of_server(kind, length, &input[HEAD..HEAD + needed]);
            self.from_server = input;
            if !matches!(event, Ok(None)) {
                self.down.pass(&mut self.from_server, &mut self.to_client);
                return event;
            }
        }
        while self.to_server.len() < BUFFER_MAX && self.pass_up() {
            if self.held.is_some() || self.reply.is_some() || self.flow.is_full() || self.flow.awaits_begin()
            {
                break;
            }
            if self.block.must_be_cleared && !self.flow.is_deaf() {
                self.send_delayed_begin();
                self.block.must_be_cleared = !self.settle();
                return Ok((!self.block.must_be_cleared).then_some(Event::Clear));
            }
            // The gateway answers some messages itself, so it takes none while the client does not read.
            if self.to_client.len() >= BUFFER_MAX {
                break;
            }
            let Some((kind, length)) = wire::head(&self.from_client)? else { break };
            let Some(needed) = self.arrived(kind, length)? else { break };
            self.send_delayed_begin();
            let input = std::mem::take(&mut self.from_client);
            self.up = Rest { bytes: HEAD + length, is_hidden: false };
            let (body, following) = input[HEAD..].split_at(needed);
            let is_whole = needed == length;
            let taken = if is_whole && kind == Frontend::Bind && self.bind_call(body, following).is_some() {
                Taken::Passed
            } else {
                self.take_of_client(kind, body, is_whole)
            };
            self.from_client = input;
            if self.statements.has_too_many_endings() || self.portals.has_too_many_endings() {
                return Err(Fault(format!(
                    "a connection may keep at most {ENDINGS_MAX} prepared statements such as COMMIT: free them after their use"
                )));
            }
            match taken {
                Taken::Passed => {}
                Taken::Waits => {
                    self.up = Rest::default();
                    break;
                }
                Taken::Before(event) => {
                    self.up = Rest::default();
                    return Ok(Some(event));
                }
                Taken::Held(event) => {
                    self.up.pass(&mut self.from_client, &mut self.to_server);
                    return Ok(Some(event));
                }
            }
        }
        Ok(None)
    }

    fn buffers(&mut self) -> Buffers<'_> {
        let Self { from_client, to_server, from_server, to_client, .. } = self;
        Buffers { from_client, to_server, from_server, to_client }
    }

    fn block(&mut self) -> &mut Block {
        &mut self.block
    }

    fn server_failure(&mut self) -> &mut Option<Report> {
        &mut self.server_failure
    }

    fn leave(&mut self) {
        self.is_leaving = true;
    }

    fn answer(&mut self, value: &str) {
        if self.called == Function::Include.name() {
            self.block.includes();
        }
        if let Some(body) = self.held_query()
            && let Some(Statement::Call(call)) = Reader(body).text().and_then(scan)
        {
            let name = Name::new(call.alias.unwrap_or(self.called.as_bytes()));
            put(
                &mut self.to_client,
                Backend::RowDescription,
                &[&[0, 1], name.as_bytes(), &[0], &TEXT_COLUMN],
            );
        }
        // A text has the same bytes in the binary format.
        put(
            &mut self.to_client,
            Backend::DataRow,
            &[&[0, 1], &wire::length(value.len()).to_be_bytes(), value.as_bytes()],
        );
        self.complete(b"SELECT 1\0");
    }

    /// An open transaction fails too.
    fn refuse(&mut self, error: Report) {
        let owner = Owner::Refused(Box::new(error));
        // An outage may cut the wait for it.
        self.is_no_work |= self.flow.only_begins();
        match self.held.take() {
            Some(Held::Query(_)) => {
                self.send(
                    Frontend::Query,
                    &[b"SELECT pg_catalog.current_setting('pactum: refused')\0"],
                    &owner,
                );
            }
            Some(Held::Execute) => self.send(Frontend::Execute, &[NO_PORTAL], &owner),
            Some(Held::Skipped) => self.send(Frontend::Execute, &[NO_PORTAL], &Owner::Gateway),
            Some(Held::Answered) | None => {}
        }
    }

    fn end_with(&mut self, error: &Report) {
        if self.down.bytes == 0 || self.down.is_hidden {
            error.fatal().put(&mut self.to_client);
        }
    }

    fn is_busy(&self) -> bool {
        self.flow.is_busy() && self.flow.savepoint().is_none()
    }

    fn awaits_server(&self) -> bool {
        self.flow.is_busy()
    }

    fn has_plain_work(&self) -> bool {
        let is_running = !(self.flow.only_begins() || self.is_no_work);
        self.block.role.is_none() && (is_running || self.block.snapshot.has_statements)
    }

    fn has_room_for_client(&self) -> bool {
        self.from_client.len() < HEAD + self.look_max()
    }

    fn is_idle(&self) -> bool {
        self.flow.is_quiet() && !self.is_in_transaction() && self.from_client.is_empty() && self.up.bytes == 0
    }

    fn has_client_left(&self) -> bool {
        self.flow.is_terminated
    }

    fn has_waiting_input(&self) -> bool {
        let is_complete =
            |(_, length): (Frontend, usize)| self.from_client.len() >= HEAD + length.min(self.look_max());
        !self.from_client.is_empty()
            && (self.up.bytes > 0
                || wire::head(&self.from_client).is_ok_and(|head| head.is_some_and(is_complete)))
    }
}

/// How many bytes of a client's message are needed before it is passed on.
fn looked_at(kind: Frontend, length: usize) -> Result<usize, Fault> {
    let (limit, needed) = match kind {
        Frontend::Query | Frontend::Parse | Frontend::Bind => (LARGE_MAX, length.min(LOOK_MAX)),
        Frontend::CopyData | Frontend::FunctionCall => (LARGE_MAX, 0),
        Frontend::Close
        | Frontend::Describe
        | Frontend::Execute
        | Frontend::Flush
        | Frontend::Sync
        | Frontend::Terminate
        | Frontend::CopyDone
        | Frontend::CopyFail => (SMALL_MAX, length),
        Frontend::Password | Frontend::Other(_) => {
            return Err(Fault(format!("there is no message of type {}", u8::from(kind).escape_ascii())));
        }
    };
    if length > limit {
        return Err(Fault(format!(
            "a message of type {} has {length} bytes, and may have {limit}",
            char::from(u8::from(kind))
        )));
    }
    Ok(needed)
}
