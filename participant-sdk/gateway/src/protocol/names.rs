//! Which prepared statements and portals of a session need the gateway.
//!
//! Drivers prepare a statement once and run it often, so the gateway acts at Execute. If a name is forgotten here, the
//! server refuses the statement.

use std::sync::Arc;

use super::savepoints::Name;
use super::scan::{Argument, Function, Statement, Verb};
use super::wire::{NAME_MAX, Reader};

/// The most names of one kind. A driver that frees its statements by SQL leaves them here, so the least recently used goes.
const NAMES_MAX: usize = 64;

/// Longer than any valid argument.
const ARGUMENT_MAX: usize = 8192;

/// What a statement or a portal does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Commit,
    RollBack,
    Savepoint(Verb, Name),
    Call(Function, Value),
}

/// The argument of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// `None` is NULL.
    Known(Option<Arc<str>>),
    /// It comes with Bind.
    Parameter,
}

impl Value {
    /// What is too long is cut, and stays invalid.
    fn text(bytes: &[u8]) -> Self {
        let end = if bytes.len() > ARGUMENT_MAX { "…" } else { "" };
        Self::Known(Some(
            [&String::from_utf8_lossy(&bytes[..bytes.len().min(ARGUMENT_MAX)]), end].concat().into(),
        ))
    }

    /// Reads the first parameter of a Bind, from behind its two names.
    fn bound(function: Function, mut bind: Reader<'_>) -> Option<Self> {
        let formats = bind.count()?;
        let is_binary = bind.bytes(usize::from(formats) * 2)?.starts_with(&[0, 1]);
        bind.count()?;
        let Some(bytes) = bind.value()? else { return Some(Self::Known(None)) };
        // No valid timeout begins with the byte of a digit. A float gives a number far above the longest.
        let is_integer = matches!(bytes.len(), 2 | 4 | 8) && !bytes[0].is_ascii_digit();
        if is_binary && function == Function::Begin && is_integer {
            let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
            return Some(Self::text(number.to_string().as_bytes()));
        }
        Some(Self::text(bytes))
    }
}

impl Meaning {
    pub(super) fn of(statement: Statement<'_>) -> Self {
        let call = match statement {
            Statement::Commit => return Self::Commit,
            Statement::RollBack => return Self::RollBack,
            Statement::Savepoint(verb, name) => return Self::Savepoint(verb, Name::new(name)),
            Statement::Call(call) => call,
        };
        let value = match call.argument {
            Argument::None => Value::Known(None),
            Argument::Literal(text) => Value::text(text),
            Argument::Parameter => Value::Parameter,
        };
        Self::Call(call.function, value)
    }

    /// The same for a portal.
    pub(super) fn bound(self, bind: Reader<'_>) -> Self {
        match self {
            Self::Call(function, Value::Parameter) => Self::Call(
                function,
                Value::bound(function, bind).unwrap_or_else(|| Value::text("…".as_bytes())),
            ),
            Self::Commit | Self::RollBack | Self::Savepoint(..) | Self::Call(..) => self,
        }
    }
}

/// Statements or portals, the last used one last.
#[derive(Debug, Default)]
pub(super) struct Names(Vec<(Box<[u8]>, Meaning)>);

/// What a name meant before a message that the server may still refuse or skip.
#[derive(Debug)]
pub(super) struct Undo(Box<[u8]>, Option<Meaning>);

fn key(name: &[u8]) -> &[u8] {
    &name[..name.len().min(NAME_MAX)]
}

impl Names {
    pub(super) fn get(&mut self, name: &[u8]) -> Option<Meaning> {
        let place = self.place(name)?;
        self.0[place..].rotate_left(1);
        self.0.last().map(|(_, meaning)| meaning.clone())
    }

    /// Gives a name another meaning, or none. Returns how to take that back, if anything has changed.
    pub(super) fn set(&mut self, name: &[u8], meaning: Option<Meaning>) -> Option<Box<Undo>> {
        let before = self.place(name).map(|place| self.0.remove(place).1);
        let undo = (before != meaning).then(|| Box::new(Undo(key(name).into(), before)));
        if let Some(meaning) = meaning {
            if self.0.len() == NAMES_MAX {
                // Those about savepoints can be many, and also work if they are forgotten.
                let least_needed = self.0.iter().position(|(_, it)| matches!(it, Meaning::Savepoint(..)));
                self.0.remove(least_needed.unwrap_or(0));
            }
            self.0.push((key(name).into(), meaning));
        }
        undo
    }

    pub(super) fn undo(&mut self, Undo(name, before): Undo) {
        self.set(&name, before);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    fn place(&self, name: &[u8]) -> Option<usize> {
        self.0.iter().position(|(known, _)| **known == *key(name))
    }
}
