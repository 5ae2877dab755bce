//! Whether the files that a coordinator reads again are in force. If a changed file cannot be used, its previous content
//! stays: who was removed from it keeps access, and the next start fails. So operators must learn of it.

use std::sync::{Arc, OnceLock};

use pactum_access::identities::Identities;
use parking_lot::Mutex;

/// The state of these files.
#[derive(Debug, Default)]
pub(crate) struct Reloads {
    identities: OnceLock<Arc<Identities>>,
    tls: Mutex<Option<String>>,
}

impl Reloads {
    /// Reports on these identities from now on.
    pub(crate) fn follow(&self, identities: &Arc<Identities>) {
        self.identities.get_or_init(|| Arc::clone(identities));
    }

    /// Sets why the TLS files cannot be used, or that they can.
    pub(crate) fn tls_read(&self, problem: Option<String>) {
        *self.tls.lock() = problem;
    }

    /// Each kind of file, and why it is not in force.
    pub(crate) fn problems(&self) -> [(&'static str, Option<String>); 2] {
        [
            ("identities", self.identities.get().and_then(|identities| identities.problem())),
            ("tls", self.tls.lock().clone()),
        ]
    }
}
