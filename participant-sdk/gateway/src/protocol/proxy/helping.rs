//! Looks at the client's statements for [`helpers`](crate::protocol::helpers).

use super::statements::Taken;
use super::{Event, Proxy};
use crate::protocol::effects::{Effects, announced, takes_session_lock};
use crate::protocol::helpers::Chore;
use crate::protocol::message::Status;
use crate::protocol::names::Meaning;
use crate::protocol::wire::Reader;

impl Proxy {
    /// Gives the session the settings for a Query or a Bind. `values` is the part of a Bind after its two names. Returns `None` if
    /// the message may be taken now.
    pub(super) fn serve_helper(
        &mut self,
        meaning: Option<&Meaning>,
        text: &[u8],
        values: Option<Reader<'_>>,
    ) -> Option<Taken> {
        if self.flow.is_deaf() {
            return None;
        }
        // A function may have taken a lock too. That matters after a failure, which keeps the application from freeing it.
        self.settings.has_session_lock |=
            self.block.managed.is_some() && (self.block.status == Status::Failed || takes_session_lock(text));
        if let Some(helper) = announced(text) {
            self.block.helpers.announce(helper);
        }
        if !self.block.helpers.is_in_use() || self.block.doom.is_some() {
            return None;
        }

        let is_query = matches!(meaning, None | Some(Meaning::Executes(_) | Meaning::Notable(_)));
        let chore = self.block.helpers.chore(&Effects::of(text, values, self.syntax), is_query)?;
        if !self.settle() {
            return Some(Taken::Waits);
        }
        if self.block.status != Status::Open {
            return None;
        }
        if matches!(chore, Chore::Swap(..)) {
            // The transaction cannot begin again after a swap, so this is the last chance for a new snapshot.
            if let Some(taken) = self.make_ready(None, None) {
                return Some(taken);
            }
            self.block.snapshot.bind();
        }
        Some(Taken::Before(Event::Chore(chore)))
    }
}
