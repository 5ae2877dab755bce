//! Tells operators whose transaction a root is.

use pactum::Transaction;
use pactum::resource::postgres::LentBranch;

/// `call` is the text with `pactum.begin`, if it came as a simple query.
pub(super) fn describe(root: &mut Transaction, branch: &LentBranch, login: &str, call: Option<&[u8]>) {
    let names =
        [call.and_then(name_in_comment).unwrap_or_default(), branch.given_name(), branch.application()];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or(login);
    root.describe(name, &[("login", login), ("application", branch.application())]);
}

/// Unlike the setting, a comment costs the client no round trip. Older gateways ignore it.
fn name_in_comment(call: &[u8]) -> Option<&str> {
    let (_, rest) = str::from_utf8(call).ok()?.split_once("/* pactum.name=")?;
    Some(rest.split_once("*/")?.0.trim())
}
