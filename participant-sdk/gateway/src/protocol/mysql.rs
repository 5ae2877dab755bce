//! A session of MySQL or MariaDB after the client's first packet, as a pure state machine.
//!
//! Packets pass unchanged. The server itself refuses whatever would end an XA transaction, so only Pactum's calls are held. A
//! call waits until all earlier commands are answered, and then becomes an [`Event`]. The gateway writes its result itself.
//!
//! * `packet`: the format of packets. `answer`: where the server's answer to a command ends.
//! * `handshake`: the greeting and the client's response, which come before all this.

mod answer;
pub mod handshake;
pub(crate) mod packet;
mod shared_locks;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;

use self::answer::{Answer, Part};
use self::handshake::{Response, is_password};
use self::packet::{Command, HEAD, Head, Packets, ServerError, put};
use self::shared_locks::SharedLocks;
use super::block::{Block, End};
use super::common::{BUFFER_MAX, Buffers, CALL_MAX, LOOK_MAX, Protocol, too_long};
use super::savepoints::Name;
use super::scan::{self, Argument, Function, Statement, Verb};
use super::wire::{Fault, Reader, Report};

/// The most commands that a client may send ahead of their answers.
const DUE_MAX: usize = 16 * 1024;

/// So much of a server's packet is looked at. No error is longer.
const SERVER_LOOK_MAX: usize = 1024;

/// No longer statement is taken for one about a savepoint.
const SAVEPOINT_MAX: usize = 256;

/// What the shell must deal with.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// Needs [`Protocol::answer`] or [`Protocol::refuse`].
    Call(Function, Option<Arc<str>>),
    /// The server has accepted the client's login, or has told the client why not.
    LoggedIn(Result<(), Report>),
    /// The server has accepted a login without a password. The client was not told, and the session must end.
    NoPassword,
    /// After an abort: the server runs no statement, so the branch can be rolled back.
    Clear,
    /// The gateway's own message is answered.
    Replied(Reply),
    /// While the gateway stops: a pool checks this idle connection. If it ends now, the pool opens another one.
    Ping,
    /// The client resets its session in a branch. The session must end, since later statements would commit alone.
    Reset,
}

/// The answer to the gateway's own statements.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reply {
    pub(crate) rows: Vec<Vec<String>>,
    pub(crate) error: Option<ServerError>,
}

/// Who gets an answer.
#[derive(Debug, PartialEq, Eq)]
enum Owner {
    Client,
    /// The client, whose branch has sent a statement about this savepoint.
    Savepoint(Verb, Name),
    /// The client, who checks its connection.
    Ping,
    /// The client, who says whether it may send several statements at once.
    SetOption([u8; 2]),
    Gateway,
    Nobody,
}

impl Owner {
    fn is_client(&self) -> bool {
        !matches!(self, Self::Gateway | Self::Nobody)
    }
}

/// One session. The shell fills the two buffers `from_…`, calls [`advance`](Protocol::advance), and empties the two others.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Proxy {
    from_client: BytesMut,
    to_server: BytesMut,
    from_server: BytesMut,
    to_client: BytesMut,
    up: Packets,
    down: Packets,
    /// The answers that the server owes, oldest first.
    due: VecDeque<(Answer, Owner)>,
    block: Block,
    shared_locks: SharedLocks,
    /// The flags of the server's last answer.
    status: u16,
    /// The sequence number that the client expects next, while it waits for an answer.
    sequence: u8,
    /// The call that waits for the shell.
    held: Option<Function>,
    /// The error for a command that was not passed on. It is sent once the whole command has arrived.
    refusal: Option<Report>,
    reply: Option<Reply>,
    /// The argument of the `COM_SET_OPTION` that says whether the client may send several statements at once.
    statements_option: [u8; 2],
    has_extended_metadata: bool,
    /// Whether the last packet of a login has had a password.
    has_password: bool,
    /// Whether logins without one are let in.
    may_trust: bool,
    awaits_long_call: bool,
    /// Whether the client waits for the answer to a command that ends its session.
    awaits_last_error: bool,
    has_quit: bool,
    is_leaving: bool,
    server_failure: Option<Report>,
}

impl Proxy {
    /// A session whose server has just got this response to its greeting.
    pub fn new(response: &Response, may_trust: bool) -> Self {
        Self {
            due: [(Answer::Login, Owner::Client)].into(),
            sequence: response.sequence.wrapping_add(1),
            statements_option: [u8::from(!response.has_multi_statements()), 0],
            has_extended_metadata: response.has_extended_metadata(),
            has_password: response.has_password,
            may_trust,
            ..Self::default()
        }
    }

    /// Sends statements of the gateway, of which the server runs those up to the first error. [`Event::Replied`] follows.
    pub fn run(&mut self, sql: &str) {
        const SEVERAL: [u8; 2] = [0, 0];
        let (option, must_switch) = (self.statements_option, self.statements_option != SEVERAL);
        if must_switch {
            self.send(Command::SET_OPTION, &SEVERAL, Answer::OnePacket, Owner::Nobody);
        }
        self.send(Command::QUERY, sql.as_bytes(), Answer::results(false), Owner::Gateway);
        if must_switch {
            self.send(Command::SET_OPTION, &option, Answer::OnePacket, Owner::Nobody);
        }
        self.reply = Some(Reply::default());
    }

    fn send(&mut self, command: Command, body: &[u8], answer: Answer, owner: Owner) {
        put(&mut self.to_server, 0, &[&[command.0], body]);
        self.due.push_back((answer, owner));
    }

    /// Whether the session's transaction is READ ONLY.
    pub(crate) fn is_read_only(&self) -> bool {
        self.status & packet::IN_READ_ONLY_TRANSACTION != 0
    }

    /// The gateway's own statements have ended the session's transaction.
    pub fn ended(&mut self) {
        self.block.end(End::RolledBack);
    }

    /// Whether the session has a branch, or is refused all statements until it rolls back.
    fn is_bound(&self) -> bool {
        self.block.role.is_some() || self.block.doom.is_some()
    }

    /// Whether nothing is under way in either direction.
    fn is_quiet(&self) -> bool {
        self.due.is_empty() && self.up.is_between_messages() && self.down.is_between_messages()
    }

    fn advance_server(&mut self) -> Option<Event> {
        while self.to_client.len() < BUFFER_MAX
            && self.down.rest.pass(&mut self.from_server, &mut self.to_client)
        {
            if self.due.is_empty() && self.reply.is_some() {
                return self.reply.take().map(Event::Replied);
            }
            let head = Head::of(&self.from_server)?;
            let input = std::mem::take(&mut self.from_server);
            let start = input.get(HEAD..HEAD + head.length.min(SERVER_LOOK_MAX));
            let event = start
                .map(|start| if self.down.begin(head) { self.take_of_server(head, start) } else { None });
            self.from_server = input;
            let event = event?;
            if !self.down.rest.is_hidden {
                self.sequence = head.sequence.wrapping_add(1);
            }
            if event.is_some() {
                self.down.rest.pass(&mut self.from_server, &mut self.to_client);
                return event;
            }
        }
        None
    }

    /// `start` is the beginning of a message. Without a command, the server only says why it closes the connection.
    fn take_of_server(&mut self, head: Head, start: &[u8]) -> Option<Event> {
        let (answer, owner) = self.due.front_mut()?;
        let is_login = *answer == Answer::Login;
        if *answer == Answer::Prepared {
            self.shared_locks.note_prepared(start);
        }
        let (part, is_last) = answer.take(start, head.length, &mut self.status);
        self.down.rest.is_hidden = !owner.is_client();
        if let Some(reply) = self.reply.as_mut().filter(|_| *owner == Owner::Gateway) {
            match part {
                Part::Row => reply.rows.push(packet::row(start)),
                Part::Error => reply.error = Some(ServerError::read(start)),
                Part::Other => {}
            }
        }

        let (_, owner) = is_last.then(|| self.due.pop_front())??;
        let error = (part == Part::Error).then(|| ServerError::read(start).report());
        match (error, owner) {
            (None, _) if is_login && !(self.has_password || self.may_trust) => {
                (self.down.rest.is_hidden, self.awaits_last_error) = (true, true);
                return Some(Event::NoPassword);
            }
            (error, _) if is_login => return Some(Event::LoggedIn(error.map_or(Ok(()), Err))),
            (None, Owner::Savepoint(verb, name)) => self.block.note_savepoint(verb, Some(name)),
            (None, Owner::SetOption(option)) => self.statements_option = option,
            (Some(error), owner @ (Owner::Client | Owner::Savepoint(..))) => {
                // The gateway may have cancelled the statement.
                if let Some(doom) = &self.block.doom {
                    self.down.rest.is_hidden = true;
                    packet::put_error(&mut self.to_client, head.sequence, doom);
                } else if owner == Owner::Client && self.block.role.is_some() {
                    self.server_failure.get_or_insert_with(|| error.without_values());
                }
            }
            _ => {}
        }
        None
    }

    fn advance_client(&mut self) -> Result<Option<Event>, Fault> {
        while self.to_server.len() < BUFFER_MAX
            && self.to_client.len() < BUFFER_MAX
            && self.up.rest.pass(&mut self.from_client, &mut self.to_server)
        {
            if self.up.is_between_messages()
                && let Some(error) = self.refusal.take()
            {
                packet::put_error(&mut self.to_client, self.sequence, &error);
            }
            if self.held.is_some() || self.reply.is_some() {
                break;
            }
            if self.block.must_be_cleared && self.is_quiet() {
                self.block.must_be_cleared = false;
                return Ok(Some(Event::Clear));
            }

            let Some(head) = Head::of(&self.from_client) else { break };
            let Some(needed) = self.arrived(head.length) else { break };
            let input = std::mem::take(&mut self.from_client);
            let taken = self.take_of_client(head, &input[HEAD..HEAD + needed]);
            self.from_client = input;
            let Some(event) = taken? else { break };
            if self.up.rest.is_hidden || self.due.len() <= 1 {
                self.sequence = head.sequence.wrapping_add(1);
            }
            if event.is_some() {
                self.up.rest.pass(&mut self.from_client, &mut self.to_server);
                return Ok(event);
            }
        }
        Ok(None)
    }

    /// How many bytes of the client's next packet are looked at. `None` until they have arrived.
    fn arrived(&mut self, length: usize) -> Option<usize> {
        let start = self.from_client.get(HEAD..HEAD + length.min(LOOK_MAX))?;
        let is_long_call = length > LOOK_MAX && Command::query(start).and_then(scan::beginning).is_some();
        let needed = length.min(if is_long_call { CALL_MAX } else { LOOK_MAX });
        self.awaits_long_call = self.from_client.len() < HEAD + needed;
        (!self.awaits_long_call).then_some(needed)
    }

    /// Returns `None` if the packet must wait for earlier answers.
    #[allow(clippy::option_option, reason = "a packet that is taken need not be an event")]
    fn take_of_client(&mut self, head: Head, start: &[u8]) -> Result<Option<Option<Event>>, Fault> {
        let must_wait = self.block.must_be_cleared || self.due.len() >= DUE_MAX;
        match self.due.front_mut() {
            _ if self.up.continues => {}
            Some((Answer::Upload, _)) if head.length > 0 => {}
            Some((answer @ Answer::Upload, _)) => *answer = Answer::results(false),
            Some((Answer::Login, _)) if head.sequence != 0 => self.has_password = is_password(start),
            // No command reaches the server before its login is known to have had a password.
            Some((Answer::Login, _)) => return Ok(None),
            _ if must_wait => return Ok(None),
            _ => {
                let Some((&command, body)) = start.split_first().filter(|_| head.sequence == 0) else {
                    return Err(Fault(String::from("a packet is empty, or out of order")));
                };
                return Ok(self.take_command(head, Command(command), body));
            }
        }
        self.up.begin(head);
        Ok(Some(None))
    }

    #[allow(clippy::option_option, reason = "as above")]
    fn take_command(&mut self, head: Head, command: Command, body: &[u8]) -> Option<Option<Event>> {
        let is_whole = 1 + body.len() == head.length;
        let call = match (command == Command::QUERY)
            .then(|| if is_whole { scan::scan(body) } else { scan::beginning(body) })
        {
            Some(Some(Statement::Call(call))) => Some(call),
            _ => None,
        };
        let answer = Answer::to(command, body);
        let is_reset = matches!(command, Command::RESET_CONNECTION | Command::CHANGE_USER);
        let is_doomed = self.block.doom.is_some() && !command.is_harmless();
        let ends_session = is_reset && self.is_bound()
            || command == Command::PING && self.is_leaving && !self.is_in_transaction();
        let is_ours = call.is_some() || answer.is_err() || is_doomed || ends_session;
        if (is_ours || is_reset) && !self.is_quiet() {
            return None;
        }

        self.up.begin(head);
        self.up.rest.is_hidden = is_ours;
        self.refusal = match (call, answer) {
            _ if ends_session => {
                self.awaits_last_error = true;
                return Some(Some(if is_reset { Event::Reset } else { Event::Ping }));
            }
            (Some(call), _) => match self.admit(call.function, call.argument) {
                Ok(event) => return Some(Some(event)),
                Err(error) => Some(error),
            },
            (None, Err(unknown)) => Some(unknown),
            (None, Ok(_)) if is_doomed => self.refuse_after_abort(command, body),
            (None, Ok(answer)) => {
                self.pass(command, body, answer);
                None
            }
        };
        Some(None)
    }

    /// Notes a command that goes to the server.
    fn pass(&mut self, command: Command, body: &[u8], answer: Option<Answer>) {
        let owner = match (command, body) {
            (Command::PING, _) => Owner::Ping,
            (Command::SET_OPTION, &[low, high, ..]) => Owner::SetOption([low, high]),
            (Command::QUERY, _) if self.block.role.is_some() => {
                savepoint(body).map_or(Owner::Client, |(verb, name)| Owner::Savepoint(verb, name))
            }
            _ => Owner::Client,
        };
        if command == Command::CHANGE_USER {
            self.has_password = handshake::changes_user_with_password(body);
        }
        self.block.has_shared_lock |=
            self.shared_locks.note_command(command, body, self.block.role.is_some());
        self.has_quit |= command == Command::QUIT;
        self.due.extend(answer.map(|answer| (answer, owner)));
    }

    /// Makes a call the held one, or says why it cannot be made.
    fn admit(&mut self, function: Function, argument: Argument<'_>) -> Result<Event, Report> {
        let name = function.name();
        let argument = match argument {
            Argument::TooLong => return Err(too_long(function)),
            Argument::None => None,
            Argument::Literal(text) => Some(String::from_utf8_lossy(text).into()),
            Argument::Parameter => {
                return Err(Report::error(
                    "0A000",
                    &format!("send pactum.{name} as text, without parameters"),
                ));
            }
        };
        let refusal = match function {
            Function::RollBack => None,
            Function::Enter if !self.is_bound() => None,
            Function::Begin
            | Function::BeginSeparate
            | Function::BeginLocal
            | Function::Join
            | Function::Include
            | Function::Snapshot => Some(
                Report::error("0A000", &format!("MySQL and MariaDB have no pactum.{name}"))
                    .hint("Their calls are enter, turn, finish, commit, roll_back, outcome and catch_up."),
            ),
            _ => self.block.refusal(function),
        };
        self.held = refusal.is_none().then_some(function);
        refusal.map_or(Ok(Event::Call(function, argument)), Err)
    }

    /// The server has no transaction any more, so a statement would commit alone. A framework may still leave its nested blocks.
    fn refuse_after_abort(&mut self, command: Command, body: &[u8]) -> Option<Report> {
        if command == Command::QUERY && savepoint(body).is_some_and(|(verb, _)| verb != Verb::Define) {
            packet::put_ok(&mut self.to_client, self.status);
            return None;
        }
        // The server would add the statement's long parameters to those of its next execution.
        if let (Command::EXECUTE, Some(statement)) = (command, Reader(body).bytes(4)) {
            self.send(Command::RESET_STATEMENT, statement, Answer::OnePacket, Owner::Nobody);
        }
        self.block.doom.clone()
    }

    fn is_in_transaction(&self) -> bool {
        self.is_bound() || self.status & packet::IN_TRANSACTION != 0
    }
}

/// Reads a statement about a savepoint. Its name has no case, and may stand in backticks.
fn savepoint(text: &[u8]) -> Option<(Verb, Name)> {
    let text = Some(text).filter(|text| text.len() <= SAVEPOINT_MAX)?;
    let text: Vec<u8> =
        text.iter().map(|byte| if *byte == b'`' { b'"' } else { byte.to_ascii_lowercase() }).collect();
    if let Statement::Savepoint(verb, name) = scan::scan(&text)? {
        Some((verb, Name::new(name)))
    } else {
        None
    }
}

impl Protocol for Proxy {
    type Event = Event;

    fn advance(&mut self) -> Result<Option<Event>, Fault> {
        self.advance_server().map_or_else(|| self.advance_client(), |event| Ok(Some(event)))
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
        if let Some(function) = self.held.take() {
            let result = (function.name(), value);
            packet::put_result(&mut self.to_client, result, self.status, self.has_extended_metadata);
        }
    }

    fn refuse(&mut self, error: Report) {
        if self.held.take().is_some() {
            packet::put_error(&mut self.to_client, 1, &error);
        }
    }

    /// A client that waits for nothing would take the error for the answer to its next command.
    fn end_with(&mut self, error: &Report) {
        let waits = self.held.is_some()
            || self.awaits_last_error
            || self.due.iter().any(|(_, owner)| owner.is_client());
        if waits && (self.down.is_between_messages() || self.down.rest.is_hidden) {
            packet::put_error(&mut self.to_client, self.sequence, error);
        }
    }

    fn has_room_for_client(&self) -> bool {
        self.from_client.len() < HEAD + if self.awaits_long_call { CALL_MAX } else { LOOK_MAX }
    }

    fn is_busy(&self) -> bool {
        self.due.iter().any(|(_, owner)| *owner == Owner::Client)
    }

    fn awaits_server(&self) -> bool {
        !self.due.is_empty()
    }

    fn has_plain_work(&self) -> bool {
        let is_work = |(answer, owner): &(Answer, Owner)| *owner == Owner::Client && *answer != Answer::Login;
        !self.is_bound() && (self.is_in_transaction() || self.due.iter().any(is_work))
    }

    fn is_idle(&self) -> bool {
        self.is_quiet() && !self.is_in_transaction() && self.from_client.is_empty()
    }

    fn has_client_left(&self) -> bool {
        self.has_quit
    }

    fn has_waiting_input(&self) -> bool {
        let is_complete =
            |head: Head| self.from_client.len() >= HEAD + head.length || !self.has_room_for_client();
        !self.from_client.is_empty()
            && (self.up.rest.bytes > 0 || Head::of(&self.from_client).is_some_and(is_complete))
    }
}
