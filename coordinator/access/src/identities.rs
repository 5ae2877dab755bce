//! Who may use a coordinator: a TOML file with one table for each identity.
//!
//! ```toml
//! [[identity]]
//! name = "shop"
//! certificate = "spiffe://example.org/shop" # the SPIFFE id, or else a DNS name, of its certificate
//! application = true                        # may begin, commit and abort transactions of its own
//! snapshots = true                          # may also hold all commits back, for a snapshot
//! resources = ["orders", "stock"]           # may answer for these as a participant
//!
//! [[identity]]
//! name = "alice"
//! sha256 = "9f86d081884c7d65…"              # of a token's text, 64 hexadecimal digits; or a list of them
//! role = "operator"                         # on the admin address; or "viewer"
//! created = "2026-11-21T14:00:00Z"          # for people
//! ```
//!
//! `[[token]]` is an older name for the same table, with a token and a role.
//!
//! The file is read at start, and again when it changes. An identity that was removed is refused from the next request
//! on, and its sessions and streams end. If the changed file is invalid, the old content stays valid, so that a
//! typing error does not lock everyone out. [`Identities::problem`] then says why, until the file is valid again.

mod admitted;
mod file;
pub mod name;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

pub use self::admitted::{Admitted, Holder};
pub use self::file::IdentitiesError;
use self::file::{read, warn_of_mode};
use crate::operator::Role;
use crate::saved_text::Stamp;

/// The hash of a token. The token itself is not kept.
pub(crate) type TokenHash = [u8; 32];

/// Shorter tokens are refused without a lookup: they could be guessed.
const TOKEN_BYTES_MIN: usize = 32;

/// Longer ones are refused without a lookup. Ours have 64 bytes or fewer.
const TOKEN_BYTES_MAX: usize = 512;

/// How often to look at the file. Each look costs a `stat`. A change is read at the second look.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Checks that a file of identities can be used.
///
/// # Errors
/// It cannot be read, or is not such a file.
pub fn check(path: &Path) -> Result<(), IdentitiesError> {
    read(path).map(drop)
}

/// Who someone is, and what they may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name, for people and the audit.
    pub name: String,
    /// What it may do on the admin address; `None` if nothing.
    pub role: Option<Role>,
    /// Whether it may begin, commit and abort transactions.
    pub is_application: bool,
    /// The resources that it may answer for as a participant.
    pub resources: Vec<String>,
    /// The last bytes of the gids of its transactions, derived from its name. So every coordinator knows whose a
    /// transaction is, also after all that worked on it have ended.
    pub mark: [u8; 3],
    takes_snapshots: bool,
    /// The name in its client certificate, if it has one.
    certificate: Option<String>,
    /// Its tokens. It has several while one replaces another.
    tokens: Vec<TokenHash>,
}

impl Identity {
    /// Whether it may hold the commits of all applications back, for a snapshot.
    pub fn takes_snapshots(&self) -> bool {
        self.takes_snapshots
    }

    /// Whether it may answer for this resource.
    pub fn speaks_for(&self, resource: &str) -> bool {
        self.resources.iter().any(|own| own == resource)
    }
}

/// By what someone was recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// A token, by its hash.
    Token([u8; 32]),
    /// A client certificate, by the name in it.
    Certificate(String),
}

/// Someone who was recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// Who it is.
    pub identity: Arc<Identity>,
    /// By what.
    pub by: Credential,
}

impl Known {
    pub(crate) fn is_by_token(&self) -> bool {
        matches!(self.by, Credential::Token(_))
    }
}

/// The identities of a file, as it says now. A thread of its own looks at the file, so that a slow disk delays no call.
#[derive(Debug)]
pub struct Identities {
    path: PathBuf,
    now: RwLock<Arc<[Arc<Identity>]>>,
    /// The marks of all applications since the start. A transaction stays its owner's after that was removed.
    marks: RwLock<BTreeSet<[u8; 3]>>,
    problem: RwLock<Option<String>>,
}

impl Identities {
    /// Reads the file, now and whenever it changes.
    ///
    /// # Errors
    /// It cannot be read, or does not have the form above.
    pub fn open(path: &Path) -> Result<Arc<Self>, IdentitiesError> {
        let mut seen = Seen { read: Stamp::of(path).ok(), last: None };
        let all = read(path)?;
        warn_of_mode(path);
        if all.is_empty() {
            tracing::warn!(path = %path.display(), "there is no identity in the file: nobody is let in");
        }
        let this = Arc::new(Self {
            path: path.to_owned(),
            now: RwLock::default(),
            marks: RwLock::default(),
            problem: RwLock::default(),
        });
        this.set(all);
        let watched = Arc::downgrade(&this);
        let watch = move || {
            while let Some(this) = watched.upgrade() {
                this.look(&mut seen);
                drop(this);
                std::thread::sleep(LOOK_AGAIN);
            }
        };
        let thread = std::thread::Builder::new().name("pactum-identities".to_owned()).spawn(watch);
        thread.map_err(|source| IdentitiesError::Unreadable { path: path.display().to_string(), source })?;
        Ok(this)
    }

    /// Reads the file again if it has changed, and has not changed since the last look. Many programs empty a file before
    /// they write it.
    fn look(&self, seen: &mut Seen) {
        let stamp = Stamp::of(&self.path).ok();
        let before = std::mem::replace(&mut seen.last, stamp);
        if stamp == seen.read || stamp != before {
            return;
        }
        seen.read = stamp;
        let problem = match read(&self.path) {
            Ok(all) => {
                tracing::info!(path = %self.path.display(), identities = all.len(), "the identities were read again");
                warn_of_mode(&self.path);
                self.set(all);
                None
            }
            Err(error) => {
                let problem = match std::error::Error::source(&error) {
                    Some(why) => format!("{error}: {why}"),
                    None => error.to_string(),
                };
                tracing::error!(
                    error = problem,
                    "the identities cannot be read again: the previous ones stay valid"
                );
                Some(problem)
            }
        };
        *self.problem.write() = problem;
    }

    /// Why the file as it is now cannot be used; `None` if it is in force.
    pub fn problem(&self) -> Option<String> {
        self.problem.read().clone()
    }

    fn set(&self, all: Arc<[Arc<Identity>]>) {
        let marks = all.iter().filter(|identity| identity.is_application).map(|identity| identity.mark);
        self.marks.write().extend(marks);
        *self.now.write() = all;
    }

    /// Finds whose token this is. It compares all tokens, in constant time.
    pub fn by_token(&self, text: &str) -> Option<Known> {
        if !(TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&text.len()) {
            return None;
        }
        self.by_hash(&Sha256::digest(text.as_bytes()).into())
    }

    /// Finds who has the token with that hash, if it is still in the file.
    pub(crate) fn by_hash(&self, hash: &TokenHash) -> Option<Known> {
        let mut found = None;
        for identity in self.current().iter() {
            for token in &identity.tokens {
                if bool::from(token.ct_eq(hash)) {
                    found = Some(Known { identity: Arc::clone(identity), by: Credential::Token(*hash) });
                }
            }
        }
        found
    }

    /// Whether someone is to be recognised by a certificate.
    pub fn has_certificates(&self) -> bool {
        self.current().iter().any(|identity| identity.certificate.is_some())
    }

    /// Finds who has the certificate with this name. It must match exactly.
    pub fn by_certificate(&self, name: &str) -> Option<Known> {
        let all = self.current();
        let found = all.iter().find(|identity| identity.certificate.as_deref() == Some(name))?;
        Some(Known { identity: Arc::clone(found), by: Credential::Certificate(name.to_owned()) })
    }

    /// Whether the gids of an application end with this mark.
    pub fn is_mark(&self, mark: [u8; 3]) -> bool {
        self.marks.read().contains(&mark)
    }

    /// Whether someone who was recognised earlier still would be, with the same rights.
    pub fn still_knows(&self, known: &Known) -> bool {
        let now = match &known.by {
            Credential::Token(hash) => self.by_hash(hash),
            Credential::Certificate(name) => self.by_certificate(name),
        };
        now.is_some_and(|now| now.identity.has_rights_of(&known.identity))
    }

    fn current(&self) -> Arc<[Arc<Identity>]> {
        Arc::clone(&self.now.read())
    }
}

/// The states of the file.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// When it was read last, successfully or not.
    read: Option<Stamp>,
    /// At the last look.
    last: Option<Stamp>,
}

impl Identity {
    /// Whether it is the same one and may do the same. Its other tokens do not matter.
    fn has_rights_of(&self, other: &Self) -> bool {
        (&self.name, self.role, self.is_application, &self.resources)
            == (&other.name, other.role, other.is_application, &other.resources)
    }
}

#[cfg(test)]
mod tests;
