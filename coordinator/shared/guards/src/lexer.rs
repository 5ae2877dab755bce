//! Reads a text of SQL as PostgreSQL does, and tells what its statements do to an open transaction.
//!
//! The first words of a statement are enough, because a procedure or a `DO` block cannot commit after `BEGIN`. The work is
//! to find where a statement begins. A text can have megabytes, so it is read in pieces, and little of it is kept.

/// The settings of a session that change how its texts are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Syntax {
    /// Whether a backslash escapes in every string, as with `standard_conforming_strings` off.
    always_escapes: bool,
    encoding: Encoding,
}

/// In some client encodings, the second byte of a character can look like a backslash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Encoding {
    #[default]
    Other,
    DoubleByte,
    /// Like `DoubleByte`, but its half-width letters have one byte.
    ShiftJis,
}

impl Syntax {
    /// The settings that [`set`](Self::set) looks at.
    pub const SETTINGS: [&str; 2] = ["standard_conforming_strings", "client_encoding"];

    /// All that a session can have.
    pub fn all() -> impl Iterator<Item = Self> {
        let encodings = [Encoding::Other, Encoding::DoubleByte, Encoding::ShiftJis].into_iter();
        encodings.flat_map(|encoding| [false, true].map(|always_escapes| Self { always_escapes, encoding }))
    }

    /// Takes note of a setting, as the server reports it.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        match (name, value) {
            (b"standard_conforming_strings", _) => self.always_escapes = value == b"off",
            (b"client_encoding", b"SJIS" | b"SHIFT_JIS_2004") => self.encoding = Encoding::ShiftJis,
            (b"client_encoding", b"BIG5" | b"GBK" | b"UHC" | b"GB18030" | b"JOHAB") => {
                self.encoding = Encoding::DoubleByte;
            }
            (b"client_encoding", _) => self.encoding = Encoding::Other,
            _ => {}
        }
    }

    fn begins_pair(self, byte: u8) -> bool {
        match self.encoding {
            Encoding::Other => false,
            Encoding::DoubleByte => byte >= 0x80,
            Encoding::ShiftJis => matches!(byte, 0x80..=0xa0 | 0xe0..),
        }
    }
}

/// What a statement has to do with the transaction's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It takes no snapshot and no lock, as `SET` and `SAVEPOINT`.
    Setting,
    /// It must come before the snapshot, as `SET TRANSACTION`.
    Mode,
    /// `LOCK TABLE`, which takes no snapshot.
    Lock,
    /// Any other statement.
    Query,
}

/// What a text does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Reading {
    /// Its first statement that would end the transaction, such as `COMMIT`.
    pub ending: Option<&'static str>,
    /// The names after `EXECUTE`. A driver may have prepared a `COMMIT` under one. An empty name stands for any.
    pub executed: Vec<Vec<u8>>,
    /// The kind of its first statement that is no [`Kind::Setting`].
    pub first: Option<Kind>,
    /// Whether it has a [`Kind::Query`].
    pub has_query: bool,
    /// How many statements it has, apart from `BEGIN`.
    pub statements: usize,
    /// Whether it has a `BEGIN`.
    pub has_begin: bool,
    /// Whether it may make a setting that outlasts the transaction, other than through a function of the database.
    pub may_set: bool,
    /// The same for a setting that ends with the transaction.
    pub may_set_locally: bool,
}

/// Reads a whole text.
pub fn read(text: &[u8], syntax: Syntax) -> Reading {
    let mut lexer = Lexer::new(syntax);
    lexer.feed(text);
    lexer.finish()
}

/// The server cuts names to this length.
const NAME_MAX: usize = 63;

/// So many tokens tell what a statement is, as in `CREATE OR REPLACE FUNCTION`.
const HEAD_MAX: usize = 4;

/// The limit for the names in [`Reading::executed`], for nested calls of `set_config`, and for the bytes of a tag such as `$body$`.
const KEPT_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LexerState {
    #[default]
    Blank,
    Word,
    /// After a `-` or a `/`, which may begin a comment.
    Sign(u8),
    LineComment,
    /// `last` is a byte that may begin `/*` or `*/`. These comments nest.
    Comment {
        depth: usize,
        last: u8,
    },
    QuotedName {
        may_end: bool,
    },
    Text {
        escapes: bool,
    },
    Escape,
    /// After a `$`, which may begin a tag.
    Tag,
    /// Between two tags. So many bytes of the second have come.
    Quoted {
        matched: usize,
    },
}

/// Reads a text in pieces.
#[derive(Debug, Default)]
pub struct Lexer {
    syntax: Syntax,
    state: LexerState,
    is_second_byte: bool,
    /// The word, name or tag that is being read.
    token: Vec<u8>,
    /// After a string: whether it had escapes, and whether a quote would continue it now. That is so at once, and after a
    /// line break.
    after_text: Option<(bool, bool)>,
    has_line_break: bool,
    statement: Statement,
    /// Whether this is the body of a function after `BEGIN ATOMIC`, whose `END` ends no transaction.
    is_in_body: bool,
    reading: Reading,
}

#[derive(Debug, Default)]
struct Statement {
    /// Its first tokens, each followed by a NUL. A quoted name begins with its quote.
    head: Vec<u8>,
    tokens: usize,
    brackets: usize,
    follows_begin: bool,
    /// For each open call of `set_config`, the number of brackets around it.
    setters: Vec<usize>,
    /// How many tokens of `, true` have just come, which makes such a call local.
    of_true: usize,
}

impl Statement {
    fn words(&self) -> [&[u8]; HEAD_MAX] {
        let mut words = self.head.split(|byte| *byte == 0);
        std::array::from_fn(|_| words.next().unwrap_or_default())
    }

    fn defines_routine(&self) -> bool {
        matches!(
            self.words(),
            [b"create", b"function" | b"procedure", ..]
                | [b"create", b"or", b"replace", b"function" | b"procedure"]
        )
    }
}

fn begins_word(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || matches!(byte, b'_' | 0x80..)
}

impl Lexer {
    /// Begins a text.
    pub fn new(syntax: Syntax) -> Self {
        Self { syntax, ..Self::default() }
    }

    /// Reads the next piece.
    pub fn feed(&mut self, piece: &[u8]) {
        for &byte in piece {
            let is_second = std::mem::take(&mut self.is_second_byte);
            self.is_second_byte = !is_second && self.syntax.begins_pair(byte);
            self.take(if is_second { byte | 0x80 } else { byte });
        }
    }

    /// The text has ended.
    pub fn finish(mut self) -> Reading {
        self.take(b'\n');
        self.end_statement();
        self.reading
    }

    fn take(&mut self, byte: u8) {
        self.state = match (self.state, byte) {
            (LexerState::Word, _) if begins_word(byte) || matches!(byte, b'0'..=b'9' | b'$') => {
                self.keep(byte.to_ascii_lowercase(), NAME_MAX);
                LexerState::Word
            }
            (LexerState::Word, b'\'') if self.token == b"e" => self.begin_text(true),
            (LexerState::Sign(b'-'), b'-') => LexerState::LineComment,
            (LexerState::Sign(b'/'), b'*') => {
                self.after_text = None;
                LexerState::Comment { depth: 1, last: 0 }
            }
            (LexerState::Comment { depth: 1, last: b'*' }, b'/') => LexerState::Blank,
            (LexerState::Comment { depth, last: b'*' }, b'/') => {
                LexerState::Comment { depth: depth - 1, last: 0 }
            }
            (LexerState::Comment { depth, last: b'/' }, b'*') => {
                LexerState::Comment { depth: depth + 1, last: 0 }
            }
            (LexerState::Comment { depth, .. }, _) => LexerState::Comment { depth, last: byte },
            (LexerState::QuotedName { may_end: false }, b'"') => LexerState::QuotedName { may_end: true },
            (LexerState::QuotedName { may_end: false }, _) | (LexerState::QuotedName { .. }, b'"') => {
                self.keep(byte, NAME_MAX + 1);
                LexerState::QuotedName { may_end: false }
            }
            (LexerState::Text { escapes }, b'\'') => {
                (self.after_text, self.has_line_break) = (Some((escapes, true)), false);
                LexerState::Blank
            }
            (LexerState::Text { escapes: true }, b'\\') => LexerState::Escape,
            (LexerState::Escape, _) => LexerState::Text { escapes: true },
            (LexerState::Tag, b'$') => {
                self.token.push(byte);
                LexerState::Quoted { matched: 0 }
            }
            (LexerState::Tag, _) if begins_word(byte) || byte.is_ascii_digit() && self.token.len() > 1 => {
                if !self.keep(byte, KEPT_MAX) {
                    self.reading.ending.get_or_insert("a text with so long a tag between dollar signs");
                }
                LexerState::Tag
            }
            (LexerState::Quoted { matched }, _) => self.match_tag(matched, byte),
            (LexerState::Blank, _) | (LexerState::LineComment, b'\n' | b'\r') => self.begin_token(byte),
            (state @ (LexerState::LineComment | LexerState::Text { .. }), _) => state,
            (
                LexerState::Word
                | LexerState::Sign(_)
                | LexerState::QuotedName { may_end: true }
                | LexerState::Tag,
                _,
            ) => {
                self.end_token();
                self.begin_token(byte)
            }
        };
    }

    fn keep(&mut self, byte: u8, length_max: usize) -> bool {
        let has_room = self.token.len() < length_max;
        self.token.extend(has_room.then_some(byte));
        has_room
    }

    fn match_tag(&mut self, matched: usize, byte: u8) -> LexerState {
        let matched = if self.token[matched] == byte { matched + 1 } else { usize::from(byte == b'$') };
        if matched < self.token.len() {
            return LexerState::Quoted { matched };
        }
        self.end_token();
        LexerState::Blank
    }

    fn begin_text(&mut self, escapes: bool) -> LexerState {
        self.token.clear();
        self.token.push(b'\'');
        self.end_token();
        LexerState::Text { escapes }
    }

    fn begin_token(&mut self, byte: u8) -> LexerState {
        self.has_line_break |= matches!(byte, b'\n' | b'\r');
        let after_text = self.after_text;
        if let Some((_, continues)) = &mut self.after_text {
            *continues = self.has_line_break;
        }
        self.token.clear();
        self.token.push(byte);
        match (byte, after_text) {
            (b' ' | b'\t'..=b'\r', _) => {}
            (b'\'', Some((escapes, true))) => return LexerState::Text { escapes },
            (b'\'', _) => return self.begin_text(self.syntax.always_escapes),
            (b'-' | b'/', _) => return LexerState::Sign(byte),
            (b'"', _) => return LexerState::QuotedName { may_end: false },
            (b'$', _) => return LexerState::Tag,
            (b';', _) => self.end_statement(),
            _ if begins_word(byte) => {
                self.token.make_ascii_lowercase();
                return LexerState::Word;
            }
            _ => self.end_token(),
        }
        LexerState::Blank
    }

    fn end_token(&mut self) {
        self.after_text = None;
        let (statement, token) = (&mut self.statement, self.token.as_slice());
        if statement.tokens < HEAD_MAX {
            statement.tokens += 1;
            statement.head.extend(token);
            statement.head.push(0);
        }
        let follows_begin = std::mem::replace(&mut statement.follows_begin, token == b"begin");
        let of_true = std::mem::take(&mut statement.of_true);
        self.reading.may_set_locally |= matches!(token, b"set_config" | b"\"set_config");
        match token {
            b"(" => statement.brackets += 1,
            b")" => {
                statement.brackets = statement.brackets.saturating_sub(1);
                let ends_setter = statement.setters.pop_if(|around| *around == statement.brackets).is_some();
                self.reading.may_set |= ends_setter && of_true != 2;
            }
            b"set_config" | b"\"set_config" if statement.setters.len() < KEPT_MAX => {
                statement.setters.push(statement.brackets);
            }
            b"set_config" | b"\"set_config" | b"pg_settings" => self.reading.may_set = true,
            b"," => statement.of_true = 1,
            b"true" if of_true == 1 => statement.of_true = 2,
            b"atomic" if follows_begin && statement.brackets == 0 && statement.defines_routine() => {
                self.end_statement();
                self.is_in_body = true;
            }
            _ => {}
        }
    }

    fn end_statement(&mut self) {
        self.after_text = None;
        let (statement, reading) = (std::mem::take(&mut self.statement), &mut self.reading);
        let (mut ending, words) = (None, statement.words());
        reading.may_set |= match words {
            [b"set", name, ..] => !matches!(name, b"local" | b"constraints" | b"transaction"),
            // A function that is created here is gone after an abort, when its body would be searched.
            [first, ..] => matches!(first, b"reset" | b"do") || statement.defines_routine(),
        };
        reading.may_set_locally |= matches!(words, [b"set", b"local", ..] | [b"do", ..]);
        let kind = match words {
            [b"", ..] => return,
            [b"end", ..] if std::mem::take(&mut self.is_in_body) => return,
            [b"begin" | b"start", ..] => {
                reading.has_begin = true;
                reading.first.get_or_insert(Kind::Mode);
                return;
            }
            [b"set", b"local" | b"session", name, _] | [b"set", name, ..] if is_mode(name) => Kind::Mode,
            [
                b"set" | b"reset" | b"show" | b"listen" | b"unlisten" | b"notify" | b"savepoint" | b"release",
                ..,
            ]
            | [b"rollback", b"to", ..]
            | [b"rollback", b"work" | b"transaction", b"to", _] => Kind::Setting,
            [b"lock", ..] => Kind::Lock,
            [b"execute", name, next, _] => {
                // A name such as U&"\0061" is not decoded.
                let is_known = next != b"&" && name.is_ascii() && reading.executed.len() < KEPT_MAX;
                let name = if is_known { name.strip_prefix(b"\"").unwrap_or(name) } else { b"" };
                if !reading.executed.iter().any(|known| known == name) {
                    reading.executed.push(name.into());
                }
                Kind::Query
            }
            _ => {
                ending = ending_of(words);
                Kind::Query
            }
        };
        reading.ending = reading.ending.or(ending);
        reading.statements += 1;
        reading.has_query |= kind == Kind::Query;
        reading.first = reading.first.or((kind != Kind::Setting).then_some(kind));
    }
}

fn ending_of(words: [&[u8]; HEAD_MAX]) -> Option<&'static str> {
    match words {
        [b"commit" | b"end", ..] => Some("COMMIT"),
        [b"rollback" | b"abort", ..] => Some("ROLLBACK"),
        // This prepares a statement with the name `transaction`.
        [b"prepare", b"transaction", b"as" | b"(", _] => None,
        [b"prepare", b"transaction", ..] => Some("PREPARE TRANSACTION"),
        _ => None,
    }
}

fn is_mode(name: &[u8]) -> bool {
    let name = name.strip_prefix(b"\"").unwrap_or(name);
    matches!(
        name,
        b"transaction" | b"transaction_isolation" | b"transaction_read_only" | b"transaction_deferrable"
    )
}
