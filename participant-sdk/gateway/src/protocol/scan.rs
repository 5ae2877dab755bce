//! Recognises a text that is a single COMMIT, ROLLBACK, statement about a savepoint, or call of Pactum.
//!
//! It may miss one: the server then refuses a call, since it has no such function, and the lexer refuses the end of a
//! branch. It must never see one where the server would not. So it gives up at everything that depends on a
//! setting or an encoding, such as a backslash in a string.

use pactum_proto::headers::is_traceparent;

/// The calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// `pactum.begin([seconds])`
    Begin,
    /// `pactum.begin_separate([seconds])`
    BeginSeparate,
    /// `pactum.begin_local([options])`
    BeginLocal,
    /// `pactum.join(context)`
    Join,
    /// `pactum.include(enlisted)`
    Include,
    /// `pactum.outcome(receipt)`
    Outcome,
    /// `pactum.snapshot(databases)`
    Snapshot,
    /// `pactum.catch_up([databases])`
    CatchUp,
    /// `pactum.enter([options])`
    Enter,
    /// `pactum.turn()`
    Turn,
    /// `pactum.finish([enlisted])`
    Finish,
    /// `pactum.commit()`, only at MySQL
    Commit,
    /// `pactum.roll_back()`, only at MySQL
    RollBack,
}

impl Function {
    const ALL: [Self; 13] = [
        Self::Begin,
        Self::BeginSeparate,
        Self::BeginLocal,
        Self::Join,
        Self::Include,
        Self::Outcome,
        Self::Snapshot,
        Self::CatchUp,
        Self::Enter,
        Self::Turn,
        Self::Finish,
        Self::Commit,
        Self::RollBack,
    ];

    /// Whether it is `begin` or `begin_separate`.
    pub(crate) fn is_begin(self) -> bool {
        matches!(self, Self::Begin | Self::BeginSeparate)
    }

    pub(crate) fn opens_branch(self) -> bool {
        self.is_begin() || matches!(self, Self::BeginLocal | Self::Join | Self::Enter)
    }

    /// Its name in SQL, without the schema.
    pub fn name(self) -> &'static str {
        match self {
            Self::Begin => "begin",
            Self::BeginSeparate => "begin_separate",
            Self::BeginLocal => "begin_local",
            Self::Join => "join",
            Self::Include => "include",
            Self::Outcome => "outcome",
            Self::Snapshot => "snapshot",
            Self::CatchUp => "catch_up",
            Self::Enter => "enter",
            Self::Turn => "turn",
            Self::Finish => "finish",
            Self::Commit => "commit",
            Self::RollBack => "roll_back",
        }
    }
}

/// What stands between the brackets of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Argument<'a> {
    /// Nothing, or NULL.
    None,
    /// The content of a string, or a whole number.
    Literal(&'a [u8]),
    /// `$1`
    Parameter,
    /// Only the beginning of the statement was looked at.
    TooLong,
}

/// `SELECT pactum.…(…)`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call<'a> {
    /// Which one.
    pub function: Function,
    /// Its argument, without casts.
    pub argument: Argument<'a>,
    /// The name of its column, as it was written.
    pub alias: Option<&'a [u8]>,
}

/// What is done with a savepoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// SAVEPOINT
    Define,
    /// RELEASE
    Release,
    /// ROLLBACK TO
    RollBackTo,
}

/// A statement that needs the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statement<'a> {
    /// COMMIT or END, without a chain.
    Commit,
    /// ROLLBACK or ABORT of the whole transaction.
    RollBack,
    /// With the name, as it was written.
    Savepoint(Verb, &'a [u8]),
    /// One of the calls.
    Call(Call<'a>),
}

/// How deep brackets and casts may nest.
const DEPTH_MAX: usize = 8;

/// The types to which an argument or a result may be cast.
const TYPES: [&str; 11] = [
    "text",
    "varchar",
    "character",
    "int",
    "integer",
    "smallint",
    "bigint",
    "int2",
    "int4",
    "int8",
    "numeric",
];

/// What the text is, if it is one of these statements and nothing else.
pub fn scan(text: &[u8]) -> Option<Statement<'_>> {
    let mut text = Text(text);
    let statement = if text.word("select") {
        Statement::Call(text.call()?)
    } else if text.word("commit") || text.word("end") {
        let _optional = text.word("work") || text.word("transaction");
        if text.word("and") && !(text.word("no") && text.word("chain")) {
            return None;
        }
        Statement::Commit
    } else if text.word("rollback") {
        text.rollback()?
    } else if text.word("abort") {
        text.rollback().filter(|statement| *statement == Statement::RollBack)?
    } else if text.word("savepoint") {
        Statement::Savepoint(Verb::Define, text.identifier()?)
    } else if text.word("release") {
        text.savepoint(Verb::Release)?
    } else {
        return None;
    };
    text.ends().then_some(statement)
}

/// The `traceparent` in a comment of the text, as sqlcommenter writes it: `/*traceparent='00-…'*/`.
pub(super) fn traceparent(text: &[u8]) -> Option<&str> {
    const KEY: &[u8] = b"traceparent='";
    let start = text.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let value = text[start..].split(|byte| *byte == b'\'').next()?;
    str::from_utf8(value).ok().filter(|value| is_traceparent(value))
}

/// The call with which a text begins whose end is not known.
pub(super) fn beginning(text: &[u8]) -> Option<Statement<'static>> {
    let mut text = Text(text);
    let function = text.word("select").then(|| text.function())??;
    Some(Statement::Call(Call { function, argument: Argument::TooLong, alias: None }))
}

/// The name as it was written, if the text is a DEALLOCATE of one statement and nothing else.
pub(super) fn deallocated(text: &[u8]) -> Option<&[u8]> {
    let mut text = Text(text);
    text.word("deallocate").then_some(())?;
    let _optional = text.word("prepare");
    let name = text.identifier().filter(|name| !name.eq_ignore_ascii_case(b"all"))?;
    text.ends().then_some(name)
}

/// Whether the text is one with which pools check a connection: `SELECT 1`, or no statement.
pub(super) fn is_ping(text: &[u8]) -> bool {
    let mut text = Text(text);
    (!text.word("select") || text.word("1")) && text.ends()
}

/// The words that can follow `ISOLATION LEVEL`, except for `REPEATABLE`.
const MODES: [&str; 8] =
    ["read", "committed", "uncommitted", "serializable", "only", "write", "not", "deferrable"];

/// Whether the text is a BEGIN alone, with any modes.
pub(super) fn is_begin(text: &[u8]) -> bool {
    const OTHERS: [&str; 5] = ["work", "transaction", "isolation", "level", "repeatable"];
    let mut text = Text(text);
    if !(text.word("begin") || text.word("start")) {
        return false;
    }
    while text.sign(b",") || OTHERS.into_iter().chain(MODES).any(|word| text.word(word)) {}
    text.ends()
}

/// The rest of a text. A method that finds nothing takes only blanks and comments.
#[derive(Clone, Copy)]
struct Text<'a>(&'a [u8]);

impl<'a> Text<'a> {
    fn ends(&mut self) -> bool {
        while self.sign(b";") {}
        self.0.is_empty()
    }

    fn rollback(&mut self) -> Option<Statement<'a>> {
        let _optional = self.word("work") || self.word("transaction");
        if self.word("to") {
            return self.savepoint(Verb::RollBackTo);
        }
        if self.word("and") {
            let _optional = self.word("no");
            self.word("chain").then_some(())?;
        }
        Some(Statement::RollBack)
    }

    fn savepoint(&mut self, verb: Verb) -> Option<Statement<'a>> {
        let _optional = self.word("savepoint");
        Some(Statement::Savepoint(verb, self.identifier()?))
    }

    /// A call up to its opening bracket.
    fn function(&mut self) -> Option<Function> {
        (self.name("pactum") && self.sign(b".")).then_some(())?;
        let function = Function::ALL.into_iter().find(|function| self.name(function.name()))?;
        self.sign(b"(").then_some(function)
    }

    fn call(&mut self) -> Option<Call<'a>> {
        let function = self.function()?;
        let mut argument = Argument::None;
        if !self.sign(b")") {
            argument = self.argument(0)?;
            self.sign(b")").then_some(())?;
        }
        while self.sign(b"::") {
            (self.word("text") || self.word("varchar")).then_some(())?;
        }
        let alias = if self.word("as") { Some(self.identifier()?) } else { None };
        Some(Call { function, argument, alias })
    }

    fn argument(&mut self, depth: usize) -> Option<Argument<'a>> {
        (depth < DEPTH_MAX).then_some(())?;
        let is_cast = self.word("cast");
        let argument = if self.sign(b"(") {
            let inner = self.argument(depth + 1)?;
            if is_cast {
                self.word("as").then(|| self.kind())??;
            }
            self.sign(b")").then_some(inner)?
        } else if is_cast {
            return None;
        } else {
            self.value()?
        };
        while self.sign(b"::") {
            self.kind()?;
        }
        Some(argument)
    }

    fn value(&mut self) -> Option<Argument<'a>> {
        if self.word("null") {
            return Some(Argument::None);
        }
        if self.sign(b"'") || self.sign(b"E'") || self.sign(b"e'") {
            let content = self.take_while(|byte| (b' '..=b'~').contains(&byte) && !b"'\\".contains(&byte));
            self.0 = self.0.strip_prefix(b"'")?;
            return Some(Argument::Literal(content));
        }
        let is_parameter = self.sign(b"$");
        match self.take_while(is_of_word) {
            b"1" if is_parameter => Some(Argument::Parameter),
            digits @ [_, ..] if !is_parameter && digits.iter().all(u8::is_ascii_digit) => {
                Some(Argument::Literal(digits))
            }
            _ => None,
        }
    }

    /// A type without a length, which could cut the value.
    fn kind(&mut self) -> Option<()> {
        let kind = TYPES.into_iter().find(|kind| self.word(kind))?;
        (kind != "character" || self.word("varying")).then_some(())
    }

    /// A name of ASCII, with its quotes if it has some.
    fn identifier(&mut self) -> Option<&'a [u8]> {
        self.skip();
        let start = self.0;
        if self.sign(b"\"") {
            let content = self.take_while(|byte| (b' '..=b'~').contains(&byte) && byte != b'"');
            self.0 = self.0.strip_prefix(b"\"").filter(|_| !content.is_empty())?;
        } else {
            let word = self.take_while(is_of_word);
            (word.is_ascii()
                && word.first().is_some_and(|first| first.is_ascii_alphabetic() || *first == b'_'))
            .then_some(())?;
        }
        Some(&start[..start.len() - self.0.len()])
    }

    /// This name, with or without quotes.
    fn name(&mut self, name: &str) -> bool {
        if self.word(name) {
            return true;
        }
        let rest = self
            .0
            .strip_prefix(b"\"")
            .and_then(|rest| rest.strip_prefix(name.as_bytes())?.strip_prefix(b"\""));
        rest.inspect(|rest| self.0 = rest).is_some()
    }

    /// This word, in any case.
    fn word(&mut self, word: &str) -> bool {
        self.skip();
        let mut rest = *self;
        let is_there = rest.take_while(is_of_word).eq_ignore_ascii_case(word.as_bytes());
        if is_there {
            *self = rest;
        }
        is_there
    }

    fn sign(&mut self, sign: &[u8]) -> bool {
        self.skip();
        self.0.strip_prefix(sign).inspect(|rest| self.0 = rest).is_some()
    }

    /// Takes blanks and comments. A comment without an end stays.
    fn skip(&mut self) {
        loop {
            self.take_while(|byte| b" \t\n\r\x0c".contains(&byte));
            if self.0.starts_with(b"--") {
                self.take_while(|byte| !b"\n\r".contains(&byte));
            } else if let Some(rest) = after_comment(self.0) {
                self.0 = rest;
            } else {
                return;
            }
        }
    }

    fn take_while(&mut self, fits: impl Fn(u8) -> bool) -> &'a [u8] {
        let (taken, rest) =
            self.0.split_at(self.0.iter().position(|byte| !fits(*byte)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// What follows the comment in `/* */` with which the text begins. These comments nest.
fn after_comment(text: &[u8]) -> Option<&[u8]> {
    let (mut rest, mut depth) = (text.strip_prefix(b"/*")?, 1_usize);
    while depth > 0 {
        (rest, depth) = match rest {
            [b'*', b'/', rest @ ..] => (rest, depth - 1),
            [b'/', b'*', rest @ ..] => (rest, depth + 1),
            [_, rest @ ..] => (rest, depth),
            [] => return None,
        };
    }
    Some(rest)
}

impl Call<'_> {
    /// The statement that the server gets instead. It has the same column and parameter, and returns `value`.
    pub(super) fn instead(&self, value: &str) -> Vec<u8> {
        let alias = self.alias.unwrap_or(self.function.name().as_bytes());
        let parameter: &[u8] = match (self.argument, self.function) {
            (Argument::Parameter, function) if function.is_begin() => b" WHERE $1::int4 IS NULL OR true",
            (Argument::Parameter, _) => b" WHERE $1::text IS NULL OR true",
            (Argument::None | Argument::Literal(_) | Argument::TooLong, _) => b"",
        };
        [b"SELECT ", value.as_bytes(), b" AS ", alias, parameter].concat()
    }
}
