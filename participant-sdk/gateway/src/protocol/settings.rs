//! Follows whether a client's texts [may have made a setting](pactum_guards::settings) that outlasts their transaction.
//!
//! The session of a root that is prepared and then aborts is closed only in that case, because some drivers lose the error's code
//! with the connection, or crash.

use pactum_guards::settings::may_set;

use super::message::Frontend;

/// What the client's own texts may have set.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    in_transaction: bool,
    /// Whether the session has prepared such a statement, which any later transaction can run.
    in_prepared: bool,
    /// Whether a managed branch may have taken an advisory lock for the whole session.
    pub(crate) has_session_lock: bool,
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
        if may_set(text) {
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
