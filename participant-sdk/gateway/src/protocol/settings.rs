//! Tells whether a transaction may have made a setting that outlasts it.
//!
//! For such a setting, a PREPARE counts as a commit, so the session of a root that then aborts must be closed. But some drivers
//! lose the error's code with the connection, or crash. So a session stays if it certainly has no new setting.

use pactum_guards::lexer::{Syntax, read};

use super::message::Frontend;

/// A query that returns a row if a function of the database may make such a setting. It looks for the words, and so finds too many
/// rather than too few. Pactum's own functions make none.
pub(crate) const HAS_SETTER: &str = "SELECT 1 FROM pg_catalog.pg_proc WHERE oid >= 16384 \
    AND pronamespace::regnamespace::text NOT IN ('pactum', 'pactum_participant') \
    AND regexp_replace(coalesce(pg_get_function_sqlbody(oid), prosrc), \
        'update[[:space:]]+([^[:space:];]+[[:space:]]+){0,4}?set[[:space:]]', '', 'gi') \
        ~* 'set_config|[[:<:]](re)?set[[:space:]]+(?![[:space:]]|local[[:>:]]|constraints[[:>:]])' LIMIT 1";

/// What the client's own texts may have set.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    in_transaction: bool,
    /// Whether the session has prepared such a statement, which any later transaction can run.
    in_prepared: bool,
}

impl Settings {
    /// The client sends a message. `text` is that of a Query or a Parse, unless it is too long. `name` is that of a Parse.
    pub(super) fn sent(&mut self, kind: Frontend, name: &[u8], text: Option<&[u8]>) {
        if !matches!(kind, Frontend::Query | Frontend::Parse) {
            self.in_transaction |= kind == Frontend::FunctionCall;
            return;
        }
        let Some(text) = text else {
            self.in_transaction = true;
            self.in_prepared |= kind == Frontend::Parse && !name.is_empty();
            return;
        };
        // The session's syntax matters only for a backslash.
        let may_set = |syntax| read(text, syntax).may_set;
        if may_set(Syntax::default()) || text.contains(&b'\\') && Syntax::all().any(may_set) {
            self.in_transaction = true;
            self.in_prepared |= match kind {
                Frontend::Parse => !name.is_empty(),
                _ => has_prepare(text),
            };
        }
    }

    /// The transaction has ended, and no later message is under way. Returns whether it may have made a setting.
    pub(crate) fn take(&mut self) -> bool {
        std::mem::take(&mut self.in_transaction) || self.in_prepared
    }
}

fn has_prepare(text: &[u8]) -> bool {
    text.array_windows::<7>().any(|word| word.eq_ignore_ascii_case(b"prepare"))
}
