//! Which prepared statements and portals of a session need the gateway.
//!
//! Drivers prepare a statement once and run it often, so the gateway acts at Execute. If the name of a call is forgotten here, the
//! server refuses the statement. A COMMIT would run, so it is never forgotten. A client that keeps too many loses its connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_guards::lexer::{Syntax, read};

use super::savepoints::Name;
use super::scan::{Argument, Function, Statement, Verb, traceparent};
use super::snapshot::Quiet;
use super::wire::{NAME_MAX, Reader};

/// A name is kept as long as the server has it. But a client may never free its statements, or do so unseen. So a [`Shelf`] has
/// room for so many bytes, which is thousands of names, and then the least recently used goes.
const SHELF_MAX: usize = 1024 * 1024;

/// How many statements that may end a transaction a client can keep, and how many portals of those.
pub(super) const ENDINGS_MAX: usize = 5000;

/// About what a name costs, apart from its argument.
const ENTRY_BYTES: usize = 160;

/// What a statement or a portal does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Commit,
    RollBack,
    /// It would end a branch in a way that the gateway cannot follow, as `COMMIT AND CHAIN`.
    Ends(&'static str),
    /// `EXECUTE` with this name.
    Executes(Arc<[u8]>),
    Savepoint(Verb, Name, Option<Quiet>),
    /// It takes no snapshot.
    Quiet(Quiet),
    /// A query whose text [has effects](super::effects::has_effects) on the session.
    Notable(Arc<[u8]>),
    /// With the `traceparent` from the comment of a call that opens a branch.
    Call(Function, Value, Option<Arc<str>>),
}

/// The argument of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// `None` is NULL.
    Known(Option<Arc<str>>),
    /// It comes with Bind.
    Parameter,
    /// Its end was not looked at.
    TooLong,
}

impl Value {
    fn text(bytes: &[u8]) -> Self {
        Self::Known(Some(String::from_utf8_lossy(bytes).into()))
    }

    /// Reads the first parameter of a Bind, from behind its two names.
    fn bound(function: Function, mut bind: Reader<'_>) -> Option<Self> {
        let formats = bind.count()?;
        let is_binary = bind.bytes(usize::from(formats) * 2)?.starts_with(&[0, 1]);
        bind.count()?;
        let Some(bytes) = bind.value()? else { return Some(Self::Known(None)) };
        // No valid timeout begins with the byte of a digit. A float gives a number far above the longest.
        let is_integer = matches!(bytes.len(), 2 | 4 | 8) && !bytes[0].is_ascii_digit();
        if is_binary && function.is_begin() && is_integer {
            let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            return Some(Self::text(number.to_string().as_bytes()));
        }
        Some(Self::text(bytes))
    }
}

impl Meaning {
    /// `text` is that of the statement, if all of it has arrived.
    pub(super) fn of(statement: Statement<'_>, text: Option<&[u8]>) -> Self {
        let call = match statement {
            Statement::Commit => return Self::Commit,
            Statement::RollBack => return Self::RollBack,
            Statement::Savepoint(verb, name) => {
                let quiet = text.and_then(|text| Quiet::of(&read(text, Syntax::default()), text));
                return Self::Savepoint(verb, Name::new(name), quiet);
            }
            Statement::Call(call) => call,
        };
        let value = match call.argument {
            Argument::None => Value::Known(None),
            Argument::Literal(text) => Value::text(text),
            Argument::Parameter => Value::Parameter,
            Argument::TooLong => Value::TooLong,
        };
        let traceparent = text.filter(|_| call.function.opens_branch()).and_then(traceparent);
        Self::Call(call.function, value, traceparent.map(Arc::from))
    }

    /// The same for a portal.
    pub(super) fn bound(self, bind: Reader<'_>) -> Self {
        match self {
            Self::Call(function, Value::Parameter, traceparent) => {
                Self::Call(function, Value::bound(function, bind).unwrap_or(Value::TooLong), traceparent)
            }
            _ => self,
        }
    }

    /// The text, if it is kept.
    pub(super) fn text(&self) -> Option<&[u8]> {
        match self {
            Self::Quiet(quiet) | Self::Savepoint(_, _, Some(quiet)) => Some(quiet.text.as_bytes()),
            Self::Notable(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn may_end(&self) -> bool {
        matches!(self, Self::Commit | Self::RollBack | Self::Ends(_) | Self::Executes(_))
    }

    /// Whether each transaction may prepare another one of its kind.
    fn is_passing(&self) -> bool {
        match self {
            Self::Savepoint(..) | Self::Quiet(_) | Self::Notable(_) | Self::Call(_, _, Some(_)) => true,
            Self::Call(function, Value::Known(_), None) => {
                matches!(
                    function,
                    Function::Join
                        | Function::Include
                        | Function::Outcome
                        | Function::Enter
                        | Function::Finish
                )
            }
            Self::Commit | Self::RollBack | Self::Ends(_) | Self::Executes(_) | Self::Call(..) => false,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Call(_, Value::Known(Some(argument)), _) => ENTRY_BYTES + argument.len(),
            _ => ENTRY_BYTES + self.text().map_or(0, <[u8]>::len),
        }
    }
}

/// Statements or portals.
#[derive(Debug, Default)]
pub(super) struct Names {
    endings: BTreeMap<Box<[u8]>, Meaning>,
    lasting: Shelf,
    /// They are apart, so that no number of them displaces a prepared `pactum.begin()`.
    passing: Shelf,
}

/// What a name meant before a message that the server may still refuse or skip.
#[derive(Debug)]
pub(super) struct Undo(Box<[u8]>, Option<Meaning>);

fn key(name: &[u8]) -> &[u8] {
    &name[..name.len().min(NAME_MAX)]
}

impl Names {
    pub(super) fn get(&mut self, name: &[u8]) -> Option<Meaning> {
        let name = key(name);
        self.endings.get(name).cloned().or_else(|| self.lasting.get(name)).or_else(|| self.passing.get(name))
    }

    pub(super) fn has_too_many_endings(&self) -> bool {
        self.endings.len() > ENDINGS_MAX
    }

    /// Gives a name another meaning, or none. Returns how to take that back, if anything has changed.
    pub(super) fn set(&mut self, name: &[u8], meaning: Option<Meaning>) -> Option<Box<Undo>> {
        let name = key(name);
        let before = self.endings.remove(name).or_else(|| self.lasting.remove(name));
        let before = before.or_else(|| self.passing.remove(name));
        let undo = (before != meaning).then(|| Box::new(Undo(name.into(), before)));
        match meaning {
            Some(meaning) if meaning.may_end() => drop(self.endings.insert(name.into(), meaning)),
            Some(meaning) if meaning.is_passing() => self.passing.add(name, meaning),
            Some(meaning) => self.lasting.add(name, meaning),
            None => {}
        }
        undo
    }

    pub(super) fn undo(&mut self, Undo(name, before): Undo) {
        self.set(&name, before);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// As DEALLOCATE ALL does, this leaves the unnamed statement.
    pub(super) fn clear_named(&mut self) {
        let unnamed = self.get(b"");
        self.clear();
        self.set(b"", unnamed);
    }
}

/// Names that displace each other.
#[derive(Debug, Default)]
struct Shelf {
    /// Each has the value of `uses` at its last use.
    entries: BTreeMap<Box<[u8]>, (Meaning, u64)>,
    uses: u64,
    bytes: usize,
}

impl Shelf {
    fn get(&mut self, name: &[u8]) -> Option<Meaning> {
        let (meaning, used) = self.entries.get_mut(name)?;
        self.uses += 1;
        *used = self.uses;
        Some(meaning.clone())
    }

    fn add(&mut self, name: &[u8], meaning: Meaning) {
        self.bytes += meaning.bytes();
        while self.bytes > SHELF_MAX
            && let Some(oldest) = self.oldest()
        {
            self.remove(&oldest);
        }
        self.uses += 1;
        self.entries.insert(name.into(), (meaning, self.uses));
    }

    fn remove(&mut self, name: &[u8]) -> Option<Meaning> {
        let (meaning, _) = self.entries.remove(name)?;
        self.bytes -= meaning.bytes();
        Some(meaning)
    }

    fn oldest(&self) -> Option<Box<[u8]>> {
        self.entries.iter().min_by_key(|(_, (_, used))| *used).map(|(name, _)| name.clone())
    }
}
