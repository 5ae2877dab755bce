//! Reads the client's texts with the [lexer](pactum_guards::lexer). It refuses those that would end a branch, and gets the branch
//! ready for the others (`snapshot.rs`).

use std::sync::Arc;

use pactum_guards::lexer::{Kind, Lexer, Reading, Syntax, read};

use super::statements::Taken;
use super::{Event, Proxy};
use crate::protocol::common::Protocol as _;
use crate::protocol::effects::has_effects;
use crate::protocol::message::{Frontend, Status};
use crate::protocol::names::Meaning;
use crate::protocol::snapshot::Quiet;
use crate::protocol::wire::{HEAD, Report};

/// A Query that is passed on in pieces.
#[derive(Debug)]
pub(super) struct LongQuery {
    lexers: Vec<Lexer>,
    /// How many bytes of the message's head are still to come.
    head: usize,
}

/// The meaning of a text that `scan` has not recognised. `is_whole`: whether all of it has arrived.
pub(super) fn meaning_of(text: &[u8], is_whole: bool, syntax: Syntax) -> Option<Meaning> {
    let mut reading = read(text, syntax);
    match (reading.ending, reading.executed.pop()) {
        (Some(statement), _) => Some(Meaning::Ends(statement)),
        (None, Some(name)) => Some(Meaning::Executes(name.into())),
        (None, None) if is_whole => Quiet::of(&reading, text)
            .map(Meaning::Quiet)
            .or_else(|| has_effects(text).then(|| Meaning::Notable(text.into()))),
        (None, None) => {
            (reading.statements == 0).then_some(Meaning::Ends("a statement after 64 KiB of comments"))
        }
    }
}

pub(super) fn refusal(statement: &str) -> Report {
    Report::error(
        "25000",
        &format!("{statement} is refused here, because this database would end its part alone"),
    )
    .hint("Send COMMIT or ROLLBACK as a statement of its own, without AND CHAIN.")
}

impl Proxy {
    /// Whether only the gateway may commit the transaction.
    pub(super) fn is_watched(&self) -> bool {
        self.block.role.is_some() || self.block.behind.is_some()
    }

    /// The ways in which the server may read the next text. It reports a change only before a ReadyForQuery.
    fn syntaxes(&self) -> impl Iterator<Item = Syntax> + use<> {
        let (reported, is_known) = (self.syntax, self.flow.is_synced());
        Syntax::all().filter(move |syntax| !is_known || *syntax == reported)
    }

    /// Whether `EXECUTE` with this name may end the transaction.
    pub(super) fn executes_ending(&mut self, name: &[u8]) -> Option<&'static str> {
        let meaning = self.statements.get(name);
        let ends = name.is_empty() || meaning.is_some_and(|meaning| meaning.may_end());
        ends.then_some("EXECUTE of a statement that ends the transaction")
    }

    fn ending(&mut self, reading: &Reading) -> Option<&'static str> {
        reading.ending.or_else(|| reading.executed.iter().find_map(|name| self.executes_ending(name)))
    }

    /// Looks at a Query that `scan` has not recognised. Returns `None` if it may be passed on.
    pub(super) fn watch_query(&mut self, body: &[u8], text: Option<&[u8]>) -> Option<Taken> {
        if !self.is_watched() || self.flow.is_deaf() {
            return None;
        }
        let ending = match text {
            Some(text) => Some(self.syntaxes().find_map(|syntax| self.ending(&read(text, syntax)))?),
            None => None,
        };
        // An earlier statement may end the branch, or change the syntax.
        if !self.settle() {
            return Some(Taken::Waits);
        }
        let Some(statement) = ending else {
            self.long_query =
                Some(LongQuery { lexers: self.syntaxes().map(Lexer::new).collect(), head: HEAD });
            return None;
        };
        self.hold(Frontend::Query, b"", body);
        self.refuse(refusal(statement));
        Some(Taken::Passed)
    }

    /// Passes on what has arrived of the client's present message. Returns whether that is complete.
    ///
    /// The server runs nothing of a Query before its last byte, which must be a NUL. So a long one is refused by changing that byte.
    pub(super) fn pass_up(&mut self) -> bool {
        let arrived = self.up.bytes.min(self.from_client.len());
        let is_last = arrived == self.up.bytes;
        if let Some(LongQuery { lexers, head }) = &mut self.long_query {
            let skipped = arrived.min(*head);
            *head -= skipped;
            let piece = &self.from_client[skipped..arrived];
            let piece = if is_last { piece.strip_suffix(b"\0").unwrap_or(piece) } else { piece };
            for lexer in lexers {
                lexer.feed(piece);
            }
        }
        if let Some(LongQuery { lexers, .. }) = self.long_query.take_if(|_| is_last)
            && let Some(statement) = lexers.into_iter().find_map(|lexer| self.ending(&lexer.finish()))
        {
            self.from_client[arrived - 1] = b' ';
            self.long_refusal = Some(refusal(statement));
        }
        self.up.pass(&mut self.from_client, &mut self.to_server)
    }

    /// Gets the branch ready for a message that parses, binds or runs a statement. `meaning` is `None` for a query, and `text` is
    /// that of a Query. Returns `None` if the message may be taken now.
    pub(super) fn make_ready(&mut self, meaning: Option<&Meaning>, text: Option<&[u8]>) -> Option<Taken> {
        let block = &self.block;
        let may_be_due = block.is_unmarked || block.snapshot.hinders(Kind::Mode);
        let has_own_queries = block.role.is_some() || block.helpers.has_asked;
        if !may_be_due || !has_own_queries || block.doom.is_some() || self.flow.is_deaf() {
            return None;
        }
        let kind = match meaning {
            Some(Meaning::Quiet(quiet)) => quiet.first,
            None | Some(Meaning::Executes(_) | Meaning::Notable(_)) => {
                text.map_or(Some(Kind::Query), |text| read(text, self.syntax).first)
            }
            Some(_) => None,
        };
        let hindered = kind.filter(|kind| block.snapshot.hinders(*kind));
        // The marks are made by a query, so they wait for the program's first one.
        let may_mark =
            block.snapshot.has_query || kind == Some(Kind::Query) || meaning == Some(&Meaning::Commit);
        let must_mark = block.is_unmarked && may_mark;
        if hindered.is_none() && !must_mark {
            return None;
        }
        if !self.settle() {
            return Some(Taken::Waits);
        }
        if self.block.status != Status::Open {
            return None;
        }
        if let Some(replay) = hindered.and_then(|kind| self.block.snapshot.renew(kind)) {
            self.block.is_unmarked = true;
            return Some(Taken::Before(Event::BeginAgain(replay)));
        }
        must_mark.then(|| {
            self.block.marks();
            Taken::Before(Event::Unmarked)
        })
    }

    /// Notes a message that is passed on. `runs`: whether it runs its statement.
    pub(super) fn note_sent(&mut self, meaning: Option<&Meaning>, runs: bool) {
        let snapshot = &mut self.block.snapshot;
        match meaning {
            Some(Meaning::Quiet(quiet) | Meaning::Savepoint(_, _, Some(quiet))) if runs => {
                snapshot.sent(quiet);
            }
            Some(Meaning::Call(..)) => snapshot.is_taken = true,
            None | Some(Meaning::Executes(_) | Meaning::Notable(_)) => snapshot.has_query = true,
            Some(_) => {}
        }
    }

    /// Runs several statements of the client again. [`Replied`](Event::Replied) follows.
    pub fn run_texts(&mut self, texts: &[Arc<str>]) {
        // A text may end with a comment.
        self.run_as_query(&texts.join("\n;"));
    }
}
