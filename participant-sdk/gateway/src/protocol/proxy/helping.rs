//! Looks at the client's statements for [`helpers`](crate::protocol::helpers).

use super::statements::Taken;
use super::{Event, Proxy};
use crate::protocol::effects::{Effects, announced, frees_session_lock, takes_session_lock};
use crate::protocol::helpers::Chore;
use crate::protocol::message::{Frontend, Status};
use crate::protocol::names::Meaning;
use crate::protocol::wire::Reader;

impl Proxy {
    /// Gives the session the settings for a Query or a Bind. `query` is the text of the one, and `rest` is what follows the first
    /// name of the other. Returns `None` if the message may be taken now.
    pub(super) fn serve_helper(
        &mut self,
        kind: Frontend,
        meaning: Option<&Meaning>,
        query: &[u8],
        mut rest: Reader<'_>,
    ) -> Option<Taken> {
        let (text, values) = match kind {
            Frontend::Query => (query, None),
            Frontend::Bind => {
                let _statement = rest.text();
                (meaning.and_then(Meaning::text).unwrap_or_default(), Some(rest))
            }
            _ => return None,
        };
        if self.flow.is_deaf() {
            return None;
        }
        // A function may have taken a lock too. That matters after a failure, which keeps the application from freeing it.
        self.settings.has_session_lock |=
            self.block.managed.is_some() && (self.block.status == Status::Failed || takes_session_lock(text));
        if let Some(helper) = announced(text) {
            self.block.helpers.announce(helper);
        }
        if self.block.doom.is_some() {
            return None;
        }
        // Without Pactum, the work under a session lock has committed before its unlock.
        let unlocks = self.block.managed.is_some() && frees_session_lock(text);
        let helpers = &mut self.block.helpers;
        let is_query = matches!(meaning, None | Some(Meaning::Executes(_) | Meaning::Notable(_)));
        let chore =
            helpers.is_in_use().then(|| helpers.chore(&Effects::of(text, values, self.syntax), is_query));
        let Some(chore) =
            chore.flatten().or((unlocks && !helpers.has_kept_locks).then_some(Chore::KeepLocks))
        else {
            helpers.has_kept_locks = false;
            return None;
        };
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
