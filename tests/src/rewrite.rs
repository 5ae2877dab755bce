//! A proxy in front of PostgreSQL that changes statements or answers.
//!
//! Each part of a statement must be covered by a test. To prove this, tests run with a *mutant* of the SQL, in which
//! one part is changed, and expect a check to fail. The tested programs have no switch for that. Instead this proxy
//! understands enough of the wire protocol to change statements on their way to the server.
//!
//! ```text
//!  program ── Query, Parse ──▶ [Rule::Replace, Rule::Cut] ──▶ PostgreSQL
//!          ◀── [Rule::Pardon] ◀──────── ErrorResponse ───────
//! ```
//!
//! Source: PostgreSQL manual, section *Message Formats*.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum_test_kit::proxy::{Direction, Proxy};

/// A change. Here a statement is the text of one message, which may contain several SQL statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Replaces the first text by the second, wherever it is in a statement.
    Replace(&'static str, &'static str),
    /// Removes everything from the first text up to the second, which stays.
    Cut(&'static str, &'static str),
    /// Turns the error with this SQLSTATE into success, if the statement contains the text.
    Pardon {
        /// A part of the statement. Also the command tag of the answer.
        statement: &'static str,
        /// The error that is hidden.
        sqlstate: &'static str,
    },
}

impl Rule {
    /// The changed statement. `None` if the rule does not apply.
    fn apply(self, statement: &str) -> Option<String> {
        match self {
            Self::Replace(from, to) => statement.contains(from).then(|| statement.replace(from, to)),
            Self::Cut(from, until) => {
                let start = statement.find(from)?;
                let end = start + statement[start..].find(until)?;
                Some(format!("{}{}", &statement[..start], &statement[end..]))
            }
            Self::Pardon { .. } => None,
        }
    }
}

/// State that the connections share.
#[derive(Debug)]
struct State {
    rules: Vec<Rule>,
    /// How often each rule has changed something.
    struck: Vec<AtomicU32>,
}

impl State {
    fn rewrite(&self, statement: &str) -> String {
        let mut text = statement.to_owned();
        for (rule, struck) in self.rules.iter().zip(&self.struck) {
            if let Some(changed) = rule.apply(&text) {
                text = changed;
                struck.fetch_add(1, Ordering::SeqCst);
            }
        }
        text
    }

    /// The message that replaces an error, if a rule hides it.
    fn pardon(&self, statement: &str, error: &[u8]) -> Option<Vec<u8>> {
        for (rule, struck) in self.rules.iter().zip(&self.struck) {
            let Rule::Pardon { statement: part, sqlstate } = rule else { continue };
            if statement.contains(part) && field(error, b'C') == Some(sqlstate.as_bytes()) {
                struck.fetch_add(1, Ordering::SeqCst);
                return Some(message(b'C', &[part.as_bytes(), b"\0"].concat()));
            }
        }
        None
    }
}

/// A running proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct Rewriter {
    proxy: Proxy,
    state: Arc<State>,
}

impl Rewriter {
    /// Starts a proxy on a free loopback port, in front of the server on this loopback port. Without rules it changes
    /// nothing.
    pub async fn start(port: u16, rules: &[Rule]) -> Self {
        let struck = rules.iter().map(|_| AtomicU32::new(0)).collect();
        let state = Arc::new(State { rules: rules.to_vec(), struck });
        let shared = Arc::clone(&state);
        let connect = move || {
            let (state, mut session) = (Arc::clone(&shared), Session::default());
            move |direction: Direction, chunk: &mut Vec<u8>| session.rewrite(&state, direction, chunk)
        };
        Self { proxy: Proxy::inspecting(port, connect).await, state }
    }

    /// Changes this URL so that it goes through the proxy.
    pub fn url(&self, url: &str) -> String {
        self.proxy.url(url)
    }

    /// The rules that have changed nothing so far.
    pub fn idle(&self) -> Vec<Rule> {
        let rules = self.state.rules.iter().zip(&self.state.struck);
        rules.filter(|(_, struck)| struck.load(Ordering::SeqCst) == 0).map(|(rule, _)| *rule).collect()
    }
}

/// What the proxy knows of one connection.
#[derive(Default)]
struct Session {
    /// Whether the client has sent its startup message. Only the messages after it have a type.
    has_started: bool,
    /// The beginning of an incomplete message, from the client and from the server.
    incomplete: [Vec<u8>; 2],
    /// The last statement. sqlx waits for the answer to a message before it sends the next statement.
    asked: String,
}

impl Session {
    /// Replaces the chunk by the messages that it completes, after the rules were applied to them.
    fn rewrite(&mut self, state: &State, direction: Direction, chunk: &mut Vec<u8>) {
        if !self.has_started {
            // Requests for TLS and for a cancellation have another code in place of the protocol's version 3.
            self.has_started = chunk.get(4..6) == Some(&[0, 3]);
            return;
        }

        let incomplete = &mut self.incomplete[usize::from(direction == Direction::Down)];
        incomplete.append(chunk);
        while let Some((kind, body)) = take_message(incomplete) {
            let changed = match direction {
                Direction::Up => statement_of(kind, &body).map(|(before, statement, after)| {
                    statement.clone_into(&mut self.asked);
                    message(kind, &[before, state.rewrite(statement).as_bytes(), after].concat())
                }),
                Direction::Down if kind == b'E' => state.pardon(&self.asked, &body),
                Direction::Down => None,
            };
            chunk.extend(changed.unwrap_or_else(|| message(kind, &body)));
        }
    }
}

/// Removes the first message from the bytes if it is complete, and returns its type and its body.
fn take_message(bytes: &mut Vec<u8>) -> Option<(u8, Vec<u8>)> {
    let [kind, length @ ..] = *bytes.first_chunk::<5>()?;
    let end = 1 + usize::try_from(u32::from_be_bytes(length)).ok()?;
    (end <= bytes.len()).then(|| (kind, bytes.drain(..end).skip(5).collect()))
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).expect("no message of a test is that long");
    [&[kind][..], &length.to_be_bytes(), body].concat()
}

/// Splits a Query or Parse message into the statement and the bytes before and after it.
fn statement_of(kind: u8, body: &[u8]) -> Option<(&[u8], &str, &[u8])> {
    let start = match kind {
        b'Q' => 0,
        b'P' => body.iter().position(|byte| *byte == 0)? + 1, // the statement's name
        _ => return None,
    };
    let (before, rest) = body.split_at(start);
    let (text, after) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
    Some((before, std::str::from_utf8(text).ok()?, after))
}

/// A field of an error message.
fn field(error: &[u8], name: u8) -> Option<&[u8]> {
    error.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[name]))
}

#[cfg(test)]
mod tests {
    use sqlx::{Connection as _, PgConnection};

    use super::*;
    use pactum_test_kit::postgres;

    #[test]
    fn each_rule_changes_what_it_says() {
        let text = "SELECT 1 FOR SHARE; COMMIT";
        assert_eq!(
            Rule::Replace("SHARE", "KEY SHARE").apply(text).unwrap(),
            "SELECT 1 FOR KEY SHARE; COMMIT"
        );
        assert_eq!(Rule::Cut("SELECT", "COMMIT").apply(text).unwrap(), "COMMIT");
        assert_eq!(Rule::Cut("SELECT", "nowhere").apply(text), None);
        assert_eq!(Rule::Replace("nowhere", "").apply(text), None);
    }

    #[tokio::test]
    async fn statements_of_both_protocols_and_answers_are_changed() {
        let server = postgres::shared();
        let rules = [
            Rule::Replace("'true word'", "'changed by the way'"),
            Rule::Pardon { statement: "COMMIT PREPARED", sqlstate: "42704" },
            Rule::Cut("never sent", "at all"),
        ];
        let proxy = Rewriter::start(server.port(), &rules).await;
        let mut session = PgConnection::connect(&proxy.url(&server.superuser_url())).await.unwrap();
        let query = sqlx::query_scalar::<_, String>("SELECT 'true word' || $1").bind("!");
        assert_eq!(query.fetch_one(&mut session).await.unwrap(), "changed by the way!");
        let rows = sqlx::raw_sql("SELECT 'true word'").fetch_all(&mut session).await.unwrap();
        assert_eq!(sqlx::Row::get::<String, _>(&rows[0], 0), "changed by the way");
        sqlx::raw_sql("COMMIT PREPARED 'nothing'").execute(&mut session).await.unwrap();
        sqlx::raw_sql("ROLLBACK PREPARED 'nothing'").execute(&mut session).await.unwrap_err();
        assert_eq!(proxy.idle(), [rules[2]]);
    }
}
