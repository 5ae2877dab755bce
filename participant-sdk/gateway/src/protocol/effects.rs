//! Finds the settings and session locks in a text of SQL, for [`helpers`](super::helpers).
//!
//! PostgreSQL does not list custom settings such as `app.tenant`, so their names must come from the texts. A name too many only
//! costs time. So these patterns also look into strings, where a `DO` block has its code.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use pactum_guards::lexer::{Syntax, read};
use regex::bytes::{Regex, RegexBuilder};

use super::wire::Reader;

/// Matches a local setting. Its name is group 1 or 2, or the parameter in group 3. Without a group, the name is computed.
/// PostgreSQL runs this pattern and the next one too, on the sources of functions.
pub(crate) const LOCAL: &str = r#"set(?:\s|/\*[^*]*\*/|--[^\n]*\n)+local(?:\s|/\*[^*]*\*/|--[^\n]*\n)+(time\s+zone|session\s+authorization|[^\s=;'.]+(?:\s*\.\s*[^\s=;'.]+)*)|set_config"?\s*\(\s*(?:(?:e?'+([^']+)'+|\$(\d+))\s*(?:::[\w ]+)?,)?"#;

/// Matches a call of `set_config` for the whole session. Group 1 is its name, if that is a literal.
pub(crate) const SESSION_CALL: &str =
    r#"set_config"?\s*\(\s*(?:e?'+([^']+)')?(?:[^()]|\((?:[^()]|\([^()]*\))*\))*,\s*false\s*\)"#;

const SESSION_STATEMENT: &str = r"(?:^|;|\*/)\s*(?:re)?set\s+(?:session\s+)??(time\s+zone|session\s+authorization|[^\s=;']+)(\s+[^\s=;']+)?";

/// What looks like the name of a custom setting.
const CUSTOM_NAME: &str = r"[a-z_]\w{0,62}(?:\.[a-z_]\w{0,62}){1,5}";
const CUSTOM_NAMES_MAX: usize = 100;

const SESSION_LOCK: &str = r"pg_(?:try_)?advisory_lock";
const UNLOCK: &str = "pg_advisory_unlock";

/// How a text begins that names the helper of the following statements.
const ANNOUNCEMENT: &[u8] = b"/*pactum_helper=";

static PATTERNS: LazyLock<Patterns> = LazyLock::new(|| {
    let [any, local, session_call, session_statement, session_lock, unlock, custom_name] = [
        "set_config|advisory_(?:un)?lock",
        LOCAL,
        SESSION_CALL,
        SESSION_STATEMENT,
        SESSION_LOCK,
        UNLOCK,
        CUSTOM_NAME,
    ]
    .map(compile);
    Patterns { any, local, session_call, session_statement, session_lock, unlock, custom_name }
});

struct Patterns {
    any: Regex,
    local: Regex,
    session_call: Regex,
    session_statement: Regex,
    session_lock: Regex,
    unlock: Regex,
    custom_name: Regex,
}

#[expect(clippy::expect_used, reason = "the patterns are constants")]
fn compile(pattern: &str) -> Regex {
    RegexBuilder::new(pattern).unicode(false).case_insensitive(true).build().expect("a valid pattern")
}

/// The helper that a text announces. The empty name stands for the block itself.
pub(super) fn announced(text: &[u8]) -> Option<&str> {
    let name = text.strip_prefix(ANNOUNCEMENT)?.split(|byte| *byte == b'*').next()?;
    str::from_utf8(name).ok()
}

/// Whether the text of a prepared query is needed again when it runs.
pub(super) fn has_effects(text: &[u8]) -> bool {
    text.starts_with(ANNOUNCEMENT) || PATTERNS.any.is_match(text)
}

pub(super) fn takes_session_lock(text: &[u8]) -> bool {
    PATTERNS.session_lock.is_match(text)
}

pub(super) fn frees_session_lock(text: &[u8]) -> bool {
    PATTERNS.unlock.is_match(text)
}

/// The names of some settings, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingNames {
    pub(super) known: BTreeSet<String>,
    /// Whether there are more, whose names are computed.
    pub(super) has_computed: bool,
}

impl SettingNames {
    /// Reads a list with commas. An entry that is no name, such as `*`, stands for a computed one.
    pub(crate) fn parse(list: &str) -> Self {
        let mut names = Self::default();
        list.split_terminator(',').for_each(|name| names.add(Some(name.as_bytes())));
        names
    }

    fn add(&mut self, written: Option<&[u8]>) {
        let written = String::from_utf8_lossy(written.unwrap_or_default()).to_lowercase().replace('"', "");
        let written = written.split('.').map(str::trim).collect::<Vec<_>>().join(".");
        let name = match written.split_whitespace().next().unwrap_or_default() {
            "time" => "timezone",
            "session" => "session_authorization",
            "schema" => "search_path",
            "names" => "client_encoding",
            "xml" => "xmloption",
            name => name,
        };
        let is_word = |word: &str| {
            !word.is_empty() && word.chars().all(|letter| letter.is_alphanumeric() || "_$".contains(letter))
        };
        // A savepoint ends the modes of a transaction by itself, and Pactum's settings belong to the branch.
        if !name.split('.').all(is_word) {
            self.has_computed = true;
        } else if !name.starts_with("transaction") || name.contains('.') {
            self.known.extend((!name.starts_with("pactum.")).then(|| name.to_owned()));
        }
    }
}

/// The settings that a text may make.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Effects {
    pub(super) local: SettingNames,
    pub(super) of_session: SettingNames,
}

impl Effects {
    /// `values` is the part of a Bind after its two names.
    pub(super) fn of(text: &[u8], values: Option<Reader<'_>>, syntax: Syntax) -> Self {
        // The lexer tells code from the values in a text, which must not count.
        let (mut effects, reading) = (Self::default(), read(text, syntax));
        if reading.may_set {
            for call in PATTERNS.session_call.captures_iter(text) {
                effects.of_session.add(call.get(1).map(|name| name.as_bytes()));
            }
            for statement in PATTERNS.session_statement.captures_iter(text) {
                let is = |word: &str| statement[1].eq_ignore_ascii_case(word.as_bytes());
                let name = statement.get(if is("session") { 2 } else { 1 }).filter(|_| !is("local"));
                name.inspect(|name| effects.of_session.add(Some(name.as_bytes())));
            }
        }
        if reading.may_set_locally {
            for found in PATTERNS.local.captures_iter(&PATTERNS.session_call.replace_all(text, b"")) {
                let written = found.get(1).or_else(|| found.get(2)).map(|name| name.as_bytes());
                effects.local.add(written.or_else(|| parameter(values?, found.get(3)?.as_bytes())));
            }
        }
        // Computed names often come from a list or a JSON object in the statement.
        if effects.local.has_computed {
            let sources = values.and_then(parameters).into_iter().flatten().flatten().chain([text]);
            for name in
                sources.flat_map(|source| PATTERNS.custom_name.find_iter(source)).take(CUSTOM_NAMES_MAX)
            {
                effects.local.add(Some(name.as_bytes()));
            }
        }
        effects
    }
}

fn parameters(mut bind: Reader<'_>) -> Option<impl Iterator<Item = Option<&[u8]>>> {
    let formats = bind.count()?;
    bind.bytes(usize::from(formats) * 2)?;
    Some((0..bind.count()?).map_while(move |_| bind.value()))
}

fn parameter<'a>(bind: Reader<'a>, number: &[u8]) -> Option<&'a [u8]> {
    let place = str::from_utf8(number).ok()?.parse::<usize>().ok()?.checked_sub(1)?;
    parameters(bind)?.nth(place)?
}
