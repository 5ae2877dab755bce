//! Reads the file of identities, and refuses what could let in the wrong one.

use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;
use sha2::{Digest as _, Sha256};

use super::{Identity, TokenHash, name};
use crate::operator::Role;
use crate::saved_text::{Stamp, line_at, read_text};

/// Size limit of the file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why a file of identities cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentitiesError {
    /// It cannot be read.
    #[error("{path} cannot be read")]
    Unreadable {
        /// The file.
        path: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// It has another form.
    // The line is not repeated: it may contain a token.
    #[error(
        "{path} is not a list of identities: line {line}{problem} is not as `pactum token create --file` writes it; \
         docs/operations/security.md has every key"
    )]
    Malformed {
        /// The file.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The key that is not known, in brackets; empty if that is not the problem.
        problem: String,
    },
    /// One of its identities cannot be used.
    #[error("{path}: {problem}")]
    Wrong {
        /// The file.
        path: String,
        /// What is wrong with it.
        problem: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    identity: Vec<Entry>,
    /// The older name.
    #[serde(default)]
    token: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    #[serde(default)]
    role: Option<EntryRole>,
    #[serde(default)]
    application: bool,
    #[serde(default)]
    snapshots: bool,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    certificate: Option<String>,
    #[serde(default)]
    sha256: Hashes,
    #[serde(default, rename = "created")]
    _created: Option<IgnoredAny>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum EntryRole {
    Viewer,
    Operator,
}

/// One hash, or several while one token replaces another.
#[derive(Deserialize)]
#[serde(untagged)]
enum Hashes {
    One(String),
    Several(Vec<String>),
}

impl Default for Hashes {
    fn default() -> Self {
        Self::Several(Vec::new())
    }
}

pub(super) fn read(path: &Path) -> Result<Arc<[Arc<Identity>]>, IdentitiesError> {
    let shown = || path.display().to_string();
    let unreadable = |source| IdentitiesError::Unreadable { path: shown(), source };
    let wrong = |problem: String| IdentitiesError::Wrong { path: shown(), problem };
    let bytes = Stamp::of(path).map_err(unreadable)?.bytes();
    if bytes > FILE_BYTES_MAX {
        return Err(wrong(format!("it is too large: {bytes} bytes")));
    }
    let text = read_text(path).map_err(unreadable)?;
    let file: File = toml::from_str(&text).map_err(|error: toml::de::Error| IdentitiesError::Malformed {
        path: shown(),
        line: line_at(&text, error.span().map_or(0, |span| span.start)),
        problem: unknown_key(error.message()).map_or_default(|key| format!(" ({key})")),
    })?;
    let mut all: Vec<Arc<Identity>> = Vec::new();
    for entry in file.identity.into_iter().chain(file.token) {
        let identity = identity(entry).map_err(wrong)?;
        if let Some(problem) = all.iter().find_map(|other| clash(other, &identity)) {
            return Err(wrong(problem));
        }
        all.push(Arc::new(identity));
    }
    Ok(all.into())
}

/// The unknown key that a parser's error names. Anything that could be a token is left out.
fn unknown_key(message: &str) -> Option<&str> {
    let key = message.strip_prefix("unknown field `")?.split('`').next()?;
    (key.len() < 20 && key.chars().all(|c| c.is_ascii_lowercase() || c == '_')).then_some(key)
}

fn identity(entry: Entry) -> Result<Identity, String> {
    let name = entry.name;
    if name.is_empty() || name.len() > 128 || name.chars().any(char::is_control) {
        return Err(format!("{name:?} is not a name: 1 to 128 printable bytes are needed"));
    }
    let hashes = match entry.sha256 {
        Hashes::One(hash) => vec![hash],
        Hashes::Several(hashes) => hashes,
    };
    let tokens: Option<Vec<TokenHash>> = hashes.iter().map(|hash| unhex(hash)).collect();
    let tokens = tokens.ok_or_else(|| format!("{name:?}: sha256 must have 64 hexadecimal digits"))?;
    let certificate = entry.certificate.map(|given| name::read(&given)).transpose();
    let certificate = certificate.map_err(|problem| format!("{name:?}: certificate: {problem}"))?;
    if tokens.is_empty() && certificate.is_none() {
        return Err(format!("{name:?} has neither a certificate nor a token (sha256)"));
    }
    if entry.snapshots && !entry.application {
        return Err(format!("{name:?}: snapshots = true needs application = true"));
    }
    if entry.role.is_none() && !entry.application && entry.resources.is_empty() {
        return Err(format!("{name:?} may do nothing: it needs a role, application = true, or resources"));
    }
    let role = entry.role.map(|role| match role {
        EntryRole::Viewer => Role::Viewer,
        EntryRole::Operator => Role::Operator,
    });
    let (is_application, resources) = (entry.application, entry.resources);
    let [first, second, third, ..] = <[u8; 32]>::from(Sha256::digest(name.as_bytes()));
    let mark = [first, second, third];
    Ok(Identity {
        name,
        role,
        is_application,
        resources,
        mark,
        takes_snapshots: entry.snapshots,
        certificate,
        tokens,
    })
}

/// Why two identities cannot be in one file.
fn clash(one: &Identity, other: &Identity) -> Option<String> {
    let name = &other.name;
    let shared = one.tokens.iter().any(|token| other.tokens.contains(token));
    if one.name == *name || shared {
        return Some(format!("{name:?} is listed twice, by name or by token"));
    }
    if one.certificate.is_some() && one.certificate == other.certificate {
        return Some(format!("{:?} and {name:?} have the same certificate", one.name));
    }
    if one.is_application && other.is_application && one.mark == other.mark {
        return Some(format!(
            "transactions of {:?} and {name:?} could not be told apart: rename one of them",
            one.name
        ));
    }
    None
}

fn unhex(text: &str) -> Option<TokenHash> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

/// Readers of the file cannot use the hashes, but anyone who can write to it can add an identity.
pub(super) fn warn_of_mode(path: &Path) {
    #[cfg(unix)]
    if let Ok(metadata) = std::fs::metadata(path) {
        let mode = std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o777;
        if mode & 0o137 != 0 {
            tracing::warn!(
                path = %path.display(),
                mode = format!("{mode:o}"),
                "the identities can be read or written by others than their owner: chmod 600"
            );
        }
    }
}
