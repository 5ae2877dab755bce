//! Finds out which statement a message of the client runs, and holds it if it needs the gateway.

use super::reading::{meaning_of, refusal};
use super::{ALLOW_WRITES, Event, Held, Proxy};
use crate::protocol::common::{Protocol as _, too_long};
use crate::protocol::flow::Owner;
use crate::protocol::message::{Frontend, Object, Status};
use crate::protocol::names::{Meaning, Names, Undo, Value};
use crate::protocol::savepoints::{Name, Savepoints};
use crate::protocol::scan::{Function, Statement, Verb, beginning, deallocated, is_begin, is_ping, scan};
use crate::protocol::wire::{Reader, Report, put};

/// What the server has instead of a call. It runs only if the gateway has missed the Execute, and then fails.
const UNSEEN_CALL: &str = "pg_catalog.current_setting('pactum: the gateway did not see this call')";

/// How a client library commits a local transaction. The comment stands for `pactum.finish`, and saves its round trip.
const LOCAL_COMMIT: &[u8] = b"COMMIT /* pactum.finish */\0";

/// A longer call is parsed only after all earlier messages are answered. Each unanswered Parse may keep an argument in memory.
const PIPELINED_MAX: usize = 8192;

/// What became of a message of the client.
pub(super) enum Taken {
    Passed,
    Waits,
    Held(Event),
    /// The message is taken again after this event.
    Before(Event),
}

/// Whether a message that begins like this has the argument of a call.
pub(super) fn begins_call(kind: Frontend, start: &[u8], statements: &mut Names) -> bool {
    if kind != Frontend::Bind {
        return cut_call(kind, start).is_some();
    }
    let mut bind = Reader(start);
    let _portal = bind.text();
    matches!(bind.text().and_then(|statement| statements.get(statement)), Some(Meaning::Call(..)))
}

/// The call at the beginning of a Query or a Parse.
fn cut_call(kind: Frontend, start: &[u8]) -> Option<Statement<'static>> {
    let mut reader = Reader(start);
    match kind {
        Frontend::Query => beginning(start),
        Frontend::Parse => reader.text().and_then(|_name| beginning(reader.0)),
        _ => None,
    }
}

impl Proxy {
    /// `body` is what is looked at. A malformed one is passed on, and the server refuses it.
    pub(super) fn take_of_client(&mut self, kind: Frontend, body: &[u8], is_whole: bool) -> Taken {
        self.is_no_work = false;
        if self.take_shortcut(kind, body) {
            return Taken::Passed;
        }
        let mut reader = Reader(body);
        let first = reader.text().unwrap_or_default();
        let text = match kind {
            Frontend::Query => (is_whole && reader.0.is_empty()).then_some(first),
            Frontend::Parse => reader.text().filter(|_| is_whole),
            _ => None,
        };
        let first_text = text.filter(|_| self.flow.is_quiet() && !self.is_in_transaction());
        let is_pinged = first_text.is_some_and(is_ping);
        self.is_no_work = is_pinged || first_text.is_some_and(is_begin);
        if self.is_leaving && is_pinged {
            self.up.is_hidden = true;
            return Taken::Held(Event::Ping);
        }
        let statement = if is_whole { text.and_then(scan) } else { cut_call(kind, body) };
        if kind == Frontend::Parse && matches!(statement, Some(Statement::Call(_))) {
            if body.len() > PIPELINED_MAX && !self.flow.is_deaf() && !self.settle() {
                return Taken::Waits;
            }
            if !is_whole {
                // The types of its parameters have not arrived, so its stand-in gets none.
                reader = Reader(&[0, 0]);
            }
        }
        if self.is_strict && !self.flow.is_deaf() && self.prepares_branch(kind, statement, reader) {
            if !self.settle() {
                return Taken::Waits;
            }
            if self.block.status == Status::Open {
                self.run_once(ALLOW_WRITES, &[], &Owner::Nobody);
            }
        }
        if kind == Frontend::Query
            && statement.is_none()
            && let Some(taken) = self.watch_query(body, text)
        {
            return taken;
        }
        let meaning = match (kind, statement) {
            (Frontend::Query | Frontend::Parse, Some(statement)) => Some(Meaning::of(statement, text)),
            (Frontend::Query, None) if self.block.snapshot.has_query => None,
            // `watch_query` has dealt with its end.
            (Frontend::Query, None) => {
                text.and_then(|text| meaning_of(text, true, self.syntax)).filter(|it| !it.may_end())
            }
            (Frontend::Parse, None) => meaning_of(text.unwrap_or(reader.0), is_whole, self.syntax),
            (Frontend::Bind, _) => { reader }.text().and_then(|statement| self.statements.get(statement)),
            (Frontend::Execute, _) => self.portals.get(first).filter(|_| reader.0.len() == 4),
            _ => None,
        };
        let is_statement = matches!(
            kind,
            Frontend::Query | Frontend::Parse | Frontend::Bind | Frontend::Execute | Frontend::FunctionCall
        );
        let for_helper = self.serve_helper(kind, meaning.as_ref(), text.unwrap_or(body), reader);
        let query = text.filter(|_| kind == Frontend::Query);
        if is_statement && let Some(taken) = for_helper.or_else(|| self.make_ready(meaning.as_ref(), query)) {
            self.long_query = None;
            return taken;
        }
        let is_run = matches!(kind, Frontend::Query | Frontend::Execute);
        let runs = meaning.clone().filter(|_| is_run).map(|meaning| match meaning {
            Meaning::Executes(ref name) => self.executes_ending(name).map_or(meaning, Meaning::Ends),
            meaning => meaning,
        });
        let runs = runs.filter(|_| !self.flow.is_deaf());
        if let Some(meaning) = runs.as_ref().filter(|meaning| self.matters(meaning)) {
            if !(self.may_follow_at_once(kind, meaning) || self.settle()) {
                return Taken::Waits;
            }
            if *meaning != Meaning::RollBack {
                self.hold(kind, first, body);
                return self.event_of(meaning).map_or(Taken::Passed, Taken::Held);
            }
            // So its tag is not taken for that of a ROLLBACK TO.
            self.block.savepoints = Savepoints::default();
        }
        if is_statement && !self.flow.is_deaf() {
            self.note_sent(meaning.as_ref(), is_run);
            if statement.is_none() {
                self.settings.sent(kind, first, text);
            }
        }
        let undo = self.note_names(kind, first, statement, meaning, reader);
        self.flow.sent(kind, Owner::Client, undo, &mut self.statements);
        if let Some(Meaning::Savepoint(_, name, _)) = runs {
            self.flow.is_about(name);
        }
        if kind == Frontend::Query
            && !self.flow.is_deaf()
            && let Some(name) = text.and_then(deallocated)
        {
            self.flow.deallocates(Name::new(name));
        }
        Taken::Passed
    }

    /// A statement of the client has ended with this tag. It may have freed prepared statements, also those of the gateway.
    ///
    /// The client's names are kept while a later Parse is under way, since that may have used one again.
    pub(super) fn note_freed(&mut self, tag: &[u8]) {
        match (tag, self.flow.deallocated()) {
            (b"DEALLOCATE\0", Some(name)) => {
                self.prepared.freed(name.as_bytes());
                if !self.flow.is_parsing() {
                    self.statements.set(name.as_bytes(), None);
                }
            }
            (b"DEALLOCATE ALL\0" | b"DISCARD ALL\0", _) => {
                self.prepared.forget();
                if !self.flow.is_parsing() {
                    self.statements.clear_named();
                }
            }
            (b"DEALLOCATE\0" | b"DO\0" | b"CALL\0", _) => self.prepared.forget(),
            _ => {}
        }
    }

    /// Whether the gateway's statements can be sent together with a delayed BEGIN, and with the Parse and Bind of an Execute.
    fn may_follow_at_once(&self, kind: Frontend, meaning: &Meaning) -> bool {
        let asks_the_server =
            matches!(
                meaning,
                Meaning::Call(
                    Function::Begin
                        | Function::BeginSeparate
                        | Function::Join
                        | Function::Include
                        | Function::Enter
                        | Function::Turn
                        | Function::Finish,
                    ..
                )
            ) || *meaning == Meaning::Commit && self.block.role.is_some() && self.block.flaw().is_none();
        let is_open = self.block.status == Status::Open && self.block.doom.is_none();
        let runs_nothing =
            if kind == Frontend::Execute { self.flow.only_prepares() } else { self.flow.only_begins() };
        asks_the_server && is_open && runs_nothing && self.down.bytes == 0
    }

    /// Whether this is a Parse or Bind of a call that opens a branch. It takes a snapshot, after which writes cannot be allowed.
    fn prepares_branch(
        &mut self,
        kind: Frontend,
        parsed: Option<Statement<'_>>,
        mut rest: Reader<'_>,
    ) -> bool {
        let meaning = match kind {
            Frontend::Parse => parsed.map(|parsed| Meaning::of(parsed, None)),
            Frontend::Bind => rest.text().and_then(|statement| self.statements.get(statement)),
            _ => None,
        };
        matches!(meaning, Some(Meaning::Call(function, ..)) if function.opens_branch())
    }

    /// Whether the statement must wait for all earlier ones. This is asked again then.
    fn matters(&self, meaning: &Meaning) -> bool {
        let (is_branch, may_change) = (self.block.role.is_some(), self.flow.is_busy());
        match meaning {
            Meaning::Commit => {
                let must_not_write = self.is_strict || self.block.behind.is_some();
                is_branch || must_not_write && (may_change || self.block.status == Status::Open)
            }
            Meaning::RollBack => is_branch && (may_change || self.block.savepoints.depth() > 0),
            Meaning::Savepoint(verb, ..) => *verb != Verb::Define && self.block.doom.is_some(),
            Meaning::Call(..) => true,
            Meaning::Ends(_) => self.is_watched(),
            Meaning::Executes(_) | Meaning::Quiet(_) | Meaning::Notable(_) => false,
        }
    }

    /// Follows the prepared statements and portals. `first` is the message's first field, and `rest` what was not read.
    fn note_names(
        &mut self,
        kind: Frontend,
        first: &[u8],
        statement: Option<Statement<'_>>,
        meaning: Option<Meaning>,
        mut rest: Reader<'_>,
    ) -> Option<Box<Undo>> {
        match kind {
            Frontend::Query => {
                self.portals.set(b"", None);
                return self.statements.set(b"", None);
            }
            Frontend::Parse => {
                if let Some(text) = statement.and_then(|statement| self.parsed_instead(first, statement)) {
                    self.up.is_hidden = true;
                    put(&mut self.to_server, Frontend::Parse, &[first, &[0], &text, &[0], rest.0]);
                }
                return self.statements.set(first, meaning);
            }
            Frontend::Bind => {
                let _statement = rest.text();
                self.portals.set(first, meaning.map(|meaning| meaning.bound(rest)));
            }
            Frontend::Close => {
                let (object, name) = first.split_first()?;
                match Object::from(*object) {
                    Object::Statement => {
                        self.prepared.freed(name);
                        return self.statements.set(name, None);
                    }
                    Object::Portal => drop(self.portals.set(name, None)),
                    Object::Other(_) => {}
                }
            }
            _ => {}
        }
        None
    }

    fn parsed_instead(&self, name: &[u8], statement: Statement<'_>) -> Option<Vec<u8>> {
        match statement {
            Statement::Call(call) => Some(call.instead(UNSEEN_CALL)),
            // A failed transaction does not even parse a RELEASE. This text never runs.
            Statement::Savepoint(Verb::Release, _) if name.is_empty() && self.block.doom.is_some() => {
                Some(br#"ROLLBACK TO "pactum: aborted""#.into())
            }
            _ => None,
        }
    }

    pub(super) fn hold(&mut self, kind: Frontend, portal: &[u8], body: &[u8]) {
        self.up.is_hidden = true;
        if kind == Frontend::Query {
            self.portals.set(b"", None);
            self.held = Some(Held::Query(body.into()));
            return;
        }
        self.portals.set(portal, None);
        self.held = Some(Held::Execute);
        if self.block.status == Status::Failed {
            // The server would warn of a portal that was bound in a failed transaction, and never ran.
            self.send(Frontend::Close, &[&[Object::Portal.into()], portal, &[0]], &Owner::Nobody);
        }
    }

    /// `None` if the held message was answered at once.
    fn event_of(&mut self, meaning: &Meaning) -> Option<Event> {
        match *meaning {
            Meaning::Commit if self.block.role.is_none() => return Some(Event::LocalCommit),
            Meaning::Commit if self.block.is_local() && self.held_query() == Some(LOCAL_COMMIT) => {
                return Some(Event::Commit(self.block.flaw()));
            }
            Meaning::Commit if self.block.managed.as_ref().is_some_and(|managed| !managed.is_finished) => {
                return Some(Event::ByHand("COMMIT"));
            }
            Meaning::Commit | Meaning::RollBack => return Some(Event::Commit(self.block.flaw())),
            // The savepoints have gone with the aborted work. Frameworks lose track of their transaction if they cannot
            // unwind. At the server it stays failed, so nothing else can run or commit.
            Meaning::Savepoint(Verb::Release, ..) => self.complete(b"RELEASE\0"),
            Meaning::Savepoint(..) => self.complete(b"ROLLBACK\0"),
            Meaning::Ends(statement) => self.refuse(refusal(statement)),
            Meaning::Executes(_) | Meaning::Quiet(_) | Meaning::Notable(_) => {
                unreachable!("these do not matter")
            }
            Meaning::Call(_, Value::Parameter, _) => {
                self.refuse(Report::error("42P02", "there is no parameter $1"));
            }
            Meaning::Call(function, Value::TooLong, _) => self.refuse(too_long(function)),
            Meaning::Call(function, Value::Known(ref argument), ref traceparent) => {
                let Some(refusal) = self.block.refusal(function) else {
                    self.called = function.name();
                    self.traceparent.clone_from(traceparent);
                    return Some(Event::Call(function, argument.clone()));
                };
                self.refuse(refusal);
            }
        }
        None
    }
}
